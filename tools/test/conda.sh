#!/bin/bash
# conda.sh PROGRAM PACKAGE=VERSION [fetch]: prints the path of a program that Debian does not have. If it is not
# in PATH, "fetch" installs conda-forge's package in the cache directory.
set -euo pipefail
program=$1 package=$2
command -v "$program" && exit
dir=${XDG_CACHE_HOME:-$HOME/.cache}/petal/${package/=/-}
if [ ! -e "$dir/complete" ]; then
	command -v micromamba >/dev/null || { echo "$program is not in PATH, nor is micromamba, which would install it from conda-forge" >&2; exit 1; }
	[ "${3:-}" = fetch ] || { echo "no $dir" >&2; exit 1; }
	rm -rf "$dir"
	micromamba create -q -y -p "$dir" -c conda-forge "$package" >&2
	touch "$dir/complete"
fi
echo "$dir/bin/$program"
