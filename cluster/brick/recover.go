package brick

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// Recovery describes what Open found.
type Recovery struct {
	Identity       Identity
	SuperCopies    int   // intact copies of the superblock, out of 4; Open has rewritten the others
	Extents        int64 // extents that the map references
	EntriesRead    bool  // all entries of the map were read to count the extents
	ScanDeferred   bool  // the entries are read while the brick serves, and Extents is an estimate
	InventoryWrong bool  // the map's inventory did not agree with its entries
	Replayed       int   // records that were not in the map yet
	Verified       int   // number of extents that were read to see whether their write had completed
	Torn           int   // extent-writes that the crash interrupted; Open undoes them
	// Lost lists the durable records whose headers are corrupt; this brick has lost their data. It is set
	// only with AcceptLoss or HoldPrepared, since Open fails otherwise. Gaps holds the stamps of the lost
	// records, as far as neighbouring records reveal them. LostUnknown is the number of lost records whose
	// stamps are unknown. If it is not zero, any link of this brick may lack data.
	Lost        []LostRange
	Gaps        []Gap
	LostUnknown int
	LostIn      []string // the damaged files
	// GivenUp is set by OnLost. It lists the links whose lost records no other member has.
	//
	// In all other links, Open undoes the records in doubt that follow a lost record, because the other
	// members will resend them together with the lost ones.
	//
	// In a link that GivenUp lists, some records may be absent from all other members, and this member alone may
	// have acknowledged them. Open therefore commits a bucket's records in doubt up to the last such record. The
	// bucket's last stamp then becomes (GivenUp.Ver, 1). No other member can have that stamp, so a rejoining
	// member copies the whole bucket. This applies to the buckets that have lost records or, if LostUnknown is not
	// zero, to every bucket of the link.
	GivenUp []GivenUp
	// Corrupt lists the records with an intact header but corrupt data, oldest first. Reading their blocks
	// returns a medium error until they are overwritten or repaired.
	Corrupt []Recent
	// Prepared lists the records that are not known to be committed, oldest first. It is set only with
	// HoldPrepared. The caller must Commit or Abandon each of them.
	Prepared []*Record
	// Recent lists the committed records that are still in the journal, oldest first (R11, R12).
	Recent []Recent
	// Done lists the operations that took effect in the last seconds before the crash, and whose
	// records may have left the journal (R12).
	Done []DoneOp
	Took time.Duration
}

// Recent describes a record that was found in the journal. An entry with an empty Mask is a sync point (see
// AddMissing). It means that the list may omit records of the bucket up to its Stamp. A move has two entries
// with the same stamp, one for each epoch.
type Recent struct {
	Link     LinkID
	Bucket   placement.Bucket
	Stamp    placement.Stamp
	Op       OpID
	Kind     Kind
	Key      placement.Key
	Mask     placement.Mask
	Excluded placement.Members
	LSN      journal.LSN
}

// Gap is a range of records, First through Last of one version, that a bucket lacks.
type Gap struct {
	Link        LinkID
	Bucket      placement.Bucket
	First, Last placement.Stamp
}

// GivenUp identifies a link whose lost records existed only on this member and cannot be recovered.
type GivenUp struct {
	Link    LinkID
	Ver     uint64            // the link's current version, which is above that of all its records
	Lacking placement.Members // the link's other members
}

// LostRange is the range of journal records From through To.
type LostRange struct{ From, To journal.LSN }

// Open locks the brick in a directory exclusively and recovers it. Afterwards every block has the contents of
// the last record that was committed on this brick. Unless HoldPrepared is set, Open also commits the prepared
// records. If the directory does not hold a usable brick, the error is ErrNoBrick, ErrNewer, ErrCorrupt,
// ErrForeign or a JournalError.
func Open(o Options) (*Brick, *Recovery, error) {
	o.setDefaults()
	began := time.Now()
	b := &Brick{o: o, stop: make(chan struct{}), badBlockLog: rate.Sometimes{First: 10, Interval: time.Second}, usage: usage{}}
	if o.Manual { // the interval follows the real clock, so a simulation would not log the same lines twice
		b.badBlockLog.Interval = 0
	}
	b.destager.kick, b.marker.kick = make(chan struct{}, 1), make(chan struct{}, 1)
	b.destager.flushAt = o.Now()
	b.doneOps.keep = o.DoneFor
	b.reader.init()
	b.writes.init()
	b.pending.init()
	b.progress.init()
	b.discards.init()
	b.missingBlocks, b.markedChunks, b.dirtyCounts = map[LinkID]int64{}, map[memberKey]int64{}, map[countKey]int64{}
	rec := &Recovery{}
	if err := b.open(rec); err != nil {
		b.abandonOpen()
		return nil, nil, b.o.blameJournal(err)
	}
	b.bookmark.load(b)
	rec.Took = time.Since(began)
	if !o.Manual { // a Manual brick must not call OnFail from another goroutine; its next StepFlushMap reports the error
		b.pmap.OnFail(b.fail)
	}
	b.start()
	return b, rec, nil
}

