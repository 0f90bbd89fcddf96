package brick

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"petal/journal/vfs"
)

// StateSource supplies the cluster state of which a brick keeps a copy. Its methods are called by
// the journal's committer, and must not wait for the brick.
type StateSource interface {
	// Index returns the index of the current state. That state must be at least as new as any state on which the
	// records given to the brick depend. Index is called before every write of the journal and must be cheap.
	Index() uint64
	// Whole encodes the state that Index refers to, and returns its index. It may be called
	// concurrently with the other methods.
	Whole() (data []byte, index uint64, err error)
	// Changes encodes the changes between the state with the given index and the state that Index refers to.
	// It returns nil if they are not available any more.
	Changes(after uint64) (data []byte, index uint64)
	// Lagging reports that the copy could not be brought up to date, because the file system is
	// full. It is called with nil when the copy is current again.
	Lagging(why error)
}

const (
	// stateRoom is the minimum space, in bytes, for the changes that follow a whole state. A larger state
	// gets as much space as its own size, which spreads the cost of rewriting it over more changes.
	stateRoom = 124 << 10
	// stateRetry is the interval between attempts to update the copy on a full file system.
	stateRetry = 5 * time.Second
)

// stateAhead is a threshold in bytes. A whole state of at least this size is written in the background. Writes of hosts
// would otherwise wait while it is encoded and written. Tests lower it.
var stateAhead int64 = 4 << 20

// stateCopy writes the brick's copy of the cluster state; statefiles.go has the format. The journal calls
// update before each write, so no record becomes durable before the state that it depends on.
//
// After KeepState, only the journal's committer, and finally Close, use the fields that are not atomic. The exception is the
// file that is not in use, which belongs to the goroutine of writeAhead while that runs.
type stateCopy struct {
	b      *Brick
	source StateSource
	files  [2]vfs.File // nil until opened
	sizes  [2]int64
	file   int   // index of the file with the newest whole state
	end    int64 // end of the records that this process wrote to that file; 0 if none
	whole  int64 // size of the first of those records

	ahead chan writtenState // receives the result of writeAhead; nil if writeAhead has not been started since the last change of files

	lagging  atomic.Bool
	failedAt time.Time
	handled  atomic.Uint64 // last index that was written or skipped
	touching atomic.Bool   // a marker that StateChanged appended is in flight
}

// KeepState writes the source's state to the brick. From then on the brick updates its copy before each
// journal write. If the file system has no room for the copy, the brick notifies the source and continues.
// Any other error fails the brick. KeepState may be called only once.
func (b *Brick) KeepState(source StateSource) error {
	old, _ := ReadState(b.o.FS, b.id.Brick) // an unreadable file is simply overwritten
	c := &stateCopy{b: b, source: source, file: old.file}
	err := c.update()
	b.stateCopy.Store(c)
	if err != nil {
		b.fail(err)
	}
	return err
}

// StateChanged schedules an update of the copy, even if nothing else is written. It does not block.
func (b *Brick) StateChanged() {
	c := b.stateCopy.Load()
	if c == nil || c.handled.Load() == c.source.Index() || !c.touching.CompareAndSwap(false, true) {
		return
	}
	b.Touch(func(err error) {
		if c.touching.Store(false); err == nil {
			b.StateChanged()
		}
	})
}

// updateStateCopy is the journal's BeforeWrite.
func (b *Brick) updateStateCopy() error {
	if c := b.stateCopy.Load(); c != nil {
		return c.update()
	}
	return nil
}

// update durably brings the copy up to date. A full file system is not an error, because the journal must
// keep working so that data can be deleted.
func (c *stateCopy) update() error {
	index := c.source.Index()
	if index == c.handled.Load() && (!c.lagging.Load() || c.b.o.Now().Sub(c.failedAt) < stateRetry) {
		return nil
	}
	err := c.write()
	if vfs.Full(err) && c.b.alloc.ReleaseBallast() {
		err = c.write()
	}
	if err != nil && !vfs.Full(err) {
		return fmt.Errorf("brick: copy of the cluster state: %w", err)
	}
	if lagging := err != nil; c.lagging.Swap(lagging) != lagging {
		c.source.Lagging(err)
	}
	if c.lagging.Load() {
		c.failedAt = c.b.o.Now()
		c.handled.Store(index)
		return c.markGap(index)
	}
	return nil
}

