#!/bin/bash
# booted.sh: tests petal's packages on a Debian booted by systemd, with its own kernel and
# drives (User-mode Linux, see guest.sh). TestSystemd* and TestEncryption* have the steps.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
	echo "SKIPPED: the trial with systemd needs root and debootstrap (apt install debootstrap)" >&2
	exit 0
fi
guest=$(packaging/guest.sh fetch)
dir=$(mktemp -d "${TMPDIR:-/tmp}/petal-booted.XXXXXX")
trap 'rm -rf --one-file-system "$dir"' EXIT
mkdir "$dir/root"
packaging/debian.sh "$dir/root" systemd-sysv,udev,kmod,xfsprogs,rpm,cryptsetup-bin,clevis,clevis-tpm2,tang,swtpm,libtss2-tcti-swtpm0,open-iscsi,multipath-tools
cp -a "$guest/usr/lib/uml/modules" "$dir/root/usr/lib/" # for dm-crypt and iSCSI
cp bin/petal_*.deb "$dir/root/root/petal.deb"
cp bin/petal-client_*.deb "$dir/root/root/petal-client.deb"
cp bin/petal-[0-9]*.rpm "$dir/root/root/petal.rpm"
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
PETAL_MACHINE=$dir/image PETAL_BIN=$PWD/bin/petal go test -count=1 -timeout 1h -v -run 'TestSystemd|TestEncryption' ./appliance/integration
