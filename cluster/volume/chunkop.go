package volume

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/blocklock"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// chunkOp is the part of a command that lies in one chunk. The coordinator sends it to members of the chunk's
// link until one of them has performed it or the command times out. A writing op holds a lock on its blocks
// throughout, so that writes take effect in the order in which this node received them, however often they
// are resent.
//
//	start -> locked -> sent <----> waiting      (redirect, link opening, peer down)
//	                    |  \         |
//	                    |   '--> cancelling     (command too old, R13)
//	                    v            v
//	                       ended
//
// Each time that the op is sent to a node is an attempt. At most one attempt is in flight at any time. Ops
// are pooled, so their func values are allocated only once.
type chunkOp struct {
	replica.Op
	v       *Volume
	owner   opOwner
	span    span
	padding int // bytes at the end of span that a read has added to reach a whole block; they may lie beyond the disk
	lock    blocklock.Lock
	held    bool // lock is held

	// The remaining fields belong to the coordinator. The coordinator keeps ops in lists, each with a lock.
	// The goroutine that removes an op from its list becomes the op's owner.
	place      opPlace
	node       placement.NodeID // node of the current or last attempt
	sendBy     time.Duration    // when the op expires (R13), or when that was noticed; 0 for a read that has not yet had to wait
	tries      int
	inDoubt    bool // an earlier attempt may have taken effect
	wasInDoubt bool // value of inDoubt before the last attempt
	cancelling bool
	relocated  bool          // the disk has switched to its copy; after the cancellation, send the op to the new location
	orphan     bool          // the command has failed, but the write may still take effect; see lapse.go
	cancelErr  error         // the error to give the command if the cancellation succeeds
	due        time.Duration // time of the next attempt, while waiting
	next, prev *chunkOp

	hedge         *hedge           // set if the read was sent to two copies
	second        bool             // this op is the second of a hedge
	mayFetch      bool             // for a read: the head may fetch blocks that it lacks from other members
	sent          time.Duration    // start of a read's last attempt; 0 if not measured
	counted       *copyState       // the node whose outstanding reads include this attempt, or nil
	found         int64            // for a read: the length of the queue at the start of its last attempt
	timedFrom     time.Duration    // for a timed op: start of its last attempt at another node
	transit       time.Duration    // for a timed op: the time that its successful attempt has spent on the network
	hint          placement.NodeID // node that the last reply redirected to, or 0
	avoid         placement.NodeID // for a read: the node that failed to serve the last attempt
	streamFrom    placement.NodeID // for a sequential read on hard disks: the node that should serve it (stream.go)
	slot          int              // index of the op in its command
	attemptHalves atomic.Int32     // for a local attempt: sendLocal and Done each add 1 when they finish
	atReplica     bool             // this node's replica is using the embedded Op
	refsDropped   atomic.Int32     // for a detached op: how many of its two users, the command and the replica, have released it
}

// opPlace identifies the list that an op is in.
type opPlace uint8

const (
	unlisted opPlace = iota // in no list; the holder of the pointer owns the op
	inFlight
	waiting
)

// opOwner is the command that an op belongs to.
type opOwner interface {
	// opDone reports that the op has succeeded, or has failed with err. The owner may then use and free the
	// op, unless it is detached. A detached op is still in use by a node, and frees itself when that attempt
	// completes.
	opDone(p *chunkOp, err error, detached bool)
}

var chunkOpPool sync.Pool

func (v *Volume) newChunkOp(owner opOwner, kind replica.OpKind, s span) *chunkOp {
	p, ok := chunkOpPool.Get().(*chunkOp)
	if !ok {
		p = new(chunkOp)
		p.lock.Granted = p.granted
		p.Done = func(*replica.Op) { p.replicaDone() }
	}
	p.v, p.owner, p.span = v, owner, s
	p.Kind, p.From, p.To, p.Job = kind, uint32(s.from), uint32(s.to), v.job != ""
	return p
}

// free returns the op to the pool.
func (p *chunkOp) free() {
	if p.Buf != nil {
		p.Buf.Release()
	}
	p.Bufs.Release()
	bufs := p.Bufs
	p.Result = replica.Result{Bufs: bufs}
	p.Buf, p.v, p.owner, p.next, p.prev = nil, nil, nil, nil, nil
	p.Again, p.Lazy, p.IfLost, p.IfAbsent, p.Local, p.Age, p.Deadline, p.Ahead = false, false, false, false, false, 0, 0, 0
	p.held, p.inDoubt, p.wasInDoubt, p.cancelling, p.relocated, p.orphan, p.atReplica = false, false, false, false, false, false, false
	p.place, p.cancelErr, p.padding, p.counted = unlisted, nil, 0, nil
	p.hedge, p.second, p.mayFetch, p.streamFrom, p.Timed, p.transit = nil, false, false, 0, false, 0
	p.node, p.hint, p.avoid, p.sendBy, p.tries, p.due, p.sent = 0, 0, 0, 0, 0, 0, 0
	chunkOpPool.Put(p)
}

func (p *chunkOp) writes() bool { return p.Kind != replica.Read }

// start starts a writing op, which is sent after all earlier ops that it conflicts with.
func (p *chunkOp) start(st *volumeState, sendBy time.Duration, lazy bool) {
	p.prepare(st, sendBy, lazy)
	p.held = true
	p.lock.Key.Chunk, p.lock.Mask = p.span.chunk, p.span.mask()
	if p.v.locks.Acquire(&p.lock) {
		p.v.c.send(p)
	}
}

// granted sends the op once its blocks are locked, unless it has timed out. A late write could overwrite data
// that the initiator has since written over another path (R13).
func (p *chunkOp) granted() {
	if c := p.v.c; !c.expire(p) {
		c.send(p)
	}
}

// startUnlocked starts an op that needs no lock, or whose owner holds the lock.
func (p *chunkOp) startUnlocked(st *volumeState, sendBy time.Duration, lazy bool) {
	p.prepare(st, sendBy, lazy)
	p.v.c.send(p)
}

// prepare assigns the op its ID and the volume's current state, and the time at which it expires.
func (p *chunkOp) prepare(st *volumeState, sendBy time.Duration, lazy bool) {
	if p.sendBy = sendBy; p.writes() {
		p.Deadline = sendBy + p.v.c.times.Current().Admission
	}
	p.VVer, p.Key, p.Lazy = st.vver, st.key(p.span.chunk), lazy
	p.ID = p.v.c.opID()
}

// refresh updates the op to the volume's current state. It fails if that state forbids the op.
func (p *chunkOp) refresh(st *volumeState) error {
	if st.vver == p.VVer && st.family == p.Key.Family { // check the family too, because a conversion moves a snapshot without changing its vver
		return nil
	}
	if st.revoked > p.VVer { // some host has lost a right; only the SCSI layer knows whether that affects this op
		return ErrBusy
	}
	end := p.span.offset() + uint64(p.span.bytes()-p.padding-1)
	switch {
	case p.writes() && st.readOnly:
		return syscall.EROFS
	case p.pastEnd():
		if p.span.offset() < st.size { // the disk has grown, so the range may hold host data again
			return ErrBusy
		}
	case end >= st.size:
		return syscall.EINVAL
	}
	p.VVer = st.vver
	switch key := st.key(p.span.chunk); {
	case key == p.Key:
	case p.inDoubt: // the new location may already have the write from an earlier attempt, so cancel that attempt before resending
		p.cancelling, p.relocated, p.hint = true, true, 0
	default:
		p.Key, p.hint = key, 0
	}
	return nil
}

// route returns the op's link in the family to which the op was sent, even if the disk has since switched to
// another family. It returns noRoute if that family is gone.
func (p *chunkOp) route() *route {
	if st := p.v.state.Load(); p.Key.Family == st.family {
		return st.linkOf(p.span.chunk)
	}
	if r := p.v.c.volumes.routesOf(p.Key.Family); r != nil {
		return r.linkOf(p.Key.Family, p.span.chunk)
	}
	return noRoute
}

// pastEnd reports whether the op belongs to TrimBeyondEnd.
func (p *chunkOp) pastEnd() bool {
	z, ok := p.owner.(*longZero)
	return ok && z.pastEnd
}

// end reports the op's outcome to its command.
func (p *chunkOp) end(err error) {
	if p.hedge != nil && !p.hedge.opEnded(p, err, false) {
		return
	}
	if p.orphan {
		p.resolved()
		p.unref()
		return
	}
	p.unlock()
	p.owner.opDone(p, err, false)
}

// detach reports the op's outcome to its command while this node's replica is still using the op. The op is
// freed when the replica has finished too.
func (p *chunkOp) detach(err error) {
	if p.hedge != nil && !p.hedge.opEnded(p, err, true) {
		return
	}
	if p.orphan {
		p.resolved() // the op is freed when the replica has finished
		return
	}
	p.unlock()
	p.owner.opDone(p, err, true)
	p.unref()
}

// resolved unregisters an orphan when its outcome is final or no longer matters.
func (p *chunkOp) resolved() {
	if c := p.v.c; c.orphans.remove(p) {
		c.Wake()
	}
}

func (p *chunkOp) unlock() {
	if p.held {
		p.held = false
		p.v.locks.Release(&p.lock)
	}
}

// unref drops one of a detached op's two references, and frees the op when both are dropped.
func (p *chunkOp) unref() {
	if p.refsDropped.Add(1) == 2 {
		p.refsDropped.Store(0)
		p.free()
	}
}

// checksum computes the checksum of each block of a write, over the bytes that lie within the span.
func (p *chunkOp) checksum() {
	mem := p.Buf.Bytes()
	from := p.span.from % placement.BlockSize
	left := p.span.bytes()
	for i := 0; left > 0; i++ {
		at := i * placement.BlockSize
		n := min(left, placement.BlockSize-from)
		p.Sum[i] = wire.Sum(mem[at+from : at+from+n])
		left -= n
		from = 0
	}
}

// outcome converts a final status to the command's error.
func (p *chunkOp) outcome() error {
	switch p.Status {
	case wire.OK, wire.Miscompare:
		return nil
	case wire.NoSpace:
		return syscall.ENOSPC
	case wire.Medium:
		return p.mediumError()
	case wire.Canceled:
		return ErrBusy
	}
	return &unreachableError{statusError(p.Status)}
}

// missingError returns the error for an op whose only copy is on a brick that is not open.
func (p *chunkOp) missingError() error {
	from := p.From / placement.BlockSize * placement.BlockSize
	return &MediumError{Off: uint64(p.span.chunk)*placement.ChunkSize + uint64(from), N: uint64(p.To - from), Offline: true}
}

// mediumError returns an error that describes the first run of unreadable blocks.
func (p *chunkOp) mediumError() error {
	bad := uint16(p.Bad)
	if bad == 0 {
		return &unreachableError{statusError(wire.Medium)}
	}
	first := bits.TrailingZeros16(bad)
	count := bits.TrailingZeros16(^(bad >> first))
	return &MediumError{
		Off:   uint64(p.span.chunk)*placement.ChunkSize + uint64(first)*placement.BlockSize,
		N:     uint64(count) * placement.BlockSize,
		Final: p.Cause == replica.Declared,
		Drive: p.Cause == replica.DriveError,
	}
}
