package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"petal/journal/record"
	"petal/journal/vfs"
)

// group is an intact group header found on the drive.
type group struct {
	seg     *segment
	block   uint32
	header  uint32 // number of header blocks
	data    uint32 // number of data blocks
	first   LSN
	end     LSN  // the LSN after the last record
	empty   bool // has no records
	durable LSN
	opening uint64
	base    LSN
	trim    LSN
	files   int // number of segments according to the header
	// bad lists the records with damaged data, in ascending order. Each group has its own list, because an
	// LSN is not unique within a segment: the LSN of a discarded record is used again by a later group.
	bad []badRecord

	// analyze sets these fields. The records with LSNs in [from, to) are kept. discarded means that a later
	// opening has discarded the whole group.
	from, to  LSN
	discarded bool
}

// badRecord is a record with damaged data. first and last are the first and last LSN of its AppendAll call.
// For a record from Append, both equal lsn.
type badRecord struct{ lsn, first, last LSN }

func (g *group) size() int64 { return int64(g.header+g.data) * BlockSize }

// scan holds the raw findings from one segment.
type scan struct {
	seg            *segment
	size           int64           // size of the segment; larger than the file if the file was truncated
	generation     uint64          // zero: the segment was never used
	header         *record.Segment // nil if missing or damaged
	groups         []group         // of this generation, in order
	unreadable     []uint32        // blocks, ascending
	damagedHeaders []uint32        // blocks that look like a group header but are damaged
}

// scanReaders is the number of segments read concurrently. Each reader has its own buffer, a window.
const scanReaders = 4

