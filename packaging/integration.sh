#!/bin/bash
# Runs the integration tests, or those whose names match the pattern $1. They mostly wait, so
# several run at a time, each in its own network namespace. That needs root; for other users
# they run one by one. The output ends with a summary of the failures.
set -euo pipefail
cd "$(dirname "$0")/.."
export PETAL_BIN=$PWD/bin/petal
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
go test -vet=off -c -o bin/petal-integration.run ./appliance/integration
export limit=30m # for one test
[ -n "${PETAL_SOAK:-}" ] && limit=0
at_a_time=1
[ "$(id -u)" = 0 ] && at_a_time=3
cd appliance/integration

# The longest tests start first, so that none of them is left to run alone at the end. Those with
# guests come before those with loads, which would slow them down.
longest="TestKernelCluster TestKernel TestCSI TestOffload TestModel TestKernelThin TestConformanceOfFour TestDisksComeAndGo TestParity TestThreeCopies TestNodesComeAndGo TestDashboardPages"
tests=$(../../bin/petal-integration.run -test.list "${1:-.}")
ordered() {
	for test in $longest; do grep -x "$test" <<<"$tests" || true; done
	grep -vxF "${longest// /$'\n'}" <<<"$tests" || true
}

# one LOGS TEST leaves a log only if the test fails.
one() {
	local log=$1/$2 code=0
	../../bin/petal-integration.run -test.v -test.timeout "$limit" -test.run "^$2\$" >"$log" 2>&1 || code=1
	grep -av -e '^=== ' -e '^    --- PASS' -e '^        --- PASS' -e '^PASS$' "$log" || true
	[ $code = 0 ] && rm "$log"
}
export -f one
ordered | xargs -r -P $at_a_time -I TEST bash -c "one '$logs' TEST" && exit

# complaints LOG LINES prints the first lines of a test's failures. With -v, failures look like
# ordinary log lines, so they are recognized by the source line that they refer to.
complaints() {
	awk -v most="$2" '
		function source(at,  part, line, n) {
			split(at, part, ":")
			while ((getline line <part[1]) > 0 && ++n < part[2] + 0);
			close(part[1])
			return line
		}
		/^(=== |FAIL| *--- )/ { shown = 0 }
		/^(panic|fatal error): / { shown = 1 }
		/^ +[a-z0-9_]+\.go:[0-9]+: / { shown = source($1) !~ /\.(Log|Skip)f?\(/ }
		shown && NF && lines++ < most { print substr($0, 1, 500) }' "$1"
}
failed=("$logs"/*)
echo
for log in "${failed[@]}"; do
	echo "FAILED: ${log##*/}" $(awk '/^ +--- FAIL/ && n++ < 5 { print $3 }' "$log")
	complaints "$log" $((${#failed[@]} < 5 ? 10 / ${#failed[@]} - 1 : 1)) # a dozen lines in all
done
exit 1
