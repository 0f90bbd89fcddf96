package image

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// Head is the start of a disk, which shows what the disk holds and how large it must be.
type Head []byte

// NewHead returns the head of a disk of zeros. It reaches the superblock of a partition that begins at 1 MiB.
func NewHead() Head { return make(Head, 1<<20+128<<10) }

// Add copies the part of some data of the disk that belongs to the head, and returns the length of that part.
func (h Head) Add(offset uint64, data []byte) int { return copy(h[min(offset, uint64(len(h))):], data) }

// IsDisk reports whether an import accepts raw data of size bytes with this head, although nobody has named its format.
func (h Head) IsDisk(size uint64) bool {
	l := h.layout(0)
	return l.name != "" && !l.unsure && l.fits(size)
}

// layout describes a partition table, a file system or a volume. The zero value means unknown contents.
type layout struct {
	name      string // for messages
	needs     uint64 // the least size of the disk, in bytes; 0 if the contents do not record it
	blockSize uint64 // in bytes, if the contents work with only one; otherwise 0
	unsure    bool   // the contents may extend beyond needs, so they cannot show that the disk is complete

	firstSector uint64 // of an MBR: where its first partition begins
	anchorSize  uint64 // of UDF: the size in bytes of the anchor that must lie beyond needs
}

// fits reports whether the contents can be complete in size bytes.
func (l layout) fits(size uint64) bool {
	return size >= l.needs && (!l.unsure || size%sectorSize == 0)
}

// layout returns the contents that need the largest disk. There may be several, as in an ISO image with a partition table.
// blockSize is that of the disk in bytes, or 0 if it is unknown.
func (h Head) layout(blockSize int) layout {
	found := h.gpt()
	if found.name == "" {
		found = h.mbr(blockSize)
	}
	volume := h.volume()
	if found.name == "" {
		return volume
	}
	found.unsure = found.unsure && (volume.name == "" || volume.unsure)
	if volume.needs > found.needs {
		volume.blockSize = found.blockSize
		return volume
	}
	return found
}

// gpt reads the header of a GUID partition table, which is in the second block, and names the block of its copy, which is the last.
func (h Head) gpt() layout {
	for _, block := range []uint64{512, 4096} {
		if h.has(block, "EFI PART") {
			return layout{name: "GUID partition table", needs: times(max(h.le(block+32, 8), 1), block, block), blockSize: block}
		}
	}
	return layout{}
}

// mbr reads the table of a master boot record. That does not record the size of a sector, but the place of a file system shows it.
// An extended partition encloses its logical ones, so their tables are not needed.
func (h Head) mbr(blockSize int) layout {
	const table, entrySize, bootable = 446, 16, 0x80
	var first, end uint64 = math.MaxUint32, 0
	for at := uint64(table); at < table+4*entrySize; at += entrySize {
		if h[at]&^bootable != 0 {
			return layout{}
		}
		if start, count := h.le(at+8, 4), h.le(at+12, 4); count != 0 { // Linux also uses an entry of type 0
			first = min(first, start)
			end = max(end, start+count)
		}
	}
	if end == 0 || !h.has(510, "\x55\xaa") {
		return layout{}
	}
	l := layout{name: "MBR partition table", blockSize: 512, firstSector: first}
	switch {
	case h.from(first*512).volume().name != "":
	case blockSize == 4096 || h.from(first*4096).volume().name != "":
		l.blockSize = 4096
	default:
		l.unsure = blockSize == 0
	}
	l.needs = end * l.blockSize
	return l
}

// volume returns the file system or volume that begins at the head. Of several, it returns the largest.
func (h Head) volume() (found layout) {
	for _, l := range h.volumes() {
		if found.name == "" || l.needs > found.needs {
			found = l
		}
	}
	found.unsure = found.unsure || found.name != "" && found.needs == 0
	return found
}

func (h Head) volumes() (all []layout) {
	add := func(present bool, name string, needs, blockSize uint64) {
		if present {
			all = append(all, layout{name: name, needs: needs, blockSize: blockSize})
		}
	}
	const super = 1024    // the offset of several superblocks
	sector := h.le(11, 2) // of FAT and NTFS
	exfatSector := uint64(1) << h.le(108, 1)

	add(h.isExt(), "ext2, ext3 or ext4 file system", times(h.extBlocks(), 1024<<h.le(super+24, 4), 0), 0)
	add(h.has(0, "XFSB"), "XFS file system", times(h.be(8, 8), h.be(4, 4), 0), 0)
	add(h.has(0x10040, "_BHRfS_M"), "Btrfs file system", h.le(0x100d1, 8), 0) // the size of this device, not that of the file system
	add(h.has(super, "\x10\x20\xf5\xf2"), "F2FS file system", times(h.le(super+36, 8), 1<<h.le(super+16, 4), 0), 0)
	add(h.has(super, "\xe2\xe1\xf5\xe0"), "EROFS file system", times(h.le(super+36, 4), 1<<h.le(super+12, 1), 0), 0)
	add(h.has(0, "hsqs"), "SquashFS file system", h.le(40, 8), 0)
	add(h.has(3, "NTFS    "), "NTFS file system", times(h.le(40, 8), sector, 0), sector)
	add(h.has(3, "EXFAT   "), "exFAT file system", times(h.le(72, 8), exfatSector, 0), exfatSector)
	add(h.isFAT(), "FAT file system", h.fatSectors()*sector, sector)
	add(h.has(0x8001, "CD001"), "ISO 9660 file system", h.le(0x8050, 4)*h.le(0x8080, 2), 0)
	add(h.has(512, "LABELONE\x01") && h.has(536, "LVM2 001"), "LVM physical volume", h.le(512+h.le(532, 4)+32, 8), 0)
	add(h.has(4086, "SWAPSPACE2"), "swap area", (h.le(super+4, 4)+1)*4096, 0)
	if h.isUDF() {
		all = append(all, h.udf())
	}
	if h.has(0, "LUKS\xba\xbe") {
		all = append(all, h.luks())
	}
	return all
}

// isExt also checks the block size and the revision, because the magic number has only 16 bits.
func (h Head) isExt() bool {
	return h.has(1080, "\x53\xef") && h.le(1048, 4) <= 6 && h.le(1100, 4) <= 1
}

func (h Head) extBlocks() uint64 {
	const has64Bits = 0x80
	if h.le(1120, 4)&has64Bits == 0 {
		return h.le(1028, 4)
	}
	return h.le(1360, 4)<<32 | h.le(1028, 4)
}

// isFAT checks the fields of the boot sector, because FAT has no reliable signature.
func (h Head) isFAT() bool {
	jump, sector, tables, media := h.le(0, 1), h.le(11, 2), h.le(16, 1), h.le(21, 1)
	return (jump == 0xeb || jump == 0xe9) && sector >= 512 && sector <= 4096 && bits.OnesCount64(sector) == 1 &&
		bits.OnesCount64(h.le(13, 1)) == 1 && h.le(14, 2) != 0 && (tables == 1 || tables == 2) && (media == 0xf0 || media >= 0xf8)
}

func (h Head) fatSectors() uint64 {
	if few := h.le(19, 2); few != 0 {
		return few
	}
	return h.le(32, 4)
}

// from returns the rest of the head from an offset on, which may be empty.
func (h Head) from(at uint64) Head { return h[min(at, uint64(len(h))):] }

func (h Head) has(at uint64, magic string) bool {
	rest := h.from(at)
	return len(rest) >= len(magic) && string(rest[:len(magic)]) == magic
}

// le returns the little-endian number in n bytes at an offset. Bytes beyond the head count as zeros.
func (h Head) le(at uint64, n int) uint64 {
	var b [8]byte
	copy(b[:n], h.from(at))
	return binary.LittleEndian.Uint64(b[:])
}

// be is like le for a big-endian number.
func (h Head) be(at uint64, n int) uint64 { return bits.ReverseBytes64(h.le(at, n)) >> (64 - 8*n) }

// times returns count*unit+more, or the largest number if that overflows.
func times(count, unit, more uint64) uint64 {
	high, low := bits.Mul64(count, unit)
	sum, carry := bits.Add64(low, more, 0)
	if high != 0 || carry != 0 {
		return math.MaxUint64
	}
	return sum
}
