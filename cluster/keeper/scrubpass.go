package keeper

import (
	"cmp"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta/change"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// Before a scrub compares the chunks of a family, it lets each brick read them in a pass, together with those of
// neighbouring links (see shard.Link.Verify). The scrubs of these links then find the reading done.

// earlyShare is the divisor of the scrub's interval that gives the time by which a link may be read before it is due.
// Links whose last scrubs began at slightly different times can therefore still share a pass.
const earlyShare = 8

// hasPasses reports whether the scrub uses passes. A verification does not, because a pass reads all families.
func (x *scrub) hasPasses() bool { return !x.verifies && x.state.Supports(change.LongRuns) }

// longestRun returns the number of chunks that the scrub tries to compare in one step.
func (x *scrub) longestRun() int {
	if x.hasPasses() {
		return brick.LongRunChunks
	}
	return brick.RunChunks
}

// chooseRound decides which passes the scrub accepts. An extra scrub, such as one that damage has caused, has a round of
// its own, so that everything is read again.
func (x *scrub) chooseRound(damage bool) {
	x.round, x.regular = shard.NextRound(x.state, x.ID), !damage && x.state.ScrubDue(x.ID, x.c.Wall())
	if !x.regular {
		x.round.AfterMs = -x.result.BeganMs
	}
}

// awaitPasses advances the passes of some bricks until each has read the family and place that key(i) selects. The
// scrub counts as having begun with the earliest of these passes.
func (x *scrub) awaitPasses(at []placement.Brick, key func(i int) placement.Key) error {
	last := make([]shard.Verified, len(at))
	for x.hasPasses() && slices.ContainsFunc(last, func(v shard.Verified) bool { return !v.Done }) {
		step := x.nextStep(len(at))
		err := x.all(len(at), func(i int, done func(wire.Status)) {
			if last[i].Done {
				last[i] = shard.Verified{Done: true}
				done(wire.OK)
				return
			}
			x.Verify(at[i], key(i), step, func(v shard.Verified, st wire.Status) { last[i] = v; done(st) })
		})
		if err != nil {
			return cmp.Or(x.current(), err)
		}
		for _, v := range last {
			x.unpaid, x.result.BeganMs = x.unpaid+v.Bytes, min(x.result.BeganMs, x.c.Wall().Add(-v.Age).UnixMilli())
		}
		if err := x.pace(); err != nil {
			return err
		}
	}
	return nil
}

// nextStep returns the next step for a number of bricks. Together they read at most what the scrub's rate allows in a
// quarter of a second, or else one short run each.
func (x *scrub) nextStep(bricks int) shard.VerifyStep {
	settings := x.c.Replica.State().Scrub()
	burst := settings.Rate / 4 / placement.ChunkSize / int64(bricks) / brick.RunChunks * brick.RunChunks
	step := shard.VerifyStep{Round: x.round, Chunks: uint32(min(max(burst, brick.RunChunks), brick.LongRunChunks))}
	if x.regular {
		step.DueByMs = x.c.Wall().Add(settings.Every / earlyShare).UnixMilli()
	}
	return step
}
