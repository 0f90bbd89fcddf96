package keeper

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// shards scrubs every shard of the stripes to which a family's seals refer.
func (x *scrub) shards(f placement.Family) error {
	_, up := x.Holders()
	holders := slices.Collect(x.All(shard.HoldersOf(up.At(), 0)))
	var unread []placement.Brick
	for _, h := range holders {
		unread = append(unread, h.Brick)
	}
	due := func(g group) bool {
		return len(g.seals()) > 0 && slices.ContainsFunc(g, func(c brick.Listed) bool { return x.includes(c.Key) })
	}
	return x.work.walkBy(f, x.longestRun(), due, func(run []group) (int, error) {
		if err := x.awaitPasses(unread, func(i int) placement.Key { return x.Key(f, 0, holders[i].Place) }); err != nil {
			return 0, err
		}
		unread = nil
		return len(run), compare(x, f, run, func(run []group) (findings, error) { return x.lookAtShards(f, holders, run) })
	})
}

// lookAtShards checks all shards of the stripes to which some groups refer, and repairs the bad ones.
func (x *scrub) lookAtShards(f placement.Family, holders []shard.Holder, run []group) (left findings, err error) {
	if err := x.lookUp(run); err != nil {
		return nil, err
	}
	stripes, of := x.stripesOf(run)
	defer release(stripes)
	for part := range slices.Chunk(stripes, max(len(run), brick.RunChunks)) {
		found, err := x.repairStripes(f, holders, part)
		if err != nil {
			return nil, err
		}
		for n, s := range part {
			x.judge(&left, run[of[n]], s, &found[n])
		}
		of = of[len(part):]
	}
	return left, nil
}

// checkedStripe holds the result of the check for each shard of a stripe. The mask Bad also includes the
// blocks that a place should have but lacks.
type checkedStripe [placement.MaxShards]shard.Checked

// checkStripes checks all shards of a run of stripes.
func (x *scrub) checkStripes(f placement.Family, holders []shard.Holder, run []*shard.Stripe) ([]checkedStripe, error) {
	at, marks, into := make([]placement.Brick, len(holders)), make([][]wire.Mark, len(holders)), make([][]*shard.Checked, len(holders))
	found := make([]checkedStripe, len(run))
	for i, h := range holders {
		at[i] = h.Brick
		for n, s := range run {
			if s.Seal.Shards(x.K, x.M).Has(h.Place) {
				marks[i], into[i] = append(marks[i], wire.Mark{Key: x.Key(f, s.Seal, h.Place), Mask: placement.Full}), append(into[i], &found[n][h.Place])
			}
		}
	}
	answers, err := x.check(at, func(i int) []wire.Mark { return marks[i] })
	for i := range answers {
		for n, c := range answers[i] {
			c.Bad |= ^c.Read
			*into[i][n] = c
		}
	}
	return found, err
}

// repairStripes checks a run of stripes, and rebuilds the bad blocks. It returns the state of the stripes
// afterwards.
func (x *scrub) repairStripes(f placement.Family, holders []shard.Holder, run []*shard.Stripe) ([]checkedStripe, error) {
	found, err := x.checkStripes(f, holders, run)
	if err != nil {
		return nil, err
	}
	for n, s := range run {
		s.Rows, s.Want = 0, 0
		for i, c := range found[n] {
			if c.Bad != 0 {
				s.Rows, s.Want = s.Rows|c.Bad, s.Want|1<<i
			}
		}
	}
	if !slices.ContainsFunc(run, func(s *shard.Stripe) bool { return s.Want != 0 }) {
		return found, nil
	}
	if len(run) > brick.RunChunks { // a repair holds the data in memory
		return nil, errNeedsShortRuns
	}
	if err := x.gather(f, run); err != nil {
		return nil, err
	}
	_, failed, _ := x.put(f, run, func(n int) shard.Holders { return shard.HoldersOf(run[n].Want, 0) }) // the shards of failed holders stay bad
	for n, s := range run {
		for i := range (s.Want &^ failed.At()).All() {
			c := &found[n][i]
			x.result.Repaired += uint64((c.Bad & c.Read & s.Shard[i].Have).Len())
			c.Bad &^= s.Shard[i].Have
		}
	}
	return found, nil
}

// judge adds the damage of a stripe to the findings. Findings name the blocks of a disk and not those of
// shards, so judge reports the blocks of group g that are stored in the damaged parts of the stripe.
func (x *scrub) judge(left *findings, g group, s *shard.Stripe, found *checkedStripe) {
	var weak placement.Mask // rows that lack a shard
	var at []placement.Brick
	for i, p := range x.Shards.Places {
		if found[i].Bad != 0 {
			weak, at = weak|found[i].Bad, append(at, p.At)
		}
	}
	short := x.shortageOf(s, found)
	for _, c := range g {
		i, named := x.shardOf(c.Key), c.Seals.Under(s.Seal)
		var lost, differ placement.Mask
		if s.Sure {
			lost = named & found[i].Bad &^ s.Shard[i].Have
		}
		unread := named & found[i].Bad
		if (short.away | short.gone).Has(i) {
			unread = named
		}
		if !short.away.Has(i) {
			lost |= unread & short.lost
		}
		for b := range (named & found[i].Read).All() {
			if found[i].Sum[b] != c.Seals.Sum[b] {
				differ |= 1 << b
			}
		}
		left.add(metapb.ScrubFindingKind_LOST, c.Key, lost, at...)
		x.damaged = x.damaged || lost != 0
		left.addAwaited(c.Key, unread&short.awaited&^lost, at...)
		left.add(metapb.ScrubFindingKind_DIFFERS, c.Key, differ, x.here(), x.Shards.Places[i].At)
		exposed := named & weak &^ lost &^ short.awaited &^ short.lost
		left.add(metapb.ScrubFindingKind_UNREPAIRED, c.Key, exposed, at...)
		if s.Sure && exposed&s.Lacking() != 0 {
			x.work.noteWeak(s.Seal)
		}
	}
}

// shortage describes the rows of a stripe that cannot be reconstructed because some places cannot be read. A
// row consists of the blocks at the same position in all shards.
type shortage struct {
	away, gone placement.ShardSet // away: places whose brick is out of service; gone: places without a brick
	lost       placement.Mask     // rows that lack too many shards even if the places in away return
	awaited    placement.Mask     // other damaged rows, which can be repaired only when those places return
}

// shortageOf returns the shortage of a stripe. The result is empty until all nodes support change.ExactLoss.
func (x *scrub) shortageOf(s *shard.Stripe, found *checkedStripe) (out shortage) {
	if !x.state.Supports(change.ExactLoss) {
		return out
	}
	var bad [placement.BlocksPerChunk]int
	for i := range s.Seal.Shards(x.K, x.M).All() {
		switch p := x.Shards.Places[i]; {
		case p.At.Server == 0 && p.To.Server == 0:
			out.gone |= 1 << i
		case p.At.Server != 0 && !x.state.Serves(p.At):
			out.away |= 1 << i
		}
		for row := range found[i].Bad.All() {
			bad[row]++
		}
	}
	for row, n := range bad {
		switch {
		case out.gone != 0 && n+out.gone.Len() > x.M:
			out.lost |= 1 << row
		case out.away != 0 && n > 0 && n+out.gone.Len()+out.away.Len() > x.M:
			out.awaited |= 1 << row
		}
	}
	return out
}
