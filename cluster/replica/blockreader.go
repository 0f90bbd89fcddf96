package replica

import (
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/link"
	"petal/cluster/meta/disks"
	"petal/cluster/shard"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// blockReader reads whole blocks of a task's chunk, for a Read or for the read-modify-write of partial
// blocks. If blocks are missing or unreadable and this member is the head, blockReader fetches them from another
// member in sync. If this member is not the head, blockReader redirects the operation to the head instead. Every
// member can read sealed blocks from their shards, and referenced blocks from their source snapshot.
//
//	MayRead -> brick -> StillMayRead -> then
//	   ^         |            |
//	   |         '-- unavailable: try other members in turn, then shards, then the source
//	   '----------------------' no: the link changed during the read
type blockReader struct {
	t        *task
	rd       brick.ReadOp
	then     func(*task)
	onShards func(*shard.Blocks, bool) // takeShards, bound once
	spare    cache.Refs                // spare memory for the method merge

	gate       *readGate         // the read gate that allowed the read; nil if the state machine allowed it
	ver        uint64            // version under which the read was allowed
	head       bool              // this member was the head at that time
	lacking    placement.Mask    // blocks still to be fetched from other members
	toAsk      placement.Members // members that have not been asked yet
	unanswered bool              // a member in sync is disconnected, or has not answered
	fetched    shard.Blocks      // blocks from other members and from shards; DriveFailed is set if a drive has failed to read others
	reference  *disks.Reference  // the chunk's reference, or nil
	inGap      bool              // the chunk lies in a gap, so blocks that no epoch of rd.Lineage holds are lost
	failed     *placement.Seals  // seals whose shards the previous attempt could not read
}

func (x *blockReader) init(t *task) {
	x.t, x.onShards = t, x.takeShards
	x.rd.Done = func(*brick.ReadOp) { x.read() }
}

func (x *blockReader) reset() {
	x.rd.Bufs.Release()
	x.dropFetched()
	x.rd.Lineage, x.rd.Err, x.then, x.gate, x.failed, x.reference = nil, nil, nil, nil, nil, nil
}

// start reads count blocks beginning at first. On success it calls the function "then", with the blocks in
// rd.Bufs. Otherwise it answers the task with an error.
func (x *blockReader) start(first, count int, then func(*task)) {
	x.rd.First, x.rd.Count, x.then = first, count, then
	if x.t.op.Kind == Read && x.enterGate() {
		x.issue()
		return
	}
	x.restart()
}

// enterGate reports whether the read gate allows the read to start without the mutex.
func (x *blockReader) enterGate() bool {
	t := x.t
	g := t.l.readGate.Load()
	if g == nil || g.ver < t.ver || !g.head && t.l.store.Conflict(t.op.Key.Family, t.d.lineage, t.op.Key.Chunk, x.mask()) {
		return false
	}
	x.gate, x.ver, x.head = g, g.ver, g.head
	return true
}

func (x *blockReader) issue() {
	t := x.t
	x.reference, x.rd.Lineage = t.d.referenceAt(t.op.Key.Chunk)
	var above []placement.Epoch
	if above, x.inGap = t.d.gapAt(t.op.Key.Family, t.op.Key.Chunk); x.inGap { // all references are older than the gap
		if x.reference, x.rd.Lineage = nil, above; len(above) == 0 {
			x.endLost(x.mask())
			return
		}
	}
	x.rd.Family, x.rd.Chunk, x.rd.Raw, x.rd.Job = t.op.Key.Family, t.op.Key.Chunk, x.floor() != 0, t.op.Job
	x.rd.Timed = t.op.Timed
	t.s.meter.begin()
	t.l.store.Read(&x.rd)
}

func (x *blockReader) mask() placement.Mask { return placement.Span(x.rd.First, x.rd.Count) }

func (x *blockReader) restart() {
	t := x.t
	now := t.s.now()
	if st := t.checkAge(now); st != wire.OK {
		t.reply(st)
		return
	}
	t.l.lock()
	st := x.allowed(now)
	t.l.unlockAndRun()
	switch st {
	case wire.OK:
		x.issue()
	case admitted: // the task is parked, and will be retried
	case tookEffect:
		t.reply(wire.OK)
	default:
		t.reply(st)
	}
}

// allowed reports whether the task may read now (R4, R5). A task that reads in order to write must run on the
// head. The data that it reads becomes part of the write, and only an open head is sure to have every
// committed record (R10).
func (x *blockReader) allowed(now time.Duration) wire.Status {
	t, l := x.t, x.t.l
	write := t.op.Kind != Read
	if l.closed {
		return wire.NotReady
	}
	if t.ver != l.ver && (write || t.ver > l.ver) || t.diskChanged() {
		return wire.NotReady
	}
	if write && t.op.Again && l.store.history.tookEffect(t.op.ID) {
		return tookEffect
	}
	x.ver, x.head = l.ver, l.m.Head()
	conflict := !x.head && l.store.Conflict(t.op.Key.Family, t.d.lineage, t.op.Key.Chunk, x.mask())
	switch verdict := l.m.MayRead(t.bucket, conflict, now); {
	case verdict == link.Serve && write && !x.head:
		return wire.Redirect
	case verdict == link.Serve:
		return wire.OK
	case verdict == link.NotOpen:
		return l.park(t, func(t *task) { t.reader.restart() }, now)
	default:
		return l.refusal(verdict)
	}
}

func (x *blockReader) read() {
	t := x.t
	t.s.meter.end()
	if t.endTurn(); x.rd.Timed {
		x.traceRead()
	}
	err := x.rd.Err
	if err == nil {
		x.readSource()
		return
	}
	bad, err := x.rd.Bad()
	if err != nil {
		t.reply(t.s.statusOf(err))
		return
	}
	if x.lacking = (x.rd.Missing | bad) & x.mask(); x.lacking == 0 {
		x.readShards()
		return
	}
	if bad != 0 {
		for _, epoch := range t.d.lineage { // try every epoch; the repair has an effect only in the epoch that holds the blocks
			t.l.repair(placement.Key{Family: t.op.Key.Family, Node: epoch, Chunk: t.op.Key.Chunk}, bad, func() {})
		}
	}
	if !x.head || t.op.Local {
		t.reply(wire.Redirect)
		return
	}
	x.toAsk, x.unanswered = t.l.others()
	x.fetch()
}

// fetch asks the next member for the blocks that are still lacking.
func (x *blockReader) fetch() {
	t := x.t
	if x.lacking == 0 || x.toAsk == 0 {
		x.readShards()
		return
	}
	m := x.toAsk.First()
	x.toAsk = x.toAsk.Without(m)
	t.l.fetch(&fetch{to: m, key: t.op.Key, mask: x.lacking, floor: x.floor(), done: func(f *fetch) {
		x.lacking &^= f.takeBlocks(&x.fetched, &x.rd.Seals)
		if f.floor != 0 && f.status == wire.OK {
			x.rd.Absent |= f.mask &^ (f.data | f.zeros | f.bad | f.seals.Mask)
		}
		x.unanswered = x.unanswered || f.status != wire.OK
		x.fetched.DriveFailed = x.fetched.DriveFailed || f.driveFailed
		if f.status != wire.NotReady {
			x.fetch()
			return
		}
		// The member has a record for these blocks in doubt. Wait briefly and start over.
		x.dropFetched()
		x.rd.Bufs.Release()
		t.l.lock()
		st := t.l.park(t, func(t *task) { t.reader.restart() }, t.s.now())
		t.l.unlockAndRun()
		if st != admitted {
			t.reply(st)
		}
	}})
}

// readShards reads the sealed blocks, if any, and then completes the read.
func (x *blockReader) readShards() {
	if t := x.t; x.rd.Seals.Mask != 0 {
		if lost := x.rd.Seals.Lost(); lost != 0 {
			x.endLost(lost)
			return
		}
		var trace *waits.Trace
		if t.op.Timed {
			trace = &t.trace
		}
		t.s.c.Shards.Read(t.l.id, t.op.Key, &x.rd.Seals, t.op.Job, trace, x.onShards)
		return
	}
	x.complete(0)
}

// endLost fails a read of blocks that are marked as lost, or that lie in a gap.
func (x *blockReader) endLost(lost placement.Mask) {
	t := x.t
	x.dropFetched()
	x.rd.Bufs.Release()
	if !x.stillValid(t.s.now()) {
		x.restart()
		return
	}
	t.op.Bad, t.op.Cause = lost, Declared
	t.reply(wire.Medium)
}

// takeShards continues with the blocks that were read from shards. The argument "sure" is true if every place
// has answered.
//
// A block whose shards were not found is not necessarily lost. Its stripe may have been deleted after the
// seal was looked up, because the block was rewritten or sealed again, or because its epoch was dropped. Only
// the head, which deletes stripes, can rule that out. The head repeats the read, and declares the block lost only
// if it finds the same seal again.
func (x *blockReader) takeShards(got *shard.Blocks, sure bool) {
	t := x.t
	x.fetched.Take(got, got.Have)
	switch lost := x.rd.Seals.Mask &^ got.Have; {
	case lost == 0:
		x.complete(0)
	case !sure || t.d != t.s.view.Load().disk(t.op.Key):
		t.reply(wire.NotReady)
	case !x.head:
		t.reply(wire.Redirect)
	case x.failed == nil || *x.failed != x.rd.Seals || !x.stillValid(t.s.now()):
		x.failed = new(x.rd.Seals)
		x.dropFetched()
		x.rd.Bufs.Release()
		x.restart()
	default:
		x.complete(lost)
	}
}

// complete finishes a read after all sources have been tried. The argument "lost" holds the sealed blocks for
// which too few shards were readable.
func (x *blockReader) complete(lost placement.Mask) {
	if x.lacking |= lost; x.lacking != 0 {
		x.endIncomplete()
		return
	}
	x.merge()
	x.readSource()
}

// endIncomplete fails a read with unavailable blocks. The status is a medium error only if every member in sync has reported
// that it does not hold the blocks. A member that is out of sync and not blank may hold them too:
//   - Missing blocks wait as long as that member may return.
//   - Damaged blocks wait only if it has just left. A host treats a medium error as final, but one bad sector must not hold up
//     a host for as long as a node is dead. Jobs get the error at once, because they report what they are waiting for.
//   - A write with IfLost always waits, because it would replace the good copy with older data.
func (x *blockReader) endIncomplete() {
	t, l, key := x.t, x.t.l, x.t.op.Key
	mayReturn, soon := l.mayReturn()
	if x.unanswered || mayReturn && x.lacking&x.rd.Missing != 0 || l.verNow.Load() != x.ver { // a new version may have a member that was not asked
		t.reply(wire.NotReady)
		return
	}
	l.runLocked(func() { l.suspicions.add(l, key) })
	if x.lacking&^x.rd.Seals.Mask != 0 && (soon && !t.op.Job || mayReturn && t.op.IfLost) {
		t.reply(wire.NotReady)
		return
	}
	t.op.Bad = x.lacking
	if x.rd.DriveFailed() || x.fetched.DriveFailed {
		t.op.Cause = DriveError
	}
	if t.op.Kind == Read {
		x.merge()
		t.replyData(wire.Medium)
		return
	}
	t.reply(wire.Medium)
}

// merge replaces the unavailable blocks in rd.Bufs with the fetched ones.
func (x *blockReader) merge() {
	old, bufs := x.rd.Bufs, x.spare
	i := x.rd.First
	for _, r := range old {
		for off := 0; off < r.Len; off += placement.BlockSize {
			if x.fetched.Have>>i&1 != 0 {
				x.fetched.AppendTo(&bufs, 1<<i)
			} else {
				bufs.Add(r.Buf, r.Off+off, placement.BlockSize)
			}
			i++
		}
	}
	old.Release()
	x.rd.Bufs, x.spare = bufs, old
	x.dropFetched()
}

func (x *blockReader) dropFetched() {
	x.fetched.Release()
	x.lacking, x.toAsk, x.unanswered = 0, 0, false
}

// stillValid reports whether the data that was read may be used. If the read started through the read gate,
// it is enough that the gate is still open under the same link version. The gate cannot have closed in
// between, because a closed gate reopens only under a new version, even after the expiry of a lease.
func (x *blockReader) stillValid(now time.Duration) bool {
	l := x.t.l
	if g := x.gate; g != nil {
		x.gate = nil
		n := l.readGate.Load()
		return n != nil && n.ver == g.ver && now < n.until
	}
	l.lock()
	defer l.unlockAndRun()
	return !l.closed && l.m.StillMayRead(x.ver, now)
}

// finish passes the data to the task if the read is still valid (R5), and otherwise starts over.
func (x *blockReader) finish() {
	t := x.t
	now := t.s.now()
	if !x.stillValid(now) {
		x.rd.Bufs.Release()
		x.restart()
		return
	}
	x.rd.Lineage = nil
	x.then(t)
}
