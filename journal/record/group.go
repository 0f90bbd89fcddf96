package record

import (
	"encoding/binary"
	"fmt"
)

// Offsets in the group header.
const (
	offVersion = 8
	offBlock   = offSeedEnd
	offBytes   = 44
	offRecords = 48
	offBlocks  = 52
	offFirst   = 56
	offDurable = 64
	offOpening = 72
	offBase    = 80
	offTrim    = 88
	offEnd     = 96
)

// Compile-time checks: the frames start directly after the header, on a multiple of 8; the header and one
// frame fit in a block; the largest record fits in a group.
var (
	_ = [1]struct{}{}[offEnd-HeaderSize]
	_ = [1]struct{}{}[HeaderSize%8]
	_ = [1]struct{}{}[offGeneration-(offUUID+16)]
	_ = [1]struct{}{}[offSeedEnd-(offGeneration+8)]
	_ = [1]struct{}{}[SegmentSize-(64+8)]
	_ = [BlockSize - HeaderSize - FrameSize]struct{}{}
	_ = [MaxHeaderBytes - HeaderSize - FrameSize - 4*MaxBlocks - MaxHead - 8]struct{}{}
)

// FrameBytes returns the space that a record takes in the header blocks of its group.
func FrameBytes(head, blocks int) int { return (FrameSize + 4*blocks + head + 7) &^ 7 }

// HeaderBlocks returns the number of blocks needed for n bytes of group header and frames.
func HeaderBlocks(n int) int { return (n + BlockSize - 1) / BlockSize }

// GroupBytes returns the size of a group that holds only the given record. This is an upper bound on the
// space that the record needs.
func GroupBytes(head, blocks int) int64 {
	return int64(HeaderBlocks(HeaderSize+FrameBytes(head, blocks))+blocks) * BlockSize
}

// Group holds the fields of a group header, except for the sizes.
type Group struct {
	UUID       [16]byte
	Generation uint64
	Block      uint32 // where in the segment the group begins
	First      uint64 // LSN of the first record
	Durable    uint64 // highest LSN known to be durable when the group was issued
	Opening    uint64
	Base       uint64 // first LSN that this opening may write
	Trim       uint64 // records below this LSN are not needed
	Files      uint16 // number of segments in the journal
}

const (
	// WithNext marks a record that is atomic with the next one, see the package comment.
	WithNext = 1 << 0

	knownFlags = WithNext
)

// Builder builds the header blocks of a group in a reusable buffer. Call Reset, then Add for each record,
// then Finish.
type Builder struct {
	buf     []byte
	n       int // bytes of header and frames
	records int
	blocks  int
}

// Reset starts a new group in buf, which must be long enough for everything that will be added.
func (b *Builder) Reset(buf []byte) { *b = Builder{buf: buf, n: HeaderSize} }

// Add appends a record: its head bytes, the CRC32C of each data block, and its flags. It panics if the group
// exceeds the format's limits or the buffer.
func (b *Builder) Add(head []byte, crc []uint32, flags uint16) {
	size := FrameBytes(len(head), len(crc))
	if len(head) > MaxHead || len(crc) > MaxBlocks || b.records >= MaxRecords || b.blocks+len(crc) > MaxGroupBlocks {
		panic("record: group limits exceeded")
	}
	f := b.buf[b.n : b.n+size]
	binary.LittleEndian.PutUint32(f, uint32(len(head)))
	binary.LittleEndian.PutUint16(f[4:], uint16(len(crc)))
	binary.LittleEndian.PutUint16(f[6:], flags)
	at := FrameSize
	for _, c := range crc {
		binary.LittleEndian.PutUint32(f[at:], c)
		at += 4
	}
	at += copy(f[at:], head)
	clear(f[at:])
	b.n += size
	b.records++
	b.blocks += len(crc)
}