// scanAll scans all segments and returns them by ascending generation.
func (j *Journal) scanAll() ([]*scan, error) {
	var scans []*scan
	for i := range j.slots {
		if s := j.slots[i].Load(); s != nil {
			scans = append(scans, &scan{seg: s})
		}
	}
	errs := make([]error, len(scans))
	var turn atomic.Int64
	var wg sync.WaitGroup
	for range min(scanReaders, len(scans)) {
		wg.Go(func() {
			w := newWindow(j.sizeMax())
			for i := int(turn.Add(1)) - 1; i < len(scans); i = int(turn.Add(1)) - 1 {
				w.reset(scans[i].seg.file)
				errs[i] = scans[i].read(w, j.opts.UUID)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	slices.SortFunc(scans, func(a, b *scan) int {
		return cmp.Or(cmp.Compare(a.generation, b.generation), cmp.Compare(a.seg.slot, b.seg.slot))
	})
	return scans, nil
}

func (j *Journal) sizeMax() int64 {
	n := int64(segmentMin)
	for i := range j.slots {
		if s := j.slots[i].Load(); s != nil {
			n = max(n, s.size)
		}
	}
	return (n + BlockSize - 1) / BlockSize * BlockSize
}

// read scans the segment. It returns an error only if recovery must stop. That is the case if the segment
// header is unreadable or belongs to another journal, or if a newer petal wrote to the segment.
func (sc *scan) read(w *window, uuid [16]byte) error {
	sc.size = sc.seg.size
	if err := sc.readHeader(w, uuid); err != nil {
		return err
	}
	if sc.header == nil {
		if err := sc.findGeneration(w, uuid); err != nil {
			return err
		}
	}
	sc.seg.generation = sc.generation
	sc.seg.end = BlockSize
	if sc.generation == 0 {
		return nil
	}
	for at := int64(BlockSize); at < sc.size; {
		g, view, err := sc.groupAt(w, uuid, at)
		if errors.Is(err, record.ErrVersion) {
			return sc.fail(err)
		}
		if err != nil {
			// No group begins here, so in an intact log this is the end. Search the remaining blocks anyway,
			// because a later group would prove that a group here was lost to corruption and not to a torn
			// write. The search cannot mistake a data block for a header, unless that block has the right
			// uuid, generation, position and checksum.
			if errors.Is(err, record.ErrCorrupt) && record.Claimed(w.at(at, BlockSize)) == sc.generation {
				sc.damagedHeaders = append(sc.damagedHeaders, uint32(at/BlockSize))
			}
			at += BlockSize
			continue
		}
		g.bad = badData(w, at, view, sc.seg.size)
		sc.groups = append(sc.groups, g)
		at += g.size()
	}
	sc.unreadable = append(sc.unreadable, w.unreadable...)
	return nil
}

func (sc *scan) fail(err error) error {
	return fmt.Errorf("journal: segment %s: %w", segmentName(sc.seg.slot), err)
}

func (sc *scan) readHeader(w *window, uuid [16]byte) error {
	b := w.at(0, BlockSize)
	if w.isUnreadable(0) {
		return sc.fail(fmt.Errorf("%w: header", ErrUnreadable))
	}
	h, err := record.ParseSegment(b, uuid)
	switch {
	case errors.Is(err, record.ErrVersion):
		return sc.fail(err)
	case errors.Is(err, record.ErrForeign):
		return sc.fail(ErrForeign)
	}
	if err == nil && h.Generation != 0 && h.Opening != 0 && h.Base != 0 {
		sc.header, sc.generation = &h, h.Generation
		if h.Size <= segmentMax {
			sc.size = max(sc.size, int64(h.Size)) // the file may have been truncated
		}
	}
	return nil
}

// findGeneration determines the generation of a segment that has no intact header. Either the segment is new,
// or a crash interrupted the header write, or the header is corrupt. findGeneration picks the newest
// generation that has a group in the segment. It examines every block instead of skipping from group to
// group, because newer groups may have overwritten the data blocks of an old group whose header is still
// intact.
func (sc *scan) findGeneration(w *window, uuid [16]byte) error {
	for at := int64(BlockSize); at < sc.size; at += BlockSize {
		view, err := parseAt(w, uuid, at, sc.size)
		if errors.Is(err, record.ErrVersion) {
			return sc.fail(err)
		}
		if err == nil {
			sc.generation = max(sc.generation, view.Generation())
		}
	}
	return nil
}

// parseAt reads the group header at an offset. The header must record that offset.
func parseAt(w *window, uuid [16]byte, at, size int64) (record.View, error) {
	b := w.at(at, BlockSize)
	need := int64(record.Need(b))
	if need > BlockSize {
		if at+need > size {
			return nil, record.ErrCorrupt
		}
		b = w.at(at, int(need))
	}
	view, err := record.Parse(b, uuid)
	switch {
	case err != nil:
		return nil, err
	case int64(view.Block())*BlockSize != at || at+view.Size() > size:
		return nil, record.ErrForeign
	case view.Opening() == 0 || view.Base() == 0 || view.First() < view.Base() || view.Durable() >= view.First() ||
		view.Trim() > view.Durable()+1:
		return nil, record.ErrCorrupt
	}
	return view, nil
}

// groupAt is parseAt for groups of the segment's generation.
func (sc *scan) groupAt(w *window, uuid [16]byte, at int64) (group, record.View, error) {
	view, err := parseAt(w, uuid, at, sc.size)
	if err != nil {
		return group{}, nil, err
	}
	if view.Generation() != sc.generation {
		return group{}, nil, record.ErrForeign
	}
	return group{
		seg: sc.seg, block: view.Block(), header: uint32(view.HeaderBlocks()), data: uint32(view.DataBlocks()),
		first: LSN(view.First()), end: LSN(view.First()) + LSN(view.Records()), empty: view.Records() == 0,
		durable: LSN(view.Durable()), opening: view.Opening(), base: LSN(view.Base()), trim: LSN(view.Trim()), files: view.Files(),
	}, view, nil
}

// badData verifies the data of the group at the given offset against the checksums in its frames, and returns
// the mismatching records in ascending order. Data beyond the end of the file is always treated as damaged.
// The checksum alone cannot decide this, because the window returns zeros there, which would pass the check
// if the record's block held zeros.
func badData(w *window, at int64, view record.View, size int64) (bad []badRecord) {
	if view.DataBlocks() == 0 {
		return nil
	}
	whole := w.at(at, int(view.Size()))
	view = record.View(whole[:len(view)]) // the window may have moved
	first, open := LSN(0), 0              // first is the first LSN of the current AppendAll, and bad[open:] are its damaged records
	view.Frames(func(lsn uint64, block int, f record.Frame) bool {
		if first == 0 {
			first, open = LSN(lsn), len(bad)
		}
		for i := range f.Blocks() {
			off := (block + i) * BlockSize
			if at+int64(off)+BlockSize > size || record.Checksum(whole[off:off+BlockSize]) != f.CRC(i) {
				bad = append(bad, badRecord{lsn: LSN(lsn), first: first})
				break
			}
		}
		if !f.WithNext() {
			for i := range bad[open:] {
				bad[open+i].last = LSN(lsn)
			}
			first = 0
		}
		return true
	})
	return bad
}

// windowBytes is the size of recovery's reads. Any group fits in it.
const windowBytes = 6 << 20

var _ = [windowBytes - record.MaxGroup]struct{}{}

// window reads a file in large pieces. It supplies zeros beyond the end of the file and for unreadable
// blocks.
type window struct {
	file       vfs.File
	buf        []byte
	from, to   int64 // range of the file that is in buf
	unreadable []uint32
}

func newWindow(segment int64) *window {
	return &window{buf: vfs.AlignedBuffer(int(min(windowBytes, segment)))}
}

func (w *window) reset(file vfs.File) { *w = window{file: file, buf: w.buf} }

// at returns the n bytes at off. Both must be multiples of BlockSize. The bytes are valid until the next
// call.
func (w *window) at(off int64, n int) []byte {
	if n > len(w.buf) {
		// The file was truncated to less than the size of this group.
		w.buf, w.from, w.to = vfs.AlignedBuffer(windowBytes), 0, 0
	}
	if off < w.from || off+int64(n) > w.to {
		w.load(off)
	}
	return w.buf[off-w.from:][:n]
}

func (w *window) load(off int64) {
	w.from, w.to = off, off+int64(len(w.buf))
	n, err := w.file.ReadAt(w.buf, off)
	clear(w.buf[n:])
	if err == nil || errors.Is(err, io.EOF) {
		return
	}
	for at := 0; at < len(w.buf); at += BlockSize {
		b := w.buf[at : at+BlockSize]
		n, err := w.file.ReadAt(b, off+int64(at))
		clear(b[n:])
		if errors.Is(err, io.EOF) {
			clear(w.buf[at+BlockSize:])
			return
		}
		if err != nil {
			clear(b)
			if block := uint32((off + int64(at)) / BlockSize); !w.isUnreadable(block) {
				w.unreadable = append(w.unreadable, block)
			}
		}
	}
}

func (w *window) isUnreadable(block uint32) bool { return slices.Contains(w.unreadable, block) }
