#!/bin/bash
# Prepares the input of bin/nfpm for `make deb` and `make rpm`: the tree bin/package, and bin/changelog.gz.
set -euo pipefail
cd "$(dirname "$0")/.."
rm -rf bin/package
DESTDIR=bin/package PREFIX=/usr packaging/install.sh
doc=bin/package/usr/share/doc/petal
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./appliance/cmd/petal | sort -u |
	while read -r module version dir; do
		find "$dir" -maxdepth 1 -iregex '.*/\(licen[cs]e\|copying\|notice\|patents\)[^/]*' -type f | sort |
			while read -r file; do printf '\n==== %s %s: %s\n\n' "$module" "$version" "${file##*/}"; cat "$file"; done
	done | cat - appliance/web/static/lib/LICENCES | gzip -9n >"$doc/licences.gz"
# Debian's tools require this changelog. The real one is CHANGELOG.md.gz.
gzip -9n >bin/changelog.gz <<.
petal ($VERSION) unstable; urgency=medium

  * See /usr/share/doc/petal/CHANGELOG.md.gz.

 -- $(sed -n 's/^maintainer: //p' packaging/nfpm.yaml)  $(date -uR -d "@$SOURCE_DATE_EPOCH")
.
go -C tools build -o ../bin/nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm
