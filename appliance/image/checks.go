package image

import (
	"compress/flate"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/zstd"
)

// checkParallels rejects an image that is truncated within its block table.
func checkParallels(f file) error {
	const headerSize = 64
	header, err := f.bytesAt(0, headerSize)
	if err != nil {
		return err
	}
	return f.contains(headerSize, 4*uint64(binary.LittleEndian.Uint32(header[32:])))
}

// checkBochs rejects an image with an extent beyond the end of the file. The general check, checkMap, cannot
// do this, because qemu-img does not report the file offsets of extents in this format.
func checkBochs(f file) error {
	const unallocated, maxExtents = 0xffffffff, 1 << 20
	header, err := f.bytesAt(0, 84)
	if err != nil {
		return err
	}
	field := func(at int) uint64 { return uint64(binary.LittleEndian.Uint32(header[at:])) }
	catalogAt, extents := field(68), min(field(72), maxExtents)                                // qemu-img refuses more
	stored := (divideUp(field(76), sectorSize) + divideUp(field(80), sectorSize)) * sectorSize // a bitmap and the data
	catalog, err := f.bytesAt(catalogAt, 4*extents)
	for ; err == nil && len(catalog) > 0; catalog = catalog[4:] {
		if i := binary.LittleEndian.Uint32(catalog); i != unallocated {
			err = f.contains(catalogAt+4*extents+uint64(i)*stored, stored)
		}
	}
	return err
}

// qcowTables describes the two levels of tables of a qcow or qcow2 image.
type qcowTables struct {
	file
	version, clusterBits uint
	l1Offset, l1Entries  uint64
	l2Size               uint64 // bytes of one table
	entrySize            int    // bytes of one entry in it
	zstd                 bool   // the compression of clusters; otherwise deflate
}

// checkQcow rejects a qcow or qcow2 image whose tables or compressed clusters extend beyond the end of the file.
// It also rejects an image with an external data file. This check must run before qemu-img does, because even
// `qemu-img info` would open the data file.
func checkQcow(f file) error {
	const maxL1Entries, maxL2Size = 4 << 20, 2 << 20 // as in QEMU
	const dataFile, otherCompression, extendedL2 = 1 << 2, 1 << 3, 1 << 4
	header, err := f.bytesAt(0, min(f.size, 80))
	if err != nil {
		return err
	}
	header = append(header, make([]byte, 80-len(header))...)
	be := binary.BigEndian
	t := qcowTables{file: f, version: uint(be.Uint32(header[4:])), l1Offset: be.Uint64(header[40:]), entrySize: 8}
	if t.version == 1 {
		t.clusterBits, t.l2Size = uint(header[32]), 8<<header[33]
		t.l1Entries = (be.Uint64(header[24:])-1)>>(t.clusterBits+uint(header[33])) + 1
	} else {
		t.clusterBits, t.l1Entries = uint(be.Uint32(header[20:])), uint64(be.Uint32(header[36:]))
		t.l2Size = 1 << t.clusterBits
	}
	if features := be.Uint64(header[72:]); t.version >= 3 {
		if features&dataFile != 0 {
			return needsOther(f.name, "its data is in an external data file")
		}
		if t.zstd = features&otherCompression != 0; features&extendedL2 != 0 {
			t.entrySize = 16
		}
	}
	if string(header[:4]) != qcowMagic || t.clusterBits < 9 || t.clusterBits > 21 || t.l2Size > maxL2Size || t.l1Entries > maxL1Entries {
		return damaged(f.name, "it does not begin with a valid qcow header")
	}
	return t.check()
}

func (t qcowTables) check() error {
	be := binary.BigEndian
	l1, err := t.bytesAt(t.l1Offset, 8*t.l1Entries)
	for ; err == nil && len(l1) > 0; l1 = l1[8:] {
		offset := be.Uint64(l1) &^ qcowCopied
		if offset == 0 {
			continue
		}
		var l2 []byte
		for l2, err = t.bytesAt(offset, t.l2Size); err == nil && len(l2) > 0; l2 = l2[t.entrySize:] {
			err = t.checkCompressed(be.Uint64(l2))
		}
	}
	return err
}

// checkCompressed checks the cluster that an entry of a second-level table describes, if it is compressed.
func (t qcowTables) checkCompressed(entry uint64) error {
	if t.version == 1 {
		if shift := 63 - t.clusterBits; entry>>63 != 0 {
			return t.contains(entry&(1<<shift-1), entry&^(1<<63)>>shift)
		}
		return nil
	}
	shift := 70 - t.clusterBits
	offset, sectors := entry&(1<<shift-1), entry&(1<<62-1)>>shift+1
	cut := t.contains(offset&^(sectorSize-1), sectors*sectorSize)
	if entry&(1<<62) == 0 || cut == nil {
		return nil
	}
	// The cluster seems to extend beyond the file. Its recorded length is rounded up to whole sectors,
	// however, so it may still be complete. Only decompressing it can show that.
	stored := io.NewSectionReader(t, int64(offset), int64(sectors*sectorSize))
	var plain io.Reader = flate.NewReader(stored)
	if t.zstd {
		r, err := zstd.NewReader(stored, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(64<<20))
		if err != nil {
			return err
		}
		defer r.Close()
		plain = r
	}
	if _, err := io.CopyN(io.Discard, plain, 1<<t.clusterBits); err != nil {
		return cut
	}
	return nil
}
