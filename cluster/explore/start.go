package explore

import (
	"petal/placement"
)

// begin builds the initial state of the case.
func (s *state) begin() {
	w := &s.w
	for b := range s.k.Blocks {
		w.mon[b] = bit(0, 0)
	}
	first := entry{kind: entryConfig, ver: 1, insync: placement.MembersOf(s.k.copies())}
	for x := range s.k.copies() {
		first.who[x] = uint8(x) + 1
	}
	w.agree(first)
	for x := range s.k.Members {
		w.nodes[x].up, w.nodes[x].leased, w.nodes[x].raft = true, true, true
	}
	for x := range s.k.Members {
		s.apply(x, 1)
	}
	s.quiesce()
	switch s.k.Start {
	case Degraded:
		s.degrade()
	case Joined, SourceDown:
		s.degrade()
		s.quiesce()
		s.all(move{kind: mvRejoined, a: uint8(s.k.copies() - 1)})
		if s.k.Start == SourceDown {
			s.excludeSource()
		}
	case Added, Arrived, Filled:
		s.addLastNode()
	case RecordLostInMove:
		s.recordLostInMove()
	case DroppedWithoutLease, DroppedWithLease:
		x := uint8(s.k.copies() - 1)
		if s.k.Start == DroppedWithoutLease {
			s.write()
			s.all(move{kind: mvPartition, a: x}, move{kind: mvExpire, a: x})
		} else {
			s.degrade()
			s.all(move{kind: mvPartition, a: x})
		}
		s.all(move{kind: mvDrop, a: x}, move{kind: mvAdd, a: x + 1})
	case Replaced:
		x := uint8(s.k.copies() - 1)
		s.all(move{kind: mvCrash, a: x}, move{kind: mvDisconnect, b: x}, move{kind: mvExclude, a: x}, move{kind: mvDrop, a: x})
		s.write()
		s.all(move{kind: mvAdd, a: x + 1})
	case HeadWithTail:
		s.excludeHeadWithTail()
	case Marked:
		s.marked()
	case JoinInterrupted:
		s.all(move{kind: mvAdmit})
		s.degrade()
		s.quiesce()
		s.all(move{kind: mvAdmit, c: uint8(len(s.k.Writes) - 1)}, move{kind: mvDestage}, move{kind: mvCorrupt, a: 1}, move{kind: mvCrash},
			move{kind: mvDisconnect, b: 1})
		s.comeBack(0)
		s.comeBack(1)
	case TwoOut:
		s.excludeOthers()
		s.comeBack(1)
		s.comeBack(2)
	case SourceDownOfThree:
		s.excludeOthers()
		s.comeBack(1)
		s.quiesce()
		s.excludeSourceOfThree()
		s.comeBack(2)
	case CommitUnheard:
		s.commitUnheard()
	case HeadWithTailOfThree:
		s.headWithTailOfThree()
	case Remembered:
		s.remembered()
	}
	w.used = Budget{}
}

// quiesce makes all moves that happen without a client, raft or the adversary.
func (s *state) quiesce() {
	for again := true; again; {
		again = false
		s.each(func(mv move) {
			switch mv.kind {
			case mvSync, mvApply, mvDeliver, mvAnnounce, mvSendSyncPoint:
				if !again {
					again = true
					s.do(mv)
				}
			}
		})
	}
}

// excludeOthers excludes all members except the head. The head then makes every write except the last.
func (s *state) excludeOthers() {
	for x := uint8(2); x > 0; x-- {
		for _, mv := range []move{{kind: mvCrash, a: x}, {kind: mvDisconnect, a: 0, b: x}, {kind: mvDisconnect, a: 1, b: 2}, {kind: mvExclude, a: x}} {
			if mv.kind != mvDisconnect || s.w.net[pairOf(int(mv.a), int(mv.b))] != netDown {
				s.all(mv)
			}
		}
	}
	for i := range len(s.k.Writes) - 1 {
		s.all(move{mvAdmit, 0, 0, uint8(i)})
	}
}

func (s *state) comeBack(x uint8) {
	s.do(move{kind: mvRestart, a: x})
	s.do(move{kind: mvGrant, a: x})
}

