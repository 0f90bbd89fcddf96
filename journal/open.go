package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"petal/journal/record"
	"petal/journal/vfs"
)

// Range is an inclusive range of LSNs.
type Range struct{ From, To LSN }

// Recovery describes what Open found.
type Recovery struct {
	// First and Last are the lowest and highest LSN of the records that Replay returns. Rotten lists the
	// records between them that are lost. First is the LSN of the last durable Trim, and at least 1. If there
	// are no records, Last is First-1. The next record that is appended gets the LSN Last+1.
	First, Last LSN
	// Rotten lists, in ascending order, the records that were durable but are corrupt or missing. The owner
	// must recover their effects from elsewhere or report the loss.
	Rotten []Range
	// Where names the segment files that held the records in Rotten.
	Where []string
	// Gone describes the lost parts of segments, which may have held durable records after Last. It is set
	// only with Options.AcceptLoss.
	Gone []string
	// Cut reports that fragments of records after Last were discarded. These records were never acknowledged.
	Cut bool
	// CutAt is the position at which the log continues, for use in messages.
	CutAt Position
	// Unreadable is the number of blocks that the drive could not read.
	Unreadable int
	// Groups is the number of groups with records that are not trimmed, and Bytes is their total size.
	Groups int
	Bytes  int64
}

// Defaults and limits of Options.
const (
	segmentDefault  = 64 << 20
	segmentMin      = 64 << 10
	segmentMax      = 4 << 30
	capacityDefault = 1 << 30
	slotsMax        = 1 << 16
	lazyDefault     = 100 * time.Millisecond
)

func (o *Options) defaults() error {
	if o.Segment == 0 {
		o.Segment = segmentDefault
	}
	if o.Capacity == 0 {
		o.Capacity = max(capacityDefault, 4*o.Segment)
	}
	if o.LazyInterval == 0 {
		o.LazyInterval = lazyDefault
	}
	switch {
	case o.FS == nil || !fs.ValidPath(o.Dir):
		return errors.New("journal: the options need a file system and a directory")
	case o.Segment < segmentMin || o.Segment > segmentMax || o.Segment%BlockSize != 0:
		return fmt.Errorf("journal: segment of %d bytes: want a multiple of %d from %d to %d", o.Segment, BlockSize, segmentMin, segmentMax)
	case o.Capacity < 4*o.Segment:
		return fmt.Errorf("journal: capacity of %d bytes: want at least four segments of %d", o.Capacity, o.Segment)
	case o.Capacity/o.Segment > slotsMax:
		return fmt.Errorf("journal: capacity of %d bytes is more than %d segments of %d", o.Capacity, slotsMax, o.Segment)
	}
	return nil
}

// Open opens or creates a journal and reports its contents. It writes at most one block, and only after
// everything else has succeeded. The caller must ensure exclusive access (vfs.FS.Lock).
//
// The error is fs.ErrExist, fs.ErrNotExist, ErrGone, ErrForeign, ErrUnreadable, that of OnGone, a file system error, or
// record.ErrVersion if a newer petal wrote the journal. Corrupt data is not an error; see Recovery.
func Open(opts Options) (*Journal, *Recovery, error) {
	if err := opts.defaults(); err != nil {
		return nil, nil, err
	}
	j := &Journal{
		opts: opts, opening: 1, base: 1, next: 1, trim: 1,
		task: make(goroutineTask, 1), need: make(chan struct{}, 1), stop: make(chan struct{}),
	}
	found, err := j.list()
	if err != nil {
		return nil, nil, err
	}
	rec := &Recovery{First: opts.Known + 1, Last: opts.Known}
	if opts.Create {
		j.base, j.next, j.trim = rec.First, rec.First, rec.First
		j.durable.Store(uint64(rec.Last))
		err = j.create(found)
	} else {
		rec, err = j.recover(found)
	}
	if err != nil {
		j.closeFiles()
		return nil, nil, err
	}
	if !opts.Manual {
		if opts.Task != nil {
			j.task = opts.Task
		}
		j.committing.Go(func() {
			if opts.Task != nil {
				defer j.commit.writer.open(j.task)()
			}
			j.task.Run(j.run)
		})
		j.preparers.Go(j.prepare)
	}
	return j, rec, nil
}

