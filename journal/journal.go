// Package journal is a redo log. It is stored in segment files, which are filled with zeros in advance and
// reused. The code that uses a journal is called its owner; the owners are the bricks and the cluster state,
// and this package depends on neither. A record consists of opaque bytes (Record.Head), some 4 KiB data
// blocks, and their CRC32C checksums.
//
//	 trimmed   |  live                                     | queued
//	-----------+-------------------------------------------+----------------> LSN
//	           Trim         (destaged by the owner)   Durable      last appended
//
//	segments:  [free][free]  [gen 7 | full][gen 8 | full][gen 9 | active ..]  [gen 10 | ready]
//
// Append queues a record and returns. A single committer takes all queued records, writes them as one group
// with one direct, synchronous write, and then calls each record's Done. Package record defines the format.
// There is no commit delay: the next group accumulates while the current one is being written. Only Lazy
// records wait, either for other records or for at most Options.LazyInterval. Held records wait for Release.
//
// # Durability
//
// Done(nil) means that the record, and every record with a lower LSN, survives a crash. A record whose Done
// has not been called may or may not survive. The survivors always form a prefix of the log, without gaps or
// torn records. The records of one AppendAll survive together or not at all.
//
// A Trim becomes durable with the next group that is written. If the node crashes before then, Replay may
// return records that were trimmed, so the owner must be able to apply a record twice. A segment of trimmed
// records may also have been recycled before such a crash. Its records are not reported as missing, because
// the segment's new header records the trim.
//
// # Torn writes and corruption
//
// Every group records the highest LSN that was known to be durable when the group was issued. Recovery takes
// the maximum over all intact groups and segment headers, called "known" below, and reads the records in LSN
// order:
//
//	record x is       x <= known                     x > known
//	-------------------------------------------------------------------------------
//	intact            replay it                      replay it
//	bad or missing    corrupt: it was durable and    torn: it was never durable or
//	                  is lost; report it in          acknowledged; discard x and
//	                  Recovery.Rotten and continue   all later records
//	unreadable (EIO)  like corrupt, if only its      Open fails: a read error does
//	                  data is unreadable; otherwise  not prove that x is torn
//	                  Open fails (see AcceptLoss)
//
// If a torn record belongs to an AppendAll, recovery discards all records of that call. Corruption is treated
// differently. The records of one call are in one group and become durable together, so if one of them is
// corrupted later, recovery keeps the others.
//
// The last group has no successor to prove that it was durable, so corruption in it looks like a torn write.
// Close therefore writes an empty group as that proof.
//
// # Why discarded records never reappear
//
// An opening is the time from one call of Open until Close or a crash. Each opening has a number and a base,
// which is the first LSN that it may write. Open first writes an empty group that contains both values. It
// places this group directly after the last record that it keeps, overwriting the discarded records. Every
// later group contains both values too.
//
// Recovery discards a record if its LSN is at or above the base of an opening that is later than the one that
// wrote the record. A discarded record, and any intact records after it, therefore stay discarded as long as
// one header of a later opening exists.
//
// If the node crashes before an opening has written any header, the next Open ends the log at the same place
// again. Both calls of Open see the same data, because Open syncs the segments before it reads them.
//
// Header checksums are seeded with the generation, which increases with every use of a segment. Data from an
// earlier use of a recycled segment is therefore never valid.
package journal

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petal/journal/record"
	"petal/journal/vfs"
)

// LSN is the sequence number of a record. LSNs start at 1 and have no gaps. Zero means no record.
type LSN uint64

// BlockSize is the unit of record data and of drive I/O, in bytes.
const BlockSize = record.BlockSize

// Limits of a record.
const (
	MaxHead = record.MaxHead               // bytes of Head
	MaxData = record.MaxBlocks * BlockSize // bytes of Data
)

// Position locates a record's data, for ReadBlocks. It is valid until the record is trimmed.
type Position struct {
	Segment uint32 // slot of the segment, which is the number in its file name
	Block   uint32 // first data block within the segment, in units of 4 KiB
}

