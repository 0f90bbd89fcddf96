package brick

import (
	"errors"
	"slices"
	"testing"

	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// move appends a move of a chunk from epoch n to its parent. Like a head, it first lets the chunk's earlier records
// complete. The record also names some blocks that the child does not have.
func (g *rig) move(n placement.Epoch, c placement.Chunk) error {
	r := &Record{Kind: Move, Key: placement.Key{Family: 1, Node: g.parent(n), Chunk: c}, Child: n, Bucket: placement.BucketOf(1, c)}
	for slices.ContainsFunc(g.open, func(o *modelRecord) bool { return o.r.Key.Chunk == c }) {
		if !g.b.Step() {
			if err := g.b.drain(); err != nil { // the journal is full
				return err
			}
		}
	}
	parent, child := g.model.chunk(r.Key), g.model.chunk(r.ChildKey())
	moved, erased := &modelRecord{r: r, set: child.committed(), child: child}, &modelRecord{mask: placement.Full}
	for i, id := range moved.set {
		if erased.set[i] = absent; id != absent {
			moved.mask |= 1 << i
		}
	}
	g.seq++
	r.Mask, r.Seq = moved.mask|1<<g.rng.IntN(16), g.seq
	r.Done = func(_ *Record, err error) {
		moved.done = err == nil
		g.commitDone()
	}
	g.model.mu.Lock()
	parent.records, child.records = append(parent.records, moved), append(child.records, erased)
	g.model.mu.Unlock()
	g.open = append(g.open, moved)
	return g.b.Append(r)
}

// mergeStep takes a snapshot, moves one chunk, or moves all chunks of an epoch and drops the epoch as soon as the
// moves are committed.
func (g *rig) mergeStep() error {
	live := g.live()
	x := g.rng.IntN(8)
	if len(live) < 3 || len(live) < 5 && x < 2 {
		g.epoch++
		return nil
	}
	if x < 7 {
		return g.move(live[1+g.rng.IntN(len(live)-1)], placement.Chunk(g.rng.IntN(6)))
	}
	n := live[1+g.rng.IntN(len(live)-2)]
	for c := range placement.Chunk(6) {
		if err := g.move(n, c); err != nil {
			return err
		}
	}
	for g.b.Step() {
	}
	if len(g.open) == 0 {
		g.beginDrop(n)
	}
	return nil
}

// TestMoveModel checks that every epoch reads correctly while chunks move between epochs, and that no space leaks.
func TestMoveModel(t *testing.T) {
	testenv.CI(t)
	withPieces(t, 2)
	for seed := range uint64(20) {
		g := newRig(seed, nil)
		g.tree.merges = true
		if err := g.start(); err != nil {
			t.Fatal(err)
		}
		for i := range 400 {
			if err := g.act(); err != nil {
				t.Fatalf("seed %d, act %d: %v", seed, i, err)
			}
		}
		if err := errors.Join(g.auditCovered(), g.auditDropped(), g.b.Close()); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// TestMoveCrashAtEveryCall checks the same when the power fails during a device call.
func TestMoveCrashAtEveryCall(t *testing.T) {
	testenv.Long(t)
	withPieces(t, 2)
	stride := testenv.Scale(37, 1)
	for seed := range uint64(8) {
		for at, more := 1+int(seed), true; more; at += stride {
			var err error
			if more, err = treeLives(seed, at, epochTree{merges: true}); err != nil {
				t.Fatalf("seed %d, crash at call %d: %v", seed, at, err)
			}
		}
	}
}

// moveRig is a brick whose chunk 0 is moved from epoch 2 to epoch 1.
type moveRig struct {
	*rig
	t     *testing.T
	fault *vfs.Fault
}

var parentKey, childKey = placement.Key{Family: 1, Node: 1}, placement.Key{Family: 1, Node: 2}

func newMoveRig(t *testing.T) moveRig {
	g := moveRig{t: t}
	g.rig = newRig(1, func(o *Options) {
		g.fault = vfs.NewFault(o.FS, nil, 1)
		o.FS, o.HoldPrepared = g.fault, true
	})
	g.must(g.start())
	g.epoch = 2
	t.Cleanup(func() {
		if !t.Failed() {
			g.b.Kill()
		}
	})
	return g
}

func (g moveRig) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// write commits a write without destaging it.
func (g moveRig) write(k placement.Key, m placement.Mask) {
	g.t.Helper()
	g.must(g.append(&modelRecord{r: &Record{Key: k}, mask: m}))
	g.settle()
}

func (g moveRig) settle() {
	for g.b.Step() {
	}
}

// prepareMove leaves a move durable and not committed. Member 1 lacks it.
func (g moveRig) prepareMove(m placement.Mask) *Record {
	g.t.Helper()
	r := &Record{Kind: Move, Key: parentKey, Child: 2, Mask: m, Ver: 1, Seq: 1, Excluded: 1 << 1, Done: func(*Record, error) {}}
	g.must(g.b.Append(r))
	g.settle()
	return r
}

// powerCycle cuts the power, and opens the brick again.
func (g moveRig) powerCycle() {
	g.t.Helper()
	g.crash()
	g.must(g.reopen(func(o *Options) { o.HoldPrepared = true }))
}

// reads returns the chunk as seen from an epoch.
func (g moveRig) reads(n placement.Epoch) []uint64 {
	g.t.Helper()
	g.o.Cache.DropFamily(1)
	ids, err := g.read(n, 0, 0, placement.BlocksPerChunk)
	g.must(err)
	return ids
}

func (g moveRig) parentReads(want []uint64) {
	g.t.Helper()
	if got := g.reads(1); !slices.Equal(got, want) {
		g.t.Fatalf("the parent holds writes %v, want %v", got, want)
	}
}

// TestMoveCopiesTheSmallerSide checks how many blocks a move copies, and how much space its result takes.
func TestMoveCopiesTheSmallerSide(t *testing.T) {
	for name, c := range map[string]struct {
		parent, child placement.Mask
		copied, takes int
	}{
		"a whole chunk":                 {placement.Full, placement.Full, 0, 16},
		"a slot into an extent":         {placement.Full, 0x0010, 1, 16},
		"the child's extent is fuller":  {placement.Full, 0xfff8, 3, 16},
		"the parent's extent is fuller": {placement.Full, 0x003f, 6, 16},
		"slots into the child's extent": {0x0003, 0xff02, 1, 16},
		"slots to slots":                {0x0003, 0x0006, 0, 3},
		"slots replace an extent":       {0x000f, 0x000f, 0, 4},
		"too many slots":                {0x0007, 0x0700, 6, 16},
	} {
		t.Run(name, func(t *testing.T) {
			g := newMoveRig(t)
			g.write(parentKey, c.parent)
			g.write(childKey, c.child)
			g.must(g.destageAll())
			want, before := g.reads(2), g.b.Stats().DestageBlocks
			g.b.Commit(g.prepareMove(c.child))
			g.parentReads(want)
			g.must(g.audit())
			g.parentReads(want)
			copied, takes := int(g.b.Stats().DestageBlocks-before), int(g.b.Usage(1, 0)/placement.BlockSize)
			if copied != c.copied || takes != c.takes {
				t.Errorf("the move copies %d blocks and the chunk takes %d, want %d and %d", copied, takes, c.copied, c.takes)
			}
		})
	}
}

// TestMoveAheadOfTheMark checks that recovery does not replay the records before a move that was destaged while an
// older record of another chunk was in doubt.
func TestMoveAheadOfTheMark(t *testing.T) {
	g := newMoveRig(t)
	g.must(g.b.Append(&Record{Kind: Zero, Key: placement.Key{Family: 1, Node: 1, Chunk: 1}, Bucket: 1, Mask: 1, Done: func(*Record, error) {}}))
	g.write(parentKey, 0x0003)
	g.write(childKey, placement.Full)
	want := g.reads(2)
	g.b.Commit(g.prepareMove(placement.Full))
	g.must(g.b.drain())
	g.powerCycle()
	g.parentReads(want)
}

// TestMoveInDoubt checks that a move which is in doubt after a crash marks both epochs, delays the drop of the child,
// and can be committed or abandoned.
func TestMoveInDoubt(t *testing.T) {
	for _, commit := range []bool{true, false} {
		g := newMoveRig(t)
		g.write(parentKey, placement.Full)
		g.write(childKey, 0x0010)
		g.must(g.destageAll())
		want, merged := g.reads(1), g.reads(2)
		g.prepareMove(0x0010)
		g.powerCycle()
		marks, err := g.b.MarksSince(0, LinkID{}, 1, 0, placement.Key{}, make([]Mark, 0, 4))
		if want := []Mark{{0, childKey, placement.Full}, {0, parentKey, 0x0010}}; err != nil || !slices.Equal(marks, want) {
			t.Fatalf("the marks are %v, %v; want %v", marks, err, want)
		}
		g.beginDrop(2)
		g.must(g.destageAll())
		if g.b.Usage(1, 2) == 0 {
			t.Fatal("the child was dropped while its move was in doubt")
		}
		if r := g.recovery.Prepared[0]; commit {
			g.b.Commit(r)
			want = merged
		} else {
			g.b.Abandon(r, g.must)
		}
		g.must(errors.Join(g.endDrops(), g.audit()))
		g.parentReads(want)
		if n := g.b.Usage(1, 0); n != placement.ChunkSize {
			t.Errorf("the chunk takes %d bytes", n)
		}
	}
}

// TestMoveOfMissingBlocks checks that blocks which the child lacks become missing in the parent, instead of showing
// the parent's older data.
func TestMoveOfMissingBlocks(t *testing.T) {
	g := newMoveRig(t)
	g.write(parentKey, placement.Full)
	g.write(childKey, 0x0003)
	g.b.AddMissing(LinkID{}, 0, []Mark{{Key: childKey, Mask: 0x0002}}, placement.Stamp{}, g.must)
	g.settle()
	g.b.Commit(g.prepareMove(0x0003))
	for range 2 {
		missing, err := g.b.Missing(LinkID{}, Mark{}, make([]Mark, 0, 4))
		if want := []Mark{{0, parentKey, 0x0002}}; err != nil || !slices.Equal(missing, want) {
			t.Fatalf("the missing blocks are %v, %v; want %v", missing, err, want)
		}
		g.must(g.audit())
	}
}

// TestMoveRelocated checks that a move survives its relocation in the journal, whether the power fails while the move is
// in doubt or after it has been destaged.
func TestMoveRelocated(t *testing.T) {
	for _, inDoubt := range []bool{true, false} {
		g := newMoveRig(t)
		g.write(parentKey, 0x0003)
		g.write(childKey, 0xfffe)
		want, move := g.reads(2), g.prepareMove(0xfffe)
		for g.b.Stats().Relocated == 0 {
			other := &Record{Kind: Zero, Key: placement.Key{Family: 1, Node: 1, Chunk: 1}, Bucket: 1, Mask: 1, Done: func(*Record, error) {}}
			g.must(g.b.Append(other))
			g.settle()
			g.b.Commit(other)
			g.must(g.b.drain())
			g.settle()
		}
		if inDoubt {
			g.powerCycle()
			move = g.recovery.Prepared[0]
		}
		g.b.Commit(move)
		g.parentReads(want)
		g.must(g.b.drain())
		g.powerCycle()
		g.parentReads(want)
	}
}

// TestMoveInDoubtLeavesRoom checks that the marks and repairs which follow a move in doubt do not keep the journal from
// being trimmed. A link that reopens writes such marks, and needs room in the journal before it can commit the move.
func TestMoveInDoubtLeavesRoom(t *testing.T) {
	testenv.SlowRace(t)
	for _, commit := range []bool{true, false} {
		g := newMoveRig(t)
		g.write(parentKey, placement.Full)
		g.write(childKey, 0x0010)
		want, merged := g.reads(1), g.reads(2)
		g.prepareMove(0x0010)
		repair := &Record{Key: childKey, Mask: 0x0010, Buf: g.o.Pool.Get(placement.BlockSize), Done: func(_ *Record, err error) { g.must(err) }}
		fill(repair.Buf.Bytes(), merged[4])
		repair.Sum[0] = checksum(repair.Buf.Bytes())
		g.must(g.b.AppendRepair(repair))
		repair.Buf.Release()
		marks := []Mark{{0, childKey, placement.Full}, {0, parentKey, 0x0010}}
		g.b.AddMarks(LinkID{}, 1<<2, marks, 1, g.must)
		for range 300 { // records of 4 KiB, in a journal of 1 MiB
			durable := false
			g.b.Touch(func(err error) { durable = err == nil })
			if g.settle(); !durable {
				t.Fatal("the journal is full behind a move in doubt")
			}
			g.must(g.b.drain())
		}
		g.powerCycle()
		g.parentReads(want)
		if r := g.recovery.Prepared[0]; commit {
			g.b.Commit(r)
			want = merged
		} else {
			g.b.Abandon(r, g.must)
		}
		g.must(g.audit())
		g.parentReads(want)
		if got, err := g.b.MarksSince(0, LinkID{}, 2, 0, placement.Key{}, make([]Mark, 0, 4)); err != nil || !slices.Equal(got, marks) {
			t.Errorf("the marks are %v, %v; want %v", got, err, marks)
		}
	}
}

// TestMoveInDoubtHoldsBackFills checks that a fill of the child is not destaged ahead of a move in doubt. The fill may
// describe the child after the move, and would then leave the parent's older data visible.
func TestMoveInDoubtHoldsBackFills(t *testing.T) {
	g := newMoveRig(t)
	g.write(parentKey, placement.Full)
	g.b.AddMissing(LinkID{}, 0, []Mark{{Key: childKey, Mask: 0x0002}}, placement.Stamp{}, g.must)
	move := g.prepareMove(0x0002)
	g.must(g.b.AppendFill(&Record{Kind: Absent, Key: childKey, Mask: 0x0002, Done: func(_ *Record, err error) { g.must(err) }}))
	g.settle()
	g.must(g.b.drain())
	g.b.Commit(move)
	missing, err := g.b.Missing(LinkID{}, Mark{}, make([]Mark, 0, 4))
	if want := []Mark{{0, parentKey, 0x0002}}; err != nil || !slices.Equal(missing, want) {
		t.Errorf("the missing blocks are %v, %v; want %v", missing, err, want)
	}
}

// TestMoveAfterTheDrop checks that a move which arrives while its child is being dropped leaves the parent unchanged,
// and does not take over an extent that the drop frees.
func TestMoveAfterTheDrop(t *testing.T) {
	g := newMoveRig(t)
	g.write(parentKey, placement.Full)
	g.write(childKey, placement.Full)
	g.must(g.destageAll())
	want := g.reads(1)
	g.beginDrop(2)
	g.b.Commit(g.prepareMove(placement.Full))
	g.parentReads(want)
	g.must(errors.Join(g.endDrops(), g.audit()))
	g.powerCycle()
	g.parentReads(want)
}
