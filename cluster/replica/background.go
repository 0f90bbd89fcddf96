package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/wire"
	"petal/placement"
)

// background performs a Move, Erase, MoveSeals or Lose (docs/internals/protocol.md, Merging). The task holds
// the block lock.
func (t *task) background() {
	op, d, r := t.op, t.d, t.rec
	if !d.merges && (op.Kind != Lose || !d.lowPriority) {
		t.reply(wire.Invalid)
		return
	}
	r.Kind, r.Key, r.Mask, r.Link, r.Bucket, r.Op = brick.Seal, op.Key, op.mask(), t.l.id, t.bucket, op.ID
	r.Key.Node, r.Merge = d.target(), d.merges
	switch op.Kind {
	case Move:
		if st := t.prepareMove(); st != wire.OK || op.Bad == 0 {
			t.reply(st)
			return
		}
	case Erase:
		r.Kind, r.Key.Node = brick.Absent, d.lineage[0]
	case Lose:
		r.Seals = lostSeals(r.Mask)
	case MoveSeals:
		if err := t.findSeals(); err != nil || r.Mask == 0 {
			t.reply(t.s.statusOf(err))
			return
		}
	}
	t.admit()
}

// lostSeals returns the seals that mark some blocks as lost.
func lostSeals(blocks placement.Mask) *placement.Seals {
	seals := new(placement.Seals)
	for i := range blocks.All() {
		seals.Set(i, placement.LostSeal, 0)
	}
	return seals
}

// findSeals adds to the record the seals that the child epoch of a merge has and its parent lacks. It sets
// op.Bad to the blocks whose seals the parent already has. op.Bad is valid even if the record is not
// committed afterwards.
func (t *task) findSeals() error {
	l, r := t.l, t.rec
	l.lock()
	t.watch = l.watch(r.Key.Family)
	l.unlockAndRun()
	var child, parent brick.Sums
	if err := l.store.Sums(t.childKey(), &child); err != nil {
		return err
	}
	if err := l.store.Sums(r.Key, &parent); err != nil {
		return err
	}
	r.Seals = new(placement.Seals)
	for i := range (child.Seals.Mask & r.Mask).All() {
		if parent.Seals.Under(child.Seals.Seal[i])>>i&1 != 0 {
			t.op.Bad |= 1 << i
		} else {
			r.Seals.Set(i, child.Seals.Seal[i], child.Seals.Sum[i])
		}
	}
	r.Mask = r.Seals.Mask
	return nil
}

// childKey returns the key of the task's chunk in the child epoch of the merge.
func (t *task) childKey() placement.Key {
	k := t.op.Key
	k.Node = t.d.lineage[0]
	return k
}

// childChanged reports whether the operation's blocks were written in the child epoch since the task examined
// that epoch. If so, the task's record is outdated: a move may omit the new blocks, and a seal may name a
// stripe that has been deleted. The mutex is held.
func (t *task) childChanged() bool { return t.watch.written[t.childKey()]&t.op.mask() != 0 }

// mergesInto reports whether a merge may be moving blocks into the key's epoch.
func (v *view) mergesInto(k placement.Key) bool {
	if !change.MovingMerges.In(v.release) || v.state == nil {
		return false
	}
	f := v.state.Family(k.Family)
	return f != nil && f.Has(k.Node) && f.Epoch(k.Node).Unnamed
}

// nearlyFull reports whether the brick of some member is so full that background work must leave the remaining
// space to hosts. It measures this node's brick directly, because the cluster state lags by up to a second.
func (l *linkMember) nearlyFull() bool {
	s := l.s.view.Load().state
	return l.store.nearlyFull(s) || slices.ContainsFunc(s.LinkBricks(l.id), s.NearlyFull)
}

func (st *store) nearlyFull(s *meta.State) bool {
	used, _, total := st.Space()
	if len(s.DataNodes()) > 1 {
		total = Shared(total)
	}
	return used*100 >= total*layout.FullPercent
}

// leavesSpaceToHosts reports whether backfill must pause because this member is new to the link and its brick
// is nearly full. A returning member keeps copying as long as there is any space. The mutex is held.
func (l *linkMember) leavesSpaceToHosts() bool {
	s := l.s.view.Load().state
	return s != nil && (s.LinkInfo(l.id).Coming | l.m.Config().Blank).Has(l.self) && l.store.nearlyFull(s)
}

// losses detects whether the set of lost blocks of a link has changed since the link's last scrub.
type losses struct {
	known   map[placement.Key]placement.Mask
	changed bool
}

// note sets x.changed if a committed record overwrites a lost block or declares a block lost.
func (x *losses) note(r *brick.Record) {
	if len(x.known) > 0 && (x.known[r.Key]&r.Mask != 0 || r.Kind == brick.Move && x.known[r.ChildKey()] != 0) ||
		r.Kind == brick.Seal && r.Seals.Lost() != 0 {
		x.changed = true
	}
}

// WatchLoss registers lost blocks of a chunk. LossChanged returns true once a record for any of them is
// committed.
func (h Head) WatchLoss(k placement.Key, m placement.Mask) {
	h.l.lock()
	defer h.l.unlockAndRun()
	if h.l.losses.known == nil {
		h.l.losses.known = map[placement.Key]placement.Mask{}
	}
	h.l.losses.known[k] |= m
}

// LossChanged reports whether, since ResetLosses, a block passed to WatchLoss was written or erased, or any
// block was marked as lost.
func (h Head) LossChanged() bool {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.losses.changed
}

// ResetLosses clears the watched blocks and returns the previous value of LossChanged.
func (h Head) ResetLosses() (changed bool) {
	h.l.lock()
	defer h.l.unlockAndRun()
	changed, h.l.losses = h.l.losses.changed, losses{}
	return changed
}
