#!/bin/bash
# axe.sh [fetch]: prints the path of axe-core, with which the tests check that the dashboard is
# accessible, and with "fetch" downloads it first. Debian has no package, so it is fetched once with npm.
set -euo pipefail
version=4.14.1
sum=29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c
file=${XDG_CACHE_HOME:-$HOME/.cache}/petal/axe-$version.js
if [ ! -f "$file" ] && [ "${1:-}" = fetch ]; then
	mkdir -p "${file%/*}"
	new=$(mktemp -d "$file.XXXXXX")
	trap 'rm -rf "$new"' EXIT
	(cd "$new" && npm pack --silent "axe-core@$version" >/dev/null && tar -xzf axe-core-*.tgz package/axe.min.js)
	sha256sum --check --quiet <<<"$sum  $new/package/axe.min.js" >&2
	mv "$new/package/axe.min.js" "$file"
elif [ ! -f "$file" ]; then
	echo "no $file ($0 fetch)" >&2
	exit 1
fi
echo "$file"
