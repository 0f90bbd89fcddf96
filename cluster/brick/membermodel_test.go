package brick

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/placement"
)

// memberRig drives a brick as a link member does. Its model is the list of all appended records in journal
// order, from which the contents of chunks, the missing blocks and the marks are derived.
type memberRig struct {
	*rig
	mu        sync.Mutex // guards the state that a crash captures
	ops       []*memberOp
	ver       uint64
	seq       map[placement.Bucket]uint64 // of the newest record
	drops     map[placement.Member]uint64 // marks of lower versions are dropped
	maybe     map[placement.Member]uint64 // the same, including drops that may not be durable
	kept      map[placement.Member]uint64 // drops at the time of the power failure
	keptMaybe map[placement.Member]uint64 // maybe at that time
	next      uint64                      // number of the next block's contents
	stats     memberStats

	leaving, left bool // the link is being discarded; the same at the time of the power failure
}

type memberStats struct {
	prepared, abandoned, committed, fills, missing, torn, repairs, left int
	extents, tornFills                                                  int // fills that went to extents
	dropped                                                             int // dropped epochs
}

var memberLink = LinkID{GMap: 3, Position: 1}

// memberOp is one record. Its number is its place in the list, from 1.
type memberOp struct {
	n      int
	typ    recordType // typeExtent is recorded as typeWrite
	key    placement.Key
	bucket placement.Bucket
	mask   placement.Mask
	set    state // of the blocks of mask
	stamp  placement.Stamp
	excl   placement.Members
	r      *Record

	done, committed, aborting, aborted bool
	acked                              bool // done before the power failed
	abortAcked                         bool
	gone                               bool // it never happened
	agreed                             bool // committed before an earlier restart
	extent                             bool // a fill that went to an extent: it may be torn
}

// Special values of a block, besides the number of its contents.
const (
	lacking    = absent - 1
	sealedFrom = 1 << 40 // from here on the number is a seal
)

func isSealed(id uint64) bool { return id >= sealedFrom && id < lacking }

func newMemberRig(seed uint64) *memberRig {
	g := &memberRig{rig: newRig(seed, hold), ver: 1, next: 1,
		seq: map[placement.Bucket]uint64{}, drops: map[placement.Member]uint64{}, maybe: map[placement.Member]uint64{}}
	g.before = func() {
		g.mu.Lock()
		for _, o := range g.ops {
			o.acked, o.abortAcked = o.done, o.aborted
		}
		g.kept, g.keptMaybe, g.left = maps.Clone(g.drops), maps.Clone(g.maybe), g.leaving
	}
	g.after = func() { g.mu.Unlock() }
	return g
}

func hold(o *Options) { o.HoldPrepared = true }

func (g *memberRig) key() placement.Key {
	c := placement.Chunk(g.rng.IntN(3) + placement.Buckets*g.rng.IntN(2)) // three buckets of two chunks
	return placement.Key{Family: 1, Node: g.anyEpoch(), Chunk: c}
}

func (g *memberRig) mask() placement.Mask {
	if g.rng.IntN(4) == 0 {
		return placement.Full
	}
	first := g.rng.IntN(16)
	return placement.Span(first, 1+g.rng.IntN(min(6, 16-first)))
}

// enter appends an op to the list. Its record must be the next to be journalled.
func (g *memberRig) enter(o *memberOp) *memberOp {
	g.mu.Lock()
	defer g.mu.Unlock()
	o.n = len(g.ops) + 1
	o.bucket = placement.BucketOf(1, o.key.Chunk)
	g.ops = append(g.ops, o)
	return o
}

func (g *memberRig) leave(o *memberOp) {
	g.mu.Lock()
	g.ops = g.ops[:len(g.ops)-1]
	g.mu.Unlock()
}

func (g *memberRig) isDone(o *memberOp) {
	g.mu.Lock()
	o.done = true
	g.mu.Unlock()
}

// record makes the record of an op, with content.
func (g *memberRig) record(o *memberOp) *Record {
	r := &Record{Key: o.key, Mask: o.mask, Link: memberLink, Bucket: o.bucket,
		Op: OpID{Number: uint64(o.n)}, Excluded: o.excl, Ver: o.stamp.Ver, Seq: o.stamp.Seq}
	switch o.typ {
	case typeZero, typeFillZero:
		r.Kind = Zero
	case typeSeal, typeFillSeal:
		r.Kind, r.Seals = Seal, new(placement.Seals)
		for i := range o.mask.All() {
			o.set[i] = sealedFrom + g.next + uint64(i/10)
			r.Seals.Set(i, placement.Seal(o.set[i]), uint32(o.set[i])+uint32(i))
		}
		g.next += 2
	case typeFillAbsent:
		r.Kind = Absent
		for i := range o.set {
			o.set[i] = absent
		}
	default:
		r.Buf = g.o.Pool.Get(blocks(o.mask) * placement.BlockSize)
		for i, k := 0, 0; i < placement.BlocksPerChunk; i++ {
			if o.mask>>i&1 == 0 {
				continue
			}
			if o.set[i] == 0 {
				o.set[i] = g.next
				g.next++
			}
			fill(block(r.Buf.Bytes(), k), o.set[i])
			r.Sum[k] = checksum(block(r.Buf.Bytes(), k))
			k++
		}
	}
	r.Done = func(_ *Record, err error) {
		if err == nil {
			g.isDone(o)
		}
	}
	return r
}

