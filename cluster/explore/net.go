package explore

import (
	"petal/cluster/link"
	"petal/placement"
)

// sendMsg sends a state machine's message, with the data that package replica would add.
func (s *state) sendMsg(x int, e *link.Effect) {
	m := &e.Msg
	p := packet{
		kind: m.Kind, ver: uint8(m.Ver), bucket: uint8(m.Bucket), stamp: small(m.Stamp), prev: small(m.Prev), committed: small(m.Committed),
		excluded: m.Excluded, session: uint8(m.Session), first: m.First, last: m.Last, nlist: uint8(len(m.List)),
	}
	for i, l := range m.List {
		p.list[i] = listed{uint8(l.Bucket), small(l.Stamp)}
	}
	if m.Kind == link.MsgReplicate {
		p.write = uint8(e.Rec.Ref)
		p.val = p.write + 1
	}
	s.post(x, e.Member, p)
}

// post queues a packet for the node that occupies slot m in the sender's view.
func (s *state) post(from int, m placement.Member, p packet) {
	to := int(s.w.view(from).who[m]) - 1
	if to < 0 || s.w.net[pairOf(from, to)] != netUp {
		return
	}
	q := &s.w.q[from][to]
	if q.n == maxQueue {
		s.full = true
		return
	}
	q.m[q.n] = p
	q.n++
}

// deliver delivers the first packet from one node to another. The receiver determines the sender's slot from
// its own view.
func (s *state) deliver(from, to int) {
	q := &s.w.q[from][to]
	p := q.m[0]
	copy(q.m[:], q.m[1:q.n])
	q.n--
	q.m[q.n] = packet{}

	sender, ok := s.w.view(to).slot(from)
	if !ok || s.m[to] == s.idle {
		return
	}
	if p.kind == msgEarlyMarks {
		if s.full = s.full || !s.w.nodes[to].brick.room(); !s.full && uint64(p.ver) == s.m[to].Config().Ver {
			s.storeMarks(to, &p)
		}
		return
	}
	var list [maxBlocks]link.Entry
	for i, l := range p.list[:p.nlist] {
		list[i] = link.Entry{Bucket: placement.Bucket(l.bucket), Stamp: l.stamp.wide()}
	}
	m := link.Msg{
		Kind: p.kind, Ver: uint64(p.ver), Bucket: placement.Bucket(p.bucket), Stamp: p.stamp.wide(), Prev: p.prev.wide(), Committed: p.committed.wide(),
		Excluded: p.excluded, Session: uint64(p.session), First: p.first, Last: p.last, List: list[:p.nlist],
	}
	if p.kind == link.MsgReplicate || p.kind == link.MsgRecover {
		if s.m[to].Accept(sender, &m) == link.Take {
			s.take(to, link.Record{Bucket: m.Bucket, Stamp: m.Stamp, Excluded: m.Excluded, Ref: uint64(p.write)}, m.Committed, p.val)
			return
		}
	}
	s.inHand = &p
	s.step(to, &link.Event{Kind: link.EventMessage, Member: sender, Msg: &m}, 0)
	s.inHand = nil
}

// take appends a record to the brick and notifies the state machine.
func (s *state) take(x int, r link.Record, committed placement.Stamp, val uint8) {
	d := &s.w.nodes[x].brick
	if !d.room() {
		s.full = true
		return
	}
	block := s.k.Writes[r.Ref]
	d.append(rec{stamp: small(r.Stamp), write: uint8(r.Ref), val: val, bucket: uint8(r.Bucket), block: block, excluded: r.Excluded})
	s.step(x, &link.Event{Kind: link.EventAppended, Rec: r, Committed: committed}, 0)
}

func (s *state) connect(a, b int) {
	w := &s.w
	if !w.nodes[a].up || !w.nodes[b].up || w.net[pairOf(a, b)] != netDown {
		return
	}
	w.net[pairOf(a, b)] = netUp
	s.peer(link.EventUp, a, b)
	s.peer(link.EventUp, b, a)
}

// peer notifies x of a change in its connection to y, if both are members in x's view.
func (s *state) peer(kind link.EventKind, x, y int) {
	if m, ok := s.w.view(x).slot(y); ok {
		s.step(x, &link.Event{Kind: kind, Member: m}, 0)
	}
}

// disconnect breaks a connection and drops the packets in flight.
func (s *state) disconnect(a, b int) {
	w := &s.w
	w.net[pairOf(a, b)] = netDown
	w.q[a][b], w.q[b][a] = queue{}, queue{}
	for _, e := range [2][2]int{{a, b}, {b, a}} {
		if w.nodes[e[0]].up {
			if w.nodes[e[0]].endAttempt(); s.k.Broken&ListAcrossBreaks == 0 {
				w.nodes[e[0]].listing = listing{}
			}
			s.peer(link.EventDown, e[0], e[1])
		}
	}
}

// endAttempt forgets the current attempt of another member to rejoin through this node.
func (v *node) endAttempt() { v.trust.bound, v.trust.session = v.brick.resyncBound, 0 }

// crash discards a node's volatile state. Packets that it has sent may still arrive.
func (s *state) crash(x int, corrupt bool) {
	w := &s.w
	v := &w.nodes[x]
	v.brick.crash()
	if corrupt {
		v.brick.corrupt()
		w.corrupted = uint8(x) + 1
	}
	*v = node{raft: v.raft, brick: v.brick}
	v.endAttempt()
	s.m[x] = s.idle
	for y := range s.k.Members {
		if y == x || w.net[pairOf(x, y)] == netDown {
			continue
		}
		w.q[y][x] = queue{}
		w.net[pairOf(x, y)] = netDying
		if !w.nodes[y].up {
			s.disconnect(x, y)
		}
	}
}

// restart starts a crashed node. Raft commits the start, and the node restores its state machine from its
// brick. The node uses no configuration from before the start.
func (s *state) restart(x int) {
	w := &s.w
	v := &w.nodes[x]
	v.up = true
	c := w.current()
	if m, in := c.member(x); s.k.Broken&ForgetExclusion != 0 && !in && !s.anyUp(c) {
		c.insync, c.head = placement.Members(0).With(m), uint8(m)
	}
	if _, member := c.slot(x); member {
		s.full = s.full || !w.change(c, s.k)
	}
	v.applied = w.nlog
	v.vv = w.bar >= barAgreed
	c = w.current()
	s.place(x, &entry{}, &c)
	s.step(x, &link.Event{Kind: link.EventConfig, Config: config(c), Index: uint64(w.nlog)}, 0)
	for y := range s.k.Members {
		if y != x {
			s.connect(x, y)
		}
	}
}

func (s *state) anyUp(c entry) bool {
	for x := range s.k.Members {
		if _, in := c.member(x); in && s.w.nodes[x].up {
			return true
		}
	}
	return false
}

// restore loads a bucket from the brick into the state machine.
func (s *state) restore(x int, b uint8) {
	d := &s.w.nodes[x].brick
	var prepared []link.Record
	for i := range d.recs[:d.nrecs] {
		r := &d.recs[i]
		switch {
		case r.bucket != b:
		case r.stamp.atMost(d.last[b]):
			d.commit(b, r.stamp)
		default:
			prepared = append(prepared, link.Record{Bucket: placement.Bucket(b), Stamp: r.stamp.wide(), Excluded: r.excluded, Ref: uint64(r.write)})
		}
	}
	for _, r := range prepared[s.m[x].Restore(placement.Bucket(b), d.last[b].wide(), prepared):] {
		d.forget(b, small(r.Stamp))
	}
}
