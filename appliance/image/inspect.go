package image

import (
	"cmp"
	"fmt"

	"petal/cluster/phrase"
)

// inspector stands between a source and its packer. It holds the head of the disk back until it has judged it, because that
// decides whether the data is imported, and with which block size.
type inspector struct {
	source *Source
	to     *packer
	head   Head   // nil once it has been passed on
	held   int    // bytes of head up to the end of the last write
	layout layout // valid once head is nil
	closed bool   // the anchor that closes a UDF volume has passed
}

// WriteAt adds data that lies after all earlier data.
func (x *inspector) WriteAt(b []byte, offset int64) (int, error) {
	n := 0
	if x.head != nil {
		if n = x.head.Add(uint64(offset), b); n > 0 {
			x.held = int(offset) + n
		}
		if n == len(b) {
			return n, nil
		}
		if err := x.release(); err != nil {
			return 0, err
		}
	}
	rest, err := x.to.WriteAt(b[n:], offset+int64(n))
	return n + rest, err
}

// release judges the head and passes it on, unless that has been done.
func (x *inspector) release() error {
	head, s := x.head, x.source
	if head == nil {
		return nil
	}
	x.head = nil
	x.layout = head.layout(x.to.h.BlockSize)
	if s.guessed && x.layout.name == "" {
		return &Refusal{Text: s.name + " is not a disk image: it has no partition table and no file system that petal knows",
			Advice: "unpack an archive or a compressed file first; `petal snapshot receive` reads a stream of petal" + asRaw}
	}
	if s.Size != 0 {
		if err := x.checkSize(s.Size); err != nil {
			return err
		}
	}
	if s.mayBeTruncated() && x.layout.unsure {
		return &Refusal{Text: fmt.Sprintf("the %s in %s does not show where the disk ends, so a truncation would go unnoticed", x.layout.name, s.name),
			Advice: giveSize}
	}
	if x.to.h.BlockSize == 0 {
		x.to.h.BlockSize = sectorSize
		if x.layout.blockSize == 4096 {
			x.to.h.BlockSize = 4096
		}
	}
	_, err := x.to.WriteAt(head[:x.held], 0)
	return err
}

const giveSize = "give the size of the original disk with --size" + asRaw

// seekAnchor searches the packer's window, which is aligned, unlike the writes of a pipe.
func (x *inspector) seekAnchor() {
	p := x.to
	x.closed = x.closed || x.layout.closesIn(p.at, p.window[:min(uint64(len(p.window)), max(p.end, p.at)-p.at)])
}

// finish must follow the last write.
func (x *inspector) finish() error {
	s := x.source
	if err := x.release(); err != nil {
		return err
	}
	if s.Size == 0 {
		if err := x.checkSize(x.to.end); err != nil {
			return err
		}
	}
	x.seekAnchor()
	if s.mayBeTruncated() && x.layout.anchorSize != 0 && !x.closed {
		return &Refusal{Damaged: true, Text: fmt.Sprintf("%s is incomplete: its %s lacks the closing anchor", s.name, x.layout.name),
			Advice: "copy or download it again, or " + giveSize}
	}
	return nil
}

// checkSize compares the size of the source, in bytes, with its contents.
func (x *inspector) checkSize(size uint64) error {
	l, s := x.layout, x.source
	if l.name == "" || l.fits(size) {
		return nil
	}
	problem := fmt.Sprintf("it has %d bytes (%s), but its %s needs %d (%s)", size, phrase.Size(size), l.name, l.needs, phrase.Size(l.needs))
	if size >= l.needs {
		problem = fmt.Sprintf("its %s ends in the middle of a sector, after %d bytes", l.name, size)
	}
	if s.AsIs {
		s.warn("the source may be incomplete: " + problem)
		return nil
	}
	if s.piped && s.SizeGiven {
		return &Refusal{Damaged: true, Text: fmt.Sprintf("--size is too small for %s: with that size, %s", s.name, problem),
			Advice: "give the exact size of the original disk" + asRaw}
	}
	anyway := asRaw
	if s.decoded {
		anyway = "; to import it anyway, convert it with `qemu-img convert -O raw`, and use --format raw"
	}
	return &Refusal{Damaged: true, Text: cmp.Or(s.name, "the source") + " is incomplete: " + problem,
		Advice: "copy or download it again, and check the program that has written it" + anyway}
}
