package explore

import (
	"slices"

	"petal/cluster/link"
	"petal/placement"
)

// moveKind is the kind of a step in the search. In the comments below, a, b and c are the fields of the type
// move.
type moveKind uint8

const (
	mvAdmit         moveKind = iota + 1 // a admits write c
	mvSync                              // the next update of class b becomes durable at a
	mvDestage                           // a destages its committed records
	mvRead                              // a client reads block b at a
	mvGrant                             // a gets a lease
	mvExpire                            // a's lease ends
	mvApply                             // a applies the next command of the log
	mvLeap                              // a applies the rest of the log
	mvCrash                             // a crashes
	mvCorrupt                           // a crashes and loses the last record of its journal
	mvRestart                           // a restarts
	mvDeliver                           // the first message from a to b arrives
	mvDisconnect                        // the connection between a and b breaks, or a crash is noticed
	mvConnect                           // a and b connect
	mvPartition                         // a is partitioned from raft
	mvHealRaft                          // a reaches raft again
	mvExclude                           // raft excludes a
	mvFence                             // raft fences a, which is alive
	mvRejoined                          // raft lets a member rejoin
	mvAnnounce                          // a announces its commits
	mvAbort                             // a aborts a rejoin that has timed out
	mvSendSyncPoint                     // a sends the sync point of bucket b
	mvList                              // a sends a mark of block c early; b holds the slots of the receiver and of the member that lacks it
	mvFetch                             // a fetches its missing block c from b
	mvFill                              // the fetched block arrives
	mvPreempt                           // raft preempts the nexus of write 0
	mvAnswer                            // the preemption is answered
	mvAdd                               // raft adds a to the link
	mvDrop                              // raft drops a from the link
	mvFilled                            // raft records that a has no missing blocks
	mvDie                               // a is lost permanently
)

type move struct {
	kind    moveKind
	a, b, c uint8
}

// each calls f for every move that may be possible, in a fixed order.
func (s *state) each(f func(move)) {
	w, k := &s.w, s.k
	for x := range k.Members {
		if w.nodes[x].up {
			s.eachUp(x, f)
		} else if w.nodes[x].raft && !w.nodes[x].dead {
			f(move{kind: mvRestart, a: uint8(x)})
		}
		if w.nodes[x].raft {
			if w.used.Lapses < k.Max.Lapses && w.nodes[x].up {
				f(move{kind: mvPartition, a: uint8(x)})
			}
		} else {
			f(move{kind: mvHealRaft, a: uint8(x)})
		}
		s.eachConfig(x, f)
	}
	s.eachPair(f)
	if k.moves() {
		s.eachChange(f)
	}
	if w.rejoin.ver != 0 {
		f(move{kind: mvRejoined, a: w.rejoin.member})
	}
	if k.Barrier && w.bar == barUnasked {
		f(move{kind: mvPreempt})
	}
	if k.Barrier && w.bar == barAgreed && s.barrierDone() {
		f(move{kind: mvAnswer})
	}
}

// eachUp calls f for the moves of a node that is up.
func (s *state) eachUp(x int, f func(move)) {
	w, k, v, m := &s.w, s.k, &s.w.nodes[x], s.m[x]
	a := uint8(x)
	one := func(on bool, kind moveKind) {
		if on {
			f(move{kind: kind, a: a})
		}
	}
	for i := range k.Writes {
		if w.wst[i] == wNew && (i == 0 || w.wst[i-1] != wNew) && !(i == 0 && v.vv) {
			if _, _, q := m.Admit(placement.Bucket(k.Blocks[k.Writes[i]]), 0); q == link.Take {
				f(move{mvAdmit, a, 0, uint8(i)})
			}
		}
	}
	for c := records; c <= rest; c++ {
		if v.brick.next(c) >= 0 {
			f(move{kind: mvSync, a: a, b: uint8(c)})
		}
	}
	one(k.Destage && v.brick.nrecs > 0, mvDestage)
	if w.used.Reads < k.Max.Reads {
		for b := range k.Blocks {
			if s.mayRead(x, b) {
				f(move{kind: mvRead, a: a, b: uint8(b)})
			}
		}
	}
	one(!v.leased && v.raft, mvGrant)
	one(v.leased && !v.raft, mvExpire)
	one(v.raft && v.applied < w.nlog, mvApply)
	one(k.Leaps && v.raft && v.applied+1 < w.nlog, mvLeap)
	one(w.used.Crashes < k.Max.Crashes && m != s.idle, mvCrash)
	one(s.mayFill(x), mvFilled)
	one(w.used.Crashes < k.Max.Crashes && w.used.Corruptions < k.Max.Corruptions && s.mayCorrupt(x), mvCorrupt)
	one(m.TickIn() < timeout/4 && (k.Fault&link.FaultNoOrder == 0 || w.q[x][0].n+w.q[x][1].n == 0), mvAnnounce)
	one(w.used.Aborts < k.Max.Aborts && m.Joining(), mvAbort)
	for b := range k.Blocks {
		if b < maxBlocks && v.syncPoints[b].on {
			f(move{kind: mvSendSyncPoint, a: a, b: uint8(b)})
		}
	}
	if s.eachListing(x, f); v.fetch.on {
		f(move{kind: mvFill, a: a})
	} else if w.used.Fetches < k.Max.Fetches && v.brick.missing != 0 && s.copies(x) {
		for y := range k.Members {
			for b := range k.Blocks {
				if y != x && v.brick.missing>>b&1 != 0 && s.mayFetch(x, y, b) {
					f(move{mvFetch, a, uint8(y), uint8(b)})
				}
			}
		}
	}
}

