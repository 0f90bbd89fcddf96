package image

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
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

// A kind is an image format, with the signatures and name extensions that identify it.
type kind struct {
	name       string
	extensions string // separated by spaces
	signatures []signature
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

// asRaw is appended to the advice about a file that might be a raw image after all.
const asRaw = "; to import the data unchanged anyway, use --format raw"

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

func findFormat(ok func(kind) bool) *kind {
	if i := slices.IndexFunc(formats, ok); i >= 0 {
		return &formats[i]
	}
	return nil
}

// byName returns a predicate that reports whether name has one of a kind's extensions.
func byName(name string) func(kind) bool {
	extension := strings.ToLower(filepath.Ext(name))
	return func(k kind) bool { return slices.Contains(strings.Fields(k.extensions), extension) }
}

// NamesFormat reports whether a file name has the extension of an image format other than raw.
func NamesFormat(name string) bool { return findFormat(byName(name)) != nil }

// detect returns the format of a file for which the user has specified none. It returns a format other than
// raw only if both the name and the contents indicate one.
func detect(name string, e ends) (string, error) {
	named, found := findFormat(byName(name)), findFormat(e.match)
	if strings.HasSuffix(name, "-flat.vmdk") { // a raw extent of VMware
		named = nil
	}
	if named != nil && e.match(*named) {
		return named.name, nil
	}
	switch {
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
