package replica

import (
	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// A member that copies a whole bucket hides its own blocks, although it may have the only good copy of one that is damaged on the head
// (see bucketCheck). Nobody knows whether that copy is current, so the member must not serve it either. It becomes a kept copy instead:
//
//	head   -> member  the history of each bucket, so that the member can report writes that the head has lost (R14)
//	head   -> member  asks the member to keep its copy, and names these buckets
//	member            proposes Diverged, if it has all these histories
//
// The messages and the proposal may get lost, so the head repeats its steps until the version changes.
// Petal 0.4 ignores them, so such a member stays out of sync, with its data, until it is upgraded.

// keepInstead tells a member to become a kept copy instead of rejoining. The mutex is held.
func (l *linkMember) keepInstead(member placement.Member) {
	if !l.askedToKeep.Has(member) {
		l.askedToKeep = l.askedToKeep.With(member)
		l.s.c.Log.Warn("a returning node must keep its older copy of some data, because blocks are damaged here; if it runs petal 0.4, upgrade it next",
			"link", l.id, "node", l.node(member))
		e := &link.Effect{Member: member, Ver: l.ver}
		l.worker.add(func() { l.askToKeep(e) })
	}
}

// askToKeep sends the histories and the request to keep the copy, and schedules the repetition. The worker calls it.
func (l *linkMember) askToKeep(e *link.Effect) {
	l.lock()
	over := l.closed || l.ver != e.Ver
	l.unlockAndRun()
	if over {
		return
	}
	l.s.c.Clock.AfterFunc(l.s.c.Times.Current().Complain, func() { l.worker.add(func() { l.askToKeep(e) }) })
	var sent brick.BucketSet
	for b, mine := placement.Bucket(0), l.s.bucketsOf(l.id); b < placement.Buckets; b++ {
		if !mine(b) || len(l.store.History(l.id, b).Ends) == 0 {
			continue
		}
		e.Bucket = b
		if !l.sendHistory(e, codeCompare) {
			return
		}
		sent.Add(b)
	}
	l.lock()
	defer l.unlockAndRun()
	l.body = append(l.body[:0], sent[:]...)
	l.sendControl(e, codeAskToKeep)
}

// receiveAskToKeep handles the last message from askToKeep.
func (l *linkMember) receiveAskToKeep(from placement.Member, m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if c := l.m.Config(); !l.acceptsHandover(from, m) || (c.InSync | c.Blank).Has(l.self) {
		return
	}
	if l.diverged == nil {
		if !l.hasCompared(m.Body) {
			return
		}
		l.diverged = &Proposal{Kind: Diverged, Link: l.id, Member: l.self, By: l.self, Ver: l.ver}
	}
	l.startsOver()
}

// hasCompared reports whether this member has checked the head's history of each bucket in an encoded set. The mutex is held.
func (l *linkMember) hasCompared(set []byte) bool {
	if len(set) != len(brick.BucketSet{}) {
		return false
	}
	wanted := brick.BucketSet(set)
	for b := range placement.Bucket(placement.Buckets) {
		if wanted.Has(b) && !l.compared[b] {
			return false
		}
	}
	return true
}
