package brick

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// Problem is a defect that Check found.
type Problem struct {
	Thing  string         // "super", "journal", "map", "data"
	Key    placement.Key  // the affected chunk, if any
	Blocks placement.Mask // the affected blocks of that chunk
	Why    string
}

func (p Problem) String() string {
	if p.Key == (placement.Key{}) {
		return fmt.Sprintf("%s: %s", p.Thing, p.Why)
	}
	return fmt.Sprintf("%s: family %d epoch %d chunk %d, blocks %#04x: %s", p.Thing, p.Key.Family, p.Key.Node, p.Key.Chunk, uint16(p.Blocks), p.Why)
}

// Summary counts what Check examined.
type Summary struct {
	Identity Identity
	Entries  int64  // map entries
	Extents  int64  // extents that the map references
	Blocks   int64  // blocks whose checksums were verified
	Records  int64  // journal records that are not in the map yet
	Unnamed  uint64 // bytes of the data files that the map does not reference: free or preallocated
	Problems int64
	Took     time.Duration
}

// Check verifies a closed brick without changing it: the superblock, the journal, the map and the checksum of
// every block. It calls report for each problem, sequentially but in no particular order. It returns an error
// if it could not complete the check.
func Check(o Options, report func(Problem)) (s Summary, err error) {
	o.setDefaults()
	began := time.Now()
	c := &checker{o: o, sum: &s, inJournal: map[placement.Key]placement.Mask{}}
	var mu sync.Mutex
	c.report = func(p Problem) {
		mu.Lock()
		defer mu.Unlock()
		s.Problems++
		if p.Thing == "map" {
			c.mapDamaged = true
		}
		report(p)
	}
	if _, err := Peek(o.FS); errors.Is(err, ErrNoBrick) {
		return s, err // return before the lock file makes the directory look used
	}
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return s, fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	err = c.run()
	s.Blocks = c.blocks.Load()
	if fe := (*defect.Error)(nil); errors.As(err, &fe) && fe.Kind == ErrCorrupt { // the damage prevents all further checks
		c.report(Problem{Thing: fe.Thing, Why: fe.Why})
		err = nil
	}
	s.Took = time.Since(began)
	return s, err
}

// run performs all checks. It returns an error if damage prevents it from continuing.
func (c *checker) run() (err error) {
	defer pmap.RecoverFatal(&err)
	o := &c.o
	if err := c.super(); err != nil {
		return err
	}
	if err := o.findJournal(); err != nil {
		return err
	}
	b := &Brick{o: *o, usage: usage{}, missingBlocks: map[LinkID]int64{}, markedChunks: map[memberKey]int64{}}
	b.o.FS = readOnly{o.FS}
	b.progress.init()
	if err := b.openData(); err != nil {
		return err
	}
	defer b.alloc.Files.Close()
	if b.pmap, err = o.openMap(o.MapFS, true); err != nil {
		return err
	}
	defer b.pmap.Close()
	c.b, c.pmap = b, b.pmap
	c.work = make(chan chunkEntry, checkReaders)
	var readers sync.WaitGroup
	for range checkReaders {
		readers.Go(c.read)
	}
	defer readers.Wait()
	defer close(c.work)
	return errors.Join(c.journal(), c.entries(), c.inventory(), c.space())
}

type checker struct {
	o          Options
	b          *Brick // not open; used only for access to the data files
	pmap       *pmap.Map
	sum        *Summary
	report     func(Problem)
	work       chan chunkEntry                  // entries for the readers to verify
	blocks     atomic.Int64                     // blocks verified by the readers
	mapDamaged bool                             // a problem was found in the map
	inJournal  map[placement.Key]placement.Mask // blocks whose latest content is in the journal
	gone       erased                           // data that is still in the map, although control records in the journal have erased it
}

func (c *checker) super() error {
	s, good, err := readSuper(c.o.FS)
	if err != nil {
		return err
	}
	c.sum.Identity = s.Identity
	if good < superCopies {
		c.report(Problem{Thing: "super", Why: fmt.Sprintf("only %d of %d copies are intact and identical", good, superCopies)})
	}
	return nil
}

// journal checks the records that the map does not have yet.
func (c *checker) journal() error {
	applied, err := c.pmap.Applied()
	if err != nil {
		return err
	}
	o := c.o.journalOptions(c.sum.Identity.Brick)
	o.FS, o.Manual, o.Known = readOnly{o.FS}, true, applied
	j, rec, err := journal.Open(o)
	if err != nil {
		c.report(Problem{Thing: "journal", Why: err.Error()})
		return nil
	}
	defer j.Close()
	if rec.First > applied+1 {
		return mapBehindJournal(applied, rec)
	}
	for _, r := range rec.Rotten {
		if r.To > applied {
			why := fmt.Sprintf("records %d to %d were written completely but are now damaged (in %s)", r.From, r.To, strings.Join(rec.Where, ", "))
			c.report(Problem{Thing: "journal", Why: why})
		}
	}
	c.b.journal = j
	if err := c.b.loadProgress(); err != nil {
		return err
	}
	found := &Recovery{}
	log, settled, err := c.b.readLog(applied, found)
	if err != nil {
		return err
	}
	if _, err := c.b.markVoid(log, settled, found); err != nil {
		return err
	}
	c.sum.Records = int64(found.Replayed)
	c.pending(log)
	return nil
}

