package image

import "io"

// Writer writes the contents of a disk as an image. It is not safe for concurrent use.
type Writer interface {
	// Write adds data that lies after all earlier data. Skipped ranges read as zeros.
	Write(offset uint64, data []byte) error
	// Finish completes the image. Until it has succeeded the image is not valid.
	Finish() error
}

// Medium is a file or device that holds an image from offset 0 on.
type Medium interface {
	io.WriterAt
	Sync() error
	Truncate(size int64) error // only called for a regular file
}

var zeros [1 << 20]byte

// sequential writes a raw image to a destination that cannot seek.
type sequential struct {
	to       io.Writer
	at, size uint64
}

// NewSequential returns a writer of a raw image of size bytes that writes every byte, in order.
func NewSequential(to io.Writer, size uint64) Writer { return &sequential{to: to, size: size} }

func (s *sequential) Write(offset uint64, data []byte) error {
	for s.at < offset {
		n, err := s.to.Write(zeros[:min(uint64(len(zeros)), offset-s.at)])
		if s.at += uint64(n); err != nil {
			return err
		}
	}
	if len(data) == 0 {
		return nil
	}
	s.at += uint64(len(data))
	_, err := s.to.Write(data)
	return err
}

func (s *sequential) Finish() error { return s.Write(s.size, nil) }

// raw writes a raw image. It writes the start of the disk last, after the rest is durable. The start holds the
// partition table and the file system signatures. An incomplete image therefore lacks them, and is not mistaken for a
// valid disk.
type raw struct {
	to    Medium
	start []byte
	held  [][2]uint64 // the ranges of start that hold data
	rest  Writer      // writes everything after start; nil if zeros need not be written
	size  uint64
}

// NewRaw returns a writer of a raw image of size bytes. If the argument empty is true, the medium must be an empty
// file, and the ranges that the caller skips become holes. Otherwise every byte is written, and the start of the
// medium is erased immediately.
func NewRaw(to Medium, size uint64, empty bool) (Writer, error) {
	r := &raw{to: to, start: make([]byte, min(size, uint64(len(zeros)))), size: size}
	if empty {
		return r, nil
	}
	n := uint64(len(r.start))
	r.held, r.rest = [][2]uint64{{0, n}}, &sequential{to: io.NewOffsetWriter(to, int64(n)), at: n, size: size}
	return r, writeDurably(to, r.start)
}

// writeDurably writes b to the start of a medium, and waits until it is durable.
func writeDurably(to Medium, b []byte) error {
	if _, err := to.WriteAt(b, 0); err != nil {
		return err
	}
	return to.Sync()
}

func (r *raw) Write(offset uint64, data []byte) error {
	if offset < uint64(len(r.start)) {
		n := uint64(copy(r.start[offset:], data))
		if r.rest == nil {
			r.held = append(r.held, [2]uint64{offset, offset + n})
		}
		offset, data = offset+n, data[n:]
	}
	if r.rest != nil {
		return r.rest.Write(offset, data)
	}
	_, err := r.to.WriteAt(data, int64(offset))
	return err
}

func (r *raw) Finish() error {
	var err error
	if r.rest != nil {
		err = r.rest.Finish()
	} else {
		err = r.to.Truncate(int64(r.size))
	}
	if err == nil {
		err = r.to.Sync()
	}
	for _, x := range r.held {
		if err == nil {
			_, err = r.to.WriteAt(r.start[x[0]:x[1]], int64(x[0]))
		}
	}
	if err != nil {
		return err
	}
	return r.to.Sync()
}