// excludeSourceOfThree lets member 1 rejoin and excludes the head, which is the only member that
// has the blocks that the others lack.
func (s *state) excludeSourceOfThree() {
	s.all(move{kind: mvRejoined, a: 1}, move{kind: mvCrash, a: 0}, move{kind: mvDisconnect, a: 0, b: 1}, move{kind: mvExclude, a: 0})
	if s.w.current().insync != placement.Members(0).With(1) {
		panic("explore: member 1 is not alone")
	}
}

// excludeSource excludes member 0, which has the only copy of the blocks that member 1 lacks.
func (s *state) excludeSource() {
	s.all(move{kind: mvCrash, a: 0}, move{kind: mvDisconnect, a: 0, b: 1}, move{kind: mvExclude, a: 0}, move{kind: mvApply, a: 1},
		move{kind: mvAdmit, a: 1, c: 1})
}

// excludeHeadWithTail excludes the head while it has a durable record that no other member
// has received.
func (s *state) excludeHeadWithTail() {
	for _, mv := range []move{
		{kind: mvAdmit, a: 0, c: 0}, {kind: mvSync, a: 0}, {kind: mvCrash, a: 0}, {kind: mvDisconnect, a: 0, b: 1}, {kind: mvExclude, a: 0},
		{kind: mvApply, a: 1}, {kind: mvAdmit, a: 1, c: 1}, {kind: mvSync, a: 1}, {kind: mvRestart, a: 0}, {kind: mvGrant, a: 0},
	} {
		s.do(mv)
	}
}

// degrade excludes the last member, lets the head make all writes but the last, and then restarts the member,
// which is out of sync.
func (s *state) degrade() {
	x := uint8(s.k.copies() - 1)
	for _, mv := range []move{{kind: mvCrash, a: x}, {kind: mvDisconnect, a: 0, b: x}, {kind: mvDisconnect, a: x - 1, b: x}, {kind: mvExclude, a: x}} {
		if mv.kind == mvDisconnect && (mv.a == mv.b || s.w.net[pairOf(int(mv.a), int(mv.b))] == netDown) {
			continue
		}
		s.all(mv)
	}
	for i := range len(s.k.Writes) - 1 {
		if s.w.wst[i] == wNew {
			s.all(move{mvAdmit, 0, 0, uint8(i)})
		}
	}
	s.comeBack(x)
}

// marked builds the start state Marked. Member 1 misses a write, so member 0 marks the block for it. Member 1 rejoins, copies the block,
// and overwrites it while member 0 is excluded. Member 0 then rejoins, lacking a block that it once marked. Finally member 1 is excluded again.
func (s *state) marked() {
	out := func(x uint8) {
		s.all(move{kind: mvCrash, a: x}, move{kind: mvDisconnect, b: 1}, move{kind: mvExclude, a: x})
	}
	in := func(x uint8) {
		s.comeBack(x)
		s.quiesce()
		s.all(move{kind: mvRejoined, a: x})
	}
	out(1)
	s.all(move{kind: mvAdmit})
	in(1)
	s.all(move{kind: mvFetch, a: 1}, move{kind: mvFill, a: 1})
	out(0)
	s.all(move{kind: mvAdmit, a: 1, c: 1})
	in(0)
	out(1)
	s.comeBack(1)
	if s.w.current().insync != 1 || s.w.nodes[0].brick.missing != 1 || s.w.nodes[1].brick.missing != 0 {
		panic("explore: unexpected start state")
	}
}

// commitUnheard excludes member 2 while member 1 is out of sync. Member 2 has write 0 but does not know that
// it was committed. The rest is as in SourceDownOfThree.
func (s *state) commitUnheard() {
	s.all(move{kind: mvCrash, a: 1}, move{kind: mvDisconnect, a: 0, b: 1}, move{kind: mvDisconnect, a: 1, b: 2}, move{kind: mvExclude, a: 1})
	s.crashBeforeCommitIsHeard()
	s.all(move{kind: mvDisconnect, a: 0, b: 2}, move{kind: mvExclude, a: 2}, move{kind: mvAdmit, c: 1})
	s.comeBack(1)
	s.quiesce()
	s.excludeSourceOfThree()
	s.comeBack(2)
}

// crashBeforeCommitIsHeard lets member 2 store and acknowledge write 0, and crash before it learns of the commit.
func (s *state) crashBeforeCommitIsHeard() {
	for _, mv := range []move{
		{kind: mvAdmit, a: 0}, {kind: mvDeliver, a: 0, b: 2}, {kind: mvSync, a: 0}, {kind: mvSync, a: 2}, {kind: mvDeliver, a: 2, b: 0}, {kind: mvCrash, a: 2},
	} {
		s.do(mv)
	}
}