// pending verifies the extents of the records that are not in the map yet, newest record first. Data that is
// stored in the journal was verified when the journal was opened.
func (c *checker) pending(log []loggedRecord) {
	for i := range slices.Backward(log) {
		r := &log[i]
		h := &r.header
		if h.Type.control() && !r.destaged {
			c.gone.add(h)
		}
		if r.void || r.destaged || h.Type.control() || h.Mask == 0 {
			continue
		}
		if left := h.Mask &^ c.inJournal[h.Key]; h.Type.extent() && left != 0 {
			e := pmap.Entry{Kind: pmap.KindExtent, Extent: h.Target, Valid: left}
			copy(e.Sum[:], h.Sum[:])
			c.compare(h.Key, &e)
		}
		if h.Type.hides() || h.Type == typeRepair || h.Type == typeMove {
			c.inJournal[h.Key] |= h.Mask
		}
		if h.Type == typeMove { // do not verify the child's extent, because later records of the parent may have been destaged into it
			c.inJournal[h.childKey()] = placement.Full
		}
	}
}

// entries reads the whole map and every block that it references.
func (c *checker) entries() error {
	it, err := c.pmap.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{pmap.KeyData}, UpperBound: []byte{pmap.KeyData + 1}})
	if err != nil {
		return pmap.WrapError(err)
	}
	defer it.Close()
	var e pmap.Entry
	for it.First(); it.Valid(); it.Next() {
		c.sum.Entries++
		k, err := pmap.ParseKey(it.Key())
		if err != nil {
			c.report(Problem{Thing: "map", Why: err.Error()})
			continue
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return pmap.WrapError(err)
		}
		if err := pmap.ParseEntry(v, &e); err != nil {
			c.report(Problem{Thing: "map", Key: k, Blocks: placement.Full, Why: err.Error()})
			continue
		}
		c.entry(k, &e)
	}
	if err := it.Error(); err != nil {
		c.report(Problem{Thing: "map", Why: err.Error()})
	}
	return nil
}

func (c *checker) entry(k placement.Key, e *pmap.Entry) {
	countUsage(e, k, c.b.usage.add)
	if fe := (*defect.Error)(nil); errors.As(c.b.alloc.LoadEntry(k, e.Ref()), &fe) {
		c.report(Problem{Thing: "map", Key: k, Blocks: e.Valid, Why: fe.Why})
	}
	if e.Valid &^= c.inJournal[k]; !c.gone.hasDiscarded(k) && !c.gone.hasDropped(k) {
		c.compare(k, e)
	}
}

// inventory compares the map's inventory with the map's entries. It does nothing if the map is damaged, or if
// the inventory is out of date (see inventoryValid). An outdated inventory is not a defect, because the brick
// never uses it.
func (c *checker) inventory() error {
	c.b.alloc.UseMapped()
	c.sum.Extents = c.b.alloc.Counts().Used
	if c.b.journal == nil || c.mapDamaged {
		return nil
	}
	applied, err := c.pmap.Applied()
	if err != nil {
		return err
	}
	kept, err := c.b.inventoryValid(applied)
	if err != nil || !kept {
		return err
	}
	if err := c.b.countStale(); err != nil {
		return err
	}
	if same, err := c.b.compareInventory(); err != nil {
		return err
	} else if !same {
		c.report(Problem{Thing: "map", Why: "the inventory of extents does not match the entries"})
	}
	return nil
}

// compare queues the blocks of an entry for verification.
func (c *checker) compare(k placement.Key, e *pmap.Entry) {
	if e.Valid != 0 {
		c.work <- chunkEntry{k, *e}
	}
}

type chunkEntry struct {
	key placement.Key
	pmap.Entry
}

// checkReaders is the number of concurrent readers, enough to keep the drive busy.
const checkReaders = 8

// read verifies the blocks of queued entries and reports the bad ones. It runs in its own goroutine.
func (c *checker) read() {
	buf := c.o.Pool.Get(placement.ChunkSize)
	defer buf.Release()
	var to target
	to.set(0, placement.BlocksPerChunk, buf.Bytes())
	for e := range c.work {
		var at places
		for i := range at {
			at[i] = place{kind: placeExtent, slot: e.Place(i), sum: e.Sum[i]}
		}
		bad, cause := c.b.fetch(&at, e.Valid, &to)
		c.blocks.Add(int64(blocks(e.Valid)))
		if bad == 0 {
			continue
		}
		number := e.Place(bits.TrailingZeros16(uint16(bad))).Extent()
		why := fmt.Sprintf("checksum mismatch in extent %d", number)
		if cause != nil {
			why = fmt.Sprintf("%s: %v", extent.FileName(int(number/extent.PerFile)), cause)
		}
		c.report(Problem{Thing: "data", Key: e.key, Blocks: bad, Why: why})
	}
}

// space computes Summary.Unnamed.
func (c *checker) space() error {
	for i := range c.b.alloc.Counts().Files {
		info, err := c.o.FS.Stat(extent.FileName(i))
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		c.sum.Unnamed += uint64(info.Size())
	}
	c.sum.Unnamed -= min(c.sum.Unnamed, uint64(c.sum.Extents)*extent.Size)
	return nil
}
