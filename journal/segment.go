package journal

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"petal/journal/record"
	"petal/journal/vfs"
)

// segment is one file of the journal.
//
//	    make              roll               Trim
//	(none) --> ready ------------> live ------------> free
//	             ^                                      |
//	             +--------------- recycle --------------+
//
// A ready segment has its full size, a durable header with a new generation, and no groups. Groups go to
// the last live segment, called the active one; the other live segments are full. A free segment holds
// nothing that is needed.
//
// The committer is the only writer of the active segment, so it writes without a lock.
type segment struct {
	slot   uint32
	size   int64 // bytes; never changes
	file   vfs.File
	header record.Group // scratch space for the committer

	// Guarded by Journal.mu, except that the committer may read fields that only it writes.
	generation uint64
	end        int64 // where the next group goes, in bytes
	last       LSN   // LSN of the segment's last record; zero if it has none
}

// readySegments is the number of segments kept ready, so that the committer never waits for zeros or a header
// to be written.
const readySegments = 2

// initialSegments is the number of segments in a new journal. The journal can run on these alone, so it keeps
// working if the file system fills up later.
const initialSegments = 3

// zerosBytes is the size of the writes that fill a new segment with zeros.
const zerosBytes = 1 << 20

// segmentName returns the name of a slot's file. While the file is being created, its name ends in newSuffix.
func segmentName(slot uint32) string { return fmt.Sprintf("%06d.seg", slot) }

const newSuffix = ".new"

// slotOf is the inverse of segmentName.
func slotOf(name string) (uint32, bool) {
	var slot uint32
	if !strings.HasSuffix(name, ".seg") {
		return 0, false
	}
	if _, err := fmt.Sscanf(name, "%06d.seg", &slot); err != nil {
		return 0, false
	}
	return slot, segmentName(slot) == name
}

// prepare is the goroutine that keeps segments ready.
func (j *Journal) prepare() {
	for {
		if j.prepareOne() {
			continue
		}
		select {
		case <-j.need:
		case <-j.stop:
			return
		}
	}
}

// prepareOne makes one more segment ready, if that is needed and possible, and reports whether it did.
func (j *Journal) prepareOne() bool {
	s, generation := j.pick(readySegments)
	if s == nil {
		return false
	}
	s, err := j.makeReady(s, generation)
	j.mu.Lock()
	j.preparing = false
	switch {
	case err == nil:
		j.ready = append(j.ready, s)
		j.noSpace, j.extend = false, false
	case s.file == nil && vfs.Full(err):
		// The journal stays at its current size until space is freed.
		j.noSpace, j.spaceErr = true, err
	default:
		j.mu.Unlock()
		j.fail(err)
		return false
	}
	j.mu.Unlock()
	j.task.Wake()
	return err == nil
}

// pick chooses the next segment to make ready, either a free one or a new one, and assigns its generation. It
// returns nil if enough segments are ready or none is available.
func (j *Journal) pick(enough int) (*segment, uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failed != nil || len(j.ready) >= enough && j.toRebuild == 0 || j.preparing {
		return nil, 0
	}
	recycle := j.mayRecycle()
	j.toRebuild = max(0, j.toRebuild-1)
	var s *segment
	if recycle {
		s = j.free[0]
		j.free = append(j.free[:0], j.free[1:]...)
	} else if slot, ok := j.unused(); ok {
		s = &segment{slot: slot, size: j.opts.Segment}
	} else {
		return nil, 0
	}
	j.preparing = true
	j.generation++
	return s, j.generation
}

// mayRecycle reports whether a free segment may be made ready. As many segments as Extend has added stay free for its
// next call. The journal would otherwise fill them too, and grow each time. j.mu is held.
func (j *Journal) mayRecycle() bool {
	return len(j.free) > 0 && (j.extend || j.toRebuild > 0 || len(j.free) > int(j.files.Load())-j.usualFiles)
}