// Finish writes the group header and returns the header blocks, which alias the buffer passed to Reset.
func (b *Builder) Finish(g *Group) []byte {
	h := b.buf[:HeaderBlocks(b.n)*BlockSize]
	clear(h[b.n:])
	clear(h[:HeaderSize])
	copy(h, groupMagic)
	binary.LittleEndian.PutUint16(h[offVersion:], Version)
	binary.LittleEndian.PutUint16(h[offFiles:], g.Files)
	copy(h[offUUID:], g.UUID[:])
	binary.LittleEndian.PutUint64(h[offGeneration:], g.Generation)
	binary.LittleEndian.PutUint32(h[offBlock:], g.Block)
	binary.LittleEndian.PutUint32(h[offBytes:], uint32(b.n))
	binary.LittleEndian.PutUint32(h[offRecords:], uint32(b.records))
	binary.LittleEndian.PutUint32(h[offBlocks:], uint32(b.blocks))
	binary.LittleEndian.PutUint64(h[offFirst:], g.First)
	binary.LittleEndian.PutUint64(h[offDurable:], g.Durable)
	binary.LittleEndian.PutUint64(h[offOpening:], g.Opening)
	binary.LittleEndian.PutUint64(h[offBase:], g.Base)
	binary.LittleEndian.PutUint64(h[offTrim:], g.Trim)
	binary.LittleEndian.PutUint32(h[offCRC:], sum(h))
	return h
}

// View is the header blocks of an intact group. Only Parse creates a View, so its fields are consistent and
// within the limits.
type View []byte

func (v View) Generation() uint64 { return binary.LittleEndian.Uint64(v[offGeneration:]) }
func (v View) Block() uint32      { return binary.LittleEndian.Uint32(v[offBlock:]) }
func (v View) Bytes() int         { return int(binary.LittleEndian.Uint32(v[offBytes:])) }
func (v View) Records() int       { return int(binary.LittleEndian.Uint32(v[offRecords:])) }
func (v View) DataBlocks() int    { return int(binary.LittleEndian.Uint32(v[offBlocks:])) }
func (v View) First() uint64      { return binary.LittleEndian.Uint64(v[offFirst:]) }
func (v View) Durable() uint64    { return binary.LittleEndian.Uint64(v[offDurable:]) }
func (v View) Opening() uint64    { return binary.LittleEndian.Uint64(v[offOpening:]) }
func (v View) Base() uint64       { return binary.LittleEndian.Uint64(v[offBase:]) }
func (v View) Trim() uint64       { return binary.LittleEndian.Uint64(v[offTrim:]) }
func (v View) Files() int         { return int(binary.LittleEndian.Uint16(v[offFiles:])) }

// HeaderBlocks returns the length of v in blocks.
func (v View) HeaderBlocks() int { return len(v) / BlockSize }

// Size returns the size of the whole group in bytes.
func (v View) Size() int64 { return int64(v.HeaderBlocks()+v.DataBlocks()) * BlockSize }

// Need returns how many bytes Parse needs for the group that starts at b, or zero if no group starts there.
// It reads only the first HeaderSize bytes. It checks the length against the limits, but does not verify the
// checksum.
func Need(b []byte) int {
	if len(b) < HeaderSize || string(b[:8]) != groupMagic {
		return 0
	}
	n := binary.LittleEndian.Uint32(b[offBytes:])
	if n < HeaderSize || n > MaxHeaderBytes {
		return 0
	}
	return HeaderBlocks(int(n)) * BlockSize
}

// Parse reads the header blocks of a group at the start of b. The group must belong to the journal with the
// given uuid. The view aliases b. Parse verifies everything about the group except its data and its
// generation, which the caller must check. The errors are ErrNone, ErrShort (see Need), ErrCorrupt,
// ErrForeign and ErrVersion.
func Parse(b []byte, uuid [16]byte) (View, error) {
	if len(b) < HeaderSize {
		return nil, ErrShort
	}
	if string(b[:8]) != groupMagic {
		return nil, ErrNone
	}
	need := Need(b)
	if need == 0 {
		return nil, fmt.Errorf("%w: invalid header length", ErrCorrupt)
	}
	if len(b) < need {
		return nil, ErrShort
	}
	v := View(b[:need:need])
	if err := checkSum(v, &uuid); err != nil {
		return nil, err
	}
	if err := v.check(); err != nil {
		return nil, err
	}
	return v, nil
}

