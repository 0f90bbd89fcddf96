#!/bin/bash
# make.sh: creates the images in the current directory with the usual programs, and keeps the start of each. It needs root for LVM.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
d=$work/disk

# image NAME SIZE BYTES COMMAND...: runs the command on an empty file of SIZE, and keeps its first BYTES.
image() {
	rm -f "$d"
	truncate -s "$2" "$d"
	"${@:4}" >/dev/null
	head -c "$3" "$d" | gzip -9n >"$1.gz"
}

# table KIND SECTOR: writes a table with one partition, which begins at 1 MiB and holds a file system.
table() {
	printf '%s\n' "$1" n '' '' '' '' w | fdisk -b "$2" "$d"
	mkfs.ext4 -qF -E offset=1048576 "$d" 4M
}

volume() {
	loop=$(losetup --find --show "$d")
	pvcreate --devices "$loop" "$loop"
	losetup --detach "$loop"
}

luks() { printf secret | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --type "$1" "$d" -; }

mkdir "$work/files"
echo text >"$work/files/file"
image gpt 8M 32K table g 512
image gpt-4096 8M 32K table g 4096
image mbr 8M 1028K table o 512
image mbr-4096 8M 1028K table o 4096
image ext2 8M 4K mkfs.ext2 -q "$d"
image ext4 8M 4K mkfs.ext4 -q -b 4096 -O 64bit "$d"
image xfs 16M 4K mkfs.xfs -q --unsupported "$d"
image btrfs 16M 68K mkfs.btrfs -q --mixed "$d"
image f2fs 64M 4K mkfs.f2fs -q "$d"
image ntfs 8M 4K mkntfs -qFQ "$d"
image ntfs-4096 8M 4K mkntfs -qFQ -s 4096 "$d"
image fat12 2M 4K mkfs.fat "$d"
image fat32 34M 4K mkfs.fat -a -F 32 "$d"
image fat-4096 8M 4K mkfs.fat -S 4096 "$d"
image exfat 8M 4K mkfs.exfat "$d"
image swap 2M 4K mkswap -q "$d"
image udf 2M 2M mkudffs "$d"
image udf-4096 4M 4M mkudffs -b 4096 "$d"
image luks1 20M 4K luks luks1
image luks2 20M 16K luks luks2
image iso 0 64K genisoimage -quiet -o "$d" "$work/files"
image erofs 0 4K mkfs.erofs "$d" "$work/files"
image squashfs 0 4K mksquashfs "$work/files" "$d" -noappend
image lvm 8M 4K volume
