package explore

import (
	"petal/cluster/link"
	"petal/placement"
)

// place moves node x to its slot in the new configuration, and reports the node's new peers to its state
// machine. The caller passes the configuration to the state machine afterwards.
//
// If the node has changed slots or become blank, it gets a new state machine. A node that has left the link has no
// state machine. A node that has left or become blank also discards its data.
func (s *state) place(x int, old, now *entry) {
	v := &s.w.nodes[x]
	slot, member := now.slot(x)
	before, was := old.slot(x)
	begins := !was || !member || before != slot || now.blank.Has(slot) && !old.blank.Has(slot)
	if begins {
		if !member || now.blank.Has(slot) {
			s.discardAll(x)
		}
		s.m[x], v.slot = s.idle, 0
		if !member {
			return
		}
		s.startMachine(x, slot)
		old = &entry{}
	}
	for i := range now.who {
		if old.who[i] == now.who[i] || i == int(slot) {
			continue
		}
		if up := s.connected(x, now.who[i]); up != s.connected(x, old.who[i]) {
			kind := link.EventDown
			if up {
				kind = link.EventUp
			}
			s.step(x, &link.Event{Kind: kind, Member: placement.Member(i)}, 0)
		}
	}
	if begins && v.leased {
		s.step(x, &link.Event{Kind: link.EventLease, Until: forever, Index: uint64(v.applied)}, 0)
	}
}

// startMachine creates a state machine from the brick's contents.
func (s *state) startMachine(x int, slot placement.Member) {
	s.w.nodes[x].slot = uint8(slot) + 1
	s.m[x] = s.machine(int(slot))
	s.made[x][slot] = s.m[x]
	for b := range s.k.Blocks {
		s.restore(x, uint8(b))
	}
}

func (s *state) discardAll(x int) {
	v := &s.w.nodes[x]
	v.syncPoints, v.fetch = [maxBlocks]pendingSyncPoint{}, fetched{}
	if s.k.Broken&KeepData != 0 {
		v.brick.crash()
		return
	}
	v.brick = brick{}
	v.endAttempt()
}

// connected reports whether x has a connection to the node who-1. The argument "who" is 0 for an empty slot.
func (s *state) connected(x int, who uint8) bool {
	return who != 0 && int(who) != x+1 && s.w.net[pairOf(x, int(who)-1)] == netUp
}

// begins reports whether the next command that a node applies makes it a member.
func (s *state) begins(x int) bool {
	_, member := s.w.log[s.w.nodes[x].applied].slot(x)
	return member
}

// knows reports whether x and y are both members, according to the log that x has applied.
func (s *state) knows(x, y int) bool {
	_, member := s.w.view(x).slot(y)
	return member && s.w.nodes[x].slot != 0
}

// complete returns the members in sync that have no missing blocks, according to raft.
func (w *world) complete() placement.Members { return w.current().insync &^ w.filling }

// eachChange calls f for the membership changes that raft may commit.
func (s *state) eachChange(f func(move)) {
	w, k := &s.w, s.k
	c := w.current()
	if c.ver >= k.MaxVer {
		return
	}
	for x := range k.Members {
		if _, member := c.slot(x); !member && w.used.Adds < k.Max.Adds && c.slots().Len() <= k.copies() {
			f(move{kind: mvAdd, a: uint8(x)})
		}
	}
	for _, x := range k.Leaves {
		if _, in := c.member(int(x)); s.mayDrop(&c, int(x)) && (!in || s.mayExclude(int(x)) || k.Broken&DropLeased != 0 && c.insync.Len() > 1) {
			f(move{kind: mvDrop, a: x})
		}
	}
}

// mayDrop reports whether another member has all the data.
func (s *state) mayDrop(c *entry, x int) bool {
	m, ok := c.slot(x)
	return ok && (s.w.complete().Without(m) != 0 || s.k.Broken&DropSource != 0 && c.insync.Without(m) != 0)
}

// add puts a node into the link's first free slot.
func (s *state) add(x int) {
	c := s.w.current()
	for i := range c.who {
		if c.who[i] == 0 {
			m := placement.Member(i)
			c.who[i], c.blank = uint8(x)+1, c.blank.With(m)
			s.w.coming = s.w.coming.With(m)
			s.changed(c)
			return
		}
	}
}

func (s *state) remove(x int) {
	c := s.w.current()
	m, _ := c.slot(x)
	c.who[m] = 0
	c.blank, c.insync = c.blank.Without(m), c.insync.Without(m)
	s.w.coming = s.w.coming.Without(m)
	if !c.insync.Has(placement.Member(c.head)) {
		c.head = uint8(c.insync.First())
	}
	s.changed(c)
}

func (s *state) changed(c entry) {
	if s.k.Broken&SameVer != 0 {
		c.ver--
	}
	s.full = s.full || !s.w.change(c, s.k)
}

// mayFill reports whether a member may propose that it has no missing blocks left.
func (s *state) mayFill(x int) bool {
	w, v := &s.w, &s.w.nodes[x]
	c := w.current()
	m, in := c.member(x)
	return in && w.filling.Has(m) && v.raft && s.m[x].State() == link.Open && s.m[x].Config().Ver == uint64(c.ver) &&
		v.brick.missing == 0 && v.brick.lacking() == 0
}
