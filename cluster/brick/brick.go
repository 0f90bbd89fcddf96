package brick

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/time/rate"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Options are the options of a brick. FS and Pool are required, and so is Path unless MapFS is a
// file system in memory.
type Options struct {
	FS    vfs.FS      // the brick's directory
	MapFS pebblefs.FS // where the map is; nil: the real file system
	Path  string      // the brick's directory as MapFS names it; the map is in Path/map
	Pool  *slab.Pool
	Cache *cache.Cache // nil: none

	JournalBytes  int64 // default 1 GiB
	SegmentBytes  int64 // default 64 MiB
	CapacityBytes int64 // the most that the brick may take, journal and map included; 0: what the file system has, of which 2 % stay free
	MapCacheBytes int64 // memory for what was read of the map, default 64 MiB; a thousandth of the data's size holds the whole index
	PendingBytes  int64 // memory for committed data that is not destaged yet, default 64 MiB; data beyond that is read back from the journal
	OpenFiles     int   // how many data files are kept open; there is one for each GiB; default an eighth of what the process may open, at most 16384
	Readers       int   // how many reads run at a time, default 32; 64 suit NVMe, 8 suit a hard disk
	Writers       int   // batches of extent-writes under way, default 3

	DoneFor    time.Duration // how long the brick remembers operations that took effect (R12); default and minimum 10 s
	DestageAge time.Duration // how long a committed record may wait for its destage, default 2 s

	Cluster [16]byte // expected cluster; zero: any
	Server  uint32   // expected server; zero: any

	// HoldPrepared leaves records that are not known to be committed to the caller, as
	// Recovery.Prepared. Without it Open commits them, which is right for the only member of a
	// link.
	HoldPrepared bool

	// OnLost is called, with HoldPrepared, if the journal has lost acknowledged records. It decides
	// whether the brick may be opened. Lost, Gaps and LostUnknown are filled in. It is called
	// before Open changes anything because of the loss. If it returns an error, Open returns that
	// error and leaves the brick as it was. Without OnLost the brick is opened.
	OnLost func(*Recovery) error

	// AcceptLoss opens the brick even if acknowledged writes are lost because the journal is
	// damaged, and it is not known which blocks they were for. These blocks then hold what they
	// held before.
	AcceptLoss bool

	// Manual runs no goroutine: the owner calls Step. It is for simulation.
	Manual bool
	Now    func() time.Time // must never go back; by default it is the wall clock at the start plus the time since then

	// OnCheckpoint is called each time the map has been flushed. The effect of every record up to
	// that LSN is then durable in the map, and these records may be trimmed from the journal (R11).
	// The call comes from the destager, or from StepFlushMap. It must not block or call the brick.
	OnCheckpoint func(journal.LSN)
	// OnFail is called once when the brick fails. The call may come from any goroutine, and must
	// not block or call the brick.
	OnFail func(error)
	Log    *slog.Logger

	fullScanMax int64 // Open reads all entries of a map of at most so many bytes; the default is the constant of this name
}

func (o *Options) setDefaults() {
	def := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}
	def(&o.JournalBytes, 1<<30)
	def(&o.SegmentBytes, 64<<20)
	def(&o.PendingBytes, 64<<20)
	def(&o.MapCacheBytes, 64<<20)
	def(&o.fullScanMax, fullScanMax)
	if o.OpenFiles == 0 {
		o.OpenFiles = openFilesDefault()
	}
	if o.Readers == 0 {
		o.Readers = 32
	}
	if o.Writers == 0 {
		o.Writers = 3
	}
	if o.DestageAge == 0 {
		o.DestageAge = 2 * time.Second
	}
	o.DoneFor = max(o.DoneFor, doneOpsFor)
	if o.MapFS == nil {
		o.MapFS = realMapFS{pebblefs.Default}
	}
	if o.Now == nil { // the wall clock may be set back, and nothing would be destaged until it has caught up
		began := time.Now()
		o.Now = func() time.Time { return began.Add(time.Since(began)) }
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
}

// Brick is an open brick. All methods may be called from any goroutine. A method that needs its
// calls in a certain order says so.
type Brick struct {
	o          Options
	lock       interface{ Close() error }
	journal    *journal.Journal
	pmap       *pmap
	mapOpen    atomic.Bool // the map is open for writing
	alloc      allocator
	pending    pendingIndex
	discards   discards
	order      order
	recordPool recordPool
	progress   progressTable

	id        Identity
	superMu   sync.Mutex
	superFile vfs.File
	super     *Super
	stateCopy atomic.Pointer[stateCopy] // nil before KeepState

	reads      queue[*ReadOp]
	lanes      readLanes
	writes     queue[*Record]
	writer     extentWriter // of a Manual brick
	prefetches sync.Pool
	destager   destager
	doneOps    doneOps

	markerLSN atomic.Uint64 // LSN of the last record without an effect, which proves that those before it are durable

	flushMu    sync.Mutex
	flushes    []flushWait
	flushWaits atomic.Int64

	usageMu          sync.Mutex
	usage            usage                  // of the extent area, by the map
	dropped          map[placement.Key]bool // families and nodes (epochOf) dropped since the start; nothing of them is written to the map any more
	missingBlocks    map[LinkID]int64       // blocks that are missing, in the map
	markedChunks     map[memberKey]int64    // chunks with marks, in the map
	dirtyCounts      map[countKey]int64     // counts that have changed and that the map's inventory does not have yet
	rebuildInventory bool                   // open has to write the whole inventory again

	failure atomic.Pointer[error]
	damage  damageLog
	rotLog  rate.Sometimes // an initiator may ask for a bad block again and again
	closed  atomic.Bool
	stop    chan struct{}
	wg      sync.WaitGroup
	stats   counters
}

