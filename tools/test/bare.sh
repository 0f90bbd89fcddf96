#!/bin/bash
# bare.sh [COMMAND...]: runs `make test`, or another command, on a fresh Debian with only git, make,
# Go, and petal's packages if they were built. The system is created with debootstrap and removed
# afterwards, with all its processes. It uses this machine's Go toolchain and modules.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
	echo "a bare machine needs root and debootstrap (apt install debootstrap)" >&2
	exit 1
fi
if [ $# = 0 ]; then
	set -- make test
	git ls-files '*go.mod' ':!packaging/kubernetes' | while read -r module; do go -C "$(dirname "$module")" mod download; done
fi

root=$(mktemp -d "${TMPDIR:-/tmp}/petal-bare.XXXXXX")
trap 'kill -KILL $(jobs -pr) 2>/dev/null || true; rm -rf --one-file-system "$root"' EXIT # unshare ignores SIGTERM
tools/test/debian.sh "$root" git,make,ca-certificates
mkdir -p "$root/usr/local/go" "$root/root/go/pkg/mod" "$root/bare" # trial.sh checks for /bare
git clone -q . "$root/petal"
install -D -t "$root/petal/bin" $(compgen -G 'bin/petal[-_]*.???') 2>/dev/null || true

# The mounts and processes live in namespaces that end with this command.
go=$(go env GOROOT) modules=$(go env GOMODCACHE)
unshare --mount --pid --fork --kill-child bash -euc '
	root=$1 go=$2 modules=$3; shift 3
	mount --bind "$root" "$root" # unshare --mount inside needs its root to be a mount point
	mount -t proc proc "$root/proc"
	mount --rbind /sys "$root/sys"
	mount --rbind /dev "$root/dev"
	mount --bind -o ro "$go" "$root/usr/local/go"
	mount --bind "$modules" "$root/root/go/pkg/mod"
	exec chroot "$root" env -i --chdir=/petal HOME=/root PATH=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
' bash "$root" "$go" "$modules" "$@"
