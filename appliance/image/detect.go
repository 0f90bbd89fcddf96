package image

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/stream"
)

const (
	sectorSize = 512
	headSize   = 512 // bytes at the start of a file that contain all signatures
)

// A signature is a sequence of bytes at a fixed offset.
type signature struct {
	at    int // offset in the file, or inTrailer for the start of the last sector
	magic string
}

const inTrailer = -1

// A kind is a kind of file, with the signatures and name extensions that identify it.
type kind struct {
	name       string
	extensions string // separated by spaces
	signatures []signature
	advice     string // for kinds that cannot be imported
}

// formats are the image formats, by the names that --format takes.
var formats = []kind{
	{name: "qcow2", extensions: ".qcow2 .qcow2c", signatures: []signature{{0, "QFI\xfb\x00\x00\x00\x02"}, {0, "QFI\xfb\x00\x00\x00\x03"}}},
	{name: "qcow", extensions: ".qcow", signatures: []signature{{0, "QFI\xfb\x00\x00\x00\x01"}}},
	{name: "qed", extensions: ".qed", signatures: []signature{{0, "QED\x00"}}},
	{name: "vdi", extensions: ".vdi", signatures: []signature{{64, "\x7f\x10\xda\xbe"}}},
	{name: "vhd", extensions: ".vhd .vpc .avhd", signatures: []signature{{0, vhdCookie}, {inTrailer, vhdCookie}}},
	{name: "vhdx", extensions: ".vhdx .avhdx", signatures: []signature{{0, "vhdxfile"}}},
	{name: "vmdk", extensions: ".vmdk", signatures: []signature{{0, "KDMV"}, {0, "COWD"}, {0, "# Disk Descriptor"}}},
	{name: "parallels", extensions: ".hds .parallels", signatures: []signature{{0, "WithoutFreeSpace"}, {0, "WithouFreSpacExt"}}},
	{name: "bochs", extensions: ".bochs", signatures: []signature{{0, "Bochs Virtual HD Image"}}},
	{name: "cloop", extensions: ".cloop", signatures: []signature{{0, "#!/bin/sh\n#V2.0 Format\n"}}},
	{name: "dmg", extensions: ".dmg", signatures: []signature{{inTrailer, "koly\x00\x00\x00\x04"}}},
}

const unpack = "unpack it first, and import the disk image in it"

func decompress(command string) string {
	return fmt.Sprintf("unpack it first, or if it contains a raw image, run `%s FILE | petal disk import - NAME`", command)
}

// containers are the kinds of files that may hold an image, but are not one.
var containers = []kind{
	{"a stream of `petal snapshot send`", "", []signature{{0, stream.Magic}}, "`petal snapshot receive` imports it"},
	{"an OVA archive", ".ova", nil, "unpack it with `tar -xf`, and import the .vmdk file in it"},
	{"an OVF description of a virtual machine", ".ovf", nil, "import the .vmdk file that belongs to it"},
	{"a file compressed with gzip", ".gz .tgz", []signature{{0, "\x1f\x8b\x08"}}, decompress("gzip -dc")},
	{"a file compressed with xz", ".xz .txz", []signature{{0, "\xfd7zXZ\x00"}}, decompress("xz -dc")},
	{"a file compressed with zstd", ".zst .zstd", []signature{{0, "\x28\xb5\x2f\xfd"}, {0, "\x50\x2a\x4d\x18"}}, decompress("zstd -dc")},
	{"a file compressed with bzip2", ".bz2 .tbz2", []signature{{4, "1AY&SY"}}, decompress("bzip2 -dc")},
	{"a file compressed with lz4", ".lz4", []signature{{0, "\x04\x22\x4d\x18"}, {0, "\x02\x21\x4c\x18"}}, decompress("lz4 -dc")},
	{"a file compressed with lzop", ".lzo", []signature{{0, "\x89LZO\x00\r\n\x1a\n"}}, decompress("lzop -dc")},
	{"a file compressed with lzip", ".lz", []signature{{0, "LZIP\x01"}}, decompress("lzip -dc")},
	{"a file compressed with lzma", ".lzma", nil, decompress("xz -dc")},
	{"a tar archive (such as an OVA)", ".tar .xva .box", []signature{{257, "ustar"}}, unpack},
	{"a zip archive", ".zip", []signature{{0, "PK\x03\x04"}}, unpack},
	{"a 7z archive", ".7z", []signature{{0, "7z\xbc\xaf\x27\x1c"}}, unpack},
	{"a RAR archive", ".rar", []signature{{0, "Rar!\x1a\x07"}}, unpack},
	{"a cpio archive", ".cpio", []signature{{0, "070701"}, {0, "070702"}, {0, "070707"}}, unpack},
	{"a WIM archive of Windows files", ".wim", []signature{{0, "MSWIM\x00\x00\x00"}}, "apply it to a disk from a Windows host"},
	{"a VMA archive of Proxmox", ".vma", []signature{{0, "VMA\x00"}}, "unpack it with `vma extract`, and import the raw image in it"},
}

