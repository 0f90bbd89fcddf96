package load

import (
	"context"
	"encoding/binary"
	"fmt"

	"petal/target/initiator"
)

// HoldsDataError means that a disk that the run would write to appears to hold data. Nothing was written to
// any disk.
type HoldsDataError struct {
	URL  string // of the disk, without secrets
	What string // for example "an XFS file system"
}

func (e HoldsDataError) Error() string {
	return fmt.Sprintf("%s holds %s, which this run would overwrite", e.URL, e.What)
}

// signature is a magic string at a fixed offset that shows what a disk is used for.
type signature struct {
	what string
	// The field "at" is the offset of the magic string in bytes. A negative offset is relative to the end of the
	// disk. For this purpose the disk's size is rounded down to a multiple of align, unless align is 0.
	at, align int64
	magic     string
}

// The lengths of the beginning and the end of a disk that contain signatures.
const (
	headBytes = 2<<20 + 4096
	tailBytes = 1 << 20
)

// signatures lists the signatures in search order. Those at the end of the disk come last, because they may
// be left over from an earlier use of the disk.
var signatures = []signature{
	{"a GPT partition table", 512, 0, "EFI PART"},
	{"a GPT partition table", 4096, 0, "EFI PART"},
	{"an XFS file system", 0, 0, "XFSB"},
	{"a btrfs file system", 0x10040, 0, "_BHRfS_M"},
	{"an NTFS file system", 3, 0, "NTFS    "},
	{"an exFAT file system", 3, 0, "EXFAT   "},
	{"a ReFS file system", 3, 0, "ReFS\x00"},
	{"a BitLocker volume", 3, 0, "-FVE-FS-"},
	{"a FAT file system", 0x36, 0, "FAT12   "},
	{"a FAT file system", 0x36, 0, "FAT16   "},
	{"a FAT file system", 0x52, 0, "FAT32   "},
	{"a VMFS datastore", 1 << 20, 0, "\x0d\xd0\x01\xc0"},
	{"a VMFS datastore", 2 << 20, 0, "\x5e\xf1\xab\x2f"},
	{"an F2FS file system", 1024, 0, "\x10\x20\xf5\xf2"},
	{"an EROFS file system", 1024, 0, "\xe2\xe1\xf5\xe0"},
	{"an HFS+ file system", 1024, 0, "H+\x00\x04"},
	{"an HFS+ file system", 1024, 0, "HX\x00\x05"},
	{"an APFS container", 32, 0, "NXSB"},
	{"a JFS file system", 0x8000, 0, "JFS1"},
	{"a ReiserFS file system", 0x10034, 0, "ReIsEr"},
	{"a GFS2 file system", 0x10000, 0, "\x01\x16\x19\x70"},
	{"an OCFS2 file system", 1024, 0, "OCFSV2"},
	{"an OCFS2 file system", 2048, 0, "OCFSV2"},
	{"an OCFS2 file system", 4096, 0, "OCFSV2"},
	{"a UFS file system", 0x255c, 0, "\x54\x19\x01\x00"},
	{"a UFS file system", 0x255c, 0, "\x19\x01\x54\x19"},
	{"a UFS file system", 0x1055c, 0, "\x19\x01\x54\x19"},
	{"a squashfs image", 0, 0, "hsqs"},
	{"an ISO 9660 image", 0x8001, 0, "CD001"},
	{"a UDF file system", 0x8001, 0, "BEA01"},
	{"an LVM physical volume", 0x18, 0, "LVM2 001"},
	{"an LVM physical volume", 0x218, 0, "LVM2 001"},
	{"an LVM physical volume", 0x418, 0, "LVM2 001"},
	{"an LVM physical volume", 0x618, 0, "LVM2 001"},
	{"a LUKS volume", 0, 0, "LUKS\xba\xbe"},
	{"a LUKS volume", 0x4000, 0, "SKUL\xba\xbe"}, // the second header of LUKS2
	{"a LUKS volume", 0x8000, 0, "SKUL\xba\xbe"},
	{"a bcache device", 0x1018, 0, "\xc6\x85\x73\xf6\x4e\x1a\x45\xca"},
	{"a bcachefs file system", 0x1018, 0, "\xc6\x85\x73\xf6\x66\xce\x90\xa9"},
	{"a Ceph OSD", 0, 0, "bluestore block device"},
	{"a Stratis pool", 512, 0, "!Stra0tis"},
	{"a VDO volume", 0, 0, "dmvdo001"},
	{"an Oracle ASM disk", 0x20, 0, "ORCLDISK"},
	{"a swap area", 4086, 0, "SWAPSPACE2"},
	{"a swap area", 4086, 0, "SWAP-SPACE"},
	{"a swap area", 4086, 0, "S1SUSPEND\x00"}, // with the image of a hibernated machine
	{"a swap area", 16374, 0, "SWAPSPACE2"},
	{"a swap area", 65526, 0, "SWAPSPACE2"},
	{"a member of a Linux RAID", 0, 0, mdMagic + "\x01\x00\x00\x00"},    // 1.1
	{"a member of a Linux RAID", 4096, 0, mdMagic + "\x01\x00\x00\x00"}, // 1.2
	{"a member of a Linux RAID", -8192, 4096, mdMagic + "\x01\x00\x00\x00"},
	{"a member of a Linux RAID", -65536, 65536, mdMagic + "\x00\x00\x00\x00"}, // 0.90
	{"a member of an Intel RAID", -1024, 0, "Intel Raid ISM Cfg Sig. "},
	{"a member of a DDF RAID", -512, 0, "\xde\x11\xde\x11"},
	{"the backup of a GPT partition table", -512, 0, "EFI PART"},
	{"the backup of a GPT partition table", -4096, 0, "EFI PART"},
}

