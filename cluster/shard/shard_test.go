package shard

import (
	"encoding/binary"
	"testing"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// TestLateHolder checks a read of a chunk with two stripes, whose replies arrive late, while other reads are
// in progress.
func TestLateHolder(t *testing.T) {
	w := newWorld(t)
	seals, others := w.seal(w.stripe(0, 0b0101, 10), w.stripe(1, 0b1010, 20)), w.seal(w.stripe(2, 0b1111, 30))
	w.hangs = w.bricks[w.holder(1).Brick]
	first := w.read(seals)
	for range 2 {
		w.pass(w.s.c.Times.Current().Renewal)
		w.settle()
	}
	got, second := *first, w.read(others)
	w.hangs = nil
	if w.settle(); got != 0b1111 || *second != 0b1111 || w.s.DegradedReads() != 2 {
		t.Errorf("the reads have blocks %b and %b, and %d were degraded", got, *second, w.s.DegradedReads())
	}
}

// TestShardThatDiffersFromItsSeal checks a holder that has wrong data with a matching checksum, as after a
// rebuild in faulty memory. The block must be reconstructed from the other shards and rewritten.
func TestShardThatDiffersFromItsSeal(t *testing.T) {
	w := newWorld(t)
	seals := w.seal(w.stripe(0, placement.Full, 10))
	w.Put(w.holder(1), w.family, []*Stripe{w.stripe(0, 0b10, 20)}, w.ok)
	w.settle()
	for range 2 {
		got := w.read(seals)
		if w.settle(); *got != placement.Full || w.s.DegradedReads() != 1 {
			t.Errorf("the read has blocks %b, and %d were degraded", *got, w.s.DegradedReads())
		}
	}
}

// TestBrickThatHangs checks that the requests queued for a hung brick stay bounded while callers time out and
// retry, and that the node's other bricks keep working.
func TestBrickThatHangs(t *testing.T) {
	w := newWorld(t)
	h, other := w.holder(1), placement.Brick{Server: 2, Number: 1}
	w.addBrick(other)
	w.hangs = w.bricks[h.Brick]
	marks, run := []wire.Mark{{Key: placement.Key{Family: w.family, Node: 1}, Mask: 1}}, []*Stripe{w.stripe(0, placement.Full, 10)}
	for range busyMax/placement.BlocksPerChunk - 2 {
		w.Check(h.Brick, marks, func([]Checked, wire.Status) {})
	}
	before := w.pool.Stats().InUse
	for range 8 {
		w.Put(h, w.family, run, func(wire.Status) {})
	}
	if held := w.pool.Stats().InUse - before; held > 3*placement.ChunkSize {
		t.Errorf("%d bytes wait to be written", held)
	}
	for range 8 {
		w.Check(h.Brick, marks, func([]Checked, wire.Status) {})
	}
	w.Check(other, marks, func(_ []Checked, st wire.Status) { w.ok(st) })
	w.hangs = nil
	w.settle()
	w.seal(run...)
}

// TestMoreShardsThanAList checks listing and sweeping on a brick with more than ListMax shards in its own
// place and in two places that have moved away.
func TestMoreShardsThanAList(t *testing.T) {
	const each = ListMax + 3
	w := newWorld(t)
	h, x := w.holder(1), &w.stripe(0, 1, 10).Shard[0]
	b := w.bricks[h.Brick]
	for place := range 3 {
		for n := range uint32(each) { // three versions share each count, so a list ends between them
			key := w.Key(w.family, placement.NewSeal(uint64(1+n%3), n/3, 0b11), place)
			b.AppendShards([]*brick.Record{{Key: key, Mask: 1, Buf: x.buf[0], Sum: x.Sum, Done: func(_ *brick.Record, err error) { w.must(err) }}})
		}
		w.settle()
		w.must(b.StepFlushMap())
	}
	for w.services[1].Sweep(0); len(w.due) > 0; w.settle() {
		w.pass(0)
	}
	if left := b.Usage(w.family.DataShards(), 0) + b.Usage(w.family.ParityShards(), 0); left != each*placement.BlockSize {
		t.Errorf("the sweep has left %d blocks", left/placement.BlockSize)
	}
	after := w.Key(w.family, 0, 1)
	for _, want := range []int{ListMax, each - ListMax} {
		w.List(h.Brick, after, func(marks []wire.Mark, st wire.Status) {
			if len(marks) != want {
				t.Fatalf("a list has %d shards, not %d: %v", len(marks), want, st)
			}
			after = marks[want-1].Key
			w.Drop(h.Brick, marks, w.ok)
		})
		w.settle()
	}
	if left, err := b.Families(nil); len(left) > 0 || err != nil {
		t.Errorf("the map still has entries of families %v: %v", left, err)
	}
}

// FuzzReceive sends node 1 any message that package wire accepts, followed by the next message of its run,
// while a read waits for the sender. It checks that nothing panics or stays in flight.
func FuzzReceive(f *testing.F) {
	w := newWorld(f)
	seals := w.seal(w.stripe(0, placement.Full, 10))
	step, _ := binary.Append(nil, binary.LittleEndian, VerifyStep{DueByMs: 1 << 50, Chunks: 1})
	for _, k := range []placement.Key{w.Key(w.family, seals.Seal[0], 0), w.Key(w.family, 0, 2), {Family: w.family, Node: 1}} {
		for what := range uint8(4 * (codeRecall + 1)) {
			for _, body := range [][]byte{nil, appendMarks(nil, []wire.Mark{{Key: k, Mask: 0b1010}}), step} {
				f.Add(what, uint8(0), uint16(what)&uint16(wire.FlagMore), uint16(0xffff)>>(what%3), uint8(0), uint32(0), uint32(k.Family),
					uint32(k.Node), uint64(k.Chunk), body)
			}
		}
	}
	f.Fuzz(func(t *testing.T, what, status uint8, flags, mask uint16, index uint8, position, family, node uint32, chunk uint64, body []byte) {
		m := w.message(wire.Call+wire.Kind(what%4), w.holder(0).Brick)
		m.Code, m.Status, m.Flags, m.Index, m.Link.Position = what/4, wire.Status(status), wire.Flags(flags), uint64(index), position
		m.Key = placement.Key{Family: placement.Family(family), Node: placement.Epoch(node), Chunk: placement.Chunk(chunk)}
		if m.Kind.HasBody() {
			m.Body = body
		} else if m.Mask = placement.Mask(mask); m.DataLength() > 0 {
			m.Data.Add(w.pool.Zero(), 0, m.DataLength())
			m.SetSums()
		}
		if m.Check() != nil {
			return
		}
		unknown := *seals // not in any cache
		unknown.Mask, unknown.Seal[0] = 1, placement.NewSeal(3+w.s.last, 0, 0b11)
		w.read(&unknown)
		m.Op = placement.OpID{Coordinator: 2, Incarnation: 1, Number: w.s.last}
		w.s.Receive(2, m)
		m.Index, m.Flags = m.Index+1, m.Flags^wire.FlagMore
		w.s.Receive(2, m)
		w.settle()
		w.s.Down(2)
		if h := &w.s.holder; len(w.s.calls)+len(h.runs)+len(h.writing)+h.busy[0] > 0 {
			t.Errorf("left are calls %v, runs %v, writes %v, blocks %v", w.s.calls, h.runs, h.writing, h.busy)
		}
		b := w.bricks[w.holder(0).Brick]
		if used, capacity := b.JournalFill(); used > capacity/2 {
			b.StepFlushMap()
		}
		if err := b.Failed(); err != nil {
			t.Error(err)
		}
	})
}

// TestLongRunsLeaveRoom checks that a brick with a queue of long runs refuses another one, but accepts a short run.
func TestLongRunsLeaveRoom(t *testing.T) {
	w := newWorld(t)
	h := w.holder(1)
	w.hangs = w.bricks[h.Brick]
	var marks []wire.Mark
	for n := range uint32(w.MaxRun()) {
		marks = append(marks, wire.Mark{Key: w.Key(w.family, placement.NewSeal(2, n, 0b11), h.Place), Mask: 1})
	}
	for range longBusyMax / placement.BlocksPerChunk / len(marks) {
		w.ReadRun(h.Brick, marks, func(_ []Blocks, st wire.Status) { w.ok(st) })
	}
	refused := false
	w.ReadRun(h.Brick, marks, func(_ []Blocks, st wire.Status) { refused = st == wire.NotReady })
	w.ReadRun(h.Brick, marks[:brick.RunChunks], func(_ []Blocks, st wire.Status) { w.ok(st) })
	w.hangs = nil
	if w.settle(); !refused {
		t.Error("the brick has accepted too many long runs")
	}
}
