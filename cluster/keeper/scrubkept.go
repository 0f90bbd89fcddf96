package keeper

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// The kept copies of a link are released when a scrub has found no lost blocks. Such a scrub must therefore overlook none.

// keptToCheck returns the bricks whose kept copies wait for a scrub, unless a scrub would overlook losses at present.
func (w *work) keptToCheck() [][]byte {
	bricks := w.state.Unchecked(w.ID)
	if bricks == nil || w.overlooksLosses() {
		return nil
	}
	return bricks
}

// overlooksLosses reports whether a scrub cannot tell that a block is lost, because a member that is about to rejoin, or a vacant place
// that is being rebuilt, may supply it.
func (w *work) overlooksLosses() bool {
	_, returning := (&scrub{work: w}).outOfSync()
	rebuilding := func(p layout.ShardPlace) bool { return p.At.Server == 0 && p.To.Server != 0 }
	return returning || w.Shards != nil && slices.ContainsFunc(w.Shards.Places, rebuilding)
}

// hidesLoss reports whether the result would wrongly end the loss for which the link keeps a copy.
func (x *scrub) hidesLoss() bool {
	return x.result.Lost == 0 && x.state.Scrubbed(x.ID).Lost > 0 && len(x.state.KeptOf(x.ID)) > 0 && x.overlooksLosses()
}

// forgetsAwaited reports whether the result would drop the awaited blocks before the returning member has rejoined. That can take
// hours, in which hosts still cannot read them.
func (x *scrub) forgetsAwaited() bool {
	return x.unjudged && x.state.Scrubbed(x.ID).Awaited > 0 && x.state.Supports(change.LastingRepairs)
}

// familyDespiteMerges is like family. If the link has kept copies, it also scrubs the chunks again that a merge has moved meanwhile,
// because they may have left their epoch before it was checked.
func (x *scrub) familyDespiteMerges(f placement.Family) error {
	if len(x.state.KeptOf(x.ID)) == 0 {
		return x.family(f)
	}
	defer func() { x.only = nil }()
	for {
		watch := x.head.WatchMerges(f)
		err := x.family(f)
		watch.Stop()
		if x.only = watch.Merged(); err != nil || len(x.only) == 0 || x.result.Lost > 0 {
			return err
		}
	}
}

// includes reports whether the scrub checks a chunk of the present family.
func (x *scrub) includes(k placement.Key) bool { return x.only == nil || x.only[k.Chunk] }