// remembered builds the start state Remembered. Member 2 is excluded before it has any data. Member 1 applies
// that exclusion and is then excluded too. Member 2 rejoins, stores write 0, and is excluded again before it
// learns of the commit. The rest is as in SourceDownOfThree.
func (s *state) remembered() {
	s.all(move{kind: mvCrash, a: 2}, move{kind: mvDisconnect, a: 0, b: 2}, move{kind: mvDisconnect, a: 1, b: 2}, move{kind: mvExclude, a: 2},
		move{kind: mvFence, a: 1}, move{kind: mvDisconnect, a: 0, b: 1}, move{kind: mvExclude, a: 1})
	s.comeBack(2)
	s.all(move{kind: mvDisconnect, a: 1, b: 2}, move{kind: mvRejoined, a: 2})
	s.crashBeforeCommitIsHeard()
	s.all(move{kind: mvDisconnect, a: 0, b: 2}, move{kind: mvExclude, a: 2}, move{kind: mvAdmit, c: 1}, move{kind: mvConnect, a: 0, b: 1})
	s.excludeSourceOfThree()
	s.comeBack(2)
}

// headWithTailOfThree excludes the head with write 0 in its tail. Member 2 is stopped before it opens without
// the head. Member 1 makes write 1, lets member 2 rejoin, and is then excluded too. Finally the original head
// returns.
func (s *state) headWithTailOfThree() {
	for _, mv := range []move{{kind: mvAdmit, a: 0}, {kind: mvSync, a: 0}, {kind: mvCrash, a: 0}, {kind: mvDisconnect, a: 0, b: 1},
		{kind: mvDisconnect, a: 0, b: 2}, {kind: mvExclude, a: 0},
		{kind: mvFence, a: 2}, {kind: mvApply, a: 2}, {kind: mvApply, a: 2}, {kind: mvExclude, a: 2}} {
		s.do(mv)
	}
	s.quiesce()
	s.all(move{kind: mvAdmit, a: 1, c: 1}, move{kind: mvRejoined, a: 2}, move{kind: mvCrash, a: 1}, move{kind: mvDisconnect, a: 1, b: 2},
		move{kind: mvExclude, a: 1})
	s.comeBack(0)
}

// all makes the moves, and calls quiesce after each.
func (s *state) all(moves ...move) {
	for _, mv := range moves {
		s.do(mv)
		s.quiesce()
	}
}

// recordLostInMove adds a third member and corrupts a record that the new member has received. The head then
// crashes and restarts, so it has forgotten which records that member had.
func (s *state) recordLostInMove() {
	s.addLastNode()
	s.all(move{kind: mvAdmit, c: 1}, move{kind: mvDestage}, move{kind: mvCorrupt, a: 2}, move{kind: mvDisconnect, b: 2},
		move{kind: mvDisconnect, a: 1, b: 2}, move{kind: mvExclude, a: 2},
		move{kind: mvCrash, a: 1}, move{kind: mvDisconnect, b: 1}, move{kind: mvExclude, a: 1}, move{kind: mvDrop, a: 1}, move{kind: mvCrash})
	s.comeBack(0)
	s.comeBack(2)
}

// write makes all writes of the case except the last. If the case has only one write, it makes that one.
func (s *state) write() {
	for i := range max(len(s.k.Writes)-1, 1) {
		s.all(move{mvAdmit, 0, 0, uint8(i)})
	}
}

func (s *state) addLastNode() {
	x := uint8(s.k.Members - 1)
	if s.write(); s.k.Early { // the search begins before the member asks to join
		s.do(move{kind: mvAdd, a: x})
		return
	}
	s.all(move{kind: mvAdd, a: x})
	if s.k.Start == Added {
		return
	}
	s.all(move{kind: mvRejoined, a: x})
	if s.k.Start == Arrived {
		return
	}
	for b := range s.k.Blocks {
		if s.w.nodes[x].brick.missing>>b&1 != 0 {
			s.all(move{kind: mvFetch, a: x, c: uint8(b)}, move{kind: mvFill, a: x})
		}
	}
	s.all(move{kind: mvFilled, a: x})
	if c := s.w.current(); s.w.complete() != c.slots() {
		panic("explore: the new member is not complete")
	}
}
