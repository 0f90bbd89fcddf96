package replica

import (
	"math"
	"slices"
	"syscall"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/share"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// backfill copies this member's missing blocks from the other members in the background (R9), within limits
// on chunks in flight and bytes per second. It works in passes, each of which requests every missing block
// once. It proposes Filled when no block is missing, or when no member has any of the blocks that are still
// missing.
//
// The links of a brick copy in step: the one with the lowest address goes next (see turn). Drives therefore read and
// write in the order of the addresses, and a rebuilt brick is as fast to read as one that a host has filled sequentially.
//
// A member can have missing blocks even if the cluster state does not list it as filling. That happens when
// the link opens and this member lacks records that the other members have forgotten. They then send it a
// list of blocks to copy instead (R10, R11).
type backfill struct {
	l             *linkMember
	pass          *missingPass             // nil between passes
	list          []brick.Mark             // listed in this pass, and not requested yet
	requested     map[placement.Key]uint64 // the tag of the latest fetch in flight for each chunk, unless the chunk has been marked since
	inFlight      int
	listing       bool
	queued        bool   // waiting in the brick's copy queue
	sleeping      bool   // a timer will call wake
	full          bool   // the brick has no space for the copies
	copied        uint64 // blocks copied since the last rejoin
	left          uint64 // blocks left to copy, as of the last listing; notListed before the first
	moves         uint64 // number of moves (records of a merge) that this member has committed
	rate          rateMeter
	unanswered    int           // number of chunks in this pass for which some member did not answer
	absent        uint64        // number of blocks in this pass that no member in sync has
	lastAbsent    uint64        // value of absent in the previous pass
	lastAbsentVer uint64        // link version of the previous pass
	backoff       time.Duration // delay after a pass that copied nothing
	pausedUntil   time.Duration // no fetch is sent before this time
	driveFailed   bool          // a read error is the reason why some blocks of this pass are absent
	outage        times.Outage  // of the passes under the link version lastAbsentVer

	lastFill uint64 // the LSN for which awaitsCheckpoint waits; 0 if it does not

	syncPoints  []placement.Bucket // durable sync points not yet reported to the state machine
	reportTimer bool               // a timer will call reportSyncPoints again
}

const (
	backfillBatch = 256 // marks listed at a time
	backfillRetry = 500 * time.Millisecond
	backfillIdle  = 30 * time.Second // maximum delay between two passes that copy nothing
	// backfillLostAfter is the value of backfill.backoff at which unavailable blocks are considered lost. The
	// backoff doubles after each pass, so by then all members have been reporting for about backfillLostAfter that
	// they have no good copy. Read errors must last much longer (times.Outage), because a copy that is only briefly
	// unreadable may be removed as soon as this member proposes Filled.
	backfillLostAfter = 16 * backfillRetry
)

// notListed is the value of backfill.left before the first listing of the missing blocks. Until then, only
// the brick's count of missing blocks is known.
const notListed = ^uint64(0)

func (p *backfill) init(l *linkMember) {
	p.l, p.left, p.requested = l, notListed, map[placement.Key]uint64{}
}

// allowed reports whether the member may copy blocks. The mutex is held.
func (p *backfill) allowed() bool {
	return !p.l.closed && (p.l.m.State() == link.Open || p.l.copiesEarly())
}

// noteMissing is called when blocks become missing. Their fetches in flight may bring outdated data. The mutex is held.
func (p *backfill) noteMissing(marks []brick.Mark) {
	p.left, p.lastFill = notListed, 0
	for _, m := range marks {
		delete(p.requested, m.Key)
	}
}

// wake starts or continues copying if blocks are missing. The mutex is held.
func (p *backfill) wake() {
	l := p.l
	if !p.allowed() || !l.filling.Has(l.self) && l.store.MissingCount(l.id) == 0 {
		p.list, p.pass, p.full, p.left = nil, nil, false, notListed
		return
	}
	if now := l.s.now(); now < p.pausedUntil && !p.sleeping {
		p.sleep(min(backfillRetry, p.pausedUntil-now))
	}
	for !p.sleeping && !p.queued {
		if len(p.list) == 0 {
			p.listMissing()
			return
		}
		sources := l.sources()
		if sources == 0 {
			if l.m.Config().InSync.Len() == 1 {
				p.proposeDespiteLoss()
			}
			return // wake is called again when a peer connects
		}
		if !l.store.copyIn.room(p.limit(), p.turn(), p.slotFree) {
			p.queued = true
			p.passTurn()
			return
		}
		p.copyRun(sources)
	}
}

// turn returns the link's position in the brick's copy queue. Links with fewer complete copies come first, so a rebuild does
// not wait for a rebalance. A link without space comes last. Its passes begin at the lowest address again and again, and
// would otherwise keep the other links from copying. The mutex is held.
func (p *backfill) turn() turn {
	if p.full {
		return turn{math.MaxUint64}
	}
	at, complete := turnOf(p.list[0]), p.l.m.Config().InSync.Without(p.l.self)&^p.l.filling
	return turn{uint64(complete.Len()), at[0], at[1]}
}

// limit returns the number of chunks that may be copied to the brick concurrently.
func (p *backfill) limit() int {
	return p.l.store.copyWindow.size(p.l.s.now(), p.l.s.c.Times.Current())
}

// copyClass returns the urgency of the link's copying. The mutex is held.
func (l *linkMember) copyClass() share.Class {
	if g := l.s.view.Load().gmaps[l.id.GMap]; g != nil && (l.m.Config().InSync&^l.filling).Len() < g.Copies {
		return share.Repair
	}
	return share.Routine
}

// copyRun requests the first run of the list, or a part of it if the rate limit or a narrow window requires that. The mutex is held.
func (p *backfill) copyRun(sources placement.Members) {
	l, run := p.l, leadingRun(p.list)
	n := min(run, l.s.fill.burstChunks(), p.limit())
	if wait := l.s.fill.take(l.s.now(), n*chunkBytes(p.list[0].Mask)); wait > 0 {
		p.sleep(min(wait, backfillRetry)) // wake early, because the rate may be changed
		return
	}
	for i, m := range p.list[:n] {
		p.copyChunk(m, &fetch{ahead: n - 1 - i, row: run - 1 - i}, sources, sources|l.m.Config().InSync.Without(l.self) == sources)
	}
	p.list = p.list[n:]
}

// slotFree is called when another chunk may be copied to the brick.
func (p *backfill) slotFree() {
	l := p.l
	l.runLocked(func() {
		p.queued = false
		p.wake()
		p.passTurn()
	})
}

// passTurn wakes the next link if a slot is free. The mutex is held.
func (p *backfill) passTurn() {
	p.l.afterUnlock = append(p.l.afterUnlock, func() { p.l.store.copyIn.next(p.limit()) })
}

// begin and end count the chunks in flight. The mutex is held.
func (p *backfill) begin() {
	p.inFlight++
	p.l.store.copyIn.enter()
}

func (p *backfill) end() {
	p.inFlight--
	p.l.store.copyIn.leave()
	p.passTurn()
}

// listMissing lists the next batch of missing blocks, or ends the pass.
func (p *backfill) listMissing() {
	l, pass, first := p.l, p.pass, p.pass == nil
	over := !first && !p.listing && len(pass.heads) == 0
	switch {
	case p.listing || (first || over) && p.inFlight > 0:
		return // passes do not overlap
	case over:
		p.pass = nil
		p.endPass()
		return
	case first:
		pass = new(missingPass)
	}
	p.listing = true
	ver := l.ver
	l.worker.add(func() {
		list, err := pass.list(l.store, l.id)
		stored := uint64(max(0, l.store.MissingCount(l.id)))
		l.lock()
		p.listing, p.list, p.pass = false, nil, nil
		if err == nil && ver == l.ver {
			p.list = list
			p.countLeft(first, stored)
		}
		switch {
		case ver != l.ver: // a sync point may have made more blocks missing
			p.wake()
		case err != nil:
			p.sleep(backfillRetry)
		case len(list) > 0:
			p.pass = pass
			p.wake()
		default: // only the first listing of a pass can be empty
			p.allCopied()
		}
		l.unlockAndRun()
	})
}

// countLeft updates the number of blocks left to copy. p.list holds a new listing, which may be the first of its
// pass. The argument "stored" is the brick's count of missing blocks. That count can be too high,
// because it includes a copied block until the block is destaged. Therefore, if one listing contains all missing
// blocks, countLeft counts the blocks in the listing instead. The mutex is held.
func (p *backfill) countLeft(first bool, stored uint64) {
	listed := uint64(0)
	for _, m := range p.list {
		listed += uint64(m.Mask.Len())
	}
	switch {
	case !first: // blocks copied since the first listing are already subtracted
		p.left = max(p.left, listed)
	case len(p.list) < backfillBatch:
		p.left = listed
	default:
		p.left = max(stored, listed)
	}
}

// endPass finishes a pass over all missing blocks. The next pass requests the remaining blocks again. If all
// members have reported that they lack these blocks, the delay before the next pass doubles each time. The
// mutex is held.
func (p *backfill) endPass() {
	if p.lastAbsentVer != p.l.ver {
		p.outage = times.Outage{}
	}
	passing := p.driveFailed
	if p.unanswered == 0 {
		passing = p.outage.Passing(p.driveFailed, p.l.s.now(), p.l.s.c.Times.Current())
	}
	if p.driveFailed = false; passing {
		p.absent = 0
	}
	p.lastAbsent, p.lastAbsentVer = p.absent, p.l.ver
	switch {
	case p.unanswered > 0:
		p.backoff = backfillRetry
	case passing:
		p.backoff = min(backfillLostAfter, max(backfillRetry, 2*p.backoff))
	case p.absent > 0:
		p.l.suspicions.add(p.l, placement.Key{})
		p.backoff = min(backfillIdle, max(backfillRetry, 2*p.backoff))
	default:
		p.backoff = 0
	}
	if p.unanswered == 0 && p.absent > 0 && p.backoff >= backfillLostAfter {
		p.proposeDespiteLoss()
	}
	if p.unanswered, p.absent = 0, 0; p.backoff > 0 {
		p.pausedUntil = p.l.s.now() + p.backoff
	}
	p.wake()
}

// proposeDespiteLoss proposes Filled although blocks are still missing. Otherwise this member would stay
// incomplete forever, and no other member could be removed from the link. The caller must have asked all
// other members in sync for the blocks. proposeDespiteLoss does nothing if a member out of sync may still
// return with them.
//
// The blocks stay missing. A read of them returns a medium error, and backfill keeps requesting them
// periodically. The mutex is held.
func (p *backfill) proposeDespiteLoss() {
	if p.l.awaited() == 0 {
		p.l.suspicions.add(p.l, placement.Key{})
		p.proposeFilled(true)
	}
}

// resetBackoff ends the backoff because there is a new member to ask. The mutex is held.
func (p *backfill) resetBackoff() { p.backoff, p.pausedUntil = 0, 0 }

// unrecoverable returns how many of this member's missing blocks exist on no other member. The mutex is held.
func (p *backfill) unrecoverable(missing uint64) uint64 {
	l := p.l
	switch {
	case l.m.State() != link.Open || l.awaited() != 0:
		return 0
	case l.m.Config().InSync.Len() == 1:
		return missing
	case p.lastAbsentVer == l.ver:
		return min(p.lastAbsent, missing)
	}
	return 0
}

// allCopied proposes Filled, and repeats the proposal until the cluster state reflects it.
func (p *backfill) allCopied() {
	p.left = 0
	p.l.dropOpeningList()
	if p.proposeFilled(false) {
		p.sleep(backfillRetry)
	}
}

// awaitsCheckpoint reports whether this member is about to have the only copy, and would lose some of the copied blocks with
// a journal on another device. Their source must stay until then.
func (p *backfill) awaitsCheckpoint() bool {
	l := p.l
	if g := l.s.view.Load().gmaps[l.id.GMap]; g == nil || g.Scheme.Copies() > 1 || l.m.Config().InSync.Len() == 1 {
		return false
	}
	safe, last := l.store.Checkpoint()
	if p.lastFill == 0 {
		p.lastFill = last
	}
	return safe < p.lastFill
}

// proposeFilled proposes Filled if the cluster state lists this member as filling, and reports whether it
// does. The caller must then try again later. The argument lost means that some blocks are still missing.
func (p *backfill) proposeFilled(lost bool) bool {
	l := p.l
	if !l.filling.Has(l.self) {
		return false
	}
	if p.awaitsCheckpoint() {
		return true
	}
	prop := Proposal{Kind: Filled, Link: l.id, Member: l.self, By: l.self, Ver: l.ver, Lost: lost && change.VerifiedCopies.In(l.s.view.Load().release)}
	l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(prop) })
	return true
}

