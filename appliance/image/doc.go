// Package image reads and writes the disk images of other programs.
//
// An import opens a [Source] and writes it as a stream of package stream. Raw data, VHDX and fixed VHD images are
// read directly. All other formats are read by qemu-img, which writes their contents to a socket of this process, so
// there is never a copy on a file system.
//
// Three rules protect an import:
//
//   - The format of a file comes from its name or from the caller, never from its contents alone. A virtual machine
//     controls the contents of its raw image, and could make them look like another format. If the contents
//     contradict the name, the file is refused.
//   - A file or a pipe counts as raw data only if the caller says so, or if it begins with a partition table, a file system
//     or a volume that fits its size. Any other source may have unknown contents, but known ones must fit too.
//   - An image must not refer to other files, because it could then make the import read any file on this machine.
//     The one exception is a VMDK descriptor, whose extents must be regular files in its own directory.
//
// qemu-img does not notice a truncated image, because it reads zeros beyond the end of a file. This package therefore
// checks by itself that an image is complete.
//
// An export writes raw data or qcow2 ([NewRaw], [NewSequential], [NewQcow2]) and needs no other program.
package image

import "fmt"

// Refusal is the error for a file that cannot be imported in its current form.
type Refusal struct {
	Text, Advice string
	Damaged      bool // the file is of the right kind, but damaged or incomplete
}

func (e *Refusal) Error() string { return e.Text }

func (e *Refusal) Hint() string { return e.Advice }

func damaged(name, format string, args ...any) error {
	return &Refusal{Damaged: true, Text: name + " is damaged or incomplete: " + fmt.Sprintf(format, args...),
		Advice: "copy or download it again; `qemu-img check` shows details and can repair some formats"}
}

func inUse(name string) error {
	return &Refusal{Text: name + " is in use by another program", Advice: "shut down the virtual machine that uses it"}
}

// needsOther returns the refusal of an image that refers to another file.
func needsOther(name, other string) error {
	return &Refusal{Text: fmt.Sprintf("%s needs another file: %s", name, other),
		Advice: "if you trust the image, convert it to a self-contained image with `qemu-img convert -O qcow2`"}
}