// write appends the latest changes, or writes the whole state if they are unknown or do not fit.
func (c *stateCopy) write() error {
	if c.end > 0 && !c.lagging.Load() {
		if appended, err := c.appendChanges(writtenState{c.file, c.whole, c.end, c.handled.Load()}); appended {
			if err == nil && c.ahead == nil && c.whole >= stateAhead && c.end-c.whole > (c.sizes[c.file]-c.whole)*3/4 {
				c.ahead = make(chan writtenState, 1)
				go c.writeAhead(1-c.file, c.ahead)
			}
			return err
		}
	}
	if ahead := c.ahead; ahead != nil {
		c.ahead = nil
		if w := <-ahead; w.end > 0 {
			if appended, err := c.appendChanges(w); appended {
				return err
			}
		}
	}
	data, index, err := c.source.Whole()
	if err != nil {
		return err
	}
	r, next := stateRecord{kind: stateWhole, index: index, data: data}, 1-c.file
	// Grow both files in advance, so that the state can double while the file system is full.
	for _, file := range [...]int{next, c.file} {
		if err := c.grow(file, r.size()+max(r.size(), stateRoom)); err != nil && !vfs.Full(err) {
			return err
		}
	}
	if err := c.grow(next, r.size()+vfs.BlockSize); err != nil {
		return err
	}
	c.whole = r.size()
	return c.put(next, 0, &r)
}

// writtenState describes the contents of a state file.
type writtenState struct {
	file       int
	whole, end int64 // where the first and the last record end; 0 if there is none
	index      uint64
}

// appendChanges brings a file up to date, unless the changes are unknown or do not fit. The last block of a
// file is reserved for the record of markGap.
func (c *stateCopy) appendChanges(w writtenState) (appended bool, err error) {
	r := stateRecord{kind: stateChanges, after: w.index}
	if r.data, r.index = c.source.Changes(r.after); r.data == nil || w.end+r.size() >= c.sizes[w.file] {
		return false, nil
	}
	c.whole = w.whole
	return true, c.put(w.file, w.end, &r)
}

// writeAhead writes the whole state to the file that is not in use. It does not report an error. If it fails,
// the method write repeats the work when it needs the file, and handles the error then.
func (c *stateCopy) writeAhead(file int, result chan<- writtenState) {
	data, index, err := c.source.Whole()
	r := stateRecord{kind: stateWhole, index: index, data: data}
	if err == nil {
		err = c.grow(file, 2*r.size())
	}
	if err == nil {
		_, err = c.files[file].WriteAt(r.encode(c.b.id.Brick), 0)
	}
	if err != nil {
		result <- writtenState{}
		return
	}
	result <- writtenState{file, r.size(), r.size(), index}
}

// put writes a record, which is durable on return.
func (c *stateCopy) put(file int, at int64, r *stateRecord) error {
	if _, err := c.files[file].WriteAt(r.encode(c.b.id.Brick), at); err != nil {
		return err
	}
	c.file, c.end = file, at+r.size()
	c.handled.Store(r.index)
	return nil
}

// markGap writes a gap record, which shows that the cluster state has reached an index that the copy lacks.
func (c *stateCopy) markGap(index uint64) error {
	f, size := c.files[c.file], c.sizes[c.file]
	if size == 0 { // there has never been a copy
		return nil
	}
	r := stateRecord{kind: stateGap, index: index}
	if _, err := f.WriteAt(r.encode(c.b.id.Brick), size-vfs.BlockSize); err != nil && !vfs.Full(err) {
		return fmt.Errorf("brick: copy of the cluster state: %w", err)
	}
	return nil
}

// grow opens or creates a file, and allocates at least size bytes for it.
func (c *stateCopy) grow(file int, size int64) error {
	if c.files[file] == nil {
		if err := c.open(file); err != nil {
			return err
		}
	}
	if c.sizes[file] >= size {
		return nil
	}
	err := c.files[file].Allocate(0, size, false)
	if errors.Is(err, errors.ErrUnsupported) {
		err = c.files[file].Truncate(size)
	}
	if err == nil {
		err = c.files[file].Sync()
	}
	if err == nil {
		c.sizes[file] = size
	}
	return err
}

func (c *stateCopy) open(file int) error {
	f, err := openStateFile(c.b.o.FS, stateNames[file])
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err != nil {
		f.Close()
		return err
	}
	c.files[file], c.sizes[file] = f, size&^(vfs.BlockSize-1)
	return nil
}

// close closes the files, after the journal has been closed. c may be nil.
func (c *stateCopy) close() (err error) {
	if c == nil {
		return nil
	}
	if c.ahead != nil {
		<-c.ahead
		c.ahead = nil
	}
	for _, f := range c.files {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return err
}

// StateCopyStale reports whether the copy of the cluster state is out of date because the file system is full.
func (b *Brick) StateCopyStale() bool {
	c := b.stateCopy.Load()
	return c != nil && c.lagging.Load()
}
