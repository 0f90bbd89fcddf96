package replica

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// Apply installs a new cluster state. States must arrive in the order of their raft index, and the first
// state must already record the start of this process. Calls of Apply, SetLease, Up, Down and Add must not
// overlap.
func (s *Server) Apply(st *meta.State) {
	s.apply(viewOf(st, s.view.Load(), s.c.Self))
}

// viewOf builds a node's view of the cluster state. It examines only the disks and families that have changed
// since the old view.
func viewOf(st *meta.State, old *view, self placement.NodeID) *view {
	v := &view{index: st.Index(), state: st, release: st.Release(), parts: old.parts, gmaps: map[uint32]*placement.GMap{}}
	for _, g := range st.GMaps() {
		v.gmaps[g.ID] = g
	}
	v.links, v.version = old.links, old.version
	if old.state == nil || !maps.Equal(v.gmaps, old.gmaps) || st.LinksChanged(&old.state.Layout) {
		v.links, v.version = nil, func(id placement.LinkID) uint64 {
			if st.GMapGone(id.GMap) {
				return math.MaxUint64
			}
			return st.Link(id).Ver
		}
		for _, id := range st.LinksOf(self) {
			info := st.LinkInfo(id)
			for on := info.On(self); on != 0; on = on.Without(on.First()) {
				l := linkOf(&info, on.First())
				l.parity = st.Shards(id) != nil
				v.links = append(v.links, l)
			}
		}
	}
	v.updateFamilies(cmp.Or(old.state, &meta.State{}))
	return v
}

// updateFamilies replaces the views of the families that differ between the state "before" and v.state. A
// change to a disk or a snapshot is also a change to its family.
func (v *view) updateFamilies(before *meta.State) {
	changed := map[placement.Family]bool{}
	v.state.FamiliesSince(&before.Catalog, func(then, now *disks.Family) { changed[cmp.Or(now, then).ID] = true })
	v.state.DisksSince(&before.Catalog, func(then, now *disks.Disk) {
		changed[cmp.Or(then, now).Family], changed[cmp.Or(now, then).Family] = true, true
	})
	v.state.SnapshotsSince(&before.Catalog, func(then, now *disks.Snapshot) {
		changed[cmp.Or(then, now).Family], changed[cmp.Or(now, then).Family] = true, true
	})
	var own [len(v.parts)]bool
	for id := range changed {
		i := int(id) % len(v.parts)
		if !own[i] {
			shared := v.parts[i]
			v.parts[i], own[i] = make(part, len(shared)+1), true
			maps.Copy(v.parts[i], shared)
		}
		if now := v.state.Family(id); now != nil {
			v.parts[i][id] = v.parts[i][id].followedBy(before.Family(id), now)
		} else {
			delete(v.parts[i], id)
		}
	}
}

// describe builds the view of the disk, snapshot or merge that operations identify by a family and a first
// epoch. It returns nil if there is none. The argument "old" is the outdated view from familyView.disks,
// whose lineage is reused if possible; it may be nil.
func (v *view) describe(family placement.Family, first placement.Epoch, old *diskView) *diskView {
	f := v.state.Family(family)
	if f == nil || v.gmaps[f.GMap] == nil {
		return nil
	}
	disk, merge := v.state.Addressed(f, first)
	if disk == nil {
		return nil
	}
	d := &diskView{vver: disk.VVer, revoked: disk.Revoked, held: disk.Held, readsHeld: disk.ReadsHeld, byMap: disk.ByMap,
		lowPriority: disk.Copy != nil || disks.IsPart(disk.Name),
		family:      v.family(family), gmap: v.gmaps[f.GMap], routes: v.routes[f.GMap], gaps: disk.Gaps, size: disk.Size}
	d.hardDisks = v.state.HardDisks(d.gmap.Classes.Copies)
	if old != nil && old.lineage[0] == disk.Epoch {
		d.lineage = old.lineage
	} else {
		d.lineage = f.Lineage(disk.Epoch)
	}
	d.layers, d.own = layersOf(f, d.lineage), slices.Index(d.lineage, first)+1
	if merge != (disks.Merge{}) {
		d.into, d.merges, d.lowPriority = merge.Into, merge.Moves(), merge.Itself()
	}
	if merge.Stays {
		for _, o := range f.Over(merge.Into) {
			d.over = append(d.over, brick.Over{Epoch: o.ID, Parent: o.Parent, Read: !o.Unnamed})
		}
	}
	return d
}

func linkOf(i *layout.Link, m placement.Member) linkView {
	return linkView{id: i.ID, nodes: i.Nodes, self: m, brick: i.Bricks[m], config: i.Config, filling: i.Filling, fenced: i.Fenced.Has(m)}
}

