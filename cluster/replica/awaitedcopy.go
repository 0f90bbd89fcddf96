package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/wire"
	"petal/placement"
)

// A member that copies a whole bucket hides its own blocks, although it may have the only good copy of one that is damaged on the head.
// Nobody knows whether that copy is current, so the member must not serve it either. The member becomes a kept copy instead:
//
//	head   -> member  the history of each bucket, so that the member can report writes that the head has lost (R14)
//	head   -> member  asks the member to keep its copy, and names these buckets
//	member            proposes Diverged, if it has all these histories
//
// The messages and the proposal may get lost, so the head repeats its steps until the version changes.

// keepsInstead reports whether a member must become a kept copy instead of copying the whole buckets of some sync points.
// If so, it tells the member. The mutex is held.
func (l *linkMember) keepsInstead(whole ...link.Effect) bool {
	if !slices.ContainsFunc(whole, l.hidesAwaited) {
		return false
	}
	if e := (link.Effect{Member: whole[0].Member, Ver: l.ver}); !l.askedToKeep.Has(e.Member) {
		l.askedToKeep = l.askedToKeep.With(e.Member)
		l.worker.add(func() { l.askToKeep(&e) })
	}
	return true
}

// hidesAwaited reports whether copying the whole bucket of a sync point may hide a block for which the last scrub awaits the member.
// The result is false while this member is filling, because only a member that rejoins can supply its blocks as current. The mutex is held.
func (l *linkMember) hidesAwaited(e link.Effect) bool {
	v, c := l.s.view.Load(), l.m.Config()
	if !change.LastingRepairs.In(v.release) || (c.InSync | c.Blank).Has(e.Member) {
		return false
	}
	last := v.scrubbed(l.id)
	if last.Awaited == 0 || l.filling.Has(l.self) && l.store.MissingCount(l.id) > 0 {
		return false
	}
	inBucket := func(f layout.Finding) bool {
		return f.Kind == layout.FoundLost && placement.BucketOf(f.Family.Disks(), f.Chunk) == e.Bucket
	}
	return len(last.Findings) == layout.MaxFindings || slices.ContainsFunc(last.Findings, inBucket) // a full list may omit any bucket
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
