package explore

import (
	"slices"
	"time"

	"petal/cluster/link"
	"petal/placement"
)

// state is one point of the search: a world and the state machines of its members.
type state struct {
	k *Case
	w world
	m [maxMembers]*link.Machine // by node; equal to the field idle if the node has no state machine

	idle   *link.Machine
	made   [maxMembers][maxMembers]*link.Machine // state machines for reuse, by node and slot
	full   bool                                  // the move exceeded a bound of the model and is discarded
	inHand *packet                               // the message being received
	fx     [][]link.Effect                       // effect slices for reuse
}

const (
	forever = time.Duration(1) << 60
	timeout = time.Second
)

func newState(k *Case) *state {
	s := &state{k: k}
	s.idle = s.machine(0)
	for x := range s.m {
		s.m[x] = s.idle
	}
	return s
}

func (s *state) machine(slot int) *link.Machine {
	return link.New(link.Options{Self: placement.Member(slot), Copies: s.k.copies(), Complain: timeout, Window: 8, Fault: s.k.Fault})
}

// step passes an event to the state machine of node x and performs the effects. Effects that the brick
// completes immediately are reported back after all effects have been performed.
func (s *state) step(x int, ev *link.Event, now time.Duration) {
	if s.m[x] == s.idle {
		return
	}
	var fx []link.Effect
	if n := len(s.fx); n > 0 {
		fx, s.fx = s.fx[n-1], s.fx[:n-1]
	}
	fx = append(fx[:0], s.m[x].Step(ev, now)...)
	for i := range fx {
		s.effect(x, &fx[i])
	}
	for i := range fx {
		switch fx[i].Kind {
		case link.EffectRecordVersion:
			if v := &s.w.nodes[x]; !fx[i].Solo && (s.k.Broken&RecordVersionOfTwoOnly == 0 || s.m[x].Config().Slots.Len() == 2) {
				v.brick.resyncBound = uint8(fx[i].Ver)
				v.endAttempt()
			}
			s.step(x, &link.Event{Kind: link.EventVersionRecorded, Ver: fx[i].Ver}, now)
		case link.EffectDropMarks:
			if !s.w.nodes[x].brick.dropping(&fx[i]) {
				s.step(x, &link.Event{Kind: link.EventDropped}, now)
			}
		}
	}
	s.fx = append(s.fx, fx)
}

func (s *state) effect(x int, e *link.Effect) {
	d := &s.w.nodes[x].brick
	if d.ntodo+2 > maxTodo {
		s.full = true
		return
	}
	switch e.Kind {
	case link.EffectSend:
		s.sendMsg(x, e)
	case link.EffectCommit:
		s.commit(x, e.Rec)
	case link.EffectDiscard:
		s.discard(x, e.Rec)
	case link.EffectMark:
		d.later(todo{kind: todoMark, stamp: small(e.Rec.Stamp), bucket: uint8(e.Rec.Bucket), blocks: 1 << s.k.Writes[e.Rec.Ref], members: e.Rec.Excluded})
	case link.EffectSendRange:
		s.sendRange(x, e)
	case link.EffectSendSyncPoint:
		s.collectSyncPoint(x, e)
	case link.EffectStoreSyncPoint:
		d.past[e.Bucket].join(&s.inHand.history)
		s.storeMarks(x, s.inHand)
	case link.EffectFinishSyncPoint:
		b := uint8(e.Bucket)
		d.floor[b].advance(small(e.Stamp))
		d.later(todo{kind: todoFinish, stamp: small(e.Stamp), bucket: b})
	case link.EffectDropMarks:
		s.drop(x, e)
	case link.EffectOpened:
		if s.w.corrupted == uint8(x)+1 && s.m[x].Config().InSync.Len() > 1 {
			s.w.corrupted = 0
		}
	case link.EffectPropose:
		s.propose(x, e)
	}
}

// drop queues the deletion of marks. If there are no marks to delete and no earlier updates to wait for, drop
// queues nothing, and the method step reports the deletion as complete.
func (s *state) drop(x int, e *link.Effect) {
	d := &s.w.nodes[x].brick
	if s.k.Broken&KeepMarks == 0 && d.lacks(e.Member) != 0 || d.next(rest) >= 0 {
		d.later(todo{kind: todoDrop, stamp: stamp{ver: uint8(e.Ver)}, members: placement.Members(0).With(e.Member)})
	}
}