// check validates the frames of a group with a correct checksum. They must fill the header exactly and match
// its counts. Groups written by petal always do; the check protects readers from groups written by anything
// else.
func (v View) check() error {
	if v.Records() > MaxRecords || v.DataBlocks() > MaxGroupBlocks {
		return fmt.Errorf("%w: group exceeds the limits", ErrCorrupt)
	}
	if v.First() == 0 || v.First()+uint64(v.Records()) < v.First() {
		return fmt.Errorf("%w: the LSNs of the group are out of range", ErrCorrupt)
	}
	at, blocks, flags := HeaderSize, 0, uint16(0)
	for range v.Records() {
		f, ok := v.frame(at)
		if !ok {
			return fmt.Errorf("%w: frame at %d", ErrCorrupt, at)
		}
		if flags = f.flags(); flags&^knownFlags != 0 {
			return fmt.Errorf("%w: flags %#x of a record", ErrVersion, flags)
		}
		at += f.size()
		blocks += f.Blocks()
	}
	if at != v.Bytes() || blocks != v.DataBlocks() {
		return fmt.Errorf("%w: frames do not fill the group", ErrCorrupt)
	}
	if flags&WithNext != 0 {
		return fmt.Errorf("%w: the last record of a group is marked as atomic with the next record", ErrCorrupt)
	}
	return nil
}

// Frame is one record of a group.
type Frame []byte

func (f Frame) Blocks() int      { return int(binary.LittleEndian.Uint16(f[4:])) }
func (f Frame) CRC(i int) uint32 { return binary.LittleEndian.Uint32(f[FrameSize+4*i:]) }

// Head returns the record's head bytes, which alias the view.
func (f Frame) Head() []byte {
	from := FrameSize + 4*f.Blocks()
	to := from + int(binary.LittleEndian.Uint32(f))
	return f[from:to:to]
}

// WithNext reports whether the record is atomic with the next one of its group.
func (f Frame) WithNext() bool { return f.flags()&WithNext != 0 }

func (f Frame) flags() uint16 { return binary.LittleEndian.Uint16(f[6:]) }
func (f Frame) size() int     { return len(f) }

// frame returns the frame at byte offset at, if it lies entirely within the group.
func (v View) frame(at int) (Frame, bool) {
	if at < HeaderSize || at+FrameSize > v.Bytes() {
		return nil, false
	}
	head := binary.LittleEndian.Uint32(v[at:])
	blocks := int(binary.LittleEndian.Uint16(v[at+4:]))
	if head > MaxHead || blocks > MaxBlocks {
		return nil, false
	}
	end := at + FrameBytes(int(head), blocks)
	if end > v.Bytes() {
		return nil, false
	}
	return Frame(v[at:end:end]), true
}

// Frames calls f for each record in order, until f returns false. dataBlock is the record's first data block,
// counted from the start of the group.
func (v View) Frames(f func(lsn uint64, dataBlock int, frame Frame) bool) {
	at, block, lsn := HeaderSize, v.HeaderBlocks(), v.First()
	for range v.Records() {
		fr, ok := v.frame(at)
		if !ok || !f(lsn, block, fr) {
			return
		}
		at += fr.size()
		block += fr.Blocks()
		lsn++
	}
}

// Claimed returns the generation that a damaged group header claims to have. b is a header for which Parse
// has returned ErrCorrupt.
func Claimed(b []byte) uint64 { return View(b[:HeaderSize]).Generation() }
