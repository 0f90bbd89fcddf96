package replica

import (
	"petal/cluster/wire"
	"petal/placement"
)

// Cancel settles the outcome of the operation id on a chunk permanently (R12). done receives one of:
//
//	OK                           the operation has taken effect
//	Canceled                     it has not taken effect and never will, on any member
//	NotReady, NoLease, Redirect  the outcome is unknown; head is the node to ask instead, 0 if unknown
//
// Only the head of an open link can decide, because it has committed every record that may have taken effect
// anywhere (R10). done is called once, without locks, possibly before Cancel returns.
func (s *Server) Cancel(id placement.OpID, key placement.Key, done func(st wire.Status, head placement.NodeID)) {
	l, known := s.memberOf(key)
	if !known {
		done(wire.NotReady, 0)
		return
	}
	if l == nil {
		done(wire.Redirect, 0)
		return
	}
	l.lock()
	st, wait := l.cancel(id, done)
	l.unlockAndRun()
	if !wait {
		var head placement.NodeID
		if st == wire.Redirect {
			head, _ = l.head()
		}
		done(st, head)
	}
}

// memberOf returns this node's member of a chunk's link, or nil. It finds the link through the key's family
// and not through the disk, because the disk may have moved to another family. The result "known" is false if
// the family does not exist.
func (s *Server) memberOf(key placement.Key) (l *linkMember, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.view.Load()
	f := v.family(key.Family)
	if f == nil || v.gmaps[f.gmap] == nil {
		return nil, false
	}
	g := v.gmaps[f.gmap]
	return s.routesOf(g)[g.Table[placement.BucketOf(key.Family, key.Chunk)]].Load(), true
}

// cancel returns the operation's outcome or, if wait is true, arranges for done to be called later. The mutex
// is held, so the operation cannot be admitted meanwhile.
func (l *linkMember) cancel(id placement.OpID, done func(wire.Status, placement.NodeID)) (st wire.Status, wait bool) {
	now := l.s.now()
	if st := l.mayServe(now, true); st != wire.OK {
		return st, false
	}
	for _, t := range l.tasks {
		if t != nil && t.rec.Op == id && !t.ackedEarly {
			t.cancels = append(t.cancels, done)
			return wire.OK, true
		}
		if t != nil && t.rec.Op == id {
			return wire.OK, false
		}
	}
	if l.store.history.tookEffect(id) {
		return wire.OK, false
	}
	l.s.tombstones.add(id, now, l.store.history.keep())
	l.retryParked() // answer the operation if it is parked
	return wire.Canceled, false
}

// canceled reports whether the operation was canceled before it was admitted.
func (s *Server) canceled(id placement.OpID) bool { return s.tombstones.has(id) }

func (s *Server) cancelFor(from placement.NodeID, m *wire.Message) {
	reply := wire.Message{Kind: wire.CancelReply, Op: m.Op, Key: m.Key, Link: m.Link}
	if m.Op.Coordinator != uint32(from) {
		return
	}
	s.Cancel(m.Op, m.Key, func(st wire.Status, head placement.NodeID) {
		reply.Status, reply.Head = st, head
		s.c.Transport.Send(from, &reply)
	})
}