func (s *state) eachConfig(x int, f func(move)) {
	w, k := &s.w, s.k
	c := w.current()
	m, in := c.member(x)
	if k.Max.Deaths > w.used.Deaths && !w.nodes[x].dead && w.coming.Has(m) && c.who[m] == uint8(x)+1 {
		f(move{kind: mvDie, a: uint8(x)})
	}
	if !in || c.insync.Len() == 1 || c.ver >= k.MaxVer {
		return
	}
	leaves := slices.Contains(k.Leaves, uint8(x)) && s.mayDrop(&c, x)
	if !leaves && s.mayExclude(x) {
		f(move{kind: mvExclude, a: uint8(x)})
	}
	wanted := leaves && s.survivor(x) || w.used.Fences < k.Max.Fences && c.insync.Without(m)&^w.coming != 0
	if wanted && !s.fencing() && w.nodes[x].up {
		f(move{kind: mvFence, a: uint8(x)})
	}
}

// fencing reports whether any member is fenced under the current link version.
func (s *state) fencing() bool {
	c := s.w.current()
	return slices.ContainsFunc(s.w.log[:s.w.nlog], func(e entry) bool { return e.kind == entryFence && e.ver == c.ver })
}

// survivor reports whether the link can continue without x. Another member must be in sync and alive, and
// must have been complete at some time.
func (s *state) survivor(x int) bool {
	w := &s.w
	c := w.current()
	for y := range s.k.Members {
		if m, in := c.member(y); y != x && in && w.nodes[y].up && w.nodes[y].leased && (!w.coming.Has(m) || s.k.Broken&KeepComing != 0) {
			return true
		}
	}
	return false
}

// mayExclude implements R6 for a member in sync: the link must be able to continue, and the member must have
// stopped.
func (s *state) mayExclude(x int) bool {
	w, k := &s.w, s.k
	c := w.current()
	over := !w.nodes[x].leased || w.nodes[x].fenced == c.ver || k.Broken&ExcludeLeased != 0 && !w.nodes[x].raft || k.Broken&ExcludeUnfenced != 0 && s.fencing()
	return s.survivor(x) && over && (w.corrupted == 0 || int(w.corrupted) == x+1)
}

func (s *state) eachPair(f func(move)) {
	w, k := &s.w, s.k
	for a := range k.Members {
		for b := a + 1; b < k.Members; b++ {
			switch w.net[pairOf(a, b)] {
			case netUp:
				if w.used.Disconnects < k.Max.Disconnects {
					f(move{kind: mvDisconnect, a: uint8(a), b: uint8(b)})
				}
			case netDying:
				f(move{kind: mvDisconnect, a: uint8(a), b: uint8(b)})
			case netDown:
				if w.nodes[a].up && w.nodes[b].up {
					f(move{kind: mvConnect, a: uint8(a), b: uint8(b)})
				}
			}
			if w.q[a][b].n > 0 && w.nodes[b].up {
				f(move{kind: mvDeliver, a: uint8(a), b: uint8(b)})
			}
			if w.q[b][a].n > 0 && w.nodes[a].up {
				f(move{kind: mvDeliver, a: uint8(b), b: uint8(a)})
			}
		}
	}
}

// mayRead reports whether the state machine allows a read and the block is not missing.
func (s *state) mayRead(x, block int) bool {
	d := &s.w.nodes[x].brick
	if d.missing>>block&1 != 0 && s.k.Broken&ServeMissing == 0 {
		return false
	}
	return s.m[x].MayRead(placement.Bucket(s.k.Blocks[block]), d.inDoubt(uint8(block)), 0) == link.Serve
}

// copies reports whether node x may fetch and store its missing blocks.
func (s *state) copies(x int) bool { return s.m[x].State() == link.Open || s.copiesEarly(x) }

func (s *state) mayFetch(x, y, block int) bool {
	return s.w.nodes[y].up && s.w.net[pairOf(x, y)] == netUp && s.m[y].Config().Ver == s.m[x].Config().Ver && s.mayRead(y, block)
}

// mayCorrupt reports whether x may lose the last durable record of its journal. Another member in sync must have
// that record's block, and any earlier corruption must have been repaired.
func (s *state) mayCorrupt(x int) bool {
	d := &s.w.nodes[x].brick
	if s.w.corrupted != 0 {
		return false
	}
	c, block := s.w.current(), -1
	for i := range d.recs[:d.nrecs] {
		if d.recs[i].durable {
			block = int(d.recs[i].block)
		}
	}
	for y := range s.k.Members {
		if _, in := c.member(y); y != x && block >= 0 && in && s.w.nodes[y].brick.missing>>block&1 == 0 {
			return true
		}
	}
	return false
}

// barrierDone implements docs/internals/protocol.md, Barriers. Either every member with a lease has answered
// under the current link version and all others are excluded, or no member has a lease.
func (s *state) barrierDone() bool {
	w := &s.w
	c := w.current()
	leased := s.anyLeased()
	for x := range s.k.Members {
		v := &w.nodes[x]
		_, in := c.member(x)
		if !v.leased {
			if leased && in && s.k.Broken&BarrierLease == 0 {
				return false
			}
			continue
		}
		m := s.m[x]
		if !v.up || !v.vv || m.Config().Ver != uint64(c.ver) || in && m.State() != link.Open {
			return false
		}
		for _, r := range v.brick.recs[:v.brick.nrecs] {
			if r.write == 0 && !r.committed && m.Head() {
				return false
			}
		}
	}
	return true
}

func (s *state) anyLeased() bool {
	return slices.ContainsFunc(s.w.nodes[:s.k.Members], func(v node) bool { return v.leased })
}

// do makes a move. It returns false if the move has no effect or exceeds the model's bounds.
func (s *state) do(mv move) bool {
	w, k := &s.w, s.k
	x, y := int(mv.a), int(mv.b)
	c := w.current()
	switch mv.kind {
	case mvAdmit:
		s.admit(x, int(mv.c))
	case mvSync:
		s.sync(x, class(mv.b))
	case mvDestage:
		return w.nodes[x].brick.destage()
	case mvRead:
		w.used.Reads++
		v := w.nodes[x].brick.value(mv.b)
		if k.Broken&ReadPrepared != 0 && !s.m[x].Head() {
			v = w.nodes[x].brick.prepared(mv.b)
		}
		w.answerRead(k, mv.b, v)
	case mvGrant:
		w.nodes[x].leased = true
		s.step(x, &link.Event{Kind: link.EventLease, Until: forever, Index: uint64(w.nlog)}, 0)
	case mvExpire:
		w.nodes[x].leased = false
		s.step(x, &link.Event{Kind: link.EventLease}, 0)
	case mvApply:
		s.apply(x, 1)
	case mvLeap:
		s.apply(x, int(w.nlog-w.nodes[x].applied))
	case mvCrash, mvCorrupt:
		w.used.Crashes++
		if mv.kind == mvCorrupt {
			w.used.Corruptions++
		}
		s.crash(x, mv.kind == mvCorrupt)
	case mvRestart:
		s.restart(x)
	case mvDeliver:
		s.deliver(x, y)
	case mvDisconnect:
		if w.net[pairOf(x, y)] == netUp {
			w.used.Disconnects++
		}
		s.disconnect(x, y)
	case mvConnect:
		s.connect(x, y)
	case mvPartition:
		w.used.Lapses++
		w.nodes[x].raft = false
	case mvHealRaft:
		w.nodes[x].raft = true
	case mvExclude:
		m, _ := c.slot(x)
		left := c.insync.Without(m)
		head := placement.Member(c.head)
		if !left.Has(head) {
			head = left.First()
		}
		s.full = s.full || !w.reconfigure(left, int(head), s.k)
	case mvFence:
		if !slices.Contains(k.Leaves, mv.a) {
			w.used.Fences++
		}
		m, _ := c.slot(x)
		s.full = s.full || !w.agree(entry{kind: entryFence, ver: c.ver, head: uint8(m)})
	case mvRejoined:
		s.rejoined()
	case mvAnnounce:
		s.step(x, &link.Event{Kind: link.EventTick}, 0)
	case mvAbort:
		w.used.Aborts++
		s.step(x, &link.Event{Kind: link.EventTick}, timeout)
	case mvSendSyncPoint:
		s.sendSyncPoint(x, mv.b)
	case mvList:
		s.list(x, placement.Member(mv.b/maxMembers), placement.Member(mv.b%maxMembers), mv.c)
	case mvFetch:
		w.used.Fetches++
		w.nodes[x].fetch = fetched{true, mv.c, w.nodes[y].brick.value(mv.c), uint8(s.m[y].Config().Ver)}
	case mvFill:
		f := w.nodes[x].fetch
		w.nodes[x].fetch = fetched{}
		if s.copies(x) && s.m[x].Config().Ver == uint64(f.ver) || k.Broken&FillLate != 0 {
			w.nodes[x].brick.fill(f.block, f.val)
		}
	case mvPreempt:
		w.bar = barAgreed
		s.full = s.full || !w.agree(entry{kind: entryVVer})
	case mvAnswer:
		s.answerBarrier()
	case mvAdd:
		w.used.Adds++
		s.add(x)
	case mvDrop:
		s.remove(x)
	case mvFilled:
		m, _ := c.slot(x)
		w.filling, w.coming = w.filling.Without(m), w.coming.Without(m)
	case mvDie:
		w.used.Deaths++
		if w.nodes[x].up {
			s.crash(x, false)
		}
		w.nodes[x].dead = true
	}
	return !s.full
}