// write appends a record of the link's order.
func (g *memberRig) write() error {
	o := &memberOp{typ: typeWrite, key: g.key(), mask: g.mask()}
	o.key.Node = g.epoch
	if g.rng.IntN(3) == 0 {
		o.typ = []recordType{typeZero, typeSeal}[g.rng.IntN(2)]
	}
	if g.rng.IntN(2) == 0 {
		o.excl = placement.Members(0).With(placement.Member(g.rng.IntN(2)))
	}
	g.enter(o)
	o.stamp = placement.Stamp{Ver: g.ver, Seq: g.seq[o.bucket] + 1}
	o.r = g.record(o)
	err := g.b.Append(o.r)
	if o.r.Buf != nil {
		o.r.Buf.Release()
	}
	if err != nil {
		g.leave(o)
		return err
	}
	g.seq[o.bucket]++
	return nil
}

// commit commits the oldest record of a bucket that is done and not committed.
func (g *memberRig) commit() {
	bucket := placement.BucketOf(1, g.key().Chunk)
	for _, o := range g.ops {
		if o.bucket != bucket || !o.typ.ordered() || o.committed || o.gone || o.aborting {
			continue
		}
		if o.done {
			o.committed = true
			g.stats.committed++
			g.b.Commit(o.r)
		}
		return
	}
}

// abandon undoes a bucket's uncommitted records, newest first, as an excluded member does, and marks their
// blocks as missing where necessary. All the records must be done.
func (g *memberRig) abandon(bucket placement.Bucket) {
	var tail []*memberOp
	for _, o := range g.ops {
		if o.bucket == bucket && o.typ.ordered() && !o.committed && !o.gone {
			if !o.done || o.aborting {
				return
			}
			tail = append(tail, o)
		}
	}
	for _, o := range tail {
		g.addMissing([]Mark{{bucket, o.key, o.mask}}, placement.Stamp{})
	}
	for _, o := range slices.Backward(tail) {
		o.aborting = true
		g.stats.abandoned++
		g.b.Abandon(o.r, func(err error) {
			if err == nil {
				g.mu.Lock()
				o.aborted, o.gone = true, true
				g.mu.Unlock()
			}
		})
	}
	g.ver++
	clear(g.seq)
}

// addMissing marks blocks of one bucket as missing.
func (g *memberRig) addMissing(marks []Mark, last placement.Stamp) {
	var ops []*memberOp
	for _, m := range marks {
		o := &memberOp{typ: typeMissing, key: m.Key, mask: m.Mask}
		for i := range o.set {
			o.set[i] = lacking
		}
		ops = append(ops, g.enter(o))
		g.stats.missing++
	}
	g.b.AddMissing(memberLink, marks[0].Bucket, marks, last, func(err error) {
		for _, o := range ops {
			if err == nil {
				g.isDone(o)
			}
		}
	})
}

// local appends an internal record.
func (g *memberRig) local(typ recordType) error { return g.localAt(typ, g.key(), g.mask()) }

func (g *memberRig) localAt(typ recordType, k placement.Key, m placement.Mask) error {
	o := &memberOp{typ: typ, key: k, mask: m}
	switch typ {
	case typeMissing:
		bucket := placement.BucketOf(1, o.key.Chunk)
		g.addMissing([]Mark{{bucket, o.key, o.mask}, {bucket, o.key, g.mask()}}, placement.Stamp{})
		return nil
	case typeMarks:
		o.excl = 1 << g.rng.IntN(2)
		o.stamp.Ver = uint64(g.rng.IntN(int(g.ver) + 1))
		g.enter(o)
		g.b.AddMarks(memberLink, o.excl, []Mark{{o.bucket, o.key, o.mask}}, o.stamp.Ver, func(err error) {
			if err == nil {
				g.isDone(o)
			}
		})
		return nil
	case typeRepair:
		o.set = g.contents(o.key, true)
		for i := range o.set { // mostly the current contents, occasionally different ones
			if o.set[i] == 0 || o.set[i] >= sealedFrom {
				o.mask &^= 1 << i
			} else if g.rng.IntN(4) == 0 {
				o.set[i] = 0
			}
		}
		if o.mask == 0 {
			return nil
		}
		g.stats.repairs++
	default:
		g.stats.fills++
	}
	g.enter(o)
	r := g.record(o)
	add := g.b.AppendFill
	if typ == typeRepair {
		add = g.b.AppendRepair
	}
	err := add(r)
	if r.Buf != nil {
		r.Buf.Release()
	}
	if err != nil {
		g.leave(o)
		return err
	}
	if o.r, o.extent = r, r.p.typ == typeFillExtent; o.extent {
		g.stats.extents++
	}
	return nil
}

