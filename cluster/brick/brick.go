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

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/cluster/cache"
	"petal/cluster/loop"
	"petal/cluster/share"
	"petal/cluster/slab"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Options configures a brick. FS and Pool are required. Path is required unless MapFS is in memory.
type Options struct {
	FS    vfs.FS      // the brick's directory
	MapFS pebblefs.FS // file system of the map; nil means the real one
	Path  string      // the brick's directory within MapFS; the map is in Path/map
	Pool  *slab.Pool
	Cache *cache.Cache // optional
	Files *FileBudget  // shared by the bricks of a node; by default the brick has its own
	Loop  *loop.Loop   // optional; runs the journal's committer, and completes reads

	// Share, if not nil, is told about the requests to the drive. The brick itself delays none. Close closes it.
	Share *share.Scheduler

	// OpenPath opens the directory of a journal on another device (see MoveJournal). nil means the real file system.
	OpenPath func(path string) (vfs.FS, error)
	// MountOf, if not nil, returns the mount point of the file system that holds such a directory.
	MountOf func(path string) string

	JournalBytes  int64 // default 1 GiB
	SegmentBytes  int64 // default 64 MiB
	CapacityBytes int64 // size limit, including the map and a journal in FS; 0 means all of the file system except a reserve of 2%
	MapCacheBytes int64 // size of the map's cache, default 64 MiB; a thousandth of the data's size is enough for the whole map
	MapBaseBytes  int64 // see pmap.Options.BaseBytes; tests lower it, so that a small map has as many levels as a real one
	PendingBytes  int64 // memory for data awaiting destage, default 64 MiB; data beyond that is read back from the journal
	Readers       int   // maximum number of goroutines that wait for reads, default 256; they start on demand
	Writers       int   // concurrent batches of extent-writes, default 3

	// DestageWorkers is the number of goroutines that share a destage batch. The default is half of GOMAXPROCS, from 1
	// to 8. A Manual brick always has one.
	DestageWorkers int

	DoneFor    func() time.Duration // how long completed operations are remembered (R12); default and minimum 10 s
	DestageAge time.Duration        // how long a committed record may wait for its destage, default 2 s

	// GiveUpAfter returns how long a block must return read errors before it counts as lost; default 5 minutes.
	GiveUpAfter func() time.Duration

	Cluster [16]byte // expected cluster; zero accepts any
	Server  uint32   // expected node; zero accepts any

	// HoldPrepared makes Open return the records that are not known to be committed in Recovery.Prepared.
	// Otherwise Open commits them, which is correct only for the sole member of a link.
	HoldPrepared bool

	// OnLost decides whether to open a brick whose journal has lost acknowledged records. It is used only
	// with HoldPrepared. Open calls it before it acts on the loss, with the fields Lost, Gaps and LostUnknown
	// of the Recovery filled in. If AcceptLoss is set and the end of the journal may be lost, only LostUnknown is.
	// If OnLost returns an error, Open fails with it and leaves the brick unchanged. If OnLost is nil, the brick is opened.
	OnLost func(*Recovery) error

	// AcceptLoss opens the brick even if a damaged journal has lost acknowledged writes to unknown blocks.
	// Those blocks keep their previous contents. It also accepts the writes that Open cannot verify because of read errors.
	AcceptLoss bool

	// Manual starts no goroutines; the caller drives the brick with Step. It is for simulation.
	Manual bool
	Now    func() time.Time // must be monotonic; the default is the wall clock at the start plus the elapsed time

	// OnCheckpoint is called after each map flush. The effects of all records up to the given LSN are then
	// durable in the map, and those records may be trimmed from the journal (R11). It runs in the destager or
	// in StepFlushMap, and must not block or call the brick.
	OnCheckpoint func(journal.LSN)
	// OnFail is called once, from any goroutine, when the brick fails. It must not block or call the brick.
	OnFail func(error)
	// OnBad is called by the destager each time that it cannot read some blocks, so that they can be repaired from
	// another copy. OnGiveUp is called when it continues without them. Neither may block or call the brick.
	OnBad    func(placement.Key, placement.Mask)
	OnGiveUp func([]Mark)
	// OnScan is called by each goroutine that begins a scan of the map, or that gets an iterator which another goroutine may
	// run. It lets tests check that hosts and leases do not depend on that goroutine.
	OnScan func()
	Log    *slog.Logger

	fullScanMax int64 // overrides the constant fullScanMax

	journalAt journalPlace // where the journal is; set by findJournal
	journalFS vfs.FS       // holds journalAt.Dir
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
	if o.Files == nil {
		o.Files = NewFileBudget(OpenFileLimit())
	}
	if o.Readers == 0 {
		o.Readers = asyncDepth
	}
	if o.Writers == 0 {
		o.Writers = 3
	}
	if o.Manual {
		o.DestageWorkers = 1
	} else if o.DestageWorkers == 0 {
		o.DestageWorkers = destageWorkersDefault()
	}
	if o.DestageAge == 0 {
		o.DestageAge = 2 * time.Second
	}
	if o.GiveUpAfter == nil {
		o.GiveUpAfter = func() time.Duration { return 5 * time.Minute }
	}
	if o.OnBad == nil {
		o.OnBad = func(placement.Key, placement.Mask) {}
	}
	if o.OnScan == nil {
		o.OnScan = func() {}
	}
	if o.OnGiveUp == nil {
		o.OnGiveUp = func([]Mark) {}
	}
	if o.MapFS == nil {
		o.MapFS = pmap.RealFS()
	}
	if o.Now == nil { // do not use the plain wall clock: if it were set back, destaging would stop until it caught up
		began := time.Now()
		o.Now = func() time.Time { return began.Add(time.Since(began)) }
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
}

// Brick is an open brick. Its methods are safe for concurrent use, except where they document an order of
// calls.
type Brick struct {
	o          Options
	lock       interface{ Close() error }
	journal    *journal.Journal
	pmap       *pmap.Map
	mapOpen    atomic.Bool // the map is open for writing
	alloc      extent.Allocator
	pending    pendingIndex
	discards   discards
	moves      moveGate
	order      order
	recordPool recordPool
	progress   progressTable
	coverage   coverage

	id        Identity
	superTurn chan struct{} // full during UpdateSuper; not a mutex, because waiting for one would stop the virtual time of a test
	superFile vfs.File
	super     atomic.Pointer[Super]
	stateCopy atomic.Pointer[stateCopy] // nil before KeepState

	reader   reader
	writes   queue[*Record]
	slice    slice
	writer   extentWriter // used only by a Manual brick
	destager destager
	throttle throttle
	backlog  Backlog
	doneOps  doneOps
	marker   marker
	written  atomic.Bool // see TakeWritten

	flushMu    sync.Mutex
	flushes    []flushWait
	flushWaits atomic.Int64

	usageMu sync.Mutex
	usage   usage // space used in extents, according to the map
	// dropped holds the families and epochs that were dropped since Open. Their records are never entered in the map.
	dropped          droppedSet
	missingBlocks    map[LinkID]int64    // number of missing blocks in the map
	markedChunks     map[memberKey]int64 // number of chunks with marks in the map
	dirtyCounts      map[countKey]int64  // changed counts that are not in the map's inventory yet
	rebuildInventory bool                // Open must rewrite the whole inventory

	failure     atomic.Pointer[error]
	damage      damageLog
	readWatch   readWatch
	hangWatch   hangWatch
	bookmark    bookmark
	badBlockLog rate.Sometimes // limits logging, since an initiator may retry a bad block indefinitely
	closed      atomic.Bool
	stop        chan struct{}
	wg          sync.WaitGroup
	stats       counters
}

func (o *Options) mapDir() string { return o.MapFS.PathJoin(o.Path, "map") }

func (o *Options) openMap(fsys pebblefs.FS, readOnly bool) (*pmap.Map, error) {
	return pmap.Open(pmap.Options{FS: fsys, Dir: o.mapDir(), ReadOnly: readOnly, CacheBytes: o.MapCacheBytes, OpenFiles: o.Files.eachMap,
		BaseBytes: o.MapBaseBytes, Log: o.Log, OnScan: o.OnScan})
}

func (b *Brick) journalOptions() journal.Options {
	o := b.o.journalOptions(b.id.Brick)
	if o.BeforeWrite = b.updateStateCopy; b.o.journalAt.Path == "" {
		o.Allocate = b.alloc.AllocateFor
	}
	if b.o.Loop != nil {
		o.Task = b.o.Loop.NewTask(loop.Store)
	}
	o.LastSegmentPace = scatteredBlockTime
	o.Pressure = func(used, capacity int64) {
		if used >= capacity/2 {
			b.throttle.relaxed.Store(false)
			b.kickDestage()
		}
	}
	return o
}

func (o *Options) journalOptions(uuid [16]byte) journal.Options {
	jo := journal.Options{FS: o.FS, Dir: ownJournal.Dir, UUID: uuid, Segment: o.SegmentBytes, Capacity: o.JournalBytes, Manual: o.Manual}
	if o.journalAt.Path != "" {
		jo.FS, jo.Dir = o.journalFS, o.journalAt.Dir
	}
	return jo
}

func (b *Brick) now() int64 { return b.o.Now().UnixNano() }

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
	b.reader.start(b)
	run(b.o.Writers, func() { new(extentWriter).run(b) })
	b.alloc.Start(&b.wg, b.stop, b)
	run(1, b.destageLoop)
	run(1, func() { b.marker.run(b) })
	run(1, func() { b.hangWatch.run(b) })
}