func (p *backfill) sleep(d time.Duration) {
	if p.sleeping {
		return
	}
	p.sleeping = true
	l := p.l
	l.s.c.Clock.AfterFunc(d, func() {
		l.lock()
		p.sleeping = false
		if !l.s.closed.Load() {
			p.wake()
		}
		l.unlockAndRun()
	})
}

// copyChunk copies the missing blocks of one chunk. It asks the sources in turn for the blocks that are still
// missing; allAnswered is true if no source has failed to answer so far. Only the hints of f are set. The mutex is held.
func (p *backfill) copyChunk(m brick.Mark, f *fetch, sources placement.Members, allAnswered bool) {
	p.begin()
	l := p.l
	head := l.m.Config().Head
	from := sources.First()
	if sources.Has(head) {
		from = head // the head is the least likely to be missing the blocks too
	}
	ver, moves := l.ver, p.moves
	f.l, f.to, f.key, f.mask, f.raw, f.began = l, from, m.Key, m.Mask, true, l.s.now()
	f.done = l.store.arrivals.expect(l.store.Share(), l.copyClass(), func(f *fetch) {
		p.receive(m, f, ver, moves, sources.Without(from), allAnswered && f.status == wire.OK)
	})
	l.sendFetch(f)
	p.requested[m.Key] = f.tag
}