// refill fills a whole missing chunk once it has no records in flight. The chunk may already be missing in
// the map or in the journal.
func (g *memberRig) refill() error {
	k := g.key()
	if slices.ContainsFunc(g.ops, func(o *memberOp) bool { return o.key == k && !o.gone && !o.seen() && o.typ != typeMarks }) {
		return nil
	}
	for _, id := range g.contents(k, true) {
		if id != lacking {
			return g.localAt(typeMissing, k, placement.Full)
		}
	}
	return g.localAt(typeFill, k, placement.Full)
}

// rewind forgets the completions that the test's goroutine saw after the power failed in one of Pebble's
// goroutines. The test may have been inside a device call that came too late for the crashed drive.
func (g *memberRig) rewind() {
	g.drops, g.maybe, g.leaving = g.kept, g.keptMaybe, g.left
	for _, o := range g.ops {
		if !o.typ.ordered() {
			o.done = o.acked
		}
		if o.aborted && !o.abortAcked {
			o.aborted, o.gone = false, false
		}
	}
}

// seen reports whether an op is visible to readers.
func (o *memberOp) seen() bool {
	if o.gone || o.typ.ordered() && !o.committed {
		return false
	}
	return o.done
}

// contents computes a chunk's state in one epoch, from the visible ops if shown is true and otherwise from
// all.
func (g *memberRig) contents(k placement.Key, shown bool) state {
	return g.contentsOf(k, func(o *memberOp) bool { return !o.gone && (!shown || o.seen()) })
}

func (g *memberRig) contentsOf(k placement.Key, with func(*memberOp) bool) state {
	var s state
	for i := range s {
		s[i] = absent
	}
	for _, o := range g.ops {
		if o.key != k || !with(o) {
			continue
		}
		for i := range s {
			if o.mask>>i&1 == 0 {
				continue
			}
			switch o.typ {
			case typeWrite, typeZero, typeSeal, typeMissing:
				s[i] = o.set[i]
			case typeFill, typeFillZero, typeFillAbsent, typeFillSeal:
				if s[i] == lacking {
					s[i] = o.set[i]
				}
			}
		}
	}
	return s
}

// keys returns the keys of all ops.
func (g *memberRig) keys() []placement.Key {
	all := map[placement.Key]bool{}
	for _, o := range g.ops {
		if _, dropped := g.tree.erased[o.key.Node]; !dropped {
			all[o.key] = true
		}
	}
	return slices.SortedFunc(maps.Keys(all), placement.CompareKeys)
}

// at reads a chunk in one epoch from the brick.
func (g *memberRig) at(k placement.Key) (s state, err error) {
	over := false
	op := &ReadOp{Family: k.Family, Lineage: []placement.Epoch{k.Node}, Chunk: k.Chunk,
		Count: placement.BlocksPerChunk, Raw: true, Done: func(*ReadOp) { over = true }}
	g.b.Read(op)
	return s, g.finish(op, &over, func() error { return g.readInto(op, &s) })
}

func (g *memberRig) finish(op *ReadOp, over *bool, f func() error) error {
	for !*over {
		if !g.b.StepRead() {
			return fmt.Errorf("a read does not complete")
		}
	}
	defer op.Bufs.Release()
	if op.Err != nil && op.Err != ErrBlocksMissing && op.Err != ErrBlocksSealed {
		return op.Err
	}
	return f()
}

func (g *memberRig) readInto(op *ReadOp, s *state) error {
	i := op.First
	for _, r := range op.Bufs {
		for k := range r.Len / placement.BlockSize {
			id, ok := identify(block(r.Bytes(), k))
			switch {
			case !ok:
				return fmt.Errorf("chunk %d: block %d is nothing that was ever written", op.Chunk, i)
			case op.Missing>>i&1 != 0:
				id = lacking
			case op.Seals.Mask>>i&1 != 0:
				if id = uint64(op.Seals.Seal[i]); op.Err == nil || op.Seals.Sum[i] != uint32(id)+uint32(i) {
					return fmt.Errorf("chunk %d: sealed block %d has sum %#x, and the error is %v", op.Chunk, i, op.Seals.Sum[i], op.Err)
				}
			case op.Absent>>i&1 != 0:
				id = absent
			case op.Raw && op.Zero>>i&1 != 0 != (id == 0):
				return fmt.Errorf("chunk %d: block %d is called zero: %v", op.Chunk, i, op.Zero>>i&1 != 0)
			}
			s[i] = id
			i++
		}
	}
	return nil
}

