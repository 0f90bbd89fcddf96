#!/bin/bash
# Prepares the input of bin/nfpm for `make deb` and `make rpm`: the trees bin/package and bin/package-client, their
# changelogs, and bin/postinstall.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
rm -rf bin/package bin/package-client
DESTDIR=bin/package-client PREFIX=/usr CLIENT=1 packaging/install.sh
DESTDIR=bin/package PREFIX=/usr packaging/install.sh
doc=bin/package/usr/share/doc/petal
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./appliance/cmd/petal | sort -u |
	while read -r module version dir; do
		find "$dir" -maxdepth 1 -iregex '.*/\(licen[cs]e\|copying\|notice\|patents\)[^/]*' -type f | sort |
			while read -r file; do printf '\n==== %s %s: %s\n\n' "$module" "$version" "${file##*/}"; cat "$file"; done
	done | cat - appliance/web/static/lib/LICENCES | gzip -9n >"$doc/licences.gz"
cp "$doc/licences.gz" bin/package-client/usr/share/doc/petal/
# Debian's tools require these changelogs. The real one is CHANGELOG.md.gz.
for part in "" -client -proxmox; do
	gzip -9n >bin/changelog$part.gz <<.
petal$part ($VERSION) unstable; urgency=medium

  * See /usr/share/doc/petal/CHANGELOG.md.gz.

 -- $(sed -n 's/^maintainer: //p' packaging/nfpm.yaml)  $(date -uR -d "@$SOURCE_DATE_EPOCH")
.
done
# The package petal does the same for hosts as petal-client, after its own steps.
{ cat packaging/postinstall.sh; sed '1,/^set -e/d' packaging/postinstall-client.sh; } >bin/postinstall.sh
go -C tools/pinned build -o ../../bin/nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm
