package meta

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// situation is what the controller decides from: the agreed state, and what only the
// leader knows. The controller is a function of it. The leader proposes its result, one
// command at a time, and runs it again when the command is applied.
type situation struct {
	state *State
	now   time.Duration
	// leaseExpired: it surely holds no lease. live: it surely did a moment ago.
	// Servers may be neither. missed: its lease has expired, and it should have a new one by now.
	leaseExpired, live, missed func(placement.NodeID) bool
	complaints                 []complaint
	// rests: it gets no lease for a while, because it is slow.
	rests func(placement.NodeID) bool
	// stable says since when a link has had its present version.
	stable  func(placement.LinkID) time.Duration
	command time.Duration                 // Times.Command
	unixMs  int64                         // the calendar
	wants   func() []want                 // where the links should be
	held    func(placement.NodeID) uint64 // how many bytes of data it has
	// settled: the leader's process runs for as long as a server has to be down until its
	// copies are made anew. When all servers were off for a night, the last one to come back is not taken for gone.
	settled bool
}

// complaint says that a head can't replicate to another member or, if both are the same
// member, that its disk has failed.
type complaint struct {
	link        placement.LinkID
	ver         uint64
	from, about placement.Member
	by          placement.NodeID // the server that leads the link
	on          placement.NodeID // the server that does not answer
	at          time.Duration
}

// next returns the next command, or nil if nothing needs to change.
func (v *situation) next() *metapb.Command {
	if r := v.reconfigure(); r != nil {
		return Command(r)
	}
	if f := v.fence(); f != nil {
		return Command(f)
	}
	if r := v.heads(); r != nil {
		return Command(r)
	}
	return v.move()
}

// reconfigure excludes members that the link must not wait for any longer, and records
// which servers went down or came up.
func (v *situation) reconfigure() *metapb.Reconfigure {
	r := &metapb.Reconfigure{}
	for _, id := range v.state.Links() {
		if ch := v.exclude(id); ch != nil {
			r.Links = append(r.Links, ch)
		}
	}
	for _, srv := range v.state.Nodes() {
		switch {
		case srv.Down.IsZero() && v.missed(srv.ID):
			r.Down = append(r.Down, uint32(srv.ID))
		case !srv.Down.IsZero() && v.live(srv.ID):
			r.Up = append(r.Up, uint32(srv.ID))
		}
	}
	if len(r.Links)+len(r.Down)+len(r.Up) == 0 {
		return nil
	}
	return r
}

// exclude implements R6: a member is excluded only if its lease has expired or it has
// confirmed that it stopped, and only if a member that is live, leased and in sync
// remains. Otherwise the link waits for the member.
func (v *situation) exclude(id placement.LinkID) *metapb.LinkChange {
	l := v.state.LinkInfo(id)
	var gone, stopped, reserve, alive placement.Members
	reason, why := "its lease is over", "it can't be reached by the others"
	for m, srv := range l.Members() {
		switch {
		case !l.InSync.Has(m):
		case v.leaseExpired(srv):
			if gone = gone.With(m); v.rests != nil && v.rests(srv) {
				reason = "it is far slower than the others, and rests"
			}
		case v.failed(id, l.Ver, m):
			stopped, why = stopped.With(m), "its disk has failed"
		case v.absent(&l, m):
			if v.now-v.stable(id) >= v.command || !v.state.nodes[srv].Brick(l.Bricks[m]).Failed.IsZero() {
				stopped, why = stopped.With(m), "its disk is not there"
			}
		case (l.Fenced & l.Confirmed).Has(m):
			stopped = stopped.With(m)
			if v.live(srv) {
				reserve = reserve.With(m)
			}
		case v.live(srv):
			alive = alive.With(m)
		}
	}
	if back := v.state.needed(&l, l.Leaving&reserve, alive&^l.Filling); back != 0 {
		alive, stopped, reserve = alive|back, stopped&^back, reserve&^back // it is needed after all, and serves again under a new version
		if gone|stopped == 0 {
			return &metapb.LinkChange{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, InSync: uint32(l.InSync), Head: uint32(l.headOf()), Reason: "who was to leave is needed"}
		}
	}
	switch {
	case gone == 0 && stopped == reserve && alive != 0 && alive&^l.Filling == 0 && reserve&^l.Filling != 0:
		// What the one misses that was to stay, it may only get from the one that was
		// to go: nobody goes, and the next fence is the other's.
		return &metapb.LinkChange{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, InSync: uint32(l.InSync), Head: uint32((reserve &^ l.Filling).First()),
			Reason: "who was to go on has come to miss blocks"}
	case alive&^l.Coming == 0: // one that was to go is all that is left: it has everything
		alive, stopped = alive|reserve, stopped&^reserve
	}
	if stopped != 0 {
		gone, reason = gone|stopped, why
	}
	if gone == 0 || alive&^l.Coming == 0 { // a member that never had everything does not go on alone
		return nil
	}
	stay := l.InSync &^ gone
	head := l.Head
	if !alive.Has(head) || l.Filling.Has(head) {
		head = alive.First()
		if whole := alive &^ l.Filling; whole != 0 {
			head = whole.First()
		}
	}
	return &metapb.LinkChange{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, InSync: uint32(stay), Head: uint32(head), Reason: reason}
}

