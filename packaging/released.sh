#!/bin/bash
# released.sh COMMIT: prints the path of a binary of a released commit, and builds it first from the
# repository's history if necessary.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$1
bin=$PWD/bin/petal-$commit
if [ ! -x "$bin" ]; then
	git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "commit $commit is not in this clone (git fetch --unshallow)" >&2; exit 1; }
	src=$(mktemp -d "${TMPDIR:-/tmp}/petal-released.XXXXXX")
	trap 'rm -rf "$src"' EXIT
	git archive "$commit" | tar -x -C "$src"
	mkdir -p bin
	CGO_ENABLED=0 go build -C "$src" -trimpath -ldflags "-s -w -X petal/appliance.Version=$commit" -o "$bin.new" ./appliance/cmd/petal >&2
	mv "$bin.new" "$bin"
fi
echo "$bin"
