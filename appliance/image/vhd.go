package image

import (
	"cmp"
	"context"
	"encoding/binary"
)

// vhdCookie is the signature at the start of a VHD footer. The footer is the last sector of the image. A
// dynamic image also has a copy of it in its first sector.
const vhdCookie = "conectix"

// openVHD opens a VHD image. It reads a fixed image directly, without qemu-img. The first sector of such an image is
// the virtual machine's data, and if that sector looked like a footer, qemu-img would use it instead of the real
// footer. openVHD rejects a differencing image, which qemu-img would read as if it had no parent.
func openVHD(ctx context.Context, f file) (*Source, error) {
	const fixed, differencing = 2, 4
	footer, err := f.bytesAt(f.size-min(f.size, sectorSize), sectorSize)
	if err != nil {
		return nil, err
	}
	be := binary.BigEndian
	size, diskType, checksum := be.Uint64(footer[48:]), be.Uint32(footer[60:]), be.Uint32(footer[64:])
	clear(footer[64:68])
	for _, b := range footer {
		checksum += uint32(b)
	}
	switch {
	case string(footer[:8]) != vhdCookie || ^checksum != 0:
		return nil, damaged(f.name, "it does not end with a valid VHD footer")
	case diskType == differencing:
		return nil, differencingDisk(f)
	case diskType != fixed:
		f.size -= sectorSize
		return openWithQemu(ctx, f, "driver=vpc,force_size_calc=current_size", true) // the size computed from the CHS geometry can be too small
	case size == 0:
		return nil, empty(f.name)
	case size > f.size-sectorSize:
		return nil, damaged(f.name, "it holds %d of the disk's %d bytes", f.size-sectorSize, size)
	}
	return f.raw(size), nil
}

func differencingDisk(f file) error {
	return &Refusal{Text: f.name + " needs another file: it is a differencing disk", Advice: "merge it into its parent first, with Merge-VHD"}
}

// The GUIDs, as they are stored, of the regions and metadata items of a VHDX image that checkVHDX reads.
const (
	vhdxBlockTable = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata   = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxParameters = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSize   = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
)

// vhdxEntry returns the 16 bytes that follow a GUID in the region or metadata table at the given file offset.
func vhdxEntry(f file, table uint64, guid string) ([]byte, error) {
	b, err := f.bytesAt(table, 64<<10)
	for ; err == nil && len(b) >= 32; b = b[16:] {
		if string(b[:16]) == guid {
			return b[16:32], nil
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, damaged(f.name, "it lacks a required VHDX table")
}

// vhdxItem returns the first 8 bytes of a metadata item as a number.
func vhdxItem(f file, guid string) (uint64, error) {
	le := binary.LittleEndian
	region, err := vhdxEntry(f, vhdxRegionTable, vhdxMetadata)
	if err != nil {
		return 0, err
	}
	entry, err := vhdxEntry(f, le.Uint64(region), guid)
	if err != nil {
		return 0, err
	}
	item, err := f.bytesAt(le.Uint64(region)+uint64(le.Uint32(entry)), 8)
	if err != nil {
		return 0, err
	}
	return le.Uint64(item), nil
}

const vhdxRegionTable = 192 << 10 // its offset in the file

// checkVHDX rejects an image with a block beyond the end of the file. The general check, checkMap, cannot do
// this, because qemu-img does not report the file offsets of blocks in this format.
func checkVHDX(f file) error {
	const hasParent, present, minBlock, maxBlock, maxSize = 1 << 33, 6, 1 << 20, 256 << 20, 64 << 40
	parameters, err1 := vhdxItem(f, vhdxParameters)
	size, err2 := vhdxItem(f, vhdxDiskSize)
	region, err3 := vhdxEntry(f, vhdxRegionTable, vhdxBlockTable)
	block := uint64(uint32(parameters))
	switch err := cmp.Or(err1, err2, err3); {
	case err != nil:
		return err
	case parameters&hasParent != 0:
		return differencingDisk(f)
	case block < minBlock || block > maxBlock || size > maxSize:
		return damaged(f.name, "its block size (%d bytes) or disk size (%d bytes) is invalid", block, size)
	}
	// In the block table, the entries for each 4 GiB of the disk are followed by one entry for a bitmap,
	// which is skipped.
	perRun, table := 4<<30/block, binary.LittleEndian.Uint64(region)
	for at := uint64(0); at < size; table += 8 * (perRun + 1) {
		run, err := f.bytesAt(table, 8*min(perRun, divideUp(size-at, block)))
		for ; err == nil && len(run) > 0; run, at = run[8:], at+block {
			if entry := binary.LittleEndian.Uint64(run); entry&7 == present {
				err = f.contains(entry&^(minBlock-1), min(block, size-at))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