func (s *state) admit(x, i int) {
	b := placement.Bucket(s.k.Blocks[s.k.Writes[i]])
	st, excluded, _ := s.m[x].Admit(b, 0)
	s.w.wst[i] = wTaken
	s.take(x, link.Record{Bucket: b, Stamp: st, Excluded: excluded, Ref: uint64(i)}, placement.Stamp{}, uint8(i)+1)
}

// apply makes a node apply the next n commands of the log. The node sees only the resulting configuration.
func (s *state) apply(x, n int) {
	w, v := &s.w, &s.w.nodes[x]
	old := *w.view(x)
	done := w.log[v.applied : int(v.applied)+n]
	v.applied += uint8(n)
	now := *w.view(x)
	if now != old {
		s.place(x, &old, &now)
	}
	for _, e := range done {
		switch {
		case e.kind == entryVVer:
			v.vv = true
		case e.kind == entryFence && e.ver == now.ver && v.slot == e.head+1:
			s.step(x, &link.Event{Kind: link.EventFence, Ver: uint64(e.ver)}, 0)
		}
	}
	s.step(x, &link.Event{Kind: link.EventConfig, Config: config(now), Index: uint64(v.applied)}, 0)
}

// rejoined commits the pending proposal to let a member rejoin, unless the link version has changed.
func (s *state) rejoined() {
	w := &s.w
	c := w.current()
	p := w.rejoin
	w.rejoin.member, w.rejoin.ver = 0, 0
	if p.ver == c.ver && !c.insync.Has(placement.Member(p.member)) {
		m := placement.Member(p.member)
		in := c.insync.With(m)
		w.filling = w.filling.With(m)
		s.full = s.full || !w.reconfigure(in, int(in.First()), s.k)
	}
}

func (s *state) sendSyncPoint(x int, b uint8) {
	g := s.w.nodes[x].syncPoints[b]
	s.w.nodes[x].syncPoints[b] = pendingSyncPoint{}
	if uint64(g.ver) != s.m[x].Config().Ver {
		return
	}
	s.post(x, placement.Member(g.to),
		packet{kind: link.MsgSyncPoint, ver: g.ver, bucket: b, stamp: g.stamp, prev: g.common, session: g.session, first: true, last: true, marks: g.marks,
			others: s.marksForOthers(x, placement.Member(g.to), b), history: s.w.nodes[x].brick.history(b)})
	s.step(x, &link.Event{Kind: link.EventSyncPointSent, Member: placement.Member(g.to), Bucket: placement.Bucket(b), Session: uint64(g.session)}, 0)
}

func (s *state) answerBarrier() {
	w := &s.w
	w.closure(s.k, s.k.Writes[0])
	w.bar = barAnswered
	if c := w.current(); !s.anyLeased() && s.k.Broken&BarrierNoBump == 0 {
		s.full = s.full || !w.reconfigure(c.insync, int(c.head), s.k)
	}
}
