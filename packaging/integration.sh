#!/bin/bash
# The tests that run bin/petal as real processes, or those whose names match the pattern $1.
# They mostly wait, so several run at a time, each with a network of its own. That takes root;
# others have one network, and run them one by one.
set -euo pipefail
cd "$(dirname "$0")/.."
export PETAL_BIN=$PWD/bin/petal
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
go test -vet=off -c -o bin/petal-integration.run ./appliance/integration
at_a_time=1
[ "$(id -u)" = 0 ] && at_a_time=3
cd appliance/integration
one() {
	log=$1/$2 code=0
	../../bin/petal-integration.run -test.v -test.timeout 30m -test.run "^$2\$" >"$log" 2>&1 || code=1
	grep -v -e '^=== ' -e '^    --- PASS' -e '^PASS$' "$log" || true
	return $code
}
export -f one
../../bin/petal-integration.run -test.list "${1:-.}" |
	xargs -P $at_a_time -I TEST bash -c "one '$logs' TEST"