// receive appends the blocks that a source has sent and asks the remaining sources for the rest. It ignores
// the reply if the link's version has changed since the request, or if this member has received a move or a mark
// for the chunk since then. The blocks may have become missing again, and the reply would then hold outdated data.
func (p *backfill) receive(m brick.Mark, f *fetch, ver, moves uint64, left placement.Members, allAnswered bool) {
	l := p.l
	l.lock()
	defer l.unlockAndRun()
	p.end()
	if f.status != wire.OK && l.s.now() >= f.until {
		p.measure(f)
	}
	current := p.requested[m.Key] == f.tag
	if current {
		delete(p.requested, m.Key)
	}
	current = current && ver == l.ver && p.allowed() && moves == p.moves && !slices.ContainsFunc(l.tasks, (*task).isMove)
	switch {
	case current && f.status == wire.OK:
		present := f.data | f.zeros | f.seals.Mask
		if m.Mask&^f.bad != 0 {
			p.backoff = 0
		}
		p.fill(m, brick.Write, f.data, f)
		p.fill(m, brick.Zero, f.zeros, f)
		p.fill(m, brick.Seal, f.seals.Mask, f)
		p.fill(m, brick.Absent, m.Mask&^present&^f.bad, f)
		m.Mask = f.bad
		switch {
		case m.Mask == 0:
		case left != 0:
			p.copyChunk(m, &fetch{driveFailed: f.driveFailed}, left, allAnswered)
		default:
			if allAnswered {
				p.absent += uint64(m.Mask.Len())
				p.driveFailed = p.driveFailed || f.driveFailed
			} else {
				p.unanswered++
			}
		}
	case current && f.status != wire.NotReady && left != 0:
		p.copyChunk(m, &fetch{}, left, allAnswered)
	default:
		p.unanswered++
	}
	p.wake()
}