// Record is an entry to be written to the journal. The caller owns the struct, may embed it, and may reuse it
// once Done has been called. Until then the journal retains Head, Data and CRC, and they must not be
// modified.
type Record struct {
	Head []byte   // at most MaxHead bytes
	Data [][]byte // 4 KiB-aligned memory, lengths multiples of 4096, MaxData bytes in all; may be empty
	CRC  []uint32 // CRC32C of each 4 KiB of Data
	// Lazy means that the record need not be written immediately. It waits until another record is written,
	// Flush is called, or Options.LazyInterval has passed. Disks with a write-back cache use such records.
	Lazy bool

	// Held is like Lazy, without a limit on the time or size. The owner ends the wait with Release.
	Held bool
	// Paced exempts the record from Options.LastSegmentPace, because the owner slows down its writer by other means.
	Paced bool
	// Done is called once. A nil error means that the record is durable. Any other error wraps ErrFailed or
	// ErrClosed and is permanent. The committer calls Done in LSN order, so Done must not block. It may call
	// Append.
	Done func(*Record, error)

	LSN      LSN      // set by Append
	Position Position // set before Done(nil)

	next     *Record // queue link
	withNext bool    // atomic with the next record in the queue, see AppendAll
}

func (r *Record) blocks() int { return len(r.CRC) }

// diskBytes returns the size of the record in a group, excluding the group header.
func (r *Record) diskBytes() int64 {
	return int64(record.FrameBytes(len(r.Head), len(r.CRC)) + len(r.CRC)*BlockSize)
}

// Options configures a journal.
type Options struct {
	FS   vfs.FS
	Dir  string   // directory of the segments; nothing else may be in it
	UUID [16]byte // seeds the header checksums, so that another journal's headers are never valid

	Segment  int64 // bytes of a segment, default 64 MiB, at least 64 KiB, at most 4 GiB, a multiple of 4096
	Capacity int64 // bytes of all segments, default 1 GiB, at least four segments; each is created shortly before it is needed
	Create   bool  // create a new journal; fails with fs.ErrExist if one exists

	Known      LSN  // highest LSN that the owner knows to have been durable; 0 if unknown. A new journal begins after it.
	AcceptLoss bool // open the journal despite ErrGone; Recovery.Gone describes the loss
	// OnGone, if set, is called before Open accepts a loss that Recovery.Gone will describe. The owner should record the loss
	// there, because a later Open may not find it again. If OnGone fails, Open returns its error and leaves the log unchanged.
	OnGone func() error

	// LazyInterval is how long Lazy records may wait, default 100 ms.
	LazyInterval time.Duration
	// LastSegmentPace, if set, is the time for which each block that is written to the last available segment delays
	// the next group, up to half a second. An owner that needs long to trim a segment can thus slow its writers down,
	// instead of stopping them when the journal is full. It is ignored with Manual.
	LastSegmentPace time.Duration
	// Allocate, if set, replaces File.Allocate for reserving the space of a new segment. If it fails for lack
	// of space (see vfs.Full), the journal keeps its current size until a later attempt succeeds.
	Allocate func(f vfs.File, bytes int64) error
	// Pressure, if set, is called by the committer whenever a segment fills up, and whenever records start
	// waiting because no segment is free. Only Trim or Extend ends that wait. Pressure must not block.
	Pressure func(used, capacity int64)
	// BeforeWrite, if set, is called by the committer between taking records and writing them, so that the
	// owner can make durable any data that the records depend on. An error fails the journal.
	BeforeWrite func() error
	// Task, if set, runs the committer, and so calls Record.Done. It is ignored with Manual.
	Task Task
	// Manual disables all goroutines and timers, for simulation. The owner calls Commit instead.
	Manual bool
}

var (
	// ErrFailed means that a write or sync failed. The journal accepts no more records until it is reopened.
	// The returned error also wraps the cause.
	ErrFailed = errors.New("journal: failed")
	// ErrCorrupt means that data that was intact at Open has since been damaged.
	ErrCorrupt = errors.New("journal: corrupt")
	// ErrClosed means that a record was appended after Close, or was still waiting for a segment at
	// Close.
	ErrClosed = errors.New("journal: closed")
	// ErrForeign means that the segments belong to another journal.
	ErrForeign = errors.New("journal: segment belongs to another journal")
	// ErrUnreadable means that the drive cannot read a part of the log that Open needs. A later Open may succeed.
	ErrUnreadable = errors.New("journal: unreadable")
)

