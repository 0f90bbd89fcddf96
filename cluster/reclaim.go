package cluster

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// reclaimer frees the space that deleted disks and snapshots take on this node's bricks.
type reclaimer struct {
	*base

	mu      sync.Mutex
	freeing map[placement.Key]bool // families and epochs that are being freed
}

// freeDropped frees this node's part of the families and epochs that were dropped between old and s. The
// volumes of this node must have stopped accepting commands for them.
func (r *reclaimer) freeDropped(s, old *meta.State) {
	st := r.storage.Load()
	if st == nil {
		return
	}
	st.sweepShards(s, old)
	if s.KeptChanged(&old.Layout) && len(r.keeping(s)) < len(r.keeping(old)) {
		r.run(func() { r.freeForgotten(s) })
	}
	s.FamiliesSince(&old.Catalog, func(then, now *disks.Family) {
		if then != nil && now != nil && r.missedDrop(then, now) {
			for _, b := range st.bricks {
				if b.Failed() == nil {
					r.run(func() { r.freeForgottenEpochs(&b, now) }) // the caller must not wait for a drive
				}
			}
		}
	})
	if s.LinksChanged(&old.Layout) { // this node may have received data of families that were dropped earlier
		old = &meta.State{}
	}
	s.DroppedSince(&old.Catalog, func(f *disks.Family) {
		if !slices.Contains(s.Holders(f.GMap), r.self) || !st.has(s, r.self, f.GMap) {
			return
		}
		if f.Dropped {
			r.free(st, placement.Key{Family: f.ID}, f.Freed)
			return
		}
		free := func(x disks.Epoch) { r.free(st, placement.Key{Family: f.ID, Node: x.ID}, x.Freed) }
		if then := old.Family(f.ID); then != nil {
			f.EpochsSince(then, func(_, x *disks.Epoch) {
				if x != nil && x.Dropped {
					free(*x)
				}
			})
			return
		}
		for x := range f.DroppedEpochs() {
			free(x)
		}
	})
}