// Share returns the scheduler at which a job must wait for its turn before it reads or writes. It may be nil.
func (b *Brick) Share() *share.Scheduler { return b.o.Share }

// Failed returns the cause of the brick's failure, ErrClosed after Close, and otherwise nil. A failure is
// permanent.
func (b *Brick) Failed() error {
	if e := b.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// fail takes the brick out of service permanently. After a failed write or sync the drive's contents are
// unknown, and a retry could report success for data that is lost.
func (b *Brick) fail(cause error) {
	err := fmt.Errorf("%w: %w", ErrFailed, b.o.blameJournal(cause))
	if !b.failure.CompareAndSwap(nil, &err) {
		return
	}
	b.o.Log.Error("brick failed", "brick", fmt.Sprintf("%x", b.id.Brick), "cause", cause)
	if b.journal != nil {
		b.journal.Fail(cause) // also fails the records that are waiting for journal space
	}
	b.endFlushes(err)
	if b.o.OnFail != nil {
		b.o.OnFail(err)
	}
}

// Fail takes a brick out of service permanently, as an error of its drive would. It does not wait for the drive.
func (b *Brick) Fail(cause error) { b.fail(cause) }

// Close stops the brick. It destages all committed records and flushes the map, so that the next Open is
// fast. No Append or Read may be in flight. If the brick has failed, Close only releases its resources.
func (b *Brick) Close() error {
	if !b.closed.CompareAndSwap(false, true) {
		return ErrClosed
	}
	b.o.Share.Close()
	close(b.stop)
	b.reader.close()
	b.writes.close()
	b.wg.Wait()
	var err error
	if b.Failed() == nil {
		err = b.drain()
	}
	closed := error(ErrClosed)
	failed := !b.failure.CompareAndSwap(nil, &closed)
	b.superTurn <- struct{}{} // an UpdateSuper may still use its file; later ones fail
	<-b.superTurn
	if e := b.journal.Close(); !failed {
		if e == nil {
			e = b.updateStateCopy() // the last change of the state may not have its marker yet
		}
		err = errors.Join(err, e)
		b.noteCleanClose()
	}
	b.pending.releaseBuffers()
	return errors.Join(err, b.pmap.Close(), b.closeFiles())
}

// Kill stops a Manual brick and its Pebble database without writing to the drive, as if the process had died.
// It does not release the brick's buffers. It is for simulation.
func (b *Brick) Kill() {
	closed := error(ErrClosed)
	b.closed.Store(true)
	b.failure.CompareAndSwap(nil, &closed)
	b.pmap.Close()
}

func (b *Brick) closeFiles() error {
	return errors.Join(b.alloc.Files.Close(), b.stateCopy.Load().close(), b.superFile.Close(), b.lock.Close())
}

// Super returns a copy of the latest durable superblock. It does not wait for an UpdateSuper in progress.
func (b *Brick) Super() *Super { return b.super.Load().clone() }

// UpdateSuper changes the superblock. The change is durable on return. f must not call the brick.
// If f returns an error, UpdateSuper returns it and changes nothing.
func (b *Brick) UpdateSuper(f func(*Super) error) error {
	b.superTurn <- struct{}{}
	defer func() { <-b.superTurn }()
	if err := b.Failed(); err != nil {
		return err
	}
	s := b.Super()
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
	b.super.Store(s)
	return nil
}