// unused returns a slot without a file, if the capacity allows one more segment.
func (j *Journal) unused() (uint32, bool) {
	made, slot := 0, -1
	for i := range j.slots {
		if j.slots[i].Load() != nil {
			made++
		} else if slot < 0 {
			slot = i
		}
	}
	if slot < 0 || int64(made+1)*j.opts.Segment > j.opts.Capacity && !j.extend {
		return 0, false
	}
	return uint32(slot), true
}

// expectsSegment reports whether a segment may become ready without a Trim. j.mu is held.
func (j *Journal) expectsSegment() bool {
	if j.failed != nil {
		return false
	}
	if j.preparing || j.mayRecycle() || len(j.ready) > 0 {
		return true
	}
	_, unused := j.unused()
	return unused && !j.noSpace
}

// makeReady zero-fills s if necessary and writes its header. This invalidates the segment's previous contents
// and makes the journal's trim durable. The caller must use the returned segment in place of s.
func (j *Journal) makeReady(s *segment, generation uint64) (*segment, error) {
	var err error
	if s.file == nil {
		err = j.makeFile(s)
	} else if s.size != j.opts.Segment {
		s, err = j.resize(s)
	}
	if err != nil {
		return s, err
	}
	block := vfs.AlignedBuffer(BlockSize)
	header := record.Segment{
		UUID: j.opts.UUID, Generation: generation, Size: uint64(s.size),
		Opening: j.opening, Base: uint64(j.base), Trim: uint64(j.trimmed()), Files: j.filesNow(),
	}
	header.Encode(block)
	if _, err := s.file.WriteAt(block, 0); err != nil {
		return s, err
	}
	j.opened.Store(true)
	j.mu.Lock()
	s.generation, s.end, s.last = generation, BlockSize, 0
	j.mu.Unlock()
	return s, nil
}

// makeFile creates the file of a new segment. It fills the file with zeros, so that later writes change no
// file system metadata. This halves the write latency compared with space that is only reserved.
//
// The file is filled under a temporary name and then renamed. A crash before the rename is durable leaves at
// most the temporary file, which Open removes. A crash afterwards leaves a segment without a header, which
// Open treats as free.
func (j *Journal) makeFile(s *segment) error {
	name := path.Join(j.opts.Dir, segmentName(s.slot))
	if err := j.fillNew(name+newSuffix, s.size); err != nil {
		j.opts.FS.Remove(name + newSuffix)
		return err
	}
	if err := j.opts.FS.Rename(name+newSuffix, name); err != nil {
		return err
	}
	if err := j.opts.FS.SyncDir(j.opts.Dir); err != nil {
		return err
	}
	file, err := j.opts.FS.Open(name, vfs.Direct|vfs.DSync)
	if err != nil {
		return err
	}
	s.file = file
	j.slots[s.slot].Store(s)
	j.files.Add(1)
	return nil
}

// filesNow returns the number of segments, as headers store it.
func (j *Journal) filesNow() uint16 { return uint16(min(j.files.Load(), 1<<16-1)) }

