#!/bin/bash
# kubelet.sh [fetch]: prints the directory with the programs that TestKubelet runs, and with "fetch"
# creates it first. That needs micromamba, takes 1.2 GB, and compiles for several minutes, once.
#
#	conda/     Kubernetes, etcd and Helm, from conda-forge
#	runtime/   containerd, runc and the network plugins: Debian's packages, unpacked
#	driver/    the packages that packaging/kubernetes/Containerfile installs, unpacked
#	sidecars/  the programs in packaging/kubernetes/sidecars/go.mod
#	crds/      the resource definitions for snapshots
set -euo pipefail
cd "$(dirname "$0")/../../packaging/kubernetes"
conda="kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16"
runtime="containerd runc containernetworking-plugins"
driver=$(sed -n 's/.*--no-install-recommends \([^&]*\) &&.*/\1/p' Containerfile)
unneeded='^(perl|libperl|python|libpython|media-types|libicu|dpkg|debconf|iptables)' # for programs that the test never runs

release=$(. /etc/os-release && echo "$ID-${VERSION_ID:-}")
key=$({ echo "$conda $runtime $driver"; grep -v '^//' sidecars/go.mod; } | sha256sum | cut -c1-8)
dir=${XDG_CACHE_HOME:-$HOME/.cache}/petal/kubelet-$release-$key
if [ -d "$dir" ]; then
	echo "$dir"
	exit
elif [ "${1:-}" != fetch ]; then
	echo "no $dir (tools/test/kubelet.sh fetch)" >&2
	exit 1
elif ! command -v micromamba >/dev/null; then
	echo "micromamba is not in PATH; it installs Kubernetes, etcd and Helm from conda-forge" >&2
	exit 1
fi

# unpack ROOT PACKAGE...: unpacks Debian packages and their dependencies.
unpack() {
	local root=$1 debs=$new/debs list part deb
	shift
	mkdir -p "$root"/usr/{bin,sbin,lib,lib64} "$root/etc" "$debs"
	for part in bin sbin lib lib64; do ln -s "usr/$part" "$root/$part"; done
	: >"$debs/nothing-installed"
	list=$(apt-get -qs install --no-install-recommends -o Dir::State::status="$debs/nothing-installed" "$@" |
		awk -v unneeded="$unneeded" '$1 == "Inst" && $2 !~ unneeded { print $2 }')
	(cd "$debs" && apt-get -qq -o APT::Sandbox::User=root download $list)
	for deb in "$debs"/*.deb; do
		dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink --exclude={./usr/share/{doc,man,locale,info},gconv} -C "$root"
	done
	rm -r "$debs"
}

mkdir -p "${dir%/*}"
new=$(mktemp -d "$dir.XXXXXX")
trap 'rm -rf "$new"' EXIT
{
	micromamba create -q -y -p "$new/conda" -c conda-forge $conda
	unpack "$new/runtime" $runtime
	unpack "$new/driver" $driver
	# Without inlining and debugging information, these 1,400 packages compile much faster.
	CGO_ENABLED=0 go -C sidecars build -trimpath -gcflags='all=-l -dwarf=false' -ldflags='-s -w' -o "$new/sidecars/" tool
	mkdir "$new/crds"
	install -m 644 "$(go -C sidecars list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)"/config/crd/*.k8s.io_*.yaml "$new/crds"
} >&2
mv -T "$new" "$dir" || [ -d "$dir" ] # another run may have been faster
echo "$dir"
