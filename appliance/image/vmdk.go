package image

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const (
	maxDescriptor = 1 << 20 // bytes, as in QEMU
	// maxLeftover is the number of bytes that may follow the zero byte that ends a descriptor, apart from padding. QEMU writes a random
	// CID of 1 to 8 digits in place, so the end of the former text can remain. A longer rest shows that a part of the file was zeroed.
	maxLeftover = 6
)

// openVMDK opens an image that is one sparse file, or a descriptor that lists files with extents.
func openVMDK(ctx context.Context, f file) (*Source, error) {
	sparse, err := isSparseVMDK(f)
	if err != nil {
		return nil, err
	}
	if sparse {
		if err := checkNotExtent(f); err != nil {
			return nil, err
		}
		return openWithQemu(ctx, f, "driver=vmdk", true)
	}
	if f.size >= maxDescriptor {
		return nil, damaged(f.name, "it is neither a sparse VMDK file nor a descriptor")
	}
	text, err := f.bytesAt(0, f.size)
	if err != nil {
		return nil, err
	}
	text, rest, _ := bytes.Cut(text, []byte{0})
	if len(bytes.TrimRight(rest, "\x00")) > maxLeftover {
		return nil, damaged(f.name, "it is neither a sparse VMDK file nor a complete descriptor")
	}
	extents, err := parseDescriptor(f.name, string(text))
	if err != nil {
		return nil, err
	}
	path, err := f.path()
	if err != nil {
		return nil, err
	}
	for _, x := range extents {
		if err := x.check(f.name, filepath.Dir(path)); err != nil {
			return nil, err
		}
	}
	return openWithQemu(ctx, f, "driver=vmdk", false)
}

// isSparseVMDK reports whether a file has the header of a sparse extent. It rejects a header with a capacity
// of zero, because qemu-img would then open the other files that the embedded descriptor names.
func isSparseVMDK(f file) (bool, error) {
	header, err := f.bytesAt(0, 20)
	if err != nil {
		return false, err
	}
	if string(header[:4]) == "KDMV" && binary.LittleEndian.Uint64(header[12:]) == 0 {
		return false, needsOther(f.name, "it holds no data itself")
	}
	return string(header[:4]) == "KDMV" || string(header[:4]) == "COWD", nil
}

// checkNotExtent rejects a sparse file without an embedded descriptor, because such a file is only one part
// of a disk.
func checkNotExtent(f file) error {
	header, err := f.bytesAt(0, 36)
	if err != nil {
		return err
	}
	if at := binary.LittleEndian.Uint64(header[28:]); string(header[:4]) == "KDMV" && at != 0 {
		if first, err := f.bytesAt(at*sectorSize, 1); err != nil || first[0] != 0 {
			return err
		}
	}
	return &Refusal{Text: f.name + " is only an extent of a VMDK image", Advice: "import the small .vmdk file that describes the whole disk"}
}

// vmdkExtent is a line of a descriptor.
type vmdkExtent struct {
	file         string
	sparse       bool
	offset, size uint64 // in bytes; the offset in the file is 0 for a sparse extent
}

var (
	// extentLine matches the extents that can be imported. qemu-img silently skips some other kinds.
	extentLine = regexp.MustCompile(`^RW\s+(\d{1,15})\s+(?:FLAT\s+"([^"/]+)"\s+(\d{1,15})|VMFS\s+"([^"/]+)"(?:\s+0)?|SPARSE\s+"([^"/]+)")$`)
	// settingLine matches the comments and settings of a descriptor.
	settingLine = regexp.MustCompile(`^(#.*|[\w.-]+\s*=.*|)$`)
	parentLine  = regexp.MustCompile(`parentFileNameHint *= *"(.*)"`)
)

// parseDescriptor returns the extents of a descriptor. It refuses all lines that it does not understand, so qemu-img
// cannot find an extent that has not been checked.
func parseDescriptor(name, text string) (extents []vmdkExtent, err error) {
	if m := parentLine.FindStringSubmatch(text); m != nil {
		return nil, needsOther(name, m[1])
	}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line = strings.TrimSpace(line)
		if m := extentLine.FindStringSubmatch(line); m != nil {
			sectors, _ := strconv.ParseUint(m[1], 10, 64)
			offset, _ := strconv.ParseUint("0"+m[3], 10, 64)
			extents = append(extents, vmdkExtent{m[2] + m[4] + m[5], m[5] != "", offset * sectorSize, sectors * sectorSize})
		} else if !settingLine.MatchString(line) {
			return nil, &Refusal{Text: fmt.Sprintf("%s has a line that is invalid, or that refers to a file in another directory: %.100q", name, line),
				Advice: "if you trust the image, convert it to a self-contained image with `qemu-img convert -O qcow2`"}
		}
	}
	// the "ddb." settings come after the extents, so a split image without them is truncated
	if len(extents) == 0 || strings.Contains(text, "twoGbMaxExtent") && !strings.Contains(text, "ddb.") {
		return nil, damaged(name, "its list of extents is truncated")
	}
	return extents, nil
}

// check refuses an extent that is incomplete, or not a regular file in dir.
func (x vmdkExtent) check(descriptor, dir string) error {
	path := filepath.Join(dir, x.file)
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return &Refusal{Text: fmt.Sprintf("%s needs another file: %s", descriptor, x.file),
			Advice: "put all files of the image into one directory, as regular files"}
	}
	opened, err := os.Open(path)
	if err != nil {
		return err
	}
	defer opened.Close()
	f := file{opened, path, uint64(info.Size())}
	if !x.sparse {
		return f.contains(x.offset, x.size)
	}
	return checkSparseExtent(f)
}

// checkSparseExtent rejects an extent with a table or a grain (VMDK's unit of allocation) beyond the end of
// the file. qemu-img cannot make this check: it cannot open a single extent, and its map of the whole image
// does not show which file holds a grain.
func checkSparseExtent(f file) error {
	const compressed, perTable, maxGrain, maxTables = 1 << 16, 512, 1 << 21, 1 << 22
	header, err := f.bytesAt(0, 64)
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	capacity, grain := le.Uint64(header[12:]), le.Uint64(header[20:]) // in sectors
	valid := string(header[:4]) == "KDMV" && capacity > 0 && grain > 0 && grain <= maxGrain && le.Uint32(header[44:]) == perTable
	if !valid || capacity/grain/perTable > maxTables {
		return damaged(f.name, "it lacks the header of a sparse extent")
	}
	if le.Uint32(header[8:])&compressed != 0 { // compressed grains have checksums, which reveal truncation
		return nil
	}
	directory, err := f.bytesAt(le.Uint64(header[56:])*sectorSize, 4*divideUp(capacity, grain*perTable))
	for ; err == nil && len(directory) > 0; directory = directory[4:] {
		var table []byte
		if at := uint64(le.Uint32(directory)); at != 0 {
			table, err = f.bytesAt(at*sectorSize, 4*perTable)
		}
		for ; err == nil && len(table) > 0; table = table[4:] {
			if at := uint64(le.Uint32(table)); at > 1 { // 1 is a grain of zeros
				err = f.contains(at*sectorSize, grain*sectorSize)
			}
		}
	}
	return err
}
