#!/bin/bash
# Runs go test with the given arguments, and repeats the first failure at the end of the output.
set -uo pipefail
log=$(mktemp)
trap 'rm -f "$log"' EXIT
# The tests allocate and free a lot of memory. Keeping it in the process avoids page faults.
export GODEBUG=madvdontneed=0${GODEBUG:+,$GODEBUG}
go test -vet=off -timeout 30m "$@" 2>&1 | tee "$log" && exit
echo
echo FAILED: $(awk '$1 == "FAIL" && NF > 1 { print $2 } /^--- FAIL/ && n++ < 10 { print $3 }' "$log")
grep -a -m1 -A8 -E '^(--- FAIL|panic: |fatal error: |WARNING: DATA RACE|# )|_test.go:[0-9]+: seed [0-9]+: ' "$log" | cut -c1-500
exit 1