// failed reports whether a member has said that its own disk has failed: it has stopped
// serving the link under that version (R6).
func (v *situation) failed(id placement.LinkID, ver uint64, m placement.Member) bool {
	return slices.ContainsFunc(v.complaints, func(c complaint) bool { return c.link == id && c.ver == ver && c.from == m && c.about == m })
}

// fence begins the exclusion of a member that can't be replicated to though both are
// alive (docs/protocol.md, Exclusion). What its server is to leave for the same reason goes with it.
func (v *situation) fence() *metapb.Fence {
	var f *metapb.Fence
	var first victim
	for _, c := range v.complaints {
		l := v.state.LinkInfo(c.link)
		if l.Ver != c.ver || c.from == c.about || l.Fenced != 0 || !l.InSync.Has(c.from) || !l.InSync.Has(c.about) || !v.live(c.by) || !v.live(c.on) {
			continue
		}
		who, member := v.victim(&l, c)
		if l.InSync&^l.Coming.With(member) == 0 {
			continue // no member could go on without it
		}
		one := &metapb.Fence{Gmap: c.link.GMap, Position: c.link.Position, Ver: c.ver, Member: uint32(member)}
		switch {
		case f == nil:
			f, first = one, who
			f.Reason = fmt.Sprintf("it and node %s can't reach each other", v.state.NameOf(who.other)) + v.others(who.node, who.other)
			if who.node == who.other {
				f.Reason = "one of its bricks does not keep up with the other"
			}
		case who == first && v.state.Supports(LinkBatches):
			f.More = append(f.More, one)
		}
	}
	return f
}

// victim is the server that leaves a link, and the one that stays.
type victim struct{ node, other placement.NodeID }

// victim chooses between two members that can't reach each other: the one that misses
// blocks goes, which the other alone may have, and sooner one that has never had
// everything; else the one that has more complaints from others, else the one that does
// not lead.
func (v *situation) victim(l *Link, c complaint) (victim, placement.Member) {
	from, about := l.lacks(c.from), l.lacks(c.about)
	if from > about || from == about && v.blamed(c.by, c.on) > v.blamed(c.on, c.by) {
		return victim{c.by, c.on}, c.from
	}
	return victim{c.on, c.by}, c.about
}

// blamed counts the servers, but for one, that complain of a server.
func (v *situation) blamed(id, but placement.NodeID) int { return len(v.blamers(id, but)) }

func (v *situation) blamers(id, but placement.NodeID) []placement.NodeID {
	var out []placement.NodeID
	for _, c := range v.complaints {
		if c.on == id && c.by != but && !slices.Contains(out, c.by) {
			out = append(out, c.by)
		}
	}
	return out
}

func (v *situation) others(who, but placement.NodeID) string {
	if n := v.blamed(who, but); n > 0 {
		return fmt.Sprintf(", and %d more complain of it", n)
	}
	return ""
}

// heads gives links the head that the plan wants, so that all servers lead their share,
// once that member is in sync, misses nothing, and the link has been quiet.
func (v *situation) heads() *metapb.Reconfigure {
	r := &metapb.Reconfigure{}
	for _, w := range v.wants() {
		l := v.state.LinkInfo(w.link)
		m, member := v.leaderOf(&w, &l)
		if !member || m == l.Head || !l.whole().Has(m) || l.Fenced != 0 || v.now-v.stable(w.link) < v.command {
			continue
		}
		quiet := true
		for o, srv := range l.Members() {
			if l.InSync.Has(o) && !v.live(srv) {
				quiet = false
			}
		}
		if quiet {
			r.Links = append(r.Links, &metapb.LinkChange{Gmap: w.link.GMap, Position: w.link.Position, Ver: l.Ver, InSync: uint32(l.InSync), Head: uint32(m), Reason: "each node leads its share"})
		}
	}
	if len(r.Links) == 0 {
		return nil
	}
	return r
}
