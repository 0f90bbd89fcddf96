#!/bin/bash
# lint.sh: runs gofmt, go vet and staticcheck on all code. The version of staticcheck is in
# tools/pinned/go.mod, so that it never becomes a dependency of the product.
set -eu
cd "$(dirname "$0")/../.."
unformatted=$(gofmt -l appliance cluster journal packaging placement target tools)
if [ -n "$unformatted" ]; then
	echo "gofmt -w $unformatted" >&2
	exit 1
fi
go -C tools/pinned build -o ../../bin/staticcheck honnef.co/go/tools/cmd/staticcheck
staticcheck=$PWD/bin/staticcheck status=0
check() {
	go vet "$@" || status=1
	"$staticcheck" "$@" || status=1
}
check -tags trial ./...
cd appliance/csi
check -tags guest ./...
exit $status
