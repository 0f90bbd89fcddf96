package image

import (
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
