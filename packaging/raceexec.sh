#!/bin/sh
# go test -race -exec: runs a test binary, with one processor if its package uses testing/synctest.
# All timers of a bubble share one context of the race detector, which crashes when two threads fire
# timers at once (go.dev/issue/78156). The detector looks for unordered accesses, so it does not
# need goroutines to run in parallel.
if grep -qs '"testing/synctest"' ./*_test.go; then
	exec "$@" -test.cpu=1
fi
exec "$@"
