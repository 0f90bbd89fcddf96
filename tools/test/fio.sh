#!/bin/bash
# fio.sh [fetch]: prints the path of a fio that has the engine libiscsi, and with "fetch" creates it first.
# Debian's package lacks that engine, so this builds Debian's source against Debian's libiscsi.
set -euo pipefail
release=$(. /etc/os-release && echo "$ID-${VERSION_ID:-}")
program=${XDG_CACHE_HOME:-$HOME/.cache}/petal/fio-$release
if [ ! -x "$program" ]; then
	if [ "${1:-}" != fetch ]; then
		echo "no $program ($0 fetch)" >&2
		exit 1
	fi
	mkdir -p "${program%/*}"
	new=$(mktemp -d "$program.XXXXXX")
	trap 'rm -rf "$new"' EXIT
	cd "$new"
	mkdir -p lists/partial source
	apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)' 'Created-By: Packages' 'Origin: Debian' | sort -u >sources.list
	apt=(apt-get -qq -o APT::Sandbox::User=root -o Dir::Cache="$new" -o Dir::State::Lists="$new/lists"
		-o Dir::Etc::SourceList="$new/sources.list" -o Dir::Etc::SourceParts=-)
	"${apt[@]}" update >&2
	"${apt[@]}" source --download-only fio >&2
	tar -xf fio_*.orig.tar.?z -C source --strip-components 1
	cd source
	{ ./configure --enable-libiscsi --disable-native --disable-optimizations && make fio; } >log 2>&1 || { tail log >&2; exit 1; }
	./fio --enghelp=libiscsi >/dev/null
	mv fio "$program"
fi
echo "$program"
