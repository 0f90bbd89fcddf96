#!/bin/bash
# debian.sh DIR PACKAGES: creates a minimal Debian in DIR with debootstrap, with the packages (NAME,NAME).
# It uses this machine's Debian release and package sources.
set -euo pipefail
root=$1 packages=$2
chmod 755 "$root" # users other than root need access
sources=$(apt-get indextargets --format '$(REPO_URI) $(RELEASE) $(COMPONENT)' 'Created-By: Packages' 'Origin: Debian' | sort -u)
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
mirror=$(awk -v release="$release" '$2 == release && $3 == "main" { print $1; exit }' <<<"$sources")
proxy=$(apt-config shell proxy Acquire::http::Proxy)
eval "$proxy"
${proxy:+env http_proxy="$proxy"} debootstrap --variant=minbase --include="$packages" "$release" "$root" "$mirror" >"$root.log" ||
	{ tail "$root.log" >&2; exit 1; }
rm "$root.log"
sed 's/^/deb /' <<<"$sources" >"$root/etc/apt/sources.list"
[ -z "$proxy" ] || echo "Acquire::http::Proxy \"$proxy\";" >"$root/etc/apt/apt.conf.d/proxy"
cp -L /etc/hosts /etc/resolv.conf "$root/etc/"
