package image

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math/bits"
	"slices"

	"golang.org/x/sys/unix"

	"petal/appliance/stream"
)

// VHDX images are read directly, as [MS-VHDX] describes them, because qemu-img refuses those with sectors of 4096 bytes.

// The GUIDs, as they are stored, of the regions and the metadata items.
const (
	vhdxBlockTable = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata   = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"

	vhdxParameters     = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSize       = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
	vhdxDiskID         = "\xab\x12\xca\xbe\xe6\xb2\x23\x45\x93\xef\xc3\x09\xe0\x00\xc7\x46"
	vhdxLogicalSector  = "\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f"
	vhdxPhysicalSector = "\xc7\x48\xa3\xcd\x5d\x44\x71\x44\x9c\xc9\xe9\x88\x52\x51\xc5\x56"
	vhdxParent         = "\x2d\x5f\xd3\xa8\x0b\xb3\x4d\x45\xab\xf7\xd3\xd8\x48\x34\xab\x0c"
)

const (
	vhdxUnit      = 1 << 20  // all regions and blocks begin at a multiple of this; the first one holds the headers
	vhdxTableSize = 64 << 10 // of the tables of regions and of metadata
)

// vhdx is an image without a parent.
type vhdx struct {
	file
	log, table, metadata    region
	diskSize, block, sector uint64 // in bytes
}

// region is a range of a file, in bytes.
type region struct{ at, length uint64 }

func openVHDX(f file) (*Source, error) {
	if f.isWrittenByQemu() {
		return nil, inUse(f.name)
	}
	v := &vhdx{file: f}
	for _, read := range []func() error{v.readHeader, v.readRegions, v.readMetadata} {
		if err := read(); err != nil {
			return nil, err
		}
	}
	if err := v.eachBlock(func(uint64, region) error { return nil }); err != nil {
		return nil, err
	}
	s := &Source{Size: v.diskSize, Copy: v.copyTo}
	if v.sector != sectorSize { // 512 says little, because qemu-img writes that for any disk
		s.BlockSize = int(v.sector)
	}
	return s, nil
}

// isWrittenByQemu reports whether a process of QEMU has the file open for writing. It then locks one byte.
func (f file) isWrittenByQemu() bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: 101, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// intactCopies returns those of the two copies of a header or a region table that have their signature and checksum.
func (v *vhdx) intactCopies(at, size uint64, signature string) (intact [][]byte, _ error) {
	for _, at := range []uint64{at, at + vhdxTableSize} {
		b, err := v.bytesAt(at, size)
		if err != nil {
			return nil, err
		}
		sum := binary.LittleEndian.Uint32(b[4:])
		clear(b[4:8])
		if string(b[:4]) == signature && crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) == sum {
			intact = append(intact, b)
		}
	}
	if intact == nil {
		return nil, damaged(v.name, "both copies of its VHDX structure %q are invalid", signature)
	}
	return intact, nil
}

// readHeader refuses an image whose log may hold changes that the rest of the file lacks.
func (v *vhdx) readHeader() error {
	const logSector = 4096
	le := binary.LittleEndian
	headers, err := v.intactCopies(64<<10, 4096, "head")
	if err != nil {
		return err
	}
	h := slices.MaxFunc(headers, func(a, b []byte) int { return cmp.Compare(le.Uint64(a[8:]), le.Uint64(b[8:])) })
	if le.Uint16(h[66:]) != 1 {
		return v.unknownFeature()
	}
	v.log = region{le.Uint64(h[72:]), uint64(le.Uint32(h[68:]))}
	logID := [16]byte(h[48:])
	for at := uint64(0); logID != [16]byte{} && at < v.log.length; at += logSector {
		entry, err := v.bytesAt(v.log.at+at, 48)
		if err != nil {
			return err
		}
		if string(entry[:4]) == "loge" && [16]byte(entry[32:]) == logID {
			return &Refusal{Damaged: true, Text: v.name + " is in use or was not closed properly: its log has changes that were not applied",
				Advice: "shut down the virtual machine that uses it; otherwise mount and dismount it in Windows, or run `qemu-img check -r all`"}
		}
	}
	return nil
}

func (v *vhdx) unknownFeature() error {
	return &Refusal{Text: v.name + " needs a feature of VHDX that petal does not know", Advice: "convert it with Convert-VHD, or to a raw image"}
}