// Journal is an open journal. Its methods may be called concurrently unless documented otherwise.
type Journal struct {
	opts  Options
	slots []atomic.Pointer[segment] // the segments, indexed by slot; nil if a slot has no file yet

	opening uint64      // number of this opening; every Open of the journal increments it
	opened  atomic.Bool // set once a header with the number of this opening is durable
	base    LSN         // first LSN of this opening
	groups  []group
	corrupt []Range

	durable atomic.Uint64 // highest durable LSN
	waiting atomic.Int64  // bytes appended and not yet written

	mu         sync.Mutex
	head, tail *Record // appended, not yet taken by the committer
	next       LSN     // LSN that the next Append assigns
	want       LSN     // the committer must write the records up to this LSN
	lazyBytes  int64   // bytes of the queued Lazy records whose LSN is above j.want
	lazyArmed  bool    // lazyTimer is running
	lazyTimer  *time.Timer
	flushes    []flush // pending Flush calls, by ascending LSN
	trim       LSN     // records below it are not needed
	failed     error   // permanent failure, if any
	closing    bool
	idle       bool // the committer is sleeping, or will be once mu is released
	starved    bool // the committer is waiting for a segment
	live       []*segment
	ready      []*segment
	free       []*segment
	broken     []*segment // segments to recreate after the first Trim
	toRebuild  int        // number of free segments that must be made ready immediately
	generation uint64     // highest generation assigned
	preparing  bool       // a segment is being made ready
	noSpace    bool       // the last attempt to create a segment found the file system full
	spaceErr   error      // the error of that attempt
	extend     bool       // the next segment may exceed the capacity

	files      atomic.Int64 // number of segment files
	usualFiles int          // the most files that the journal has without Extend; never changes after Open

	commit committer
	task   Task          // runs the committer
	need   chan struct{} // wakes the preparer
	stop   chan struct{} // closed by Close

	committing, preparers sync.WaitGroup // the goroutines run and prepare
}

type flush struct {
	lsn  LSN
	done func(error)
}

// Append assigns the next LSN to r and queues it. It never waits for I/O, not even indirectly through a lock.
//
// When the journal is full, records stay in the queue. The owner must watch Fill, which includes the queued
// records, and stop appending.
//
// Append panics if r exceeds a limit of Record or does not fit in a segment (see MaxRecord), because that is
// a bug in the caller. After Close, Append calls Done with ErrClosed before it returns.
func (j *Journal) Append(r *Record) {
	j.check(r)
	r.next, r.withNext = nil, false
	size := r.diskBytes()
	j.mu.Lock()
	if j.closing {
		j.mu.Unlock()
		r.Done(r, ErrClosed)
		return
	}
	j.enqueue(r)
	j.waiting.Add(size)
	wake := j.schedule(r, size)
	j.mu.Unlock()
	if wake {
		j.task.Wake()
	}
}

// enqueue assigns an LSN to r and adds it to the queue. j.mu is held.
func (j *Journal) enqueue(r *Record) {
	r.LSN = j.next
	j.next++
	if j.tail == nil {
		j.head = r
	} else {
		j.tail.next = r
	}
	j.tail = r
}

// schedule decides when r has to be written, and reports whether the committer must be woken for
// it. j.mu is held.
func (j *Journal) schedule(r *Record, size int64) bool {
	if r.Held && j.failed == nil {
		return false
	}
	if j.lazyBytes += size; !r.Lazy || j.failed != nil || j.lazyBytes >= lazyBytesMax {
		return j.wantAll()
	}
	if j.lazyArmed || j.opts.Manual {
		return false
	}
	if j.lazyArmed = true; j.lazyTimer == nil {
		j.lazyTimer = time.AfterFunc(j.opts.LazyInterval, j.lazyExpired)
	} else {
		j.lazyTimer.Reset(j.opts.LazyInterval)
	}
	return false
}

// Release starts a write of all queued records if the record with the given LSN is among them. It does not block.
func (j *Journal) Release(lsn LSN) {
	j.mu.Lock()
	wake := j.head != nil && j.head.LSN <= lsn && j.wantAll()
	j.mu.Unlock()
	if wake {
		j.task.Wake()
	}
}