func (o *Options) mapDir() string { return o.MapFS.PathJoin(o.Path, "map") }

func (b *Brick) journalOptions() journal.Options {
	o := b.o.journalOptions(b.id.Brick)
	o.Allocate, o.BeforeWrite = b.alloc.allocateFor, b.updateStateCopy
	o.Pressure = func(used, capacity int64) {
		if used >= capacity/2 {
			b.kickDestage()
		}
	}
	return o
}

func (o *Options) journalOptions(uuid [16]byte) journal.Options {
	return journal.Options{FS: o.FS, Dir: "journal", UUID: uuid, Segment: o.SegmentBytes, Capacity: o.JournalBytes, Manual: o.Manual}
}

func (b *Brick) now() int64 { return b.o.Now().UnixNano() }

// start runs the brick's goroutines.
func (b *Brick) start() {
	if b.o.Manual {
		return
	}
	run := func(n int, f func()) {
		for range n {
			b.wg.Add(1)
			go func() { defer b.wg.Done(); f() }()
		}
	}
	run(b.o.Readers, func() {
		for op, ok := b.reads.pop(true); ok; op, ok = b.reads.pop(true) {
			b.runRead(op)
		}
	})
	run(b.o.Writers, func() { new(extentWriter).run(b) })
	run(1, b.destageLoop)
	run(1, b.punchInBackground)
}

// Failed returns the reason why the brick has failed, ErrClosed after Close, and else nil. A brick
// that has failed stays so until the process ends.
func (b *Brick) Failed() error {
	if e := b.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// fail ends the brick's service for good. After a failed write or sync it is not known what the
// disk holds, and repeating the call could report success for data that is lost.
func (b *Brick) fail(cause error) {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	if !b.failure.CompareAndSwap(nil, &err) {
		return
	}
	b.o.Log.Error("brick failed", "brick", fmt.Sprintf("%x", b.id.Brick), "cause", cause)
	if b.journal != nil {
		b.journal.Fail(cause) // this also ends the records that wait there for space
	}
	b.failFlushes(err)
	if b.o.OnFail != nil {
		b.o.OnFail(err)
	}
}

// Close stops the brick. It destages the committed records of the journal and flushes the map, so
// that the next open is quick. The caller must have no Append or Read under way. A brick that has
// failed is only released.
func (b *Brick) Close() error {
	if !b.closed.CompareAndSwap(false, true) {
		return ErrClosed
	}
	close(b.stop)
	b.reads.close()
	b.writes.close()
	b.wg.Wait()
	var err error
	if b.Failed() == nil {
		err = b.drain()
	}
	closed := error(ErrClosed)
	failed := !b.failure.CompareAndSwap(nil, &closed)
	if e := b.journal.Close(); !failed {
		err = errors.Join(err, e)
	}
	b.pending.releaseBuffers()
	return errors.Join(err, b.pmap.close(), b.closeFiles())
}

// Kill releases a Manual brick without writing to its disk, as if its process had died. It ends
// Pebble. Buffers that the brick has borrowed stay with the pool. It is for simulation.
func (b *Brick) Kill() {
	closed := error(ErrClosed)
	b.closed.Store(true)
	b.failure.CompareAndSwap(nil, &closed)
	b.pmap.close()
}

func (b *Brick) closeFiles() error {
	return errors.Join(b.alloc.open.close(), b.stateCopy.Load().close(), b.superFile.Close(), b.lock.Close())
}

// Super returns a copy of the superblock.
func (b *Brick) Super() *Super {
	b.superMu.Lock()
	defer b.superMu.Unlock()
	return b.super.clone()
}

// UpdateSuper changes the superblock. The change is durable on return. f must not call the brick.
// If f returns an error, UpdateSuper returns it and changes nothing.
func (b *Brick) UpdateSuper(f func(*Super) error) error {
	b.superMu.Lock()
	defer b.superMu.Unlock()
	if err := b.Failed(); err != nil {
		return err
	}
	s := b.super.clone()
	if err := f(s); err != nil {
		return err
	}
	s.Sequence++
	if err := s.check(); err != nil {
		return err
	}
	if err := writeSuper(b.superFile, s); err != nil {
		b.fail(err)
		return err
	}
	b.super = s
	return nil
}
