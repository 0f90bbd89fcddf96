package replica

import (
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/link"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// fetch is a request for blocks from another member.
type fetch struct {
	l     *linkMember
	to    placement.Member
	tag   uint64
	key   placement.Key
	mask  placement.Mask
	raw   bool            // read only the key's epoch, not its ancestors
	floor placement.Epoch // oldest epoch to read; 0 means the whole lineage
	child placement.Epoch // with raw: read this epoch first, because the member may have missed a move from it
	until time.Duration
	done  func(*fetch)

	// These fields are used only by backfill.
	ahead   int           // number of fetches that follow at once, and that the source should read together with this one
	row     int           // see brick.Record.Ahead
	began   time.Duration // time of the request
	trip    time.Duration // the part of the time until the reply that the source did not spend on it
	writing bool          // the brick has accepted the data

	// The remaining fields hold the reply. If a requested block is in none of the sets data, zeros, seals and
	// bad, it was never written.
	status wire.Status
	data   placement.Mask
	zeros  placement.Mask
	bad    placement.Mask
	seals  placement.Seals
	sum    [placement.BlocksPerChunk]uint32
	refs   cache.Refs // contents of the blocks in the set "data", in order

	driveFailed bool // a read error, which may pass, is the reason for some bad blocks; backfill keeps it for the next source
}

// codeRaw in the Code of a Fetch message stands for fetch.raw. The VVer field of that message carries
// fetch.child if it is set, and otherwise fetch.floor. The Code also holds fetch.ahead (see AheadCode).
const codeRaw = 1

// fetch asks a member for blocks. f.done is called once, without the mutex, and f.refs is released when it
// returns.
func (l *linkMember) fetch(f *fetch) {
	f.l = l
	l.lock()
	l.sendFetch(f)
	l.unlockAndRun()
}

// sendFetch sends the request. The mutex is held.
func (l *linkMember) sendFetch(f *fetch) {
	l.tag++
	f.tag, f.until = l.tag, l.s.now()+l.s.c.Times.Current().Admission
	if f.raw { // it waits for its turn at the source's drive
		f.until = l.s.now() + l.s.c.Times.Current().Command
	}
	l.fetches = append(l.fetches, f)
	if l.closed {
		l.endFetch(f, wire.NoLease)
		return
	}
	m := &l.msg
	*m = wire.Message{Kind: wire.Fetch, Link: l.id, Ver: l.ver, VVer: uint64(f.floor), Key: f.key, Mask: f.mask, Index: f.tag, Data: m.Data[:0]}
	if f.raw {
		m.Code, m.VVer = codeRaw|AheadCode(f.ahead), uint64(f.child)
	}
	if !l.sendTo(f.to, m) {
		l.endFetch(f, wire.NoLease)
		return
	}
	l.armWaitTimer()
}

// endFetch completes a request with status st. The mutex is held.
func (l *linkMember) endFetch(f *fetch, st wire.Status) {
	for i, x := range l.fetches {
		if x == f {
			l.fetches = append(l.fetches[:i], l.fetches[i+1:]...)
			f.status = st
			l.afterUnlock = append(l.afterUnlock, func() {
				f.done(f)
				f.refs.Release()
			})
			return
		}
	}
}

// endFetches fails the requests for which the function "over" returns true. The mutex is held.
func (l *linkMember) endFetches(over func(*fetch) bool) {
	for i := 0; i < len(l.fetches); {
		if f := l.fetches[i]; over(f) {
			l.endFetch(f, wire.NoLease)
		} else {
			i++
		}
	}
}

func (l *linkMember) failFetches(m placement.Member) {
	l.endFetches(func(f *fetch) bool { return f.to == m })
}
func (l *linkMember) dropFetches() { l.endFetches(func(*fetch) bool { return true }) }

func (l *linkMember) expireFetches(now time.Duration) {
	l.endFetches(func(f *fetch) bool { return f.until <= now })
	if len(l.fetches) > 0 {
		l.armWaitTimer()
	}
}

// takeBlocks adds the blocks of the reply to got, or to seals if they are sealed, and returns the blocks that
// it added. Zeroed and unwritten blocks use the pool's zero buffer.
func (f *fetch) takeBlocks(got *shard.Blocks, seals *placement.Seals) placement.Mask {
	if f.status != wire.OK {
		return 0
	}
	got.Add(f.data, f.refs, f.sum[:])
	got.AddZeros(f.mask&^(f.bad|f.data|f.seals.Mask), f.l.s.c.Pool)
	for i := range f.seals.Mask.All() {
		seals.Set(i, f.seals.Seal[i], f.seals.Sum[i])
	}
	return f.mask &^ f.bad
}

func (l *linkMember) receiveFetched(from placement.Member, m *wire.Message) {
	if m.Mask|m.Zeros|m.Bad != 0 && m.Status == wire.OK && !m.Verify() || m.Mask != 0 && m.Flags&wire.FlagZero != 0 {
		l.s.damaged.Add(1)
		return // checksum mismatch; the request will time out
	}
	l.lock()
	for _, f := range l.fetches {
		if f.tag != m.Index || f.to != from || f.key != m.Key || m.Ver != l.ver || (m.Mask|m.Zeros|m.Bad)&^f.mask != 0 {
			continue
		}
		f.data, f.zeros, f.bad, f.sum = m.Mask, m.Zeros, m.Bad, m.Sum
		f.trip = max(l.s.now()-f.began-time.Duration(m.Load.Held)*time.Microsecond, 1)
		f.driveFailed = f.driveFailed || m.Code == wire.CodeDriveError
		if m.Seals != nil {
			f.seals = *m.Seals
			f.seals.Mask &= f.mask
		}
		for _, r := range m.Data {
			f.refs = append(f.refs, cache.Ref{Buf: r.Buf.Retain(), Off: r.Off, Len: r.Len})
		}
		l.endFetch(f, m.Status)
		break
	}
	l.unlockAndRun()
}

// fetchReply is the state of a reply to another member's fetch while the blocks are read.
type fetchReply struct {
	l  *linkMember
	to placement.Member
	m  wire.Message
	rd brick.ReadOp

	copies bool // the fetch is for a background copy or a repair, and reads a single epoch
	floor  placement.Epoch
	child  placement.Epoch
	asked  time.Duration // time at which the fetch arrived
}

// answerFetch handles another member's fetch. It refuses if a record for the blocks is in doubt here, because
// that record may already be committed, and the older data would then be outdated (R4). The blocks of a missed move
// cannot be outdated, so even a member that is out of sync supplies them.
func (l *linkMember) answerFetch(from placement.Member, m *wire.Message) {
	x := &fetchReply{l: l, to: from, copies: m.Code&codeRaw != 0, floor: placement.Epoch(m.VVer), asked: l.s.now()}
	x.m = wire.Message{Kind: wire.Fetched, Link: l.id, Ver: m.Ver, Key: m.Key, Index: m.Index}
	lineage, known := []placement.Epoch{m.Key.Node}, true
	if !x.copies {
		d := l.s.view.Load().disk(m.Key)
		if known = d != nil && !d.family.behind(); known {
			lineage = d.lineage
		}
		if i := slices.Index(lineage, x.floor); i >= 0 {
			lineage = lineage[:i+1]
		}
	} else if x.floor > m.Key.Node {
		x.child, x.floor, lineage = x.floor, 0, []placement.Epoch{x.floor, m.Key.Node}
	}
	l.lock()
	ok := known && m.Ver == l.ver && (l.m.State() == link.Open || x.child != 0) &&
		m.Key.Family != 0 && m.Key.Node != 0 && m.Key.Chunk <= maxChunk && m.Mask != 0
	l.unlockAndRun()
	if !ok || x.child == 0 && l.store.Conflict(m.Key.Family, lineage, m.Key.Chunk, m.Mask) {
		x.fail(wire.NotReady)
		l.fetchRun.add(l, nil, m)
		return
	}
	x.m.Mask = m.Mask
	x.rd.Family, x.rd.Lineage, x.rd.Chunk, x.rd.Raw, x.rd.Job = m.Key.Family, lineage, m.Key.Chunk, x.copies || x.floor != 0, x.copies
	x.rd.First = firstBlock(m.Mask)
	x.rd.Count = lastBlock(m.Mask) - x.rd.First + 1
	x.rd.Done = func(*brick.ReadOp) { x.read() }
	if x.copies {
		l.fetchRun.add(l, x, m)
		return
	}
	l.s.meter.begin()
	l.store.Read(&x.rd)
}

// fetchRun collects the fetches of a run, which arrive directly after each other. If the connection breaks within a
// run, its first fetches stay here until the link's next run, and have then usually expired.
type fetchRun []*fetchReply

// add adds the reply to m, which is nil if the fetch was refused. It starts the reads if m ends the run.
func (r *fetchRun) add(l *linkMember, x *fetchReply, m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if x != nil {
		*r = append(*r, x)
	}
	if run := *r; len(run) == RunChunks || len(run) > 0 && aheadOf(m.Code) == 0 {
		*r = nil
		class := l.copyClass()
		l.afterUnlock = append(l.afterUnlock, func() { l.store.Share().Enter(class, len(run), func(from, to int) { run[from:to].begin() }) })
	}
}

// begin starts the reads. It drops the fetches that their sender has given up, because a backlog of them would make all later ones
// expire too.
func (r fetchRun) begin() {
	l, s := r[0].l, r[0].l.s
	var ops []*brick.ReadOp
	for _, x := range r {
		if s.now()-x.asked > s.c.Times.Current().Command || s.closed.Load() {
			l.store.Share().Leave(1)
			continue
		}
		s.meter.begin()
		ops = append(ops, &x.rd)
	}
	if len(ops) == 1 {
		l.store.Read(ops[0])
	} else if len(ops) > 1 {
		l.store.ReadTogether(ops)
	}
}

func (x *fetchReply) fail(st wire.Status) {
	x.m.Status, x.m.Mask = st, 0
	x.send()
}

func (x *fetchReply) send() {
	x.l.s.meter.fill(&x.m.Load)
	x.m.Load.Held = uint32(min(x.l.s.now()-x.asked, time.Hour) / time.Microsecond)
	x.l.sendTo(x.to, &x.m)
}

// read sends the result of the brick's read.
func (x *fetchReply) read() {
	s := x.l.s
	s.meter.end()
	if x.copies {
		x.l.store.Share().Leave(1)
	}
	if x.floor != 0 && (x.floor != x.rd.Lineage[len(x.rd.Lineage)-1] || !s.reads(x.m.Key, x.floor)) ||
		x.child != 0 && !s.view.Load().merging(x.m.Key, x.child) {
		x.fail(wire.NotReady)
		x.rd.Bufs.Release()
		return
	}
	want := x.m.Mask
	x.m.Mask = 0
	lack, err := x.rd.Bad()
	if err != nil {
		x.fail(wire.Failed)
		return
	}
	if l, key := x.l, x.m.Key; lack&want != 0 && x.copies {
		l.runLocked(func() { l.suspicions.add(l, key) })
	}
	if lack&want != 0 && x.rd.DriveFailed() {
		x.m.Code = wire.CodeDriveError
	}
	lack |= x.rd.Missing
	x.m.Bad = lack & want
	if x.rd.Seals.Mask &= want; x.rd.Seals.Mask != 0 {
		x.m.Seals = &x.rd.Seals
		want &^= x.rd.Seals.Mask
	}
	i := x.rd.First
	for _, r := range x.rd.Bufs {
		for off := 0; off < r.Len; off += placement.BlockSize {
			bit := placement.Mask(1) << i
			i++
			switch {
			case want&bit == 0 || lack&bit != 0 || x.rd.Absent&bit != 0:
			case r.Buf.IsZero() || x.rd.Zero&bit != 0:
				x.m.Zeros |= bit
			default:
				x.m.Mask |= bit
				x.m.Data = append(x.m.Data, cache.Ref{Buf: r.Buf, Off: r.Off + off, Len: placement.BlockSize})
			}
		}
	}
	if x.m.Mask == 0 {
		x.m.Flags |= wire.FlagZero
	} else {
		x.m.SetSums()
	}
	x.send()
	x.rd.Bufs.Release()
}
