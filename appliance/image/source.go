package image

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"petal/appliance/stream"
)

// Source is the contents of a disk that is to be imported. It can be copied once.
type Source struct {
	Size      uint64 // in bytes; 0 if it is only known at the end
	BlockSize int    // the logical block size in bytes; 0 if the source has none
	// Copy writes the contents in ascending order, without overlaps. If Size is not 0, Copy is allowed to skip ranges
	// that hold only zeros.
	Copy func(ctx context.Context, to io.WriterAt) error
	// Warn, if not nil, is told of doubts that do not prevent the import.
	Warn func(text string)
	// AsIs means that the user has named the format raw, so contents that exceed the size cause only a warning.
	AsIs bool
	// SizeGiven means that the user has stated Size, so the contents need not show where the disk ends.
	SizeGiven bool

	name    string // for messages; may be empty
	decoded bool   // the contents come from an image that is not raw
	guessed bool   // only the contents can show that the source is a disk
	piped   bool   // Size is not measured, but expected
}

// mayBeTruncated reports whether only the contents can show that the source is complete.
func (s *Source) mayBeTruncated() bool { return s.guessed && !s.SizeGiven }

func (s *Source) warn(text string) {
	if s.Warn != nil {
		s.Warn(text)
	}
}

// Open returns the contents of a regular file or a block device. name is used in messages. format is one of
// [Formats], or empty to detect it from the name and contents. f must stay open until the source is copied.
// If the file cannot be imported, Open or WriteStream returns a *Refusal.
func Open(ctx context.Context, f *os.File, name, format string) (*Source, error) {
	before, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	x := file{f, name, uint64(size)}
	if size == 0 {
		return nil, empty(name)
	}
	named := format != ""
	if !named {
		if format, err = x.detect(); err != nil {
			return nil, err
		}
	}
	s, err := x.open(ctx, format)
	if err != nil {
		return nil, err
	}
	s.name, s.decoded = name, format != "raw"
	s.AsIs = named && format == "raw"
	if !before.Mode().IsRegular() {
		if format == "raw" {
			s.BlockSize, err = unix.IoctlGetInt(int(f.Fd()), unix.BLKSSZGET)
		}
		return s, err
	}
	s.guessed = !named && format == "raw"
	if s.guessed {
		s.BlockSize = x.sectorSizeOfMBR()
	}
	copyAll := s.Copy
	s.Copy = func(ctx context.Context, to io.WriterAt) error {
		if err := copyAll(ctx, to); err != nil {
			return err
		}
		after, err := f.Stat()
		if err == nil && (after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime())) {
			return &Refusal{Damaged: true, Text: name + " was changed during the import", Advice: "stop the program that writes to it, and import it again"}
		}
		return err
	}
	return s, nil
}

func empty(name string) error {
	return &Refusal{Text: name + " is empty", Advice: "a disk needs at least one block; `petal disk create` makes an empty disk"}
}

// file is a regular file or a block device that holds an image.
type file struct {
	*os.File
	name string // for messages
	size uint64 // in bytes
}

// bytesAt returns n bytes, or a refusal if the file ends before them. The caller bounds n.
func (f file) bytesAt(offset, n uint64) ([]byte, error) {
	if err := f.contains(offset, n); err != nil {
		return nil, err
	}
	b := make([]byte, n)
	_, err := f.ReadAt(b, int64(offset))
	return b, err
}

// contains returns a refusal if the file ends before the end of a range.
func (f file) contains(offset, n uint64) error {
	if offset > f.size || n > f.size-offset {
		return damaged(f.name, "the file has %d bytes, but the image needs %d bytes at offset %d", f.size, n, offset)
	}
	return nil
}

// headAt returns the head of the data at an offset. What cannot be read counts as zeros; the copy reports the error.
func (f file) headAt(offset uint64) Head {
	h := NewHead()
	f.ReadAt(h, int64(offset))
	return h
}

// sectorSizeOfMBR returns the size of a sector in bytes, if only a first partition beyond the head shows it. Otherwise it returns 0.
func (f file) sectorSizeOfMBR() int {
	l := f.headAt(0).layout(0)
	for _, size := range []int{512, 4096} {
		if l.unsure && l.firstSector != 0 && f.headAt(l.firstSector*uint64(size)).volume().name != "" {
			return size
		}
	}
	return 0
}

func (f file) detect() (string, error) {
	n := min(f.size, sectorSize)
	head, err := f.bytesAt(0, min(f.size, headSize))
	if err != nil {
		return "", err
	}
	trailer, err := f.bytesAt(f.size-n, n)
	if err != nil {
		return "", err
	}
	return detect(f.name, ends{head, trailer})
}