// asRaw is appended to the advice about a file that might be a raw image after all.
const asRaw = "; to import the file unchanged anyway, use --format raw"

// refuse returns the refusal of a file that is a container of this kind.
func (k *kind) refuse(name string) error {
	return &Refusal{Text: fmt.Sprintf("%s is %s, not a raw image", name, k.name), Advice: k.advice + asRaw}
}

// Formats returns the names of the formats that can be imported.
func Formats() []string {
	names := []string{"raw"}
	for _, k := range formats {
		names = append(names, k.name)
	}
	return names
}

// ends holds the start of a file and its last sector. Either may be short or empty.
type ends struct{ head, trailer []byte }

func (e ends) match(k kind) bool {
	return slices.ContainsFunc(k.signatures, func(s signature) bool {
		if s.at == inTrailer {
			return strings.HasPrefix(string(e.trailer), s.magic)
		}
		return len(e.head) > s.at && strings.HasPrefix(string(e.head[s.at:]), s.magic)
	})
}

func find(kinds []kind, ok func(kind) bool) *kind {
	if i := slices.IndexFunc(kinds, ok); i >= 0 {
		return &kinds[i]
	}
	return nil
}

// byName returns a predicate that reports whether name has one of a kind's extensions.
func byName(name string) func(kind) bool {
	extension := strings.ToLower(filepath.Ext(name))
	return func(k kind) bool { return slices.Contains(strings.Fields(k.extensions), extension) }
}

// LooksRaw reports whether a file name suggests a raw image. It returns false if the extension is that of another
// image format, an archive or a compressed file.
func LooksRaw(name string) bool {
	return find(formats, byName(name)) == nil && find(containers, byName(name)) == nil
}

// detect returns the format of a file for which the user has specified none. It returns a format other than
// raw only if both the name and the contents indicate one.
func detect(name string, e ends) (string, error) {
	named, found := find(formats, byName(name)), find(formats, e.match)
	if strings.HasSuffix(name, "-flat.vmdk") { // a raw extent of VMware
		named = nil
	}
	if named != nil && e.match(*named) {
		return named.name, nil
	}
	container := find(containers, byName(name))
	if container == nil {
		container = find(containers, e.match)
	}
	switch {
	case container != nil:
		return "", container.refuse(name)
	case found != nil && named != nil: // such as qcow2 in a file called .qcow
		return found.name, nil
	case found != nil:
		return "", &Refusal{Text: fmt.Sprintf("%s looks like a %s image, not a raw image", name, found.name), Advice: "add --format " + found.name + asRaw}
	case named != nil:
		return "", &Refusal{Damaged: true, Text: fmt.Sprintf("%s is damaged or incomplete: it lacks the signature of a %s image", name, named.name),
			Advice: "copy or download it again" + asRaw}
	}
	return "raw", nil
}