func (s *state) propose(x int, e *link.Effect) {
	w := &s.w
	c := w.current()
	switch {
	case e.What == link.ProposeRejoined:
		// The model holds one proposal, and a head need not repeat it. A former head's proposal, which raft would
		// refuse, must therefore not displace that of a later version.
		if uint8(e.Ver) >= w.rejoin.ver {
			w.rejoin.member, w.rejoin.ver = uint8(e.Member), uint8(e.Ver)
		}
	case !w.nodes[x].raft || uint8(e.Ver) != c.ver:
	case e.What == link.ProposeReopen:
		s.full = s.full || !w.reconfigure(c.insync, int(c.head), s.k)
	case e.What == link.ProposeFenced:
		w.nodes[x].fenced = c.ver
	}
}

// commit makes a record visible. At the head it also answers the client, because a client that resends the
// write to the head would learn that it took effect (R12).
func (s *state) commit(x int, r link.Record) {
	w := &s.w
	if !w.nodes[x].brick.commit(uint8(r.Bucket), small(r.Stamp)) {
		return
	}
	for m := 0; m < maxMembers && s.k.Broken&ListOnce == 0; m++ {
		w.nodes[x].listing.sent[m] &^= 1 << s.k.Writes[r.Ref]
	}
	if i := uint8(r.Ref); s.m[x].Head() && w.wst[i] == wTaken {
		w.wst[i] = wDone
		w.answerWrite(s.k, i)
	}
}

func (s *state) discard(x int, r link.Record) {
	d := &s.w.nodes[x].brick
	if s.m[x].State() == link.Open { // FaultDropInDoubt
		if i := slices.IndexFunc(d.recs[:d.nrecs], func(o rec) bool { return o.stamp == small(r.Stamp) }); i >= 0 {
			d.remove(i)
		}
		return
	}
	if s.k.Broken&HideTail != 0 {
		t := todo{kind: todoMiss, bucket: uint8(r.Bucket), blocks: 1 << s.k.Writes[r.Ref]}
		d.miss(t.blocks)
		d.later(t)
	}
	d.later(todo{kind: todoDiscard, stamp: small(r.Stamp), bucket: uint8(r.Bucket)})
}

func (k *Case) inBucket(b uint8) (blocks uint8) {
	for i, n := range k.Blocks {
		if n == b {
			blocks |= 1 << i
		}
	}
	return blocks
}

// sendRange sends records from the journal or, using the index, from destaged data (R11).
func (s *state) sendRange(x int, e *link.Effect) {
	d := &s.w.nodes[x].brick
	b, prev, last := uint8(e.Bucket), small(e.Prev), small(e.Stamp)
	if prev.before(d.floor[b]) {
		s.sendWhole(x, e)
		return
	}
	for at := prev; at != last; {
		next, w := stamp{}, -1
		for i := range s.k.Writes {
			n := d.index[i]
			if n.on && s.k.Blocks[s.k.Writes[i]] == b && at.before(n.stamp) && n.stamp.atMost(last) && (w < 0 || n.stamp.before(next)) {
				next, w = n.stamp, i
			}
		}
		if w < 0 {
			s.sendWhole(x, e)
			return
		}
		block := s.k.Writes[w]
		val := d.value(block)
		if r := d.find(b, next); r != nil {
			val = r.val
		} else if d.missing>>block&1 != 0 {
			s.sendWhole(x, e)
			return
		}
		s.post(x, e.Member, packet{
			kind: link.MsgRecover, ver: uint8(e.Ver), bucket: b, stamp: next, prev: at,
			excluded: d.index[w].excluded | e.Members, write: uint8(w), val: val,
		})
		at = next
	}
}

// sendWhole sends a sync point for the whole bucket, in place of records that have left the index.
func (s *state) sendWhole(x int, e *link.Effect) {
	s.post(x, e.Member, packet{
		kind: link.MsgSyncPoint, ver: uint8(e.Ver), bucket: uint8(e.Bucket), stamp: small(e.Stamp), first: true, last: true,
		prev: small(e.Prev), marks: s.k.inBucket(uint8(e.Bucket)) &^ s.w.nodes[x].brick.missing,
		others: s.marksForOthers(x, e.Member, uint8(e.Bucket)), history: s.w.nodes[x].brick.history(uint8(e.Bucket)),
	})
}

