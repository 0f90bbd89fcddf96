#!/bin/bash
# machine.sh [fetch]: prints the path of the system drive of a Debian with systemd, and with "fetch" creates it
# first. The tests boot copies of it with User-mode Linux (see guest.sh), and install petal's packages there.
set -euo pipefail
cd "$(dirname "$0")"
guest=$(./guest.sh "$@")
image=$guest-machine-$(sha256sum <machine.sh | cut -c1-8)
if [ -e "$image" ]; then
	echo "$image"
	exit
elif [ "${1:-}" != fetch ]; then
	echo "no $image" >&2
	exit 1
fi
exec 3>&1 >&2
dir=$(mktemp -d "$image.XXXXXX")
trap 'rm -rf --one-file-system "$dir"' EXIT
mkdir "$dir/root"
./debian.sh "$dir/root" systemd-sysv,udev,kmod,xfsprogs,rpm,cryptsetup-bin,clevis,clevis-tpm2,tang,swtpm,libtss2-tcti-swtpm0,open-iscsi,multipath-tools
cp -a "$guest/usr/lib/uml/modules" "$dir/root/usr/lib/" # for dm-crypt and iSCSI
echo petal-1 >"$dir/root/etc/hostname"
echo '/dev/ubda / ext4 defaults 0 1' >"$dir/root/etc/fstab"
cat >"$dir/root/etc/systemd/system/shell.service" <<.
[Unit]
After=multi-user.target
[Service]
ExecStart=/bin/bash -c 'stty raw -echo; echo; echo started; cat | bash'
StandardInput=tty
StandardOutput=tty
TTYPath=/dev/tty1
[Install]
WantedBy=graphical.target
.
chroot "$dir/root" systemctl enable shell.service
chroot "$dir/root" systemctl mask getty.target systemd-logind.service # nobody logs in
chroot "$dir/root" systemctl mask {iscsid,multipathd}.{socket,service} open-iscsi.service # until TestSystemdHost needs them
mkfs.ext4 -q -d "$dir/root" "$dir/image" 4G
mv "$dir/image" "$image"
echo "$image" >&3