func (v *vhdx) readRegions() error {
	const entrySize, required = 32, 1
	le := binary.LittleEndian
	tables, err := v.intactCopies(192<<10, vhdxTableSize, "regi")
	if err != nil {
		return err
	}
	count := min(le.Uint32(tables[0][8:]), vhdxTableSize/entrySize-1)
	for entry := range slices.Chunk(tables[0][16:][:count*entrySize], entrySize) {
		r := region{le.Uint64(entry[16:]), uint64(le.Uint32(entry[24:]))}
		switch guid := string(entry[:16]); {
		case guid == vhdxBlockTable:
			v.table = r
		case guid == vhdxMetadata:
			v.metadata = r
		case entry[28]&required != 0:
			return v.unknownFeature()
		}
	}
	if v.table.at < vhdxUnit || v.metadata.at < vhdxUnit {
		return damaged(v.name, "it lacks a required VHDX table")
	}
	return cmp.Or(v.contains(v.table.at, v.table.length), v.contains(v.metadata.at, v.metadata.length))
}

func (v *vhdx) readMetadata() error {
	const entrySize, required, hasParent, maxBlock, maxSize = 32, 4, 1 << 33, 256 << 20, 64 << 40
	le := binary.LittleEndian
	table, err := v.bytesAt(v.metadata.at, vhdxTableSize)
	if err != nil {
		return err
	}
	if string(table[:8]) != "metadata" {
		return damaged(v.name, "it lacks a required VHDX table")
	}
	items := map[string]uint64{} // the first 8 bytes of each
	count := min(int(le.Uint16(table[10:])), vhdxTableSize/entrySize-1)
	for entry := range slices.Chunk(table[entrySize:][:count*entrySize], entrySize) {
		switch guid := string(entry[:16]); guid {
		case vhdxParameters, vhdxDiskSize, vhdxLogicalSector:
			item, err := v.bytesAt(v.metadata.at+uint64(le.Uint32(entry[16:])), 8)
			if err != nil {
				return err
			}
			items[guid] = le.Uint64(item)
		case vhdxDiskID, vhdxPhysicalSector, vhdxParent:
		default:
			if entry[24]&required != 0 {
				return v.unknownFeature()
			}
		}
	}
	v.diskSize = items[vhdxDiskSize]
	v.block = uint64(uint32(items[vhdxParameters]))
	v.sector = uint64(uint32(items[vhdxLogicalSector]))
	switch {
	case items[vhdxParameters]&hasParent != 0:
		return differencingDisk(v.file)
	case v.block < vhdxUnit || v.block > maxBlock || bits.OnesCount64(v.block) != 1:
		return damaged(v.name, "its block size (%d bytes) is invalid", v.block)
	case v.sector != 512 && v.sector != 4096 || v.diskSize > maxSize || v.diskSize%v.sector != 0:
		return damaged(v.name, "its sector size (%d bytes) or disk size (%d bytes) is invalid", v.sector, v.diskSize)
	case v.diskSize == 0:
		return empty(v.name)
	}
	return nil
}

// eachBlock calls do for the blocks that have data, in order, with the offset on the disk and the place in the file.
func (v *vhdx) eachBlock(do func(offset uint64, stored region) error) error {
	const stateBits, present, oldUnmapped, lastEmpty = 7, 6, 5, 3 // a draft of the format used the state 5
	perChunk := 1 << 23 * v.sector / v.block                      // entries; one for a bitmap follows them, which only a child needs
	for offset, first := uint64(0), uint64(0); offset < v.diskSize; first += perChunk + 1 {
		count := min(perChunk, divideUp(v.diskSize-offset, v.block))
		if 8*(first+count) > v.table.length {
			return damaged(v.name, "its block table is too short for its size")
		}
		entries, err := v.bytesAt(v.table.at+8*first, 8*count)
		for ; err == nil && len(entries) > 0; entries, offset = entries[8:], offset+v.block {
			entry := binary.LittleEndian.Uint64(entries)
			stored := region{entry &^ (vhdxUnit - 1), min(v.block, v.diskSize-offset)}
			switch state := entry & stateBits; {
			case state <= lastEmpty || state == oldUnmapped:
			case state != present || slices.ContainsFunc([]region{{0, vhdxUnit}, v.log, v.table, v.metadata}, stored.overlaps):
				err = damaged(v.name, "its block table has an invalid entry for offset %d", offset)
			default:
				if err = v.contains(stored.at, stored.length); err == nil {
					err = do(offset, stored)
				}
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r region) overlaps(other region) bool {
	return r.at < other.at+other.length && other.at < r.at+r.length
}

func (v *vhdx) copyTo(ctx context.Context, to io.WriterAt) error {
	buf := make([]byte, stream.MaxData)
	return v.eachBlock(func(offset uint64, stored region) error {
		for done := uint64(0); done < stored.length && ctx.Err() == nil; done += stream.MaxData {
			part := buf[:min(stream.MaxData, stored.length-done)]
			if _, err := v.ReadAt(part, int64(stored.at+done)); err != nil {
				return cannotRead(stored.at+done, err)
			}
			if _, err := to.WriteAt(part, int64(offset+done)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}
