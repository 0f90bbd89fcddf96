package shard

import (
	"cmp"
	"errors"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// put receives one shard of a run, and writes the run after its last shard.
func (h *holder) put(from placement.NodeID, m *wire.Message) {
	r := new(request)
	r.init(h, from, m, m.Key)
	h.mu.Lock()
	run, crowded := h.runs[m.Op], len(h.runs) > runsMax || m.Index >= brick.RunChunks && h.heldChunks() >= longHeldMax
	delete(h.runs, m.Op)
	h.mu.Unlock()
	st := m.Status
	switch {
	case m.Op.Coordinator != uint32(from) || m.Mask == 0 || m.Index >= brick.LongRunChunks || !r.ofPlace(m.Key) || len(run) > 0 && !r.ofPlace(run[0].Key):
		st = wire.Invalid
	case m.Index != uint64(len(run)) || crowded:
		st = wire.NotReady
	}
	if st != wire.OK {
		release(run)
		r.reply(st, nil)
		return
	}
	run = append(run, &brick.Record{Kind: brick.Write, Key: m.Key, Mask: m.Mask, Sum: m.Sum, Buf: m.Data.Join(h.s.c.Pool, 0, m.DataLength())})
	if m.Flags&wire.FlagMore == 0 {
		r.write(m, run)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.runs[m.Op] = run
}

// heldChunks returns the number of chunks in partly received runs. The caller holds h.mu.
func (h *holder) heldChunks() (n int) {
	for _, run := range h.runs {
		n += len(run)
	}
	return n
}

// dropRuns discards partly received runs that will never be completed.
func (h *holder) dropRuns(which func(placement.OpID) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, run := range h.runs {
		if which(id) {
			release(run)
			delete(h.runs, id)
		}
	}
}

func release(records []*brick.Record) {
	for _, r := range records {
		if r.Buf != nil {
			r.Buf.Release()
		}
	}
}

// zeroing returns the records that delete shards.
func zeroing(marks []wire.Mark) (records []*brick.Record) {
	for _, m := range marks {
		records = append(records, &brick.Record{Kind: brick.Zero, Key: m.Key, Mask: placement.Full})
	}
	return records
}

// write makes a request's records durable and then replies.
func (r *request) write(m *wire.Message, records []*brick.Record) {
	h, blocks := r.h, len(records)*placement.BlocksPerChunk
	if m.Kind != wire.Put { // deletions and labels carry no data, so each counts as a block, and all as a short run at most
		blocks = min(len(records), brick.RunChunks*placement.BlocksPerChunk)
	}
	if !r.enter(blocks) {
		release(records)
		return
	}
	call := &wire.Message{Kind: m.Kind, Code: m.Code, Ver: m.Ver, VVer: m.VVer} // m is not retained
	part := func(from, to int, done func(error)) {
		if !h.write(r.b, r.place, records[from:to], func() bool { return r.allowed(call) }, done) {
			done(errOutdated)
		}
	}
	then := func(err error) {
		if s := h.s.c.State(); r.b != nil && (!h.has(s, r.place) || s.FamilyGone(r.key.Family.Disks())) {
			h.s.Sweep(r.brick)
		}
		r.leave(blocks)
		r.end(err)
	}
	if m.Kind == wire.Put && r.b != nil {
		r.inTurn(len(records), part, then)
	} else {
		part(0, len(records), then)
	}
}

// errOutdated means that the cluster state does not allow a write.
var errOutdated = errors.New("shard: the request is outdated")

// write appends records to a place if the function "may" returns true. It releases the records' data in
// either case.
//
// Until the records are durable, List requests for the place are refused. So if one cluster state has allowed the
// write, a head that lists the place under a later state always sees the records.
func (h *holder) write(b *brick.Brick, p place, records []*brick.Record, may func() bool, done func(error)) (began bool) {
	defer release(records)
	h.mu.Lock()
	if began = may(); began {
		h.writing[p]++
	}
	h.mu.Unlock()
	if !began {
		return false
	}
	left, first := len(records), error(nil)
	one := func(_ *brick.Record, err error) {
		h.mu.Lock()
		first = cmp.Or(first, err)
		if left--; left > 0 {
			h.mu.Unlock()
			return
		}
		if h.writing[p]--; h.writing[p] == 0 {
			delete(h.writing, p)
		}
		h.mu.Unlock()
		done(first)
	}
	for _, r := range records {
		r.Done = one
	}
	b.AppendShards(records)
	return true
}

// Sweep deletes, in the background, the shards on a brick whose place has moved away or whose family is gone.
// Call it after opening the brick, and whenever places or families have changed.
func (s *Service) Sweep(number uint32) {
	h := &s.holder
	h.mu.Lock()
	_, running := h.sweeping[number]
	h.sweeping[number] = running
	h.mu.Unlock()
	if !running {
		h.sweepLater(number, nil, placement.Key{})
	}
}

func (h *holder) sweepLater(number uint32, families []placement.Family, after placement.Key) {
	h.s.c.Clock.AfterFunc(0, func() { h.s.c.Run(func() { h.sweep(number, families, after) }) })
}

// sweep deletes the next batch of obsolete shards. families lists the families that remain to be swept, and
// the key "after" is the position in the first of them. If families is nil, sweep starts from the beginning.
// It ignores errors, because they mean that the brick has failed, and a brick is swept again when it is
// reopened.
func (h *holder) sweep(number uint32, families []placement.Family, after placement.Key) {
	b := h.s.c.Brick(number)
	if b == nil || b.Failed() != nil {
		families = nil
	} else if families == nil {
		families, _ = b.Families(nil)
	}
	for ; len(families) > 0; families, after = families[1:], (placement.Key{}) {
		switch f := families[0]; {
		case !f.IsShards():
		case h.s.c.State().FamilyGone(f.Disks()):
			b.DropFamily(f, func(error) {})
		case h.sweepFamily(b, number, families, after):
			return
		}
	}
	h.mu.Lock()
	again := h.sweeping[number]
	delete(h.sweeping, number)
	h.mu.Unlock()
	if again {
		h.s.Sweep(number)
	}
}

// sweepFamily reports whether it found shards to delete in the first family. If so, it schedules the rest of
// the sweep.
func (h *holder) sweepFamily(b *brick.Brick, number uint32, families []placement.Family, after placement.Key) bool {
	s, f := h.s.c.State(), families[0]
	family := s.Family(f.Disks())
	if family == nil || s.MayHaveStrays(family.ID) {
		return false
	}
	placeOf := func(c placement.Chunk) place {
		position, i, _ := placement.Key{Chunk: c}.Shard()
		return place{placement.LinkID{GMap: family.GMap, Position: position}, i, number}
	}
	marks, err := listMarks(b, f, func(c placement.Chunk) placement.Chunk {
		for h.retains(s, placeOf(c)) {
			c = (c | placement.MaxSealCount) + 1
		}
		return c
	}, after)
	if err != nil || len(marks) == 0 {
		return false
	}
	// Limit the batch to either the shards or the labels of one place. The shards and the labels are two separate
	// ranges of keys, and the keys of other places lie between them.
	p, end := placeOf(marks[0].Key.Chunk), marks[0].Key.Chunk|placement.MaxSealCount
	marks = slices.DeleteFunc(marks, func(m wire.Mark) bool { return m.Key.Chunk > end })
	next := func(error) { h.sweepLater(number, families, marks[len(marks)-1].Key) }
	if !h.write(b, p, zeroing(marks), func() bool { return !h.retains(h.s.c.State(), p) }, next) {
		next(nil)
	}
	return true
}

// retains reports whether the shards of a place must stay on a brick.
func (h *holder) retains(s *meta.State, p place) bool {
	return h.has(s, p) || s.Keeps(p.link, placement.Brick{Server: h.s.c.Self, Number: p.brick})
}
