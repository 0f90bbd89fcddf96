package replica

import (
	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// The table below shows how each link.Msg (left) is encoded as a wire.Message (right). Msg.List is encoded as
// wire.Progress elements. A value that has no field of its own in wire.Message is stored in a field that this
// kind of message does not otherwise use.
//
//	Replicate            Replicate, with the record's data; for a move, VVer holds the child epoch; Code holds Op.Ahead
//	Recover              Replicate with FlagRecovery; Committed holds Prev
//	SyncPoint            Missing, with the marks; Index holds Session, Committed holds Prev
//	Want                 Want; Committed holds Prev
//	Ack, Summary, Opened, Rejoin: the wire kind of the same name; Index holds Session
//	Committed, Ask       LinkControl with codeCommitted or codeAsk
//
// First and Last are bits of Code. This package also sends LinkControl messages that the state machine does
// not see. Before a SyncPoint, it sends the bucket's recent operations (R12), the bucket's history, and the
// marks for other members (R9). Before a blank member rejoins, it sends the lists of blocks that the member
// must copy.
const (
	codeFirst     = 1 << 0
	codeLast      = 1 << 1
	codeCommitted = 1 << 2
	codeAsk       = 1 << 3
	codeOps       = 1 << 4
	codeHistory   = 1 << 5
	codeMarks     = 1 << 6
	codeKeep      = 1 << 7

	codeEarlyMarks = codeMarks | codeKeep      // to a member out of sync, before its sync points
	codeAskRoom    = codeMarks | codeAsk       // asks that member whether it can take more marks; Index numbers the question
	codeHasRoom    = codeMarks | codeCommitted // the answer, with the same Index; a member that has no room is silent
	codeAskHidden  = codeKeep | codeAsk        // see wholeBuckets; Index numbers the pass, and the body has a BucketSet and the spared marks
	codeHidden     = codeKeep | codeCommitted  // the answer, with the same Index
	codeCompare    = codeHistory | codeAsk     // see keepInstead; like codeHistory, but the member does not store it
	codeAskToKeep  = codeHistory | codeKeep    // asks the member to become a kept copy; the body has a BucketSet
	codeList       = codeMarks | codeOps       // see sendOpeningList; petal 0.4 ignores it

	// codeWhole is set in the first part of a SyncPoint. The receiver must treat all its blocks of the bucket
	// as missing, except those that were sent with codeKeep.
	codeWhole = 1 << 2
)

var wireKinds = [...]wire.Kind{
	link.MsgReplicate: wire.Replicate, link.MsgAck: wire.Ack, link.MsgCommitted: wire.LinkControl, link.MsgAsk: wire.LinkControl,
	link.MsgSummary: wire.Summary, link.MsgWant: wire.Want, link.MsgRecover: wire.Replicate, link.MsgSyncPoint: wire.Missing,
	link.MsgOpened: wire.Opened, link.MsgRejoin: wire.Rejoin,
}

// send handles link.EffectSend. The mutex is held.
func (l *linkMember) send(e *link.Effect) {
	if e.Msg.Kind == link.MsgReplicate {
		t := l.tasks[e.Rec.Ref-1]
		p := payload{key: t.rec.Key, mask: t.rec.Mask, sum: &t.rec.Sum, buf: t.buf, seals: t.rec.Seals, child: t.rec.Child, flags: flagsOf(t.rec)}
		if t.rec.Job && change.JobMessages.In(l.s.view.Load().release) {
			p.flags |= wire.FlagJob
		}
		if t.visit.Timed {
			p.flags |= wire.FlagTimed
		}
		p.ahead = t.rec.Ahead
		l.sendRecord(e.Member, &e.Msg, t.rec.Op, &p)
		return
	}
	if e.Msg.Kind == link.MsgRejoin && !l.rejoinProbe.allows(&e.Msg) {
		return
	}
	m := l.message(&e.Msg)
	if m.Kind == wire.Ack && l.trace.At == l.store.brick() {
		m.Flags, m.Trace = wire.FlagTimed, l.trace
	}
	l.fillLoad(&m.Load)
	l.sendTo(e.Member, m)
}

// sendTo sends a message to a member. The mutex is not needed.
func (l *linkMember) sendTo(to placement.Member, m *wire.Message) bool {
	if l.needsPair() {
		m.Pair = wire.PairOf(l.self, to)
	}
	if node := l.node(to); node != l.s.c.Self {
		return l.s.c.Transport.Send(node, m)
	}
	l.s.loopback.send(l.s, m)
	return true
}

// message encodes msg in l.msg and returns it.
func (l *linkMember) message(msg *link.Msg) *wire.Message {
	m := &l.msg
	*m = wire.Message{
		Kind: wireKinds[msg.Kind], Link: l.id, Ver: msg.Ver, Bucket: msg.Bucket, Stamp: msg.Stamp, Committed: msg.Committed,
		Excluded: msg.Excluded, Index: msg.Session, Data: m.Data[:0],
	}
	switch msg.Kind {
	case link.MsgWant, link.MsgRecover, link.MsgSyncPoint:
		m.Committed = msg.Prev
	case link.MsgCommitted:
		m.Code = codeCommitted
	case link.MsgAsk:
		m.Code = codeAsk
	}
	if msg.First {
		m.Code |= codeFirst
	}
	if msg.Last {
		m.Code |= codeLast
	}
	l.body = l.body[:0]
	for _, e := range msg.List {
		l.body = wire.AppendProgress(l.body, wire.Progress{Bucket: e.Bucket, Durable: e.Stamp})
	}
	m.Body = l.body
	return m
}

// payload is the content of a record.
type payload struct {
	key   placement.Key
	mask  placement.Mask
	sum   *[placement.BlocksPerChunk]uint32
	buf   *slab.Buf // nil for zeros, for seals, and if refs holds the data
	seals *placement.Seals
	child placement.Epoch // the epoch that a move empties; 0 for other records
	refs  cache.Refs
	flags wire.Flags
	ahead int // brick.Record.Ahead
}

// flagsOf returns the message flags for a record that belongs to a merge.
func flagsOf(r *brick.Record) (f wire.Flags) {
	if r.Merge {
		f |= wire.FlagMerge
	}
	if r.Kind == brick.Absent {
		f |= wire.FlagErase
	}
	if r.Kind == brick.Move {
		f |= wire.FlagMove
	}
	return f
}

// sendRecord sends a Replicate or Recover with its data.
func (l *linkMember) sendRecord(to placement.Member, msg *link.Msg, op placement.OpID, p *payload) {
	m := l.message(msg)
	if msg.Kind == link.MsgRecover {
		m.Flags |= wire.FlagRecovery
	}
	m.Op, m.Key, m.Mask, m.Seals, m.Flags = op, p.key, p.mask, p.seals, m.Flags|p.flags
	m.VVer, m.Code = uint64(p.child), m.Code|AheadCode(p.ahead)
	switch {
	case p.buf != nil:
		m.Sum = *p.sum
		m.Data = append(m.Data, cache.Ref{Buf: p.buf, Len: p.buf.Len()})
	case len(p.refs) > 0:
		m.Sum = *p.sum
		m.Data = append(m.Data, p.refs...)
	default:
		m.Flags |= wire.FlagZero
	}
	l.sendTo(to, m)
	clear(m.Data)
	m.Data = m.Data[:0]
}

// parse converts a wire message to a link.Msg, whose list is stored in l.entries. It returns false if the
// message is not for the state machine or its list is invalid.
func (l *linkMember) parse(m *wire.Message, msg *link.Msg) bool {
	*msg = link.Msg{Ver: m.Ver, Bucket: m.Bucket, Stamp: m.Stamp, Committed: m.Committed, Excluded: m.Excluded, Session: m.Index}
	msg.First, msg.Last = m.Code&codeFirst != 0, m.Code&codeLast != 0
	switch m.Kind {
	case wire.Replicate:
		msg.Kind = link.MsgReplicate
		if m.Flags&wire.FlagRecovery != 0 {
			msg.Kind, msg.Prev, msg.Committed = link.MsgRecover, m.Committed, placement.Stamp{}
		}
		return true
	case wire.Ack:
		msg.Kind = link.MsgAck
		return true
	case wire.Summary:
		msg.Kind = link.MsgSummary
	case wire.Rejoin:
		msg.Kind = link.MsgRejoin
	case wire.Want:
		msg.Kind, msg.Prev, msg.Committed = link.MsgWant, m.Committed, placement.Stamp{}
	case wire.Missing:
		msg.Kind, msg.Prev, msg.Committed = link.MsgSyncPoint, m.Committed, placement.Stamp{}
		return true
	case wire.Opened:
		msg.Kind = link.MsgOpened
	case wire.LinkControl:
		switch {
		case m.Code&codeCommitted != 0:
			msg.Kind = link.MsgCommitted
		case m.Code&codeAsk != 0:
			msg.Kind = link.MsgAsk
		default:
			return false
		}
	default:
		return false
	}
	l.entries = l.entries[:0]
	err := wire.ParseProgress(m.Body, func(p wire.Progress) bool {
		l.entries = append(l.entries, link.Entry{Bucket: p.Bucket, Stamp: p.Durable})
		return len(l.entries) <= link.ListMax
	})
	msg.List = l.entries
	return err == nil && len(l.entries) <= link.ListMax
}
