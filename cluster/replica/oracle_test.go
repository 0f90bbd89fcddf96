package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// This file replaces raft in the tests: it accepts proposals and distributes the resulting state to all
// nodes.

// state returns one node's view of the cluster state.
func (w *world) state(self placement.NodeID) *view {
	links := slices.Clone(w.links)
	v := &view{index: w.index, state: &meta.State{}, release: w.release, gmaps: map[uint32]*placement.GMap{w.gmap.ID: w.gmap}}
	v.version = func(id placement.LinkID) uint64 {
		if i := slices.IndexFunc(links, func(l linkView) bool { return l.id == id }); i >= 0 {
			return links[i].config.Ver
		}
		return 0
	}
	for k, d := range w.disks {
		x := *d
		x.family = &familyView{next: testEpoch + 1, seen: new(atomic.Uint32), disks: new(sync.Map)}
		x.family.disks.Store(k.epoch, &x)
		v.parts[int(k.family)%len(v.parts)] = part{k.family: x.family}
	}
	v.family(testFamily).gmap = w.gmap.ID
	for _, l := range w.links {
		for on := l.on(self); on != 0; on = on.Without(on.First()) {
			l.self, l.brick = on.First(), w.bricks[l.id][on.First()]
			f := w.fences[l.id]
			l.fenced = l.fenced || f.member == l.self && f.ver == l.config.Ver
			v.links = append(v.links, l)
		}
	}
	return v
}

// apply delivers the cluster state to all nodes after a short delay.
func (w *world) apply() {
	w.index++
	for _, n := range w.nodes {
		if !n.alive {
			continue
		}
		v, life := w.state(n.id), n.life
		var tell func()
		tell = func() {
			switch {
			case !n.alive || n.life != life:
			case n.frozen:
				w.after(10*time.Millisecond, tell)
			default:
				install(n.s, v)
			}
		}
		w.after(time.Duration(w.rng.IntN(2000))*time.Microsecond, tell)
	}
}

// grant renews the leases forever.
func (w *world) grant() {
	for _, n := range w.nodes {
		if n.alive && !n.noLease && !n.frozen {
			n.s.SetLease(w.now+2*time.Second, w.index)
		}
	}
	w.after(250*time.Millisecond, w.grant)
}

func (w *world) link(id placement.LinkID) *linkView {
	return &w.links[slices.IndexFunc(w.links, func(l linkView) bool { return l.id == id })]
}

// propose handles a proposal in place of raft.
func (w *world) propose(n *node, p Proposal) {
	w.asked = append(w.asked, p)
	l := w.link(p.Link)
	if !w.auto || l.config.Ver != p.Ver {
		return
	}
	switch p.Kind {
	case Rejoined:
		if l.config.InSync.Has(p.Member) {
			l.filling = l.filling.With(p.Member)
			break
		}
		l.config.Ver++
		l.config.InSync = l.config.InSync.With(p.Member)
		l.filling = l.filling.With(p.Member)
		l.config.Blank = l.config.Blank.Without(p.Member)
	case Filled:
		if !l.filling.Has(p.Member) {
			return
		}
		l.filling = l.filling.Without(p.Member)
	case Reopen:
		l.config.Ver++
	case Diverged:
		if p.Lost {
			w.t.Errorf("node %d claims to have acknowledged writes to link %v that the head lacks", n.id, p.Link)
		}
		l.config.Ver++
		l.config.Blank = l.config.Blank.With(p.Member)
	case Fenced:
		switch w.fences[l.id] {
		case fenced{p.Member, p.Ver, true}:
			w.takeMember(l.id, p.Member)
		case fenced{p.Member, p.Ver, false}:
			w.excludeMembers(l, placement.Members(0).With(p.Member))
			w.apply()
		}
		return
	default:
		return
	}
	w.apply()
}

// exclude excludes a node whose lease has ended from all links that have another member in sync.
func (w *world) exclude(s placement.NodeID) {
	for i := range w.links {
		l := &w.links[i]
		w.excludeMembers(l, l.on(s))
	}
	w.apply()
}

func (w *world) excludeMembers(l *linkView, out placement.Members) {
	if l.config.InSync&out == 0 || l.config.InSync&^out == 0 {
		return
	}
	l.config.Ver++
	l.config.InSync &^= out
	l.filling &^= out
	if out.Has(l.config.Head) {
		l.config.Head = l.config.InSync.First()
	}
}

// install gives the disks of a view from world.state their routes, and applies the view.
func install(s *Server, v *view) {
	s.mu.Lock()
	for _, p := range v.parts {
		for _, f := range p {
			for _, d := range f.disks.Range {
				d.(*diskView).routes = s.routesOf(d.(*diskView).gmap)
			}
		}
	}
	s.mu.Unlock()
	s.apply(v)
}
