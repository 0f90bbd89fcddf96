package replica

import (
	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// repairsMax limits the concurrent chunk repairs in one link.
const repairsMax = 16

// Repair replaces unreadable blocks on a brick with copies from other members of the link
// (docs/internals/storage.md, Checksums). done is called once, without locks, when all blocks that could be
// fetched are durable.
func (s *Server) Repair(link placement.LinkID, brick uint32, key placement.Key, bad placement.Mask, done func()) {
	for _, l := range s.membersOf(link) {
		if l.store.number == brick {
			l.repair(key, bad, done)
			return
		}
	}
	done()
}

// repair is a repair in progress. It never changes a block's contents: the brick accepts only data with the
// expected checksum, and blocks that a host has written meanwhile are skipped.
type repair struct {
	l     *linkMember
	key   placement.Key
	child placement.Epoch // see fetch.child
	bad   placement.Mask
	toAsk placement.Members
	watch *Watch
	ver   uint64
	done  func()

	interrupted bool // a request, a drive or an append has failed, so another attempt may repair more
}

func (l *linkMember) repair(key placement.Key, bad placement.Mask, done func()) {
	l.lock()
	defer l.unlockAndRun()
	if l.repairs >= repairsMax {
		l.afterUnlock = append(l.afterUnlock, done)
		return
	}
	x := &repair{l: l, key: key, bad: bad, ver: l.ver, done: done}
	x.start(l.sources())
}

// rawRead returns a read of a whole chunk in one epoch, which bypasses the cache.
func rawRead(key placement.Key) *brick.ReadOp {
	return &brick.ReadOp{Family: key.Family, Lineage: []placement.Epoch{key.Node}, Chunk: key.Chunk, Count: placement.BlocksPerChunk, Raw: true, Job: true}
}

// start begins to ask some members for the bad blocks. The mutex is held.
func (x *repair) start(sources placement.Members) {
	x.l.repairs++
	x.toAsk, x.watch = sources, x.l.watch(x.key.Family)
	x.next()
}

// next asks the next member for the remaining bad blocks, or finishes the repair. The mutex is held.
func (x *repair) next() {
	l := x.l
	if x.bad &^= x.watch.written[x.key]; x.bad == 0 || x.toAsk == 0 || !x.current() {
		l.repairs--
		l.afterUnlock = append(l.afterUnlock, x.watch.Stop, x.done)
		return
	}
	from := x.toAsk.First()
	x.toAsk = x.toAsk.Without(from)
	l.sendFetch(&fetch{l: l, to: from, key: x.key, child: x.child, mask: x.bad, raw: true, done: x.receive})
}

func (x *repair) current() bool { return !x.l.closed && x.l.m.State() == link.Open && x.l.ver == x.ver }

// receive appends the blocks that a member has sent.
func (x *repair) receive(f *fetch) {
	l := x.l
	l.lock()
	defer l.unlockAndRun()
	x.interrupted = x.interrupted || f.status != wire.OK || f.driveFailed
	if f.status != wire.OK || f.data == 0 || f.data&x.watch.written[x.key] != 0 || !x.current() {
		x.next()
		return
	}
	x.bad &= f.bad
	r := &brick.Record{Kind: brick.Write, Key: x.key, Mask: f.data, Link: l.id, Bucket: placement.BucketOf(x.key.Family, x.key.Chunk), Sum: f.sum}
	r.Buf = f.refs.Join(l.s.c.Pool, 0, chunkBytes(f.data))
	r.Done = func(_ *brick.Record, err error) {
		r.Buf.Release()
		if err == nil {
			l.s.repaired.Add(uint64(r.Mask.Len()))
		}
		l.runLocked(func() {
			if err != nil {
				x.bad, x.interrupted = x.bad|r.Mask, true
			}
			x.next()
		})
	}
	if err := l.store.AppendRepair(r); err != nil {
		r.Done(r, err)
	}
}
