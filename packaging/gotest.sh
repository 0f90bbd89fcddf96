#!/bin/bash
# go test with these arguments, for make test. The output ends with the first thing that has failed.
set -uo pipefail
log=$(mktemp)
trap 'rm -f "$log"' EXIT
# The tests take and drop much memory. Leaving it with the process saves the page faults.
export GODEBUG=madvdontneed=0${GODEBUG:+,$GODEBUG}
go test -vet=off -timeout 30m "$@" 2>&1 | tee "$log" && exit
echo
echo FAILED: $(awk '$1 == "FAIL" && NF > 1 { print $2 } /^--- FAIL/ && n++ < 10 { print $3 }' "$log")
grep -a -m1 -A8 -E '^(--- FAIL|panic: |fatal error: |WARNING: DATA RACE|# )|_test.go:[0-9]+: seed [0-9]+: ' "$log" | cut -c1-500
exit 1