// collectSyncPoint computes the blocks of a sync point: the marked blocks, and the blocks that the joining
// member has lost. The member has lost blocks if it reports an earlier last stamp than it once had. If the head
// cannot tell which blocks were lost, the sync point lists all of the bucket's blocks that the head has.
func (s *state) collectSyncPoint(x int, e *link.Effect) {
	d := &s.w.nodes[x].brick
	b, prev := uint8(e.Bucket), small(e.Prev)
	g := pendingSyncPoint{on: true, to: uint8(e.Member), ver: uint8(e.Ver), session: uint8(e.Session), stamp: small(e.Stamp),
		common: small(e.Common), marks: d.lacks(e.Member)}
	till, all := small(e.Till), e.All
	if e.Blank {
		g.marks |= s.k.inBucket(b)
	}
	if e.All && !e.Blank && s.k.Broken&NoHistory == 0 {
		h := d.history(b)
		g.common = h.common(prev)
		if t := s.trusted(x, g.session); !e.Blank && t != 0 && h.common(stamp{t, 255}) != (stamp{}) {
			till, all = h.common(stamp{t, 255}), false
		}
	}
	if s.k.Broken&ForgetJoin == 0 {
		d.resyncBound = max(d.resyncBound, g.ver)
	}
	if s.k.Broken&TrustTail == 0 {
		if all || prev.before(till) && prev.before(d.floor[b]) {
			g.marks |= s.k.inBucket(b) &^ d.missing
		}
		for i := range s.k.Writes {
			if n := d.index[i]; n.on && s.k.Blocks[s.k.Writes[i]] == b && prev.before(n.stamp) && n.stamp.atMost(till) && !n.excluded.Has(e.Member) {
				g.marks |= 1 << s.k.Writes[i]
			}
		}
	}
	g.marks &= s.k.inBucket(b) &^ s.sentEarly(x, e.Member)[e.Member]
	s.w.nodes[x].syncPoints[b] = g
	if s.k.Broken&ForgetCommits == 0 && d.last[b].before(g.stamp) {
		d.last[b] = g.stamp
	}
}

// trusted returns the resync bound, or 0 if the bound is unknown. The bound is the last link version whose records
// might fail to list the joining member as excluded.
func (s *state) trusted(x int, session uint8) uint8 {
	v := &s.w.nodes[x]
	if !s.k.trusts() {
		return 0
	}
	if v.trust.session != session {
		v.endAttempt()
		v.trust.session = session
	}
	return v.trust.bound
}

// marksForOthers returns the bucket's marks for the other members out of sync, which accompany a sync point.
func (s *state) marksForOthers(x int, to placement.Member, b uint8) (others [maxMembers]uint8) {
	out := s.m[x].Config().Slots &^ s.m[x].Config().InSync
	for m := range others {
		if who := placement.Member(m); who != to && out.Has(who) && s.k.Broken&NoHandover == 0 {
			others[m] = s.w.nodes[x].brick.lacks(who) & s.k.inBucket(b) &^ s.sentEarly(x, to)[m]
		}
	}
	return others
}

// sync makes the first pending update of a class durable.
func (s *state) sync(x int, c class) {
	d := &s.w.nodes[x].brick
	i := d.next(c)
	t := d.todo[i]
	d.did(i)
	r := d.find(t.bucket, t.stamp)
	ev := link.Event{Bucket: placement.Bucket(t.bucket), Rec: link.Record{Bucket: placement.Bucket(t.bucket), Stamp: t.stamp.wide(), Excluded: t.members}}
	switch t.kind {
	case todoRecord:
		r.durable = true
		ev.Kind = link.EventDurable
	case todoMark:
		for m := range d.marks {
			if t.members.Has(placement.Member(m)) {
				d.marks[m] |= t.blocks
			}
		}
		if r != nil {
			d.index[r.write].excluded |= t.members
		}
		ev.Kind = link.EventMarked
	case todoMiss:
		d.missed |= t.blocks & d.missing
		return
	case todoHandover:
		d.marks[t.members.First()] |= t.blocks
		return
	case todoDrop:
		if s.k.Broken&KeepMarks == 0 {
			d.dropMarks(t.members.First(), t.stamp.ver)
		}
		ev.Kind = link.EventDropped
	case todoDiscard:
		d.forget(t.bucket, t.stamp)
		ev.Kind = link.EventDiscarded
	case todoFinish:
		d.last[t.bucket].advance(t.stamp)
		d.gone[t.bucket].advance(t.stamp)
		ev.Kind = link.EventSyncPointStored
		if slot, in := s.w.current().member(x); in && d.missing != 0 {
			s.w.filling = s.w.filling.With(slot)
		}
	}
	s.step(x, &ev, 0)
}
