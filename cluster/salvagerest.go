package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/shard"
	"petal/cluster/volume"
	"petal/cluster/wire"
	"petal/placement"
)

// This file deals with the lost blocks that a kept copy does not supply. They become zeros if they are known to be unwritten. If the
// copy should have them, they stay lost, and the salvage reports that.

// exactCopy is a kept copy that lists every block which the origin had when its gap began (see disks.Gap.BeganWith). It may be on another node.
type exactCopy struct {
	at    placement.Brick
	below placement.Epoch // it knows the epochs with lower numbers

	from, end placement.Chunk // the range that marks describes
	marks     []wire.Mark
}

// list returns the next page of the origin's chunks on a brick of the link.
func (x *salvage) list(t *job.Task, at placement.Brick, after placement.Key) ([]wire.Mark, error) {
	for began := t.Now(); ; {
		marks, err := job.Call(t, func(done func([]wire.Mark, error)) {
			s := x.n.State()
			x.n.storage.Load().shards.Link(s, x.kept.Link).List(at, after, func(marks []wire.Mark, st wire.Status) {
				if st != wire.OK {
					done(nil, fmt.Errorf("a drive of node %s does not list its data: %v", s.NameOf(at.Server), st))
					return
				}
				done(marks, nil)
			})
		})
		times := x.n.times.Current()
		if err == nil || t.Now()-began > times.Lease {
			return marks, err
		}
		if err := t.Sleep(times.Renewal / 4); err != nil { // the other node may lack the latest cluster state
			return nil, err
		}
	}
}

// unwritten returns the blocks of a chunk of the origin that read as zeros when the gap began, whatever another drive has for them in an
// epoch. A family's first epoch does not record discards, so only the exact copy can tell. Ascending chunks are the fastest.
func (x *salvage) unwritten(t *job.Task, epoch placement.Epoch, chunk placement.Chunk) (placement.Mask, error) {
	e := x.exact
	if e == nil || epoch >= e.below || !x.gap.Covers(chunk) || x.referringEpoch(chunk) != 0 {
		return 0, nil
	}
	if chunk < e.from || chunk >= e.end {
		if err := x.loadExact(t, chunk); err != nil {
			return 0, err
		}
	}
	blocks := placement.Full
	i, _ := slices.BinarySearchFunc(e.marks, chunk, func(m wire.Mark, c placement.Chunk) int { return cmp.Compare(m.Key.Chunk, c) })
	for ; i < len(e.marks) && e.marks[i].Key.Chunk == chunk; i++ {
		if m := e.marks[i]; x.inherits(m.Key.Node, chunk) || x.family.Forgot(m.Key.Node) {
			blocks &^= m.Mask
		}
	}
	return blocks, nil
}

// loadExact fetches the exact copy's list for a range that begins with a chunk.
func (x *salvage) loadExact(t *job.Task, chunk placement.Chunk) error {
	e, after := x.exact, placement.Key{Family: x.family.ID}
	if chunk > 0 {
		after.Chunk, after.Node = chunk-1, 1
	}
	for e.from, e.end, e.marks = chunk, chunk, nil; e.end <= chunk; {
		page, err := x.list(t, e.at, after)
		if err != nil {
			return err
		}
		e.marks, e.end = append(e.marks, page...), brick.NoChunk
		if len(page) == shard.ListMax {
			after = page[len(page)-1].Key
			e.end = after.Chunk // the next page may have further epochs of that chunk
		}
	}
	return nil
}

// zeroRest writes zeros for the unwritten blocks that would not read as zeros otherwise, if the kept copy is the exact one. A source
// keeps its gap, and the end of the disk's gap uncovers whatever the current copy has.
func (x *salvage) zeroRest(t *job.Task) error {
	if x.exact == nil || !x.gap.BeganWith(x.kept) {
		return nil
	}
	zeros := make([]byte, placement.ChunkSize)
	zero := func(epoch placement.Epoch, chunk placement.Chunk, blocks placement.Mask) error {
		unwritten, err := x.unwritten(t, epoch, chunk)
		if err == nil {
			_, err = x.offer(t, chunk, blocks&unwritten, zeros, true)
		}
		return err
	}
	if x.referrers != nil {
		for chunk := range x.referenced() {
			if err := zero(0, chunk, placement.Full); err != nil {
				return err
			}
		}
		return nil
	}
	for after, more := (placement.Key{Family: x.family.ID}), true; more; {
		s := x.n.State()
		page, err := x.list(t, s.LinkBricks(x.kept.Link)[s.LinkInfo(x.kept.Link).Head], after)
		if err != nil {
			return err
		}
		for _, m := range page {
			after = m.Key
			if !x.inherits(m.Key.Node, m.Key.Chunk) {
				continue
			}
			if err := zero(m.Key.Node, m.Key.Chunk, m.Mask); err != nil {
				return err
			}
		}
		more = len(page) == shard.ListMax
	}
	return nil
}