// open returns the contents of the image. It first makes the checks that qemu-img does not make.
func (f file) open(ctx context.Context, format string) (*Source, error) {
	var err error
	switch format {
	case "raw":
		return f.raw(f.size), nil
	case "vhd":
		return openVHD(ctx, f)
	case "vmdk":
		return openVMDK(ctx, f)
	case "qcow", "qcow2":
		err = checkQcow(f)
	case "vhdx":
		return openVHDX(f)
	case "bochs":
		err = checkBochs(f)
	case "parallels":
		err = checkParallels(f)
	}
	if err != nil {
		return nil, err
	}
	return openWithQemu(ctx, f, "driver="+format, true)
}

// raw returns the first size bytes of the file as a source. It skips holes.
func (f file) raw(size uint64) *Source {
	return FromReaderAt(f, size, func(offset uint64) uint64 {
		at, err := unix.Seek(int(f.Fd()), int64(offset), unix.SEEK_DATA)
		switch {
		case errors.Is(err, unix.ENXIO):
			return size
		case err != nil: // the file system does not report holes
			return offset
		}
		return max(offset, uint64(at)&^4095)
	})
}

// FromReaderAt returns a source that reads size bytes of raw data from r. nextData lets the source skip
// holes. Given an offset, it returns the first offset at or after it where there may be non-zero data.
func FromReaderAt(r io.ReaderAt, size uint64, nextData func(offset uint64) uint64) *Source {
	return &Source{Size: size, Copy: func(ctx context.Context, to io.WriterAt) error {
		buf := make([]byte, stream.MaxData)
		for at := nextData(0); at < size && ctx.Err() == nil; at = nextData(at) {
			part := buf[:min(stream.MaxData, size-at)]
			if n, err := r.ReadAt(part, int64(at)); n < len(part) {
				return cannotRead(at+uint64(n), err)
			}
			if _, err := to.WriteAt(part, int64(at)); err != nil {
				return err
			}
			at += uint64(len(part))
		}
		return ctx.Err()
	}}
}

func cannotRead(offset uint64, err error) error {
	return fmt.Errorf("cannot read the source at offset %d: %w", offset, err)
}

// FromPipe returns a source for raw data that can only be read sequentially. If size is not 0, the pipe must
// deliver exactly size bytes. If format is empty, the data must look like a whole disk, and like no other format.
// Without a size, its contents must then show where it ends.
func FromPipe(r io.Reader, name, format string, size uint64) (*Source, error) {
	const onlyRaw = "save it to a file and import that: only raw data can come from a pipe"
	if format != "" && format != "raw" {
		return nil, &Refusal{Text: fmt.Sprintf("%s is a pipe, from which a %s image cannot be read", name, format), Advice: onlyRaw}
	}
	checkRaw := func(e ends) error {
		if format == "raw" {
			return nil
		}
		if k := findFormat(e.match); k != nil {
			return &Refusal{Text: fmt.Sprintf("%s looks like a %s image, not a raw image", name, k.name),
				Advice: onlyRaw + asRaw}
		}
		return nil
	}
	s := &Source{Size: size, AsIs: format == "raw", SizeGiven: size != 0, name: name, guessed: format == "", piped: true}
	s.Copy = func(_ context.Context, to io.WriterAt) error {
		in := bufio.NewReader(r)
		head, err := in.Peek(headSize)
		switch {
		case err != nil && err != io.EOF:
			return err
		case len(head) == 0:
			return empty(name)
		}
		if err := checkRaw(ends{head: head}); err != nil {
			return err
		}
		var last lastSector
		limit := stream.MaxUnsized
		if size > 0 {
			limit = int64(size)
		}
		n, err := io.CopyBuffer(io.MultiWriter(io.NewOffsetWriter(to, 0), &last), io.LimitReader(in, limit), make([]byte, stream.MaxData))
		if err != nil {
			return err
		}
		switch _, err := in.Peek(1); {
		case err == nil:
			return &Refusal{Damaged: true, Text: fmt.Sprintf("%s has more than %d bytes", name, limit), Advice: "give its exact size with --size"}
		case err != io.EOF:
			return err
		case uint64(n) < size:
			return &Refusal{Damaged: true, Text: fmt.Sprintf("%s ended after %d of %d bytes", name, n, size),
				Advice: "check --size and the program that writes to the pipe"}
		}
		return checkRaw(ends{trailer: last})
	}
	return s, nil
}

// lastSector is an io.Writer that keeps the last 512 bytes.
type lastSector []byte

func (s *lastSector) Write(b []byte) (int, error) {
	all := append(*s, b[max(0, len(b)-sectorSize):]...)
	*s = all[max(0, len(all)-sectorSize):]
	return len(b), nil
}
