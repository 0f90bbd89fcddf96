#!/bin/bash
# race.sh SKIP PACKAGE...: their short tests under the race detector, but for those that match SKIP.
#
# Packages that test with testing/synctest get one processor. All timers of a bubble share one
# context of the detector, which crashes when two threads fire timers at once (go.dev/issue/78156).
# It finds races by what is not ordered, so it does not need goroutines to run side by side.
set -uo pipefail
export GORACE=atexit_sleep_ms=0
skip=$1 bubbles=() others=()
shift
imports=$(go list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' "$@") || exit
while read -r package rest; do
	if [[ $rest == *testing/synctest* ]]; then bubbles+=("$package"); else others+=("$package"); fi
done <<<"$imports"

race() { "$(dirname "$0")/gotest.sh" -race -short -skip "$skip" "$@"; }
((${#bubbles[@]} == 0)) || race -cpu 1 "${bubbles[@]}" || exit
((${#others[@]} == 0)) || race "${others[@]}"
