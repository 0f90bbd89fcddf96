package replica

import (
	"syscall"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// Up reports a new connection to a node's process. It must precede the connection's first message. For each
// node, calls of Up and Down must alternate.
func (s *Server) Up(peer placement.NodeID, incarnation uint64) {
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.mu.Lock()
	s.up[peer] = incarnation
	s.mu.Unlock()
	s.peer(peer, true)
}

// Down reports that the connection to a node is lost, along with the messages in flight in both directions.
// It must follow the connection's last message.
func (s *Server) Down(peer placement.NodeID) {
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.mu.Lock()
	delete(s.up, peer)
	s.mu.Unlock()
	s.peer(peer, false)
}

func (s *Server) peer(peer placement.NodeID, up bool) {
	for _, l := range s.allMembers() {
		for m := range l.nodes {
			if l.node(placement.Member(m)) == peer {
				l.lock()
				l.peer(placement.Member(m), up)
				l.unlockAndRun()
			}
		}
	}
}

// peer notifies the state machine that a member's connection is up or down. The mutex is held.
func (l *linkMember) peer(m placement.Member, up bool) {
	ev := link.Event{Kind: link.EventDown, Member: m}
	l.peers = l.peers.Without(m)
	if up {
		ev.Kind = link.EventUp
		l.peers = l.peers.With(m)
		l.backfill.resetBackoff()
	}
	l.step(&ev)
	if !up {
		l.earlyMarks[m] = nil // the member may not have received all lists
		l.failFetches(m)
		l.resyncBound.endAttempt()
	}
	l.backfill.wake()
}

// others returns the other members that are in sync and connected. Callers that hold the mutex use sources
// instead. If another member in sync is unreachable, blocks that it may hold must not be considered lost.
func (l *linkMember) others() (connected placement.Members, unreachable bool) {
	l.lock()
	defer l.unlockAndRun()
	return l.sources(), l.m.Config().InSync.Without(l.self)&^l.peers != 0
}

func (l *linkMember) sources() placement.Members {
	return l.m.Config().InSync.Without(l.self) & l.peers
}

// mayReturn reports whether a member out of sync may return with the blocks that are missing here. A blank member
// cannot supply them, because its data is invalid (R14). A member is blank, for example, after an administrator
// has accepted the loss of its data. The result "soon" also requires that a member has left within Times.Replace,
// which is the time that a node gets to restart.
func (l *linkMember) mayReturn() (ever, soon bool) {
	l.lock()
	defer l.unlockAndRun()
	ever = l.awaited() != 0
	return ever, ever && l.s.now()-l.lastLeft < l.s.c.Times.Current().Replace
}

// awaited returns the members out of sync that are not blank (see mayReturn). The mutex is held.
func (l *linkMember) awaited() placement.Members {
	return l.slots() &^ l.m.Config().InSync &^ l.m.Config().Blank
}

// Receive handles a message from another node. It accepts the message classes replicate, request and
// background (see package wire), except for replies to a coordinator (Reply, CancelReply, MappedReply,
// FlushReply). It does not retain m.
func (s *Server) Receive(from placement.NodeID, incarnation uint64, m *wire.Message) {
	switch m.Kind {
	case wire.Write, wire.Read, wire.Zero, wire.CompareAndWrite, wire.Erase, wire.MoveSeals, wire.Lose, wire.Move:
		s.request(from, m)
		return
	case wire.Cancel:
		s.cancelFor(from, m)
		return
	case wire.Mapped:
		s.mappedFor(from, m)
		return
	case wire.Flush:
		s.flushFor(from, m)
		return
	}
	if l, who := s.addressee(from, m); l != nil { // otherwise drop the message; it is resent if needed
		l.receive(who, m)
	}
}

// addressee returns the member on this node that a message is for, or nil, and the slot of the sending member. A
// message has a Pair only if some node has two members of the link. Otherwise the sending node and this node each
// have one member, so the node IDs are enough to find both.
func (s *Server) addressee(from placement.NodeID, m *wire.Message) (*linkMember, placement.Member) {
	who, to, named := m.Pair.Members()
	for _, l := range s.membersOf(m.Link) {
		if !named {
			who, _ = l.slotOf(from)
			to = l.self
		}
		if l.self == to && who != to && l.node(who) == from {
			return l, who
		}
	}
	return nil, 0
}

func (l *linkMember) receive(who placement.Member, m *wire.Message) {
	switch m.Kind {
	case wire.Replicate:
		l.receiveRecord(who, m)
	case wire.Missing:
		l.receiveSyncPoint(who, m)
	case wire.Fetch:
		l.answerFetch(who, m)
	case wire.Fetched:
		l.receiveFetched(who, m)
	default:
		l.toMachine(who, m)
	}
}

// toMachine handles the control messages of this package, and passes all others to the state machine.
func (l *linkMember) toMachine(from placement.Member, m *wire.Message) {
	if m.Kind == wire.LinkControl {
		switch m.Code {
		case codeOps:
			l.receiveOps(m)
			return
		case codeHistory, codeCompare:
			l.receiveHistory(from, m)
			return
		case codeAskToKeep:
			l.receiveAskToKeep(from, m)
			return
		case codeMarks:
			l.receiveMarks(from, m)
			return
		case codeKeep:
			l.receiveKeep(from, m)
			return
		case codeList:
			l.receiveOpeningList(from, m)
			return
		case codeEarlyMarks:
			l.receiveEarlyMarks(from, m)
			return
		case codeAskRoom:
			l.answerRoom(from, m)
			return
		case codeHasRoom:
			l.receiveRoom(from, m)
			return
		case codeAskHidden:
			l.answerHidden(from, m)
			return
		case codeHidden:
			l.receiveHidden(from, m)
			return
		}
	}
	var msg link.Msg
	l.lock()
	if m.Kind == wire.Ack {
		l.avail[from], l.holds[from] = space{true, m.Load.Avail}, m.Load.Held
		if m.Stamp == (placement.Stamp{}) { // the Ack only reports free space
			l.unlockAndRun()
			return
		}
	}
	switch {
	case !l.parse(m, &msg):
	case msg.Kind == link.MsgRejoin:
		l.receiveRejoin(from, msg)
	default:
		l.trace = m.Trace
		l.step(&link.Event{Kind: link.EventMessage, Member: from, Msg: &msg})
		l.trace.At = placement.Brick{}
	}
	l.unlockAndRun()
}

// receiveRecord handles a record from another member (R3). It verifies the checksums before it uses the
// message.
func (l *linkMember) receiveRecord(from placement.Member, m *wire.Message) {
	var msg link.Msg
	if !validRecord(m) || !m.Verify() {
		l.s.damaged.Add(1)
		l.askResend(from)
		return
	}
	l.lock()
	l.parse(m, &msg)
	switch v := l.m.Accept(from, &msg); {
	case l.closed:
	case v == link.Take:
		l.appendRecord(from, m, &msg)
	case v == link.Duplicate:
		l.step(&link.Event{Kind: link.EventMessage, Member: from, Msg: &msg})
	}
	l.unlockAndRun()
}

func validRecord(m *wire.Message) bool {
	return m.Mask != 0 && m.Key.Family != 0 && m.Key.Node != 0 && m.Bucket == placement.BucketOf(m.Key.Family, m.Key.Chunk)
}

// appendRecord appends another member's record. The mutex is held.
func (l *linkMember) appendRecord(from placement.Member, m *wire.Message, msg *link.Msg) {
	s := l.s
	t := s.newTask()
	t.l, t.bucket = l, m.Bucket
	r := t.rec
	r.Kind, r.Key, r.Mask, r.Bucket, r.Op, r.Sum = brick.Zero, m.Key, m.Mask, m.Bucket, m.Op, m.Sum
	r.Link, r.Ver, r.Seq, r.Excluded, r.Lazy = l.id, m.Stamp.Ver, m.Stamp.Seq, m.Excluded, false
	if m.Flags&wire.FlagZero == 0 {
		t.buf = m.Data.Join(s.c.Pool, 0, m.DataLength())
		r.Kind, r.Buf = brick.Write, t.buf
	} else if m.Seals != nil {
		r.Kind, r.Seals = brick.Seal, m.Seals
	} else if m.Flags&wire.FlagErase != 0 {
		r.Kind = brick.Absent
	} else if m.Flags&wire.FlagMove != 0 {
		r.Kind, r.Child = brick.Move, placement.Epoch(m.VVer)
		if m.Flags&wire.FlagRecovery != 0 {
			l.hideIfMerged(r)
			l.noteReceivedMove(r)
		}
	}
	r.Merge, r.Job, r.Ahead = m.Flags&wire.FlagMerge != 0, m.Flags&wire.FlagJob != 0, aheadOf(m.Code)
	r.Paced = s.paces(r)
	s.view.Load().noteEpoch(r.Key)
	if m.Flags&wire.FlagTimed != 0 {
		t.timeRecord()
	}
	t.users.Store(2)
	if err := l.store.Append(r); err != nil {
		t.recycle()
		if err == syscall.ENOSPC {
			l.leaveForSpace()
		} else {
			l.fail(err)
		}
		return
	}
	t.ref = l.addTask(t)
	l.writing++
	l.step(&link.Event{Kind: link.EventAppended, Rec: t.record(), Committed: msg.Committed})
}