// missedDrop reports whether an epoch was removed from the cluster state before this node began to free it.
// That happens to epochs that are dropped while the node is down.
func (r *reclaimer) missedDrop(then, now *disks.Family) bool {
	for id := then.NextEpoch; id < now.NextEpoch; id++ {
		if !now.Has(id) {
			return true
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	missed := false
	now.EpochsSince(then, func(x, still *disks.Epoch) {
		missed = missed || still == nil && !slices.Contains(x.Freed, r.self) && !r.freeing[placement.Key{Family: now.ID, Node: x.ID}]
	})
	return missed
}

// resume continues the freeing that a crash interrupted or that had to wait for a brick.
func (r *reclaimer) resume() {
	s := r.State()
	r.dropAgain(s) // first, because it would repeat the drops that freeDropped begins
	r.freeDropped(s, &meta.State{})
	r.freeForgotten(s)
}

// dropAgain repeats the drops that this node has begun or reported, and that the cluster state still lists. Other nodes may still have
// that data, and send it with any link that this node copies. A brick ignores it only if it has seen the drop since it was opened.
func (r *reclaimer) dropAgain(s *meta.State) {
	st := r.storage.Load()
	if st == nil {
		return
	}
	var drops []placement.Key
	add := func(what placement.Key, freed []placement.NodeID) {
		if r.freeing[what] || slices.Contains(freed, r.self) {
			drops = append(drops, what)
		}
	}
	r.mu.Lock()
	s.DroppedSince(&disks.Catalog{}, func(f *disks.Family) {
		if f.Dropped {
			add(placement.Key{Family: f.ID}, f.Freed)
			return
		}
		for x := range f.DroppedEpochs() {
			add(placement.Key{Family: f.ID, Node: x.ID}, x.Freed)
		}
	})
	r.mu.Unlock()
	for _, b := range st.bricks {
		r.dropInTurn(&b, drops)
	}
}

// dropInTurn drops whatever the brick has not dropped yet. It drops one at a time, because thousands may be listed, and the
// writes of hosts would be destaged behind them. It gives up if the brick fails, because the work is repeated when the brick returns.
func (r *reclaimer) dropInTurn(b *openBrick, drops []placement.Key) {
	i := slices.IndexFunc(drops, func(what placement.Key) bool { return !b.HasDropped(what) })
	if i < 0 || b.Failed() != nil {
		return
	}
	r.drop(b, drops[i], func(error) { r.run(func() { r.dropInTurn(b, drops[i+1:]) }) })
}

// restart begins all freeing again, because some of it may be waiting for a brick that has been removed.
func (r *reclaimer) restart() {
	r.mu.Lock()
	clear(r.freeing)
	r.mu.Unlock()
	r.resume()
}

// free frees this node's part of a family, or of one epoch if the key names one, and records that in the
// cluster state. The argument "freed" lists the nodes that have already freed their parts. If this node is among them,
// free does nothing. Interrupted work is repeated at the next start.
func (r *reclaimer) free(st *storage, what placement.Key, freed []placement.NodeID) {
	r.mu.Lock()
	begin := !r.closed.Load() && !r.freeing[what] && !slices.Contains(freed, r.self)
	if begin {
		r.freeing[what] = true
	}
	r.mu.Unlock()
	if !begin {
		return
	}
	var left atomic.Int32
	left.Store(int32(len(st.bricks)))
	for _, b := range st.bricks {
		r.drop(&b, what, func(err error) {
			if err != nil {
				r.opt.Log.Error("could not free the space of a deleted disk or snapshot",
					"family", what.Family, "node", what.Node, "brick", b.number, "error", err)
				return
			}
			if left.Add(-1) == 0 {
				r.reportFreed(what)
			}
		})
	}
}

// drop erases a family or one of its epochs. While the brick has a kept copy, it skips an epoch that was or may have been merged, because
// that copy still has the blocks in this epoch. freeForgotten erases the epoch when the copy has been released.
func (r *reclaimer) drop(b *openBrick, what placement.Key, done func(error)) {
	s := r.State()
	if what.Node == 0 {
		b.DropFamily(what.Family, done)
		return
	}
	if f := s.Family(what.Family); f != nil && r.keeping(s)[keptPart{f.GMap, b.number}] {
		if _, merged := f.HeirOf(what.Node); merged || f.Forgot(what.Node) {
			done(nil)
			return
		}
	}
	b.DropEpoch(what.Family, what.Node, done)
}

type keptPart struct{ gmap, brick uint32 }

// keeping returns the bricks of this node that have kept copies, for each placement.
func (r *reclaimer) keeping(s *meta.State) map[keptPart]bool {
	parts := map[keptPart]bool{}
	for _, k := range s.Kept() {
		if at, exists := s.KeptAt(k); exists && k.Node == r.self {
			parts[keptPart{k.Link.GMap, at.Number}] = true
		}
	}
	return parts
}

func (r *reclaimer) reportFreed(what placement.Key) {
	cmd := &metapb.FamilyFreed{Family: uint32(what.Family), Epoch: uint32(what.Node), Holder: uint32(r.self)}
	r.proposeUntilDecided(meta.Command(cmd), func(_ *meta.State, err error) {
		r.mu.Lock()
		delete(r.freeing, what)
		r.mu.Unlock()
		familyDeleted := what.Node != 0 && errors.Is(err, change.ErrNotFound)
		if err != nil && !familyDeleted && r.ctx.Err() == nil {
			r.opt.Log.Error("could not free the space of a deleted disk or snapshot", "family", what.Family, "node", what.Node, "error", err)
		}
	})
}

// freeForgotten frees the data of families and epochs that no longer exist. Such data remains if a head that
// did not know of the deletion sent records after this node had freed its part.
func (r *reclaimer) freeForgotten(s *meta.State) {
	st := r.storage.Load()
	if st == nil {
		return
	}
	latest := placement.Family(0) // a higher number may belong to a family that is newer than s
	for _, f := range s.Families() {
		latest = max(latest, f.ID)
	}
	for _, b := range st.bricks {
		found, err := b.Families(nil)
		if err != nil {
			r.opt.Log.Error("could not look for the data of deleted disks", "brick", b.number, "error", err)
			continue
		}
		for _, f := range found {
			switch known := s.Family(f); {
			case known != nil:
				r.freeForgottenEpochs(&b, known)
			case f > 1 && f < latest:
				b.DropFamily(f, func(error) {}) // the next start tries again
			}
		}
	}
}

func (r *reclaimer) freeForgottenEpochs(b *openBrick, f *disks.Family) {
	if r.State().MayHaveStrays(f.ID) {
		return
	}
	found, err := b.Epochs(f.ID, nil)
	if err != nil {
		r.opt.Log.Error("could not look for the data of deleted snapshots", "brick", b.number, "error", err)
		return
	}
	for _, x := range found {
		if x < f.NextEpoch && (!f.Has(x) || slices.Contains(f.Epoch(x).Freed, r.self)) {
			r.drop(b, placement.Key{Family: f.ID, Node: x}, func(error) {})
		}
	}
}
