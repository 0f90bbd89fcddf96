package replica

import (
	"syscall"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// backfill copies the blocks that are missing here from the other members, in the background (R9).
// It has a limit in flight and in bytes per second. When no block is missing any more, or only
// blocks that no member has, it proposes that this member is filled.
//
// Blocks may be missing without the cluster state knowing it: those of records that were lost here,
// and that the other members have forgotten when the link opens (R10, R11).
type backfill struct {
	l             *linkMember
	next          brick.Mark // the next listing starts after this mark
	list          []brick.Mark
	inFlight      int
	listing       bool
	queued        bool          // waiting in the node's copy queue
	since         time.Duration // start time; links are copied oldest first, so that later links can rejoin meanwhile
	sleeping      bool          // a timer will wake it
	full          bool          // there is no space for it
	copied        uint64        // blocks, since the last rejoin
	left          uint64        // blocks to copy, as of the last list; notListed before the first
	rate          rateMeter
	unanswered    int           // marks in this pass for which some member did not answer
	absent        uint64        // blocks in this pass that no member in sync has
	lastAbsent    uint64        // absent, for the previous pass
	lastAbsentVer uint64        // link version of the previous pass
	backoff       time.Duration // how long to wait if a pass brings nothing
	pausedUntil   time.Duration // no fetch is sent before this time

	syncPoints  []placement.Bucket // durable sync points not yet reported to the machine
	reportTimer bool               // a timer will try again
}

const (
	backfillWindow = 8   // chunks in flight
	backfillBatch  = 256 // marks listed at a time
	backfillRetry  = 500 * time.Millisecond
	backfillIdle   = 30 * time.Second // at most between two passes that bring nothing
	// backfillSure is the backoff at which unavailable blocks are considered lost: by then all members have
	// reported them absent for about that long. Giving up sooner is unsafe, because a briefly unreachable
	// drive also fails its reads, and this member may be about to replace it.
	backfillSure = 16 * backfillRetry
)

// notListed means that no listing has been made, so only the brick's count is known.
const notListed = ^uint64(0)

func (p *backfill) init(l *linkMember) { p.l, p.left = l, notListed }

// wake continues with the copying, if there is any to do. The mutex is held.
func (p *backfill) wake() {
	l := p.l
	if l.closed || l.m.State() != link.Open || !l.filling.Has(l.self) && l.store.MissingCount(l.id) == 0 {
		p.list, p.next, p.full, p.since, p.left = nil, brick.Mark{}, false, 0, notListed
		return
	}
	if p.since == 0 {
		p.since = l.s.now()
	}
	if now := l.s.now(); now < p.pausedUntil && !p.sleeping {
		p.sleep(min(backfillRetry, p.pausedUntil-now))
	}
	for p.inFlight < backfillWindow && !p.sleeping && !p.queued {
		if len(p.list) == 0 {
			p.listMissing()
			return
		}
		sources := l.sources()
		if sources == 0 {
			if l.m.Config().InSync.Len() == 1 {
				p.proposeDespiteLoss()
			}
			return // a peer that comes up wakes it
		}
		if !l.s.copyIn.room(l.s.copyLimit(), p.since, p.slotFree) {
			p.queued = true
			l.afterUnlock = append(l.afterUnlock, l.s.copyIn.next(l.s.copyLimit())...)
			return
		}
		if wait := l.s.fill.take(l.s.now(), chunkBytes(p.list[0].Mask)); wait > 0 {
			p.sleep(min(wait, backfillRetry)) // the rate may be changed
			return
		}
		m := p.list[0]
		p.list = p.list[1:]
		p.copyChunk(m, sources, sources|l.m.Config().InSync.Without(l.self) == sources)
	}
}

// slotFree is called when another chunk may be copied to this node.
func (p *backfill) slotFree() {
	l := p.l
	l.runLocked(func() {
		p.queued = false
		p.wake()
		l.afterUnlock = append(l.afterUnlock, l.s.copyIn.next(l.s.copyLimit())...)
	})
}

// begin and end count the chunks in flight. The mutex is held.
func (p *backfill) begin() {
	p.inFlight++
	p.l.s.copyIn.enter()
}

func (p *backfill) end() {
	p.inFlight--
	s := p.l.s
	p.l.afterUnlock = append(p.l.afterUnlock, s.copyIn.leave(s.copyLimit())...)
}

// listMissing lists the next missing blocks.
func (p *backfill) listMissing() {
	if p.listing || p.inFlight > 0 {
		return // list again when the previous batch is finished
	}
	p.listing = true
	l, from := p.l, p.next
	l.afterUnlock = append(l.afterUnlock, func() {
		list, err := l.store.Missing(l.id, from, make([]brick.Mark, 0, backfillBatch))
		stored := uint64(max(0, l.store.MissingCount(l.id)))
		l.lock()
		p.listing, p.list = false, list
		if err == nil {
			p.countLeft(from, stored)
		}
		switch {
		case err != nil:
			p.sleep(backfillRetry)
		case len(list) > 0:
			p.next = list[len(list)-1]
			p.wake()
		case from != (brick.Mark{}): // once more from the beginning
			p.next = brick.Mark{}
			p.endPass()
		default:
			p.allCopied()
		}
		l.unlockAndRun()
	})
}

// countLeft finds out how much is left from a list that begins behind from. The store counts
// blocks as missing until their copies are in its map, some time after they are there. A list
// that has all missing blocks is exact. The mutex is held.
func (p *backfill) countLeft(from brick.Mark, stored uint64) {
	listed := uint64(0)
	for _, m := range p.list {
		listed += uint64(blocks(m.Mask))
	}
	switch {
	case from != (brick.Mark{}): // what was copied since the first list is subtracted already
		p.left = max(p.left, listed)
	case len(p.list) < backfillBatch:
		p.left = listed
	default:
		p.left = max(stored, listed)
	}
}

// endPass ends a pass over all missing blocks. The blocks that no member could give are asked for
// again, ever less often if all members have said that they do not have them. The mutex is held.
func (p *backfill) endPass() {
	p.lastAbsent, p.lastAbsentVer = p.absent, p.l.ver
	switch {
	case p.unanswered > 0:
		p.backoff = backfillRetry
	case p.absent > 0:
		p.backoff = min(backfillIdle, max(backfillRetry, 2*p.backoff))
	default:
		p.backoff = 0
	}
	if p.unanswered == 0 && p.absent > 0 && p.backoff >= backfillSure {
		p.proposeDespiteLoss()
	}
	if p.unanswered, p.absent = 0, 0; p.backoff > 0 {
		p.pausedUntil = p.l.s.now() + p.backoff
	}
	p.wake()
}

// proposeDespiteLoss proposes Filled although blocks are missing, if no member can supply them: all other
// members in sync (if any) have been asked, one of them is complete, and no absent member may have the
// blocks. The blocks stay missing, read as medium errors, and are requested again periodically. Waiting for
// them would block the removal of members forever. The mutex is held.
func (p *backfill) proposeDespiteLoss() {
	l := p.l
	others := l.m.Config().InSync.Without(l.self)
	if l.awaited() == 0 && (others == 0 || others&^l.filling != 0) {
		p.proposeFilled()
	}
}

// resetBackoff requests the missing blocks again soon, because there is a new member to ask. The mutex is
// held.
func (p *backfill) resetBackoff() { p.backoff, p.pausedUntil = 0, 0 }

// unrecoverable returns how many of the blocks that are missing here no member has any more. The
// mutex is held.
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

// allCopied proposes that this member is filled, again and again until that is agreed.
func (p *backfill) allCopied() {
	p.left = 0
	if p.proposeFilled() {
		p.sleep(backfillRetry)
	}
}

// proposeFilled proposes that this member is filled, if that is not agreed yet.
func (p *backfill) proposeFilled() bool {
	l := p.l
	if !l.filling.Has(l.self) {
		return false
	}
	prop := Proposal{Kind: Filled, Link: l.id, Member: l.self, By: l.self, Ver: l.ver}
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

// copyChunk copies the missing blocks of one chunk. It asks one source after another for what is
// still missing; heard says whether all sources before have answered. The mutex is held.
func (p *backfill) copyChunk(m brick.Mark, sources placement.Members, heard bool) {
	p.begin()
	l := p.l
	head := l.m.Config().Head
	from := sources.First()
	if sources.Has(head) {
		from = head // no other member is less likely to miss it, too
	}
	ver := l.ver
	done := func(f *fetch) { p.receive(m, f, ver, sources.Without(from), heard && f.status == wire.OK) }
	l.sendFetch(&fetch{l: l, to: from, key: m.Key, mask: m.Mask, raw: true, done: done})
}

// receive appends the blocks that a source has sent, and asks the sources that are left for the
// rest. The answer counts only under the version of its question, since a later sync point may have
// made the blocks missing again.
func (p *backfill) receive(m brick.Mark, f *fetch, ver uint64, left placement.Members, heard bool) {
	l := p.l
	l.lock()
	defer l.unlockAndRun()
	p.end()
	current := ver == l.ver && l.m.State() == link.Open && !l.closed
	switch {
	case current && f.status == wire.OK:
		there := f.data | f.zeros | f.seals.Mask
		if m.Mask&^f.bad != 0 {
			p.backoff = 0
		}
		p.fill(m, brick.Write, f.data, f)
		p.fill(m, brick.Zero, f.zeros, f)
		p.fill(m, brick.Seal, f.seals.Mask, f)
		p.fill(m, brick.Absent, m.Mask&^there&^f.bad, f)
		m.Mask = f.bad
		switch {
		case m.Mask == 0:
		case left != 0:
			p.copyChunk(m, left, heard)
		default:
			if heard {
				p.absent += uint64(blocks(m.Mask))
			} else {
				p.unanswered++
			}
		}
	case current && f.status != wire.NotReady && left != 0:
		p.copyChunk(m, left, heard)
	default:
		p.unanswered++
	}
	p.wake()
}

// fill appends blocks of one kind. The mutex is held.
func (p *backfill) fill(m brick.Mark, kind brick.Kind, mask placement.Mask, f *fetch) {
	if mask == 0 {
		return
	}
	l := p.l
	r := &brick.Record{Kind: kind, Key: m.Key, Mask: mask, Link: l.id, Bucket: m.Bucket}
	if kind == brick.Write {
		r.Buf = f.refs.Join(l.s.c.Pool, 0, blocks(mask)*placement.BlockSize)
		r.Sum = f.sum
	} else if kind == brick.Seal {
		r.Seals = new(f.seals)
	}
	p.begin()
	r.Done = func(_ *brick.Record, err error) {
		if r.Buf != nil {
			r.Buf.Release()
		}
		l.runLocked(func() {
			p.end()
			if err == nil {
				p.full = false
				p.copied += uint64(blocks(mask))
				p.left -= min(p.left, uint64(blocks(mask)))
				p.rate.add(l.s.now(), uint64(blocks(mask))*placement.BlockSize)
			}
			p.wake()
		})
	}
	err := error(syscall.ENOSPC)
	if kind != brick.Write || !l.leavesSpaceToHosts() {
		err = l.store.AppendFill(r)
	}
	if err != nil {
		p.end()
		p.unanswered++
		p.full = err == syscall.ENOSPC
		if r.Buf != nil {
			r.Buf.Release()
		}
	}
}
