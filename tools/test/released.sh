#!/bin/bash
# released.sh COMMIT [fetch]: prints the path of the binary of a released commit, and with "fetch" builds it
# first from the repository's history.
set -euo pipefail
cd "$(dirname "$0")/../.."
commit=$1
bin=${XDG_CACHE_HOME:-$HOME/.cache}/petal/petal-$commit
if [ ! -x "$bin" ]; then
	[ "${2:-}" = fetch ] || { echo "no $bin" >&2; exit 1; }
	git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "commit $commit is not in this clone (git fetch --unshallow)" >&2; exit 1; }
	src=$(mktemp -d "${TMPDIR:-/tmp}/petal-released.XXXXXX")
	trap 'rm -rf "$src"' EXIT
	git archive "$commit" | tar -x -C "$src"
	CGO_ENABLED=0 go build -C "$src" -trimpath -ldflags "-s -w -X petal/appliance.Version=$commit" -o "$bin.$$" ./appliance/cmd/petal >&2
	mv "$bin.$$" "$bin"
fi
echo "$bin"