// apply makes v the current view. Operations that are admitted afterwards are checked against v. Operations
// that were admitted earlier continue; a barrier is the way to wait for them.
func (s *Server) apply(v *view) {
	s.notifyMu.Lock()
	if v.index < s.view.Load().index {
		s.notifyMu.Unlock()
		return
	}
	s.mu.Lock()
	v.routes = make(map[uint32]routeTable, len(v.gmaps))
	for id, g := range v.gmaps {
		v.routes[id] = s.routesOf(g)
	}
	s.mu.Unlock()
	s.updateMembers(v)
	s.notifyMu.Unlock()
	s.retryAwaiting()
	s.retryBarriers()
}

// updateMembers creates the members that v assigns to this node, removes the members that v does not, and
// passes the new configuration to all members. s.notifyMu is held.
func (s *Server) updateMembers(v *view) {
	s.mu.Lock()
	over, fresh := s.addAndRemove(v)
	up, lease, stores := maps.Clone(s.up), s.lease, s.stores
	maps.DeleteFunc(s.routes, func(id uint32, _ routeTable) bool { return v.gmaps[id] == nil })
	s.view.Store(v)
	s.mu.Unlock()
	for _, x := range over {
		s.discardLink(x, s.keeps(v, x.id, x.store))
	}
	for _, st := range stores {
		st.holdSuperWrites()
		st.configure(v.state, len(stores))
	}
	for _, l := range fresh {
		l.begin(up, lease)
	}
	for i := range v.links {
		x := &v.links[i]
		for _, l := range s.membersOf(x.id) {
			if l.store.number == x.brick {
				l.configure(x, v.index, up)
			}
		}
	}
	for _, st := range stores {
		st.releaseSuperWrites()
	}
}

// addAndRemove adds and removes members to match v. It returns the links whose local data must be discarded,
// and the new members. s.mu is held.
func (s *Server) addAndRemove(v *view) (over []leftover, fresh []*linkMember) {
	leave := func(x leftover) {
		over = append(over, x)
		x.store.leaving[x.id] = true
	}
	for _, st := range s.stores {
		for _, id := range append(s.leftBehind(st, v), s.released(st, v)...) {
			leave(leftover{id, st, nil})
		}
	}
	for _, l := range s.order {
		if x := v.onBrick(l.id, l.store.number); x == nil || !l.continues(x) {
			leave(leftover{l.id, l.store, l})
		}
	}
	for i := range v.links {
		x := &v.links[i]
		switch st := s.storeOf(x); {
		case st == nil || st.leaving[x.id] || slices.ContainsFunc(s.members[x.id], func(l *linkMember) bool { return l.store == st }):
		case x.blank() && st.Failed() != nil: // a failed brick cannot host a new member
		case x.blank() && st.kept[x.id]:
		case x.blank() && !st.empty[x.id]:
			leave(leftover{x.id, st, nil})
		default:
			fresh = append(fresh, s.addMember(st, x))
		}
	}
	for _, x := range over {
		if x.member != nil {
			s.removeMember(x.member)
		}
	}
	for i := 1; i < len(v.links); i++ {
		if a, b := &v.links[i-1], &v.links[i]; a.id == b.id {
			s.prefer(a, b)
		}
	}
	return over, fresh
}

// prefer chooses between two members of one link that are both on this node. It routes the link's operations to
// the member for which linkView.preference is higher. s.mu is held.
func (s *Server) prefer(a, b *linkView) {
	if b.preference() > a.preference() {
		a = b
	}
	all := s.members[a.id]
	if len(all) == 2 && all[1].store.number == a.brick {
		s.members[a.id] = []*linkMember{all[1], all[0]}
		s.updateRoute(a.id)
	}
}

// addMember creates and registers the member of a link. s.mu is held.
func (s *Server) addMember(st *store, v *linkView) *linkMember {
	l := newLinkMember(s, st, v)
	l.restore(st.inDoubt[v.id])
	delete(st.inDoubt, v.id)
	delete(st.empty, v.id)
	delete(st.kept, v.id)
	s.members[v.id] = append(slices.Clone(s.members[v.id]), l)
	s.order = append(slices.Clone(s.order), l)
	slices.SortFunc(s.order, func(a, b *linkMember) int { return a.id.Compare(b.id) })
	s.updateRoute(v.id)
	return l
}

// removeMember unregisters a member. s.mu is held.
func (s *Server) removeMember(l *linkMember) {
	same := func(x *linkMember) bool { return x == l }
	if s.members[l.id] = slices.DeleteFunc(slices.Clone(s.members[l.id]), same); len(s.members[l.id]) == 0 {
		delete(s.members, l.id)
	}
	s.order = slices.DeleteFunc(slices.Clone(s.order), same)
	s.updateRoute(l.id)
}

// routesOf returns the route table of a gmap, creating it if necessary. s.mu is held.
func (s *Server) routesOf(g *placement.GMap) routeTable {
	if s.routes[g.ID] == nil {
		x := make(routeTable, g.NumLinks)
		for p := range x {
			x[p].Store(s.routed(placement.LinkID{GMap: g.ID, Position: uint32(p)}))
		}
		s.routes[g.ID] = x
	}
	return s.routes[g.ID]
}

