package replica

import (
	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/share"
	"petal/placement"
)

// bucketCheck reads buckets on the head before a returning member copies them in full. That member hides its own blocks, so it must
// not have the only good copy of one. The check repairs what it can from the members in sync.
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
	chunks  allChunks    // only the worker advances it
	unread  []brick.Mark // the rest of the page
	listed  bool         // the page is the last one
	reading int          // chunks in flight
	stopped bool         // by damage or an error
}

// checkWindow is the number of chunks that a bucketCheck reads concurrently.
const checkWindow = 8

// mayHide reports whether a member may copy the whole buckets of some sync points. If not, it either starts to read them, or it tells
// the member to become a kept copy. The caller must try again later. The mutex is held.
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
			l.keepInstead(member)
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
		x.pass = &checkPass{chunks: allChunks{l: l, buckets: unchecked}}
		x.advance()
	}
	return false
}

// current reports whether the link still has the version of the check. The mutex is held.
func (x *bucketCheck) current() bool { return !x.l.closed && x.l.bucketCheck == x }

// advance starts the next reads, lists the next page, or ends the pass. The mutex is held.
func (x *bucketCheck) advance() {
	l, p := x.l, x.pass
	if !x.current() {
		return
	}
	for ; p.reading < checkWindow && len(p.unread) > 0 && !p.stopped; p.unread = p.unread[1:] {
		chunk := p.unread[0]
		p.reading++
		l.worker.add(func() { x.read(p, chunk) })
	}
	switch {
	case p.reading > 0:
	case p.stopped:
		x.pass = nil
	case p.listed:
		for b := range placement.Bucket(placement.Buckets) {
			if p.chunks.buckets.Has(b) {
				x.sound.Add(b)
			}
		}
		x.pass = nil
	default:
		l.worker.add(func() { x.list(p) })
	}
}

// list gets the next page of chunks. The worker calls it.
func (x *bucketCheck) list(p *checkPass) {
	l := x.l
	l.lock()
	current := x.current()
	l.unlockAndRun()
	if !current {
		return // the brick may be closed
	}
	page, more, err := p.chunks.next(nil)
	l.runLocked(func() {
		p.unread, p.listed, p.stopped = page, !more, err != nil
		x.advance()
	})
}

// read checks a chunk when the drive has time for it. The worker calls it.
func (x *bucketCheck) read(p *checkPass, chunk brick.Mark) {
	l := x.l
	end := func(bad placement.Mask, err error) {
		l.runLocked(func() {
			if bad != 0 && x.current() {
				x.damaged.Add(chunk.Bucket)
				l.suspicions.add(l, chunk.Key)
			}
			p.stopped = p.stopped || bad != 0 || err != nil
			p.reading--
			x.advance()
		})
	}
	l.store.Share().Enter(share.Repair, 1, func(int, int) {
		l.findBad(chunk.Key, func(bad placement.Mask, err error) {
			l.store.Share().Leave(1)
			if bad == 0 {
				end(0, err)
				return
			}
			r := &repair{l: l, key: chunk.Key, bad: bad, ver: x.ver}
			r.done = func() { end(r.bad, nil) }
			l.runLocked(func() { r.start(l.sources()) })
		})
	})
}
