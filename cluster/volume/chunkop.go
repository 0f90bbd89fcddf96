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

// chunkOp is the part of a command that lies in one chunk. It is sent to the servers
// of the chunk's link until one has carried it out or the command's time is up. An op
// that writes holds a lock on its blocks from start to end, so that writes happen in
// the order in which this node got them, however often they are resent.
//
//	start -> locked -> sent <----> waiting      (redirect, link opening, peer down)
//	                    |  \         |
//	                    |   '--> cancelling     (command's age, R13)
//	                    v            v
//	                       ended
//
// At any time at most one attempt is under way, with one server. Ops are pooled, so
// their func values are made once.
type chunkOp struct {
	replica.Op
	v     *Volume
	owner opOwner
	span  span
	lock  blocklock.Lock
	held  bool // the lock

	// The coordinator's. Whoever removes the op from a list of the coordinator,
	// under the list's lock, owns the op.
	place      opPlace
	node       placement.NodeID // who has it, or had it last
	began      uint32           // coordinator's tick when it was admitted; 0: it never was
	tries      int
	inDoubt    bool // an earlier attempt may have taken effect
	wasInDoubt bool // inDoubt as it was before the last attempt
	cancelling bool
	anew       bool          // it is cancelled where it was sent, to be sent to where the disk is now
	orphan     bool          // its command has ended before it: see lapse.go
	cancelErr  error         // the command's error if the cancellation succeeds
	due        time.Duration // waiting: when to try again
	next, prev *chunkOp

	hedge         *hedge           // a read that two copies are asked for; nil: one is
	second        bool             // it is the later one of the two
	wide          bool             // a read: the head may fetch from other members what it lacks
	sent          time.Duration    // when a read's last attempt began; 0: not measured
	hint          placement.NodeID // where the last answer redirected to; 0: nowhere
	avoid         placement.NodeID // a read: the server that could not serve it the last time
	slot          int              // a read's place in its command
	attemptHalves atomic.Int32     // of a local attempt that are over: sendLocal and Done
	atReplica     bool             // this node's replica has the embedded Op
	refsDropped   atomic.Int32     // of a detached op: the command's and the replica's
}

// opPlace says in which list an op is.
type opPlace uint8

const (
	unlisted opPlace = iota // in none: whoever holds the pointer owns it
	inFlight
	waiting
)

// opOwner is the command that an op belongs to.
type opOwner interface {
	// opDone: the op has been carried out, or err says why not. The owner may use
	// and free the op again, unless it is detached: then a server still has it, and
	// it frees itself when that has ended.
	opDone(p *chunkOp, err error, detached bool)
}

var chunkOpPool sync.Pool

// newChunkOp returns an op for a span.
func (v *Volume) newChunkOp(owner opOwner, kind replica.OpKind, s span) *chunkOp {
	p, ok := chunkOpPool.Get().(*chunkOp)
	if !ok {
		p = new(chunkOp)
		p.lock.Granted = p.granted
		p.Done = func(*replica.Op) { p.replicaDone() }
	}
	p.v, p.owner, p.span = v, owner, s
	p.Kind, p.From, p.To = kind, uint32(s.from), uint32(s.to)
	return p
}

// free puts the op back into the pool.
func (p *chunkOp) free() {
	if p.Buf != nil {
		p.Buf.Release()
	}
	p.Bufs.Release()
	bufs := p.Bufs
	p.Result = replica.Result{Bufs: bufs}
	p.Buf, p.v, p.owner, p.next, p.prev = nil, nil, nil, nil, nil
	p.Again, p.Lazy, p.Local, p.Age = false, false, false, 0
	p.held, p.inDoubt, p.wasInDoubt, p.cancelling, p.anew, p.orphan, p.atReplica, p.place, p.cancelErr = false, false, false, false, false, false, false, unlisted, nil
	p.hedge, p.second, p.wide = nil, false, false
	p.node, p.hint, p.avoid, p.began, p.tries, p.due, p.sent = 0, 0, 0, 0, 0, 0, 0
	chunkOpPool.Put(p)
}

// writes reports whether the op changes anything.
func (p *chunkOp) writes() bool { return p.Kind != replica.Read }

// start begins an op that writes, after all earlier ones that it conflicts with.
func (p *chunkOp) start(st *volumeState, lazy bool) {
	p.prepare(st, lazy)
	p.held = true
	p.lock.Key.Chunk, p.lock.Mask = p.span.chunk, p.span.mask()
	if p.v.locks.Acquire(&p.lock) {
		p.v.c.send(p)
	}
}