// updateRoute routes a link's operations to its first member on this node. s.mu is held.
func (s *Server) updateRoute(id placement.LinkID) {
	if x := s.routes[id.GMap]; x != nil {
		x[id.Position].Store(s.routed(id))
	}
}

// routed returns the member that receives a link's operations, or nil. s.mu is held.
func (s *Server) routed(id placement.LinkID) *linkMember {
	if all := s.members[id]; len(all) > 0 {
		return all[0]
	}
	return nil
}

// begin passes the connected peers and the lease to a new member. s.mu must not be held, because the member
// may need it.
func (l *linkMember) begin(up map[placement.NodeID]uint64, lease leaseGrant) {
	l.lock()
	for m := range l.nodes {
		if _, ok := up[l.node(placement.Member(m))]; ok && placement.Member(m) != l.self {
			l.peer(placement.Member(m), true)
		}
	}
	if l.leaseUntil = lease.until; l.leaseUntil != 0 {
		l.step(&link.Event{Kind: link.EventLease, Until: lease.until, Index: lease.index})
	}
	l.unlockAndRun()
}

// member returns the member that receives a link's operations, or nil. s.mu is not held.
func (s *Server) member(id placement.LinkID) *linkMember {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routed(id)
}

func (s *Server) membersOf(id placement.LinkID) []*linkMember {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members[id]
}

// allMembers returns the members of all links, sorted by LinkID.
func (s *Server) allMembers() []*linkMember {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.order
}

// SetLease sets the expiry time of this node's lease and the raft index at which the lease takes effect (R5).
// If until is 0, the node has no lease.
func (s *Server) SetLease(until time.Duration, index uint64) {
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.mu.Lock()
	s.lease = leaseGrant{until, index}
	s.mu.Unlock()
	for _, l := range s.allMembers() {
		l.lock()
		l.leaseUntil = until
		l.step(&link.Event{Kind: link.EventLease, Until: until, Index: index})
		l.unlockAndRun()
	}
}

// configure passes the link's configuration to the state machine even if the configuration is unchanged. The
// state machine also needs the raft index, because a lease does not take effect until a certain index has been
// applied (see SetLease).
func (l *linkMember) configure(v *linkView, index uint64, up map[placement.NodeID]uint64) {
	l.lock()
	if l.linkView.same(v) {
		l.step(&link.Event{Kind: link.EventConfig, Config: v.config, Index: index})
		l.unlockAndRun()
		return
	}
	changed := l.replaceMembers(v)
	l.setConfig(v, index)
	for ; changed != 0; changed = changed.Without(changed.First()) {
		if _, ok := up[l.node(changed.First())]; ok {
			l.peer(changed.First(), true)
		}
	}
	l.unlockAndRun()
}

// replaceMembers updates the slots whose node has changed, disconnects their previous members, and returns
// those slots. The mutex is held.
func (l *linkMember) replaceMembers(v *linkView) (changed placement.Members) {
	for m := range placement.Member(placement.MaxSlots) {
		now := v.node(m)
		if l.node(m) == now || m == l.self {
			continue
		}
		changed = changed.With(m)
		if l.peers.Has(m) {
			l.peer(m, false)
		}
		l.nodes[m].Store(uint32(now))
	}
	return changed
}

func (l *linkMember) setConfig(v *linkView, index uint64) {
	if v.config.Ver > l.ver {
		if !v.config.InSync.Has(l.self) && (l.ver == 0 || l.m.Config().InSync.Has(l.self)) {
			l.leftFilling = l.store.MissingCount(l.id) > 0
		}
		if l.ver == 0 || l.m.Config().InSync&^v.config.InSync != 0 {
			l.lastLeft = l.s.now()
		}
		l.ver, l.verSince = v.config.Ver, l.s.now()
		l.avail = [placement.MaxSlots]space{}
		l.dropFetches()
		l.earlyMarks, l.early.parked, l.early.hiding = [placement.MaxSlots]*earlyMarks{}, nil, nil
		l.diverged, l.bucketCheck, l.askedToKeep, l.compared = nil, nil, 0, nil
		l.backfill.resetBackoff()
	}
	l.linkView, l.filling = *v, v.filling
	l.step(&link.Event{Kind: link.EventConfig, Config: v.config, Index: index})
	l.verNow.Store(l.ver)
	l.headNow.Store(uint64(l.node(l.m.Config().Head)))
	if v.fenced {
		l.step(&link.Event{Kind: link.EventFence, Ver: v.config.Ver})
	}
	if l.m.State() != link.Open && l.m.State() != link.Opening && l.m.State() != link.Settling {
		l.retryDue = true // answer the operations that are waiting for the link to open
	}
	l.reportSyncPoints()
	l.recountBarriers()
	l.checkBarriers()
	l.backfill.wake()
}
