package replica

import (
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/share"
	"petal/cluster/times"
	"petal/placement"
)

// bucketCheck reads buckets before another member copies them in full. That member hides its own blocks, so it must
// not have the only good copy of one. While the link is open, the check repairs what it can from the members in sync.
//
// A bucketCheck belongs to one version of the link. The member's mutex guards it.
type bucketCheck struct {
	l   *linkMember
	ver uint64

	sound   brick.BucketSet // the buckets in which every block was readable
	damaged brick.BucketSet // those with a block that no member in sync could supply
	pass    *checkPass      // nil unless buckets are being read
}

// checkPass is the progress of a bucketCheck through some buckets.
type checkPass struct {
	chunks allChunks    // only the worker advances it
	unread []brick.Mark // the rest of the page
	listed bool         // the page is the last one
	outage times.Outage // of the first unread chunk
}

// mayHide reports whether a member may copy the whole buckets of some sync points. If not, it either starts to read them, or it keeps
// the member from hiding its copy. The caller must try again later. The mutex is held.
func (l *linkMember) mayHide(member placement.Member, whole ...link.Effect) bool {
	if len(whole) == 0 || l.m.Config().Blank.Has(member) || !change.DivergedCopies.In(l.s.view.Load().release) {
		return true
	}
	if l.bucketCheck == nil {
		l.bucketCheck = &bucketCheck{l: l, ver: l.ver}
	}
	x := l.bucketCheck
	var unchecked brick.BucketSet
	for _, e := range whole {
		if x.damaged.Has(e.Bucket) {
			l.spare(member)
			return false
		}
		if !x.sound.Has(e.Bucket) {
			unchecked.Add(e.Bucket)
		}
	}
	if unchecked == (brick.BucketSet{}) {
		return true
	}
	if x.pass == nil {
		l.s.c.Log.Info("reading some data before a returning copy replaces its own", "link", l.id, "node", l.node(member))
		x.pass = &checkPass{chunks: allChunks{l: l, buckets: unchecked}}
		x.advance()
	}
	return false
}

// spare keeps a member from hiding a block that is damaged here. A member that is returning becomes a kept copy. While the link opens, this
// member complains instead. The controller then excludes one of the two, normally this one because it is incomplete. The mutex is held.
func (l *linkMember) spare(member placement.Member) {
	if l.m.State() != link.Opening {
		l.keepInstead(member)
		return
	}
	p := Proposal{Kind: Complain, Link: l.id, Member: member, By: l.self, Ver: l.ver}
	l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(p) })
}

// current reports whether the link still has the version of the check. The mutex is held.
func (x *bucketCheck) current() bool { return !x.l.closed && x.l.bucketCheck == x }

// advance takes the next step of the pass. The mutex is held.
func (x *bucketCheck) advance() {
	l, p := x.l, x.pass
	switch {
	case !x.current():
	case len(p.unread) > 0:
		run, class := p.unread[:min(len(p.unread), RunChunks)], l.copyClass()
		l.worker.add(func() { x.read(run, class) })
	case !p.listed:
		l.worker.add(func() { x.list(p) })
	default:
		for b := range placement.Bucket(placement.Buckets) {
			if p.chunks.buckets.Has(b) {
				x.sound.Add(b)
			}
		}
		x.pass = nil
	}
}

// repeatLater takes the present step again after a pause.
func (x *bucketCheck) repeatLater() {
	x.l.s.c.Clock.AfterFunc(x.l.s.c.Times.Current().Complain, func() { x.l.runLocked(x.advance) })
}

// list gets the next page of chunks. The worker calls it.
func (x *bucketCheck) list(p *checkPass) {
	l := x.l
	before := p.chunks
	page, more, err := p.chunks.next(nil)
	if err != nil {
		l.s.c.Log.Warn("cannot list the data that a returning copy will replace; trying again", "link", l.id, "error", err)
		p.chunks = before
		x.repeatLater()
		return
	}
	l.runLocked(func() {
		p.unread, p.listed = page, !more
		x.advance()
	})
}

// read reads the next chunks when the drive has time for them. The worker calls it.
func (x *bucketCheck) read(run []brick.Mark, class share.Class) {
	l := x.l
	ops := make([]*brick.ReadOp, len(run))
	var finished atomic.Int32
	for i, chunk := range run {
		ops[i] = rawRead(chunk.Key)
		ops[i].Done = func(op *brick.ReadOp) {
			op.Bufs.Release()
			l.store.Share().Leave(1)
			if int(finished.Add(1)) == len(ops) {
				l.runLocked(func() { x.examine(ops) })
			}
		}
	}
	l.store.Share().Enter(class, len(ops), func(from, to int) { l.store.ReadTogether(ops[from:to]) })
}

// examine passes over the chunks that were readable, and starts to repair the first other one. The mutex is held.
func (x *bucketCheck) examine(ops []*brick.ReadOp) {
	l, p := x.l, x.pass
	for _, op := range ops {
		switch bad, err := op.Bad(); {
		case err != nil: // the brick has failed, or its map is unreadable
			x.repeatLater()
			return
		case bad != 0 && l.m.State() == link.Opening: // no member can supply blocks yet
			l.s.c.Log.Warn("a block is damaged here, so the link will open without this node or another one", "link", l.id)
			x.damaged.Add(p.unread[0].Bucket)
			x.pass = nil
			return
		case bad != 0:
			r := &repair{l: l, key: p.unread[0].Key, bad: bad, ver: x.ver}
			r.done = func() { l.runLocked(func() { x.judge(r, op.DriveFailed()) }) }
			r.start(l.sources())
			return
		}
		p.skipChunk()
	}
	x.advance()
}

// judge continues after the repair of the first unread chunk. Blocks that are still bad are damaged, unless the cause may
// pass. The mutex is held.
func (x *bucketCheck) judge(r *repair, driveFailed bool) {
	l, p := x.l, x.pass
	allAsked := l.sources() == l.m.Config().InSync.Without(l.self) && !r.interrupted
	switch {
	case r.bad == 0:
		p.skipChunk()
		x.advance()
	case !r.current(), p.outage.Passing(driveFailed || !allAsked, l.s.now(), l.s.c.Times.Current()):
		x.repeatLater()
	default:
		x.damaged.Add(p.unread[0].Bucket)
		l.suspicions.add(l, r.key)
		x.pass = nil
	}
}

// skipChunk records that the first unread chunk is sound.
func (p *checkPass) skipChunk() { p.unread, p.outage = p.unread[1:], times.Outage{} }