// fillNew creates a file of zeros. The file's content is durable on return.
func (j *Journal) fillNew(name string, size int64) error {
	file, err := j.opts.FS.Create(name, vfs.Direct)
	if err != nil {
		return err
	}
	if j.opts.Allocate != nil {
		err = j.opts.Allocate(file, size)
	} else {
		err = file.Allocate(0, size, false)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	if err == nil {
		err = zero(file, 0, size)
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

func zero(file vfs.File, off, end int64) error {
	zeros := vfs.AlignedBuffer(int(min(zerosBytes, end-off)))
	for off < end {
		n := min(int64(len(zeros)), end-off)
		if _, err := file.WriteAt(zeros[:n], off); err != nil {
			return err
		}
		off += n
	}
	return nil
}

// resize changes a free segment to the size in Options and returns its replacement. The caller writes the
// header afterwards.
func (j *Journal) resize(old *segment) (*segment, error) {
	s := &segment{slot: old.slot, size: j.opts.Segment, file: old.file}
	whole := old.size / BlockSize * BlockSize
	if whole < s.size {
		if err := zero(s.file, whole, s.size); err != nil {
			return s, err
		}
	}
	if err := s.file.Truncate(s.size); err != nil {
		return s, err
	}
	j.slots[s.slot].Store(s)
	return s, s.file.Sync()
}

// roll makes the next ready segment active, and reports whether there was one. If not, the committer sleeps
// until one is ready.
func (j *Journal) roll() bool {
	if j.opts.Manual {
		j.prepareOne()
	}
	j.mu.Lock()
	ok := len(j.ready) > 0
	notify := !j.starved || ok && j.commit.active != nil
	j.starved = !ok
	if ok {
		s := j.ready[0]
		j.ready = append(j.ready[:0], j.ready[1:]...)
		j.live = append(j.live, s)
		j.commit.active = s
	} else if j.expectsSegment() {
		j.starved, notify = false, false // a segment is being made ready
	}
	more := ok || !j.noSpace // do not keep retrying on a full file system
	j.mu.Unlock()
	if more {
		signal(j.need)
	}
	if notify && j.opts.Pressure != nil {
		j.opts.Pressure(j.Fill())
	}
	return ok
}

// Trim declares that the records with an LSN less than the argument are no longer needed. Segments that hold
// only such records are recycled. Trim does not wait for I/O, so a crash may bring back records that were
// trimmed since the last group was written (see the package comment). The LSN is capped at Durable()+1. An
// LSN below that of an earlier Trim has no effect.
func (j *Journal) Trim(below LSN) {
	j.mu.Lock()
	j.trim = max(j.trim, min(below, j.Durable()+1))
	freed := false
	for len(j.live) > 0 && j.live[0] != j.commit.active && j.live[0].last < j.trim {
		j.free = append(j.free, j.live[0])
		j.live = append(j.live[:0], j.live[1:]...)
		freed = true
	}
	j.mu.Unlock()
	if j.rebuildBroken() || freed {
		signal(j.need)
	}
}

// errBlocked fails a journal that Extend cannot help.
var errBlocked = errors.New("it has doubled its size, and is still full behind an unfinished write; no data is lost, and a restart clears this")

// Extend lets a full journal use one segment beyond its capacity, for an owner that cannot call Trim until a queued
// record is durable. It has no effect unless records wait for a segment and none is expected. It reports whether it
// has allowed another segment, and does not wait for I/O. If the file system is full, each call tries again.
//
// The journal keeps the segment for later calls, and Fill does not report a greater capacity. Between Open and Close, the
// journal grows to at most twice its capacity or its size at Open, whichever is greater. If even that does not hold
// the queue, Extend fails the journal, because the records would wait forever.
func (j *Journal) Extend() bool {
	j.mu.Lock()
	if !j.starved || j.expectsSegment() {
		j.mu.Unlock()
		return false
	}
	again, exhausted := j.extend, len(j.free) == 0 && j.files.Load() >= int64(len(j.slots))
	j.extend = true
	j.mu.Unlock()
	if exhausted {
		j.fail(errBlocked)
		return false
	}
	signal(j.need)
	return !again
}

// NoSpace returns the file system's error if records wait for a segment for which there was no room, and otherwise nil.
// Extend makes another attempt.
func (j *Journal) NoSpace() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.starved && j.noSpace {
		return j.spaceErr
	}
	return nil
}

// Fill returns the bytes in use and the size to which the journal's files can grow. The bytes in use include
// the full live segments, the written part of the active segment, and all records waiting in memory, so they
// may exceed the capacity.
func (j *Journal) Fill() (used, capacity int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	capacity = j.opts.Capacity / j.opts.Segment * j.opts.Segment
	if j.noSpace {
		capacity = 0
		for i := range j.slots {
			if s := j.slots[i].Load(); s != nil {
				capacity += s.size
			}
		}
	}
	for _, s := range j.live {
		if s == j.commit.active {
			used += s.end
		} else {
			used += s.size
		}
	}
	return used + j.waiting.Load(), capacity
}