// lazyBytesMax is the total size in bytes at which waiting Lazy records are written without further delay.
const lazyBytesMax = groupBlocks * BlockSize

func (j *Journal) lazyExpired() {
	j.mu.Lock()
	j.lazyArmed = false
	wake := j.wantAll()
	j.mu.Unlock()
	if wake {
		j.task.Wake()
	}
}

// wantAll requests a write of all appended records, and reports whether the committer must be woken. j.mu is
// held.
func (j *Journal) wantAll() bool {
	j.want = j.next - 1
	j.lazyBytes = 0
	wake := j.idle
	j.idle = false
	return wake
}

// Flush calls done once all previously appended records, including Lazy ones, are durable, or with the error
// that prevents this. If nothing is pending, Flush calls done before it returns; otherwise the committer
// calls it. done must not block.
func (j *Journal) Flush(done func(error)) {
	j.mu.Lock()
	last := j.next - 1
	err := j.failed
	if err == nil && j.closing {
		err = ErrClosed
	}
	if durable := LSN(j.durable.Load()); durable >= last || err != nil {
		if durable >= last {
			err = nil
		}
		j.mu.Unlock()
		done(err)
		return
	}
	j.flushes = append(j.flushes, flush{last, done})
	wake := j.wantAll()
	j.mu.Unlock()
	if wake {
		j.task.Wake()
	}
}

// Durable returns the highest LSN that is durable.
func (j *Journal) Durable() LSN { return LSN(j.durable.Load()) }

// Opening returns a number that identifies this Open of the journal. It is one more than the previous number
// and is never reused. Opening returns 0 until the number has been stored durably. Open usually stores it
// before it returns; at the latest, it is stored before the first record is written.
func (j *Journal) Opening() uint64 {
	if !j.opened.Load() {
		return 0
	}
	return j.opening
}

// Next returns the LSN that the next Append will get.
func (j *Journal) Next() LSN {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.next
}

// Err returns the error that failed the journal, or nil.
func (j *Journal) Err() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failed
}

// MaxRecord returns the size limit for one record in this journal, as measured by RecordBytes.
func (j *Journal) MaxRecord() int64 { return j.opts.Segment - BlockSize }

// RecordBytes returns the maximum space that a record takes in the journal, given the length of its Head and
// its number of data blocks.
func RecordBytes(head, blocks int) int64 { return record.GroupBytes(head, blocks) }

// check panics if r violates the contract of Append.
func (j *Journal) check(r *Record) {
	bytes := 0
	for _, d := range r.Data {
		if len(d) == 0 || !vfs.Aligned(d, 0) {
			panic("journal: data must be whole, aligned 4 KiB blocks")
		}
		bytes += len(d)
	}
	switch {
	case bytes != len(r.CRC)*BlockSize:
		panic(fmt.Sprintf("journal: %d bytes of data with %d checksums", bytes, len(r.CRC)))
	case len(r.Head) > MaxHead || bytes > MaxData:
		panic(fmt.Sprintf("journal: record of %d + %d bytes is too large", len(r.Head), bytes))
	case RecordBytes(len(r.Head), len(r.CRC)) > j.MaxRecord():
		panic(fmt.Sprintf("journal: record of %d + %d bytes does not fit a segment", len(r.Head), bytes))
	case r.Done == nil:
		panic("journal: record without Done")
	}
}

// ReadBlocks reads a record's data into dst. The argument "first" is the index, within the record, of the
// block at which reading starts. dst must be aligned and a whole number of blocks long. The record must be
// durable and not trimmed; a position outside the journal is an error. ReadBlocks does not verify the data,
// because the caller has the CRCs.
func (j *Journal) ReadBlocks(p Position, first int, dst []byte) error {
	if first < 0 || uint64(p.Segment) >= uint64(len(j.slots)) {
		return fmt.Errorf("journal: no such position %v", p)
	}
	s := j.slots[p.Segment].Load()
	if s == nil {
		return fmt.Errorf("journal: no such position %v", p)
	}
	off := (int64(p.Block) + int64(first)) * BlockSize
	if off+int64(len(dst)) > s.size {
		return fmt.Errorf("journal: no such position %v", p)
	}
	_, err := s.file.ReadAt(dst, off)
	return err
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
