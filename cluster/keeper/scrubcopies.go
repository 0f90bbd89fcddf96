package keeper

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// copies scrubs every chunk of a family that any of the copies has.
func (x *scrub) copies(f placement.Family, at []placement.Brick) error {
	for after := (placement.Key{Family: f}); after.Chunk != brick.NoChunk; {
		var marks []wire.Mark
		end := placement.Key{Family: f, Chunk: brick.NoChunk} // all lists are complete up to this key
		for _, b := range at {
			list, err := x.list(b, after)
			if err != nil {
				return err
			}
			if marks = append(marks, list...); len(list) == shard.ListMax && placement.CompareKeys(list[len(list)-1].Key, end) < 0 {
				end = list[len(list)-1].Key
			}
		}
		marks = slices.DeleteFunc(marks, func(m wire.Mark) bool { return placement.CompareKeys(m.Key, end) > 0 })
		slices.SortFunc(marks, func(a, b wire.Mark) int { return placement.CompareKeys(a.Key, b.Key) })
		for run := range slices.Chunk(slices.CompactFunc(marks, func(a, b wire.Mark) bool { return a.Key == b.Key }), brick.RunChunks) {
			if err := x.step(f, func() (findings, error) { return x.lookAtCopies(at, run) }); err != nil {
				return err
			}
		}
		after = end
	}
	return nil
}

// lookAtCopies reads all copies of some chunks, and repairs the bad ones.
func (x *scrub) lookAtCopies(at []placement.Brick, run []wire.Mark) (left findings, err error) {
	same := func(int) []wire.Mark { return run }
	before, err := x.check(at, same)
	found, repaired := before, false
	for i := range before {
		for n, c := range before[i] {
			if c.Bad != 0 && len(at) > 1 && err == nil {
				repaired = true
				err = x.one(func(done func(wire.Status)) { x.Repair(at[i], wire.Mark{Key: run[n].Key, Mask: c.Bad}, done) })
			}
		}
	}
	if repaired && err == nil {
		found, err = x.check(at, same)
	}
	if err != nil {
		return nil, err
	}
	for n, m := range run {
		var good, differ placement.Mask
		for i := range at {
			c := &found[i][n]
			good |= ^(c.Bad | c.Missing) | c.InDoubt
			x.result.Repaired += uint64((before[i][n].Bad &^ c.Bad).Len())
			for _, other := range found[:i] {
				differ |= difference(c, &other[n])
			}
		}
		if l := x.state.Link(x.ID); l.Slots&^(l.InSync|l.Blank) != 0 { // a member that is away may have good copies
			good = placement.Full
		}
		left.add(metapb.ScrubFindingKind_LOST, m.Key, ^good, at...)
		left.add(metapb.ScrubFindingKind_DIFFERS, m.Key, differ, at...)
		for i := range at {
			left.add(metapb.ScrubFindingKind_UNREPAIRED, m.Key, found[i][n].Bad&good, at[i])
		}
	}
	return left, nil
}

// difference returns the blocks in which two copies of a chunk are known to differ.
func difference(a, b *shard.Checked) placement.Mask {
	m := a.Held ^ b.Held
	for i := range (a.Held & b.Held).All() {
		if a.Sum[i] != b.Sum[i] {
			m |= 1 << i
		}
	}
	return m &^ (a.Missing | a.InDoubt | b.Missing | b.InDoubt)
}