// same compares chunks: at the root, zeros may as well be absent.
func same(k placement.Key, x, y state) bool {
	for i := range x {
		if root(k) {
			if x[i] == absent {
				x[i] = 0
			}
			if y[i] == absent {
				y[i] = 0
			}
		}
	}
	return x == y
}

// inOrder calls f for each bucket's records that happened, by stamp.
func (g *memberRig) inOrder(f func(placement.Bucket, []*memberOp)) {
	all := map[placement.Bucket][]*memberOp{}
	for _, o := range g.ops {
		if o.typ.ordered() && !o.gone {
			all[o.bucket] = append(all[o.bucket], o)
		}
	}
	for _, b := range slices.Sorted(maps.Keys(all)) {
		slices.SortStableFunc(all[b], func(x, y *memberOp) int { return cmp.Compare(x.n, y.n) })
		f(b, all[b])
	}
}

// memberAct performs one random action.
func (g *memberRig) memberAct() error {
	g.clock = g.clock.Add(100 * time.Millisecond)
	switch x := g.rng.IntN(100); {
	case x < 20:
		return g.write()
	case x < 29:
		return g.refill()
	case x < 45:
		g.commit()
	case x < 49:
		return g.local(typeMissing)
	case x < 56:
		return g.local([]recordType{typeFill, typeFillZero, typeFillAbsent, typeFill, typeFillSeal}[g.rng.IntN(5)])
	case x < 58:
		return g.local(typeRepair)
	case x < 60:
		return g.local(typeMarks)
	case x < 61:
		g.runSteps()
		g.abandon(placement.BucketOf(1, g.key().Chunk))
	case x < 62:
		g.dropMarks()
	case x < 63 && g.epoch > 1:
		return g.dropEpoch()
	case x < 74:
		g.b.StepJournal()
	case x < 80:
		g.b.StepWrite()
	case x < 86:
		return g.verify(g.key())
	case x < 88:
		return g.verifyStale()
	case x < 95:
		g.b.StepDestage(time.Duration(g.rng.IntN(2)) * time.Second)
	case x < 98:
		return g.b.StepFlushMap()
	case x < 99:
		if len(g.live()) < 3 && g.quiet() {
			g.epoch++
		}
	default:
		if g.quiet() {
			return g.leaveLink()
		}
	}
	return g.b.Failed()
}

// quiet completes and commits all records.
func (g *memberRig) quiet() bool {
	for range 100 {
		g.runSteps()
		for range 30 {
			g.commit()
		}
		if !slices.ContainsFunc(g.ops, func(o *memberOp) bool { return !o.gone && !o.seen() && o.typ != typeMarks }) {
			return true
		}
		if err := g.b.drain(); err != nil {
			return false
		}
	}
	return false
}

// dropEpoch rolls back to before the latest snapshot, even with records in flight.
func (g *memberRig) dropEpoch() error {
	g.stats.dropped++
	g.epoch++
	return g.rig.dropEpoch(g.epoch - 1)
}

func (g *memberRig) runSteps() {
	for g.b.Step() {
	}
}

// leaveLink discards the link and starts it again empty. No record may be in flight.
func (g *memberRig) leaveLink() error {
	g.mu.Lock()
	g.leaving = true
	g.mu.Unlock()
	over := false
	g.b.Discard(memberLink, func(placement.Bucket) bool { return true }, []placement.Family{1}, func(err error) { over = err == nil })
	for n := 0; !over; n++ {
		if err := g.b.Failed(); err != nil || n == 1000 {
			return fmt.Errorf("a discard does not complete: %v", err)
		}
		g.runSteps()
		if g.b.StepDestage(0); n > 20 { // the journal may be full
			if err := g.b.StepFlushMap(); err != nil {
				return err
			}
		}
	}
	g.mu.Lock()
	for _, o := range g.ops {
		o.gone = true
	}
	g.leaving = false
	clear(g.drops)
	clear(g.maybe)
	g.mu.Unlock()
	g.stats.left++
	g.ver++
	clear(g.seq)
	return nil
}

// dropMarks forgets the marks of a member that is in sync under the next version.
func (g *memberRig) dropMarks() {
	m := placement.Member(g.rng.IntN(2))
	g.runSteps()
	g.ver++
	clear(g.seq)
	g.maybe[m] = g.ver // a crash may leave either
	ver := g.ver
	g.b.DropMarks(memberLink, m, ver, func(err error) {
		if err == nil {
			g.mu.Lock()
			g.drops[m] = max(g.drops[m], ver)
			g.mu.Unlock()
		}
	})
}
