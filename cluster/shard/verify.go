package shard

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// VerifyStep is the argument of Link.Verify. It is sent field by field, little-endian.
type VerifyStep struct {
	Round   Round
	DueByMs int64  // a new pass also includes links whose scrub is due at this Unix time; 0 means no other links
	Chunks  uint32 // the most that the step may read, 1 to brick.LongRunChunks
}

// Verified is the result of Link.Verify. It is sent field by field, little-endian.
type Verified struct {
	Bytes uint64        // read for this call, of any link
	Age   time.Duration // since the pass began
	Done  bool          // further steps are of no use
}

// Verify asks a brick for the next step of the pass that includes this link (pass.go). The key selects the family, and
// for a family of shards also the place. It needs change.LongRuns.
func (l Link) Verify(at placement.Brick, key placement.Key, step VerifyStep, done func(Verified, wire.Status)) {
	c := &call{done: func(st wire.Status, body []byte) {
		var v Verified
		if _, err := binary.Decode(body, binary.LittleEndian, &v); st == wire.OK && err != nil {
			st = wire.Damaged
		}
		done(v, st)
	}}
	l.callWith(at, codeVerify, key, c, func(b []byte) []byte {
		b, _ = binary.Append(b, binary.LittleEndian, step) // cannot fail: VerifyStep has a fixed size
		return b
	})
}

// Recall is like Check, but reads no data and accepts MaxRun chunks. It may be called after Verify has reported Done for the
// brick and family. The status Medium means that the brick cannot vouch for the chunks, and the caller must use Check.
func (l Link) Recall(at placement.Brick, marks []wire.Mark, done func([]Checked, wire.Status)) {
	l.call(at, codeRecall, placement.Key{}, marks, checkedCall(len(marks), done))
}

// verify handles Link.Verify. A request that finds a step running shares its result.
func (h *holder) verify(from placement.NodeID, m *wire.Message) {
	r, step := new(request), VerifyStep{}
	r.init(h, from, m, m.Key)
	_, err := binary.Decode(m.Body, binary.LittleEndian, &step)
	s := h.s.c.State()
	switch g := s.GMap(r.link.GMap); {
	case err != nil || step.Chunks < 1 || step.Chunks > brick.LongRunChunks || m.Key.Family.IsShards() && !r.ofPlace(m.Key):
		r.reply(wire.Invalid, nil)
	case !r.allowed(m) || g == nil || int(r.link.Position) >= g.NumLinks:
		r.reply(wire.NotReady, nil)
	case r.b.MayBeDamaged(placement.Key{}): // Recall would refuse every chunk
		r.sendVerified(Verified{Done: true})
	default:
		h.passes.mu.Lock()
		h.passes.resume(r, s, r.b.TakeBookmark())
		if !h.passes.serves(r.part(), r.b, step.Round) {
			h.passes.begin(r, s, g, step)
		}
		p, f := h.passes.of[r.part()].pass, r.key.Family.Disks()
		h.passes.of[r.part()] = membership{pass: p, round: h.passes.of[r.part()].round}
		if p.families[f] == nil {
			p.families[f] = new(progress)
		}
		at := p.families[f]
		done, ahead := at.done, len(at.waiting)
		if !done && at.order == nil {
			at.order = brick.NewDriveOrder(r.b, p.chunks(g, f), at.position)
		}
		if !done && ahead < waitingMax {
			at.waiting = append(at.waiting, r)
		}
		h.passes.mu.Unlock()
		switch {
		case done:
			r.sendVerified(Verified{Age: h.s.c.Clock.Now() - p.began, Done: true})
		case ahead == 0:
			h.s.c.Run(func() { r.advance(p, at, int(step.Chunks)) })
		case ahead >= waitingMax:
			r.reply(wire.NotReady, nil)
		}
	}
}

// waitingMax limits the requests that wait for one step, because retries would pile up behind a hung drive.
const waitingMax = 4 * passLinks

// advance performs a step of a pass. The step is short if the brick has no room for a long run.
func (r *request) advance(p *pass, at *progress, chunks int) {
	if _, between := at.order.Position(); between {
		if bookmark := r.h.passes.bookmark(&r.h.s.c, p); bookmark != nil {
			r.b.SaveBookmark(bookmark)
		}
	}
	if !r.tryEnter(chunks * placement.BlocksPerChunk) {
		if chunks = min(chunks, brick.RunChunks); !r.tryEnter(chunks * placement.BlocksPerChunk) {
			r.endStep(p, at, nil, 0, wire.NotReady)
			return
		}
	}
	keys, err := at.order.Next(chunks)
	ops := make([]brick.ReadOp, len(keys))
	for i, k := range keys {
		ops[i].Family, ops[i].Lineage, ops[i].Chunk = k.Family, []placement.Epoch{k.Node}, k.Chunk
	}
	r.readInTurn(ops, func() {
		bytes, st := 0, wire.OK
		for i := range ops {
			_, failure := ops[i].Bad()
			bytes, err = bytes+ops[i].Sums().Valid.Len()*placement.BlockSize, cmp.Or(err, failure)
			if ops[i].Bufs.Release(); ops[i].Absent == placement.Full {
				at.order.Emptied(keys[i])
			}
		}
		if r.leave(chunks * placement.BlocksPerChunk); err != nil {
			st = wire.Failed
		}
		r.endStep(p, at, keys, bytes, st)
	})
}

// endStep answers all requests that wait for r's step. Only r is charged with the bytes.
func (r *request) endStep(p *pass, at *progress, read []placement.Key, bytes int, st wire.Status) {
	r.h.passes.mu.Lock()
	for _, k := range read {
		if r.b.MayBeDamaged(k) {
			p.damaged[brick.WithoutEpoch(k)] = true
		}
	}
	waiting, done := at.waiting, st == wire.OK && at.order.Done()
	if position, ok := at.order.Position(); ok && st == wire.OK {
		at.position = position
	}
	// A step that has failed has skipped chunks, so the next one must start again at the position.
	if at.waiting, at.done = nil, done; done || st == wire.Failed {
		at.order = nil
	}
	r.h.passes.mu.Unlock()
	for _, w := range waiting {
		if st != wire.OK {
			w.reply(st, nil)
			continue
		}
		w.sendVerified(Verified{uint64(bytes), r.h.s.c.Clock.Now() - p.began, done})
		bytes = 0
	}
}

func (r *request) sendVerified(v Verified) {
	body, _ := binary.Append(nil, binary.LittleEndian, v) // cannot fail: Verified has a fixed size
	r.reply(wire.OK, body)
}

// recall handles Link.Recall.
func (r *request) recall() {
	doubtful := func(m wire.Mark) bool { return m.Key.Family != r.key.Family || r.b.MayBeDamaged(m.Key) }
	if !r.h.passes.vouches(r) || slices.ContainsFunc(r.marks, doubtful) {
		r.reply(wire.Medium, nil)
		return
	}
	found := r.inDoubt()
	for n, m := range r.marks {
		var s brick.Sums
		if err := cmp.Or(r.b.Failed(), r.b.Sums(m.Key, &s)); err != nil {
			r.end(err)
			return
		}
		found[n].set(m.Key, s)
	}
	r.sendChecked(found)
}