// measure adapts the brick's window to the time that a chunk has taken.
func (p *backfill) measure(f *fetch) {
	l, now := p.l, p.l.s.now()
	l.store.copyWindow.adapt(now, l.node(f.to), f.trip, now-f.began >= l.s.c.Times.Current().Command/3)
}

// fill appends blocks of one kind. The mutex is held.
func (p *backfill) fill(m brick.Mark, kind brick.Kind, mask placement.Mask, f *fetch) {
	if mask == 0 {
		return
	}
	l := p.l
	r := &brick.Record{Kind: kind, Key: m.Key, Mask: mask, Link: l.id, Bucket: m.Bucket}
	if kind == brick.Write {
		r.Buf = f.refs.Join(l.s.c.Pool, 0, mask.Len()*placement.BlockSize)
		r.Sum, r.Ahead = f.sum, f.row
	} else if kind == brick.Seal {
		r.Seals = new(f.seals)
	}
	p.begin()
	r.Done = func(_ *brick.Record, err error) {
		if r.Buf != nil {
			r.Buf.Release()
			l.store.Share().Leave(1)
		}
		p.measure(f)
		l.runLocked(func() {
			p.end()
			if err == nil {
				p.full = false
				p.lastFill = 0 // an earlier checkpoint would not cover these blocks
				p.copied += uint64(mask.Len())
				p.left -= min(p.left, uint64(mask.Len()))
				p.rate.add(l.s.now(), uint64(mask.Len())*placement.BlockSize)
			}
			p.wake()
		})
	}
	err := error(syscall.ENOSPC)
	if kind != brick.Write || !l.leavesSpaceToHosts() {
		err = l.store.AppendFill(r)
	}
	f.writing = f.writing || kind == brick.Write && err == nil
	if err != nil {
		p.end()
		p.unanswered++
		p.full = err == syscall.ENOSPC
		if r.Buf != nil {
			r.Buf.Release()
		}
	}
}