// list returns the slots that have files. It removes leftovers of an interrupted makeFile.
func (j *Journal) list() ([]uint32, error) {
	names, err := j.opts.FS.List(j.opts.Dir)
	if errors.Is(err, fs.ErrNotExist) && j.opts.Create {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var found []uint32
	for _, name := range names {
		if _, ok := slotOf(strings.TrimSuffix(name, newSuffix)); ok && strings.HasSuffix(name, newSuffix) {
			if err := j.opts.FS.Remove(path.Join(j.opts.Dir, name)); err != nil {
				return nil, err
			}
		}
		if slot, ok := slotOf(name); ok && slot < slotsMax {
			found = append(found, slot)
		}
	}
	return found, nil
}

// create creates the first segments of a new journal. After a crash before the first segment's name is
// durable, Open finds no journal.
func (j *Journal) create(found []uint32) error {
	if len(found) > 0 {
		return fmt.Errorf("journal: %w in %s", fs.ErrExist, j.opts.Dir)
	}
	if err := j.opts.FS.MkdirAll(j.opts.Dir); err != nil {
		return err
	}
	if err := j.opts.FS.SyncDir(path.Dir(j.opts.Dir)); err != nil {
		return err
	}
	j.makeSlots(nil)
	for s, generation := j.pick(initialSegments); s != nil; s, generation = j.pick(initialSegments) {
		if _, err := j.makeReady(s, generation); err != nil {
			return err
		}
		j.preparing = false
		j.ready = append(j.ready, s)
	}
	return nil
}

// makeSlots allocates slots for all files that exist or may be created, also by Extend.
func (j *Journal) makeSlots(found []uint32) {
	n := uint32(j.opts.Capacity / j.opts.Segment)
	for _, slot := range found {
		n = max(n, slot+1)
	}
	j.slots, j.usualFiles = newSlots(min(2*n, slotsMax)), int(n)
}

// recover scans all segments, analyzes the result, and continues the log.
func (j *Journal) recover(found []uint32) (*Recovery, error) {
	if len(found) == 0 {
		return nil, fmt.Errorf("journal: %w in %s", fs.ErrNotExist, j.opts.Dir)
	}
	j.makeSlots(found)
	j.files.Store(int64(len(found)))
	for _, slot := range found {
		if err := j.openSlot(slot); err != nil {
			return nil, err
		}
	}
	scans, err := j.scanAll()
	if err != nil {
		return nil, err
	}
	a, err := analyze(scans, j.opts.Known)
	if err == nil {
		err = j.accept(scans, a)
	}
	if err != nil {
		return nil, err
	}
	for i, name := range a.Where {
		a.Where[i] = path.Join(j.opts.Dir, name)
	}
	return &a.Recovery, j.resume(scans, a)
}

// Shrink releases the space of one unused segment, so that the owner can write something else to a full file
// system. The journal must not be open. Shrink reports whether it released a segment; it always leaves at
// least two intact. The journal recreates the segment when it next grows.
func Shrink(opts Options) (bool, error) {
	opts.Manual, opts.Create, opts.AcceptLoss = true, false, false
	// Open records the trim and the end of the log in a new group. Recovery then no longer needs the header of
	// the free segment that is released below.
	j, _, err := Open(opts)
	if err != nil {
		return false, err
	}
	did := j.commit.active != nil && len(j.free) > 0 && len(j.free)+len(j.live) > 2
	if did {
		j.opts.Segment = segmentMin
		j.generation++
		_, err = j.makeReady(j.free[0], j.generation)
	}
	return did && err == nil, errors.Join(err, j.Close())
}

// dropSegment forgets a segment that Shrink has truncated, so that it is recreated.
func (j *Journal) dropSegment(s *segment) {
	j.slots[s.slot].Store(nil)
	j.files.Add(-1)
	s.file.Close()
}

func (j *Journal) openSlot(slot uint32) error {
	file, err := j.opts.FS.Open(path.Join(j.opts.Dir, segmentName(slot)), vfs.Direct|vfs.DSync)
	if err != nil {
		return err
	}
	s := &segment{slot: slot, file: file}
	j.slots[slot].Store(s)
	// Sync first, because recovery must draw conclusions only from durable data.
	if err := file.Sync(); err != nil {
		return err
	}
	s.size, err = file.Size()
	return err
}

// resume initializes the journal from the analysis. It then writes an empty group after the last record that
// is kept, which makes the new end of the log durable. If the log cannot continue in that segment, resume
// writes nothing. The header of the next segment then records the new end, and that header is written before
// any group.
func (j *Journal) resume(scans []*scan, a *analysis) error {
	j.opening, j.base, j.next, j.trim = a.opening+1, a.Last+1, a.Last+1, a.First
	j.durable.Store(uint64(a.Last))
	j.generation = a.generation
	j.groups, j.corrupt = a.groups, a.Rotten
	for _, sc := range scans { // ascending generations
		if slices.Contains(j.broken, sc.seg) {
			continue
		}
		if sc.seg.last == 0 && sc != a.tail && sc.seg.size == segmentMin && j.opts.Segment > segmentMin {
			j.dropSegment(sc.seg)
		} else if sc.seg.last == 0 && sc != a.tail {
			j.free = append(j.free, sc.seg)
		} else {
			j.live = append(j.live, sc.seg)
		}
	}
	if a.tail == nil || a.tail.seg.end+BlockSize > a.tail.seg.size {
		return nil
	}
	j.commit.active = a.tail.seg
	return j.writeEmptyGroup()
}

// writeEmptyGroup writes a group without records, which proves that everything before it was durable. After
// Open it also records the number and base of the new opening.
func (j *Journal) writeEmptyGroup() error {
	c := &j.commit
	c.grow(BlockSize)
	c.builder.Reset(c.header)
	header := c.builder.Finish(j.group(c.active, j.Durable()+1))
	if _, err := c.active.file.WriteAt(header, c.active.end); err != nil {
		return err
	}
	j.opened.Store(true)
	j.mu.Lock()
	c.active.end += record.BlockSize
	j.mu.Unlock()
	return nil
}

// Close writes the queued records and closes the files. Records that are still waiting for a segment fail
// with ErrClosed. After Close only Append and Flush may be called, and they report ErrClosed.
func (j *Journal) Close() error {
	j.mu.Lock()
	if j.closing {
		j.mu.Unlock()
		return ErrClosed
	}
	j.closing = true
	j.wantAll()
	if j.lazyTimer != nil {
		j.lazyTimer.Stop()
	}
	j.mu.Unlock()
	if j.opts.Manual {
		for j.commitOne(true) == wrote {
		}
	} else {
		j.task.Wake()
		j.committing.Wait() // the committer stops first, because it may need the preparer
		close(j.stop)
		j.preparers.Wait()
	}
	for j.mustRebuild() && j.prepareOne() {
	}
	err := j.Err()
	if err == nil && j.commit.active != nil && j.commit.active.end+BlockSize <= j.commit.active.size {
		err = j.writeEmptyGroup()
	}
	j.take(true)
	j.failWaiting(ErrClosed)
	return errors.Join(err, j.closeFiles())
}

func (j *Journal) closeFiles() error {
	var errs []error
	for i := range j.slots {
		if s := j.slots[i].Load(); s != nil {
			errs = append(errs, s.file.Close())
		}
	}
	return errors.Join(errs...)
}