// granted sends the op when its blocks are locked, unless that took too long: a late
// write could overwrite what the initiator has written meanwhile over another path
// (R13).
func (p *chunkOp) granted() {
	if c := p.v.c; !c.expire(p) {
		c.send(p)
	}
}

// startUnlocked begins an op that needs no lock, or whose owner holds it.
func (p *chunkOp) startUnlocked(st *volumeState, lazy bool) {
	p.prepare(st, lazy)
	p.v.c.send(p)
}

// prepare gives the op its identity and the volume's state at this moment. Its age
// counts from here. (An op that waits for a lock waits for one that is counted as
// under way, so ticks go on.)
func (p *chunkOp) prepare(st *volumeState, lazy bool) {
	p.began = p.v.c.tick.Load()
	p.VVer, p.Key, p.Lazy = st.vver, st.key(p.span.chunk), lazy
	p.ID = p.v.c.opID()
}

// refresh gives the op the volume's present state. It fails if the op may not be
// carried out under that state.
func (p *chunkOp) refresh(st *volumeState) error {
	if st.vver == p.VVer {
		return nil
	}
	if st.revoked > p.VVer { // somebody may have lost the right to this; the device server knows who
		return ErrBusy
	}
	end := p.span.offset() + uint64(p.span.bytes()-1)
	switch {
	case p.writes() && st.readOnly:
		return syscall.EROFS
	case p.pastEnd():
		if p.span.offset() < st.size { // the disk has grown: this is somebody's data now
			return ErrBusy
		}
	case end >= st.size:
		return syscall.EINVAL
	}
	p.VVer = st.vver
	switch key := st.key(p.span.chunk); {
	case key == p.Key:
	case p.inDoubt: // what it has done there is in the copy, and it must not be done twice
		p.cancelling, p.anew, p.hint = true, true, 0
	default:
		p.Key, p.hint = key, 0
	}
	return nil
}

// route returns the link to which the op belongs, by the family in which it was sent: the disk may
// have gone on in another one. If that family is no more, the route leads nowhere.
func (p *chunkOp) route() *route {
	if st := p.v.state.Load(); p.Key.Family == st.family {
		return st.linkOf(p.span.chunk)
	}
	if r := p.v.c.volumes.routesOf(p.Key.Family); r != nil {
		return r.linkOf(p.Key.Family, p.span.chunk)
	}
	return noRoute
}

// pastEnd reports whether the op is to trim what lies beyond the disk's end.
func (p *chunkOp) pastEnd() bool {
	z, ok := p.owner.(*longZero)
	return ok && z.pastEnd
}

// end tells the command that the op is over.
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

// detach tells the command that the op is over while this node's replica still has
// it. The op is freed when the replica has ended, too.
func (p *chunkOp) detach(err error) {
	if p.hedge != nil && !p.hedge.opEnded(p, err, true) {
		return
	}
	if p.orphan {
		p.resolved() // it is freed when the replica has ended
		return
	}
	p.unlock()
	p.owner.opDone(p, err, true)
	p.unref()
}

// resolved: the orphan's outcome is final or no longer matters.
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

// unref drops one of a detached op's two references, and frees it with the last.
func (p *chunkOp) unref() {
	if p.refsDropped.Add(1) == 2 {
		p.refsDropped.Store(0)
		p.free()
	}
}

// checksum computes the checksums of a write's blocks, each over the bytes that lie
// within the span.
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

// outcome turns a final status into the command's error.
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

// missingError says that all the op's blocks can't be read or written: the disk that they
// are on alone is not there.
func (p *chunkOp) missingError() error {
	from := p.From / placement.BlockSize * placement.BlockSize
	return &MediumError{Off: uint64(p.span.chunk)*placement.ChunkSize + uint64(from), N: uint64(p.To - from), Offline: true}
}

// mediumError names the first run of blocks that can't be read.
func (p *chunkOp) mediumError() error {
	bad := uint16(p.Bad)
	if bad == 0 {
		return &unreachableError{statusError(wire.Medium)}
	}
	first := bits.TrailingZeros16(bad)
	count := bits.TrailingZeros16(^(bad >> first))
	return &MediumError{
		Off: uint64(p.span.chunk)*placement.ChunkSize + uint64(first)*placement.BlockSize,
		N:   uint64(count) * placement.BlockSize,
	}
}