const mdMagic = "\xfc\x4e\x2b\xa9"

// ends holds the beginning and the end of a disk. No signature lies between them.
type ends struct {
	size       int64 // of the disk, bytes
	head, tail []byte
}

// at returns the n bytes at offset, or nil if they lie outside the parts that were read.
func (e *ends) at(offset, n int64) []byte {
	from, part := offset, e.head
	if offset+n > int64(len(e.head)) {
		from, part = offset-(e.size-int64(len(e.tail))), e.tail
	}
	if offset < 0 || from < 0 || from+n > int64(len(part)) {
		return nil
	}
	return part[from : from+n]
}

// holds describes the disk's contents, or returns "" if it finds no signature.
func (e *ends) holds() string {
	for _, s := range signatures {
		at := s.at
		if at < 0 {
			at += e.size - e.size%max(s.align, 1)
		}
		if string(e.at(at, int64(len(s.magic)))) == s.magic {
			return s.what
		}
	}
	switch {
	case e.ext():
		return "an ext2, ext3 or ext4 file system"
	case e.zfs():
		return "a member of a ZFS pool"
	case e.mbr():
		return "an MBR partition table"
	}
	return ""
}

// ext looks for the superblock of ext2 to ext4. Its magic number has only two bytes, which other
// data may contain by chance. So the block size and the revision must be plausible too.
func (e *ends) ext() bool {
	super := e.at(1024, 1024)
	return super != nil && binary.LittleEndian.Uint16(super[0x38:]) == 0xef53 &&
		binary.LittleEndian.Uint32(super[0x18:]) <= 6 && binary.LittleEndian.Uint32(super[0x4c:]) <= 1
}

// mbr looks for a boot sector whose four partition entries are valid.
func (e *ends) mbr() bool {
	sector := e.at(0, 512)
	if sector == nil || sector[510] != 0x55 || sector[511] != 0xaa {
		return false
	}
	for entry := 446; entry < 510; entry += 16 {
		if sector[entry]&0x7f != 0 {
			return false
		}
	}
	return true
}

// zfs looks for an uberblock. There are four labels, two at each end of the disk, and the second
// half of each is a ring of uberblocks.
func (e *ends) zfs() bool {
	const label, step = 256 << 10, 1 << 10
	end := e.size - e.size%label
	for _, from := range []int64{0, label, end - 2*label, end - label} {
		for at := from + label/2; at < from+label; at += step {
			switch string(e.at(at, 8)) {
			case "\x0c\xb1\xba\x00\x00\x00\x00\x00", "\x00\x00\x00\x00\x00\xba\xb1\x0c":
				return true
			}
		}
	}
	return false
}

// readEnds reads the parts of the disk that can contain signatures.
func readEnds(ctx context.Context, d *initiator.Disk) (*ends, error) {
	block := int64(d.Capacity.BlockLength)
	e := &ends{size: int64(min(d.Capacity.Blocks, 1<<62/uint64(block))) * block}
	var err error
	if e.head, err = readRange(ctx, d, 0, min(e.size, (headBytes+block-1)/block*block)); err == nil {
		e.tail, err = readRange(ctx, d, max(0, e.size-tailBytes), e.size)
	}
	return e, err
}
