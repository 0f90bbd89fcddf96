#!/bin/bash
# prometheus.sh [fetch]: prints the directory with the programs prometheus and promtool, and
# with "fetch" creates it first. Debian's package is unpacked, not installed, so that
# its service never runs on this machine. About 20 MB are fetched, once.
set -euo pipefail
release=$(. /etc/os-release && echo "$ID-${VERSION_ID:-}")
dir=${XDG_CACHE_HOME:-$HOME/.cache}/petal/prometheus-$release
if [ ! -d "$dir" ]; then
	if [ "${1:-}" != fetch ]; then
		echo "no $dir ($0 fetch)" >&2
		exit 1
	fi
	mkdir -p "${dir%/*}"
	new=$(mktemp -d "$dir.XXXXXX")
	trap 'rm -rf "$new"' EXIT
	packages=prometheus
	if apt-cache show promtool 2>/dev/null | grep -x 'Package: promtool' >/dev/null; then
		packages+=" promtool" # later releases of Debian package it separately
	fi
	(cd "$new" && apt-get -qq -o APT::Sandbox::User=root download $packages) >&2
	for deb in "$new"/*.deb; do dpkg-deb --extract "$deb" "$new/root"; done
	mv -T "$new/root/usr/bin" "$dir" || [ -d "$dir" ] # another run may have been faster
fi
echo "$dir"