// referenced iterates over the chunks of a source in the link to which the disk refers. A chunk may appear once for each reference.
func (o *salvageOrigin) referenced() iter.Seq[placement.Chunk] {
	return func(yield func(placement.Chunk) bool) {
		for _, r := range o.referrers {
			for c := o.chunks(placement.Chunk(r.Off / placement.ChunkSize)); uint64(c)*placement.ChunkSize < r.OffsetOf(r.End); c = o.chunks(c + 1) {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// loseDamaged marks the damaged blocks as lost in the disk, so that the gap can end. That needs a copy whose loss made the gap. The current
// copy may be newer than any other, so the blocks then become doubtful instead.
func (x *salvage) loseDamaged(t *job.Task) error {
	rank := x.kept.Rank()
	if rank > 0 && slices.ContainsFunc(x.later(), func(k layout.KeptCopy) bool { return k.Rank() == rank }) {
		return nil // that copy lists the same blocks
	}
	for _, chunk := range slices.Sorted(maps.Keys(x.damaged)) {
		if x.gap.BoundOf(x.kept) == 0 {
			x.doubtful[chunk] |= x.damaged[chunk]
			continue
		}
		err := x.eachRun(chunk, x.damaged[chunk], func(r blockRun) (placement.Mask, error) {
			settled, err := job.Call(t, func(done func(placement.Mask, error)) { x.to.LoseIfAbsent(r.off, r.bytes, done) })
			if failing, ok := errors.AsType[*volume.MediumError](err); ok && failing.Drive {
				return r.mask(), nil
			}
			if err == nil && x.lostAt == nil {
				_, err = x.isLost(t, r.off, r.bytes)
			}
			return settled, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRest makes the salvage incomplete if blocks of the origin stay lost that this copy or an older one may have.
func (x *salvage) checkRest(t *job.Task) error {
	// Blocks that the disk itself has lost outside a gap are listed one by one, and stay lost by themselves.
	unmarked := x.gap != nil || x.referrers != nil
	check := func(chunk placement.Chunk, blocks placement.Mask) error {
		return x.eachRun(chunk, blocks, func(r blockRun) (placement.Mask, error) {
			if x.incomplete {
				return r.mask(), nil
			}
			lost, err := x.isLost(t, r.off, r.bytes)
			x.incomplete = lost && unmarked
			return r.mask(), err
		})
	}
	for _, chunk := range slices.Sorted(maps.Keys(x.doubtful)) {
		if err := check(chunk, x.doubtful[chunk]); err != nil {
			return err
		}
	}
	if x.oldest != 0 && x.sealed { // the copy of an earlier loss would fill the sealed blocks before the shards do
		x.incomplete = true
	}
	if x.gap == nil || len(x.later()) > 0 || x.exact != nil && !x.state.GMap(x.kept.Link.GMap).Scheme.Seals() {
		return nil
	}
	for chunk := range x.referenced() { // nothing has filled their unwritten blocks, or those in the shards that remain in service
		if err := check(chunk, placement.Full); err != nil {
			return err
		}
	}
	return nil
}

// checkReferences makes the last salvage of the link incomplete if the disk cannot be read through some references.
func (x *salvage) checkReferences(t *job.Task, references []disks.Reference) (err error) {
	if len(x.later()) > 0 {
		return nil
	}
	for _, r := range references {
		for c := r.At; c < r.End && err == nil && !x.incomplete; c++ {
			if off := uint64(c) * placement.ChunkSize; off < x.disk.Size && !x.inGap(c) {
				x.incomplete, err = x.isLost(t, off, int(min(placement.ChunkSize, x.disk.Size-off)))
			}
		}
	}
	return err
}

// isLost reports whether a range of the disk has an unreadable block, and records its offset.
func (x *salvage) isLost(t *job.Task, off uint64, n int) (bool, error) {
	err := t.Await(func(done func(error)) {
		x.to.Read(off, n, func(_ [][]byte, loan any, err error) {
			if err == nil {
				x.to.Release(loan)
			}
			done(err)
		})
	})
	if lost, ok := errors.AsType[*volume.MediumError](err); ok && !lost.Offline {
		x.lostAt = cmp.Or(x.lostAt, &lost.Off)
		return true, nil
	}
	return false, err
}