func (b *Brick) abandonOpen() {
	if b.journal != nil {
		b.journal.Close()
	}
	if b.pmap != nil {
		b.pmap.Close()
	}
	b.alloc.Files.Close()
	if b.superFile != nil {
		b.superFile.Close()
	}
	if b.lock != nil {
		b.lock.Close()
	}
}

func (b *Brick) open(rec *Recovery) (err error) {
	defer pmap.RecoverFatal(&err)
	if b.lock, err = b.o.FS.Lock("lock"); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	if err := b.openSuper(rec); err != nil {
		return err
	}
	if err := b.o.findJournal(); err != nil {
		return err
	}
	// A failed move may have replaced journal.json without making that durable. A crash would then bring back the former journal.
	if err := b.o.FS.SyncDir("."); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	if err := b.openData(); err != nil {
		return err
	}
	if b.pmap, err = b.o.openMap(b.o.MapFS, true); err != nil {
		return err
	}
	applied, err := b.pmap.Applied()
	if err != nil {
		return err
	}
	if rec.Done, err = b.doneOps.load(b.pmap, b.now()); err != nil {
		return err
	}
	var jr *journal.Recovery
	o := b.journalOptions()
	o.Known, o.AcceptLoss = applied, b.o.AcceptLoss
	o.OnGone = func() error {
		rec.LostUnknown = 1
		return b.askOnLost(rec)
	}
	b.makeRoom(o)
	if b.journal, jr, err = journal.Open(o); err != nil {
		return journalError(err)
	}
	if jr.First > applied+1 {
		return mapBehindJournal(applied, jr)
	}
	if err := b.loadInventory(applied, rec); err != nil {
		return err
	}
	b.order.init(applied)
	b.destager.marked, b.destager.flushed = applied, applied
	if err := b.replay(applied, jr, rec); err != nil {
		return err
	}
	if err := b.openMapToWrite(); err != nil {
		return err
	}
	if err := b.claimInventory(applied); err != nil {
		return err
	}
	return b.redoDiscards()
}

// mapBehindJournal returns the error for a map that lacks records which the journal no longer has.
func mapBehindJournal(applied journal.LSN, jr *journal.Recovery) error {
	return defect.Corrupt("map",
		"ends at journal record %d, but the journal begins at record %d: a file in map/ is damaged or was replaced by an older version",
		applied, jr.First)
}

// openMapToWrite opens the map again, for writing, after all of it has been read and found intact.
func (b *Brick) openMapToWrite() error {
	err := b.pmap.Close()
	b.pmap = nil
	if err != nil {
		return pmap.WrapError(err)
	}
	b.pmap, err = b.o.openMap(pmap.Retrying(b.o.MapFS, b.awaitSpace), false)
	b.mapOpen.Store(err == nil)
	return err
}

// openSuper reads the superblock, checks the brick's owner, and repairs damaged copies.
func (b *Brick) openSuper(rec *Recovery) (err error) {
	var s *Super
	if s, rec.SuperCopies, err = readSuper(b.o.FS); err != nil {
		return err
	}
	if err := s.checkOwner(b.o.Cluster, b.o.Server); err != nil {
		return err
	}
	b.id = s.Identity
	if b.superFile, err = b.o.FS.Open(superName, vfs.Direct); err != nil {
		return fmt.Errorf("brick: super: %w", err)
	}
	if rec.SuperCopies < superCopies {
		s.Sequence++
		if err := writeSuper(b.superFile, s); err != nil {
			return err
		}
	}
	b.super.Store(s)
	b.superTurn = make(chan struct{}, 1)
	rec.Identity = b.id
	return b.o.removeMarker()
}

// openData opens the allocator.
func (b *Brick) openData() error {
	o := extent.Options{FS: b.o.FS, Files: b.o.Files.data, CapacityBytes: b.o.CapacityBytes, OtherBytes: superCopies * superStride}
	if b.o.journalAt.Path == "" {
		o.OtherBytes += b.o.JournalBytes
	} else {
		o.DoubleBallast = true // the journal cannot give a segment to the map in an emergency
	}
	return b.alloc.Open(o)
}

// abortAll journals abort records for the torn records, newest first. A crash in the middle then cannot leave
// a valid record after an aborted one. Until all aborts are durable, the watermarks in new records must stay
// below the torn records. Otherwise, if a crash lost an abort, recovery would take the torn record for a
// complete one.
func (b *Brick) abortAll(torn []*loggedRecord) error {
	if len(torn) == 0 {
		return nil
	}
	slices.SortFunc(torn, func(x, y *loggedRecord) int { return cmp.Compare(y.origin, x.origin) })
	first := slices.MinFunc(torn, func(x, y *loggedRecord) int { return cmp.Compare(x.lsn, y.lsn) })
	b.order.torn.Store(uint64(first.lsn))
	for i, r := range torn {
		kept := false
		if r.header.Type.extent() {
			var err error
			if kept, err = b.alloc.ClaimTorn(r.header.Target); err != nil {
				return err
			}
		}
		b.appendOwn(header{Type: typeAbort, Mask: r.torn, Target: uint64(r.origin)}, func(err error) {
			if err == nil && kept {
				b.alloc.FreeUnmapped(r.header.Target)
			}
			if err == nil && i == len(torn)-1 {
				b.order.torn.Store(0)
			}
		})
	}
	return nil
}
