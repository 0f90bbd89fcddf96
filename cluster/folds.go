package cluster

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// watchFolds gives the space of deleted snapshots back that others are still built upon
// (meta.Fold), one node at a time. As with schedules, one server does it for all. If two think so
// for a moment, they write the same.
func (n *Node) watchFolds() {
	if n.ctx.Err() != nil {
		return
	}
	n.tendSources()
	n.foldNext()
	n.env.Clock.AfterFunc(n.opt.Times.Lease, func() { n.run(n.watchFolds) })
}

// foldNext begins a fold if there is one to be done and none under way.
func (n *Node) foldNext() {
	s, now := n.State(), n.env.Clock.Now()
	if !n.isFirstUp(s) || !n.folding.CompareAndSwap(false, true) {
		return
	}
	n.foldNotes.prune(n, s)
	all := s.Families()
	next := slices.IndexFunc(all, func(f *meta.Family) bool { return f.ID > n.lastFold.Family })
	for _, f := range slices.Concat(all[max(next, 0):], all[:max(next, 0)]) { // each has its turn
		for _, x := range s.Folds(f) {
			if now < n.foldNotes[x].pausedUntil {
				continue
			}
			if s.FoldAwaitsSpace(x) {
				n.foldNotes.failed(n, x, syscall.ENOSPC)
				continue
			}
			if v, err := n.coord.Fold(s, x); err == nil {
				if n.lastFold.Fold != x {
					n.lastFold = fold{n: n, Fold: x, gmap: f.GMap, seals: s.GMap(f.GMap).Scheme.Seals()}
				}
				n.lastFold.v, n.lastFold.todo, n.lastFold.began = v, nil, now
				n.lastFold.findReader(s)
				n.lastFold.list()
				return
			}
		}
	}
	n.folding.Store(false)
}

// fold is one under way. It may be given up at any time, and go on or begin again later: until the
// end is agreed on, nobody sees what was written.
type fold struct {
	meta.Fold
	n     *Node
	v     *volume.Volume
	began time.Duration
	gmap  uint32
	seals bool // the scheme has parity

	// skipped is the error for which this pass could not move some blocks out of the child. The other blocks
	// still move and free their space, but the fold needs another pass.
	skipped error

	// reader is the disk that alone reads the node, if the children stay. As long as it is set, blocks
	// that are not covered move into the disk's own node, where chunks have most of their blocks.
	reader *volume.Volume

	at, next placement.Chunk // the chunks before at are done, and those from there to next listed
	todo     []blockRun      // of them
}

// findReader finds the disk into whose node blocks are to move.
func (x *fold) findReader(s *meta.State) {
	if x.reader = nil; !x.Stays || x.seals && s.FullHolder(x.AsDisk()) != nil { // sealed blocks would become copies
		return
	}
	if d := s.SoleReader(x.Fold); d != nil && !d.ReadOnly && !d.Replica {
		x.reader, _ = x.n.coord.Volume(s, d.ID)
	}
}

// list asks for more chunks that the child has, or that are covered if the children stay. When there
// are none, the fold is at its end.
func (x *fold) list() {
	since := x.Into
	if x.reader != nil {
		since = 0
	}
	changed := x.v.ChangedAsync
	if x.Itself() {
		changed = x.ending
	}
	changed(since, x.at, func(found []replica.MappedChunk, next placement.Chunk, err error) {
		if err != nil {
			x.fail(err)
			return
		}
		for _, c := range found {
			x.todo = append(x.todo, runsOf(c, x.v.Size())...)
		}
		x.next = next
		switch end := len(x.todo) == 0 && next <= x.at; {
		case end && x.reader != nil:
			x.reader, x.at = nil, 0
			x.list()
			return
		case end && x.Stays:
			x.pause()
			return
		case end && x.skipped != nil:
			err, x.skipped, x.at = x.skipped, nil, 0
			x.fail(err)
			return
		case end:
			x.n.ProposeAsync(meta.Command(&metapb.FoldNode{Family: uint32(x.Family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round}), x.agreed)
			return
		}
		x.work()
	})
}

// ending lists the chunks of the references that end, as ChangedAsync would.
func (x *fold) ending(_ placement.Epoch, from placement.Chunk, done func([]replica.MappedChunk, placement.Chunk, error)) {
	s := x.n.State()
	if !slices.Contains(s.Folds(s.Family(x.Family)), x.Fold) {
		done(nil, 0, volume.ErrClosed)
		return
	}
	var found []replica.MappedChunk
	for _, r := range s.Family(x.Family).Epoch(x.Into).References.From(from) {
		for c := max(from, r.At); r.Ending && c < r.End && len(found) < endingAtOnce; c++ {
			found, from = append(found, replica.MappedChunk{Chunk: c, Mask: placement.Full}), c+1
		}
	}
	done(found, from, nil)
}

// endingAtOnce is how many chunks of references are listed at a time, and written again after a failure.
const endingAtOnce = 1024

// agreed goes on with the next fold, or if the end of this one was refused, looks again later.
func (x *fold) agreed(_ *meta.State, err error) {
	if err != nil {
		x.fail(err)
		return
	}
	x.n.foldNotes.succeeded(x.n, x.Fold, 0)
	x.end()
}

// pause ends a look at children that stay. The next one comes the later the longer this one took.
func (x *fold) pause() {
	n, now := x.n, x.n.env.Clock.Now()
	n.foldNotes.succeeded(n, x.Fold, now+max(8*n.opt.Times.Lease, 10*(now-x.began)))
	x.at = 0
	x.end()
}

// end lets the next fold begin.
func (x *fold) end() {
	n := x.n
	n.folding.Store(false)
	n.env.Clock.AfterFunc(0, func() { n.run(n.foldNext) })
}

// work writes the next blocks into the node, or erases them there, and then rests for as long as that
// took.
func (x *fold) work() {
	if len(x.todo) == 0 {
		x.at = x.next
		x.list()
		return
	}
	clock := x.n.env.Clock
	began := clock.Now()
	do, atOnce := x.merge, mergedAtOnce
	if x.reader != nil {
		do, atOnce = x.move, foldedAtOnce
	} else if x.Stays {
		do, atOnce = x.erase, foldedAtOnce
	} else if x.Itself() {
		do, atOnce = x.rewrite, foldedAtOnce
	}
	bytes := 0
	for _, r := range x.todo[:min(len(x.todo), atOnce)] {
		bytes += r.len
	}
	x.several(do, atOnce, func(err error) {
		switch {
		case err == nil:
			if !x.Stays && x.skipped == nil {
				x.n.foldNotes.succeeded(x.n, x.Fold, 0)
			}
		case x.reader != nil: // those that have moved can be erased
			x.reader, x.todo, x.next = nil, nil, 0
		case x.Moves() && (errors.Is(err, syscall.ENOSPC) || isUnreadable(err)):
			x.skipped = err
		default:
			x.fail(err)
			return
		}
		clock.AfterFunc(max(clock.Now()-began, x.leastRest(bytes)), x.work)
	})
}

// leastRest returns how long a merge pauses after it has moved some bytes, if bricks are filling up. A head learns
// late how much room the other members have, and a member that gets a record without room for it has to leave the link.
//
// Erased blocks become free only when they are destaged, about a second later. So a merge holds the space of what it
// moves in that time, and its rate is limited to a part of each such brick. That only slows down very small bricks.
func (x *fold) leastRest(bytes int) (rest time.Duration) {
	s := x.n.State()
	if !x.Moves() || s.Family(x.Family) == nil || len(s.DataNodes()) == 1 {
		return 0
	}
	if s.FullHolder(x.AsDisk()) != nil {
		rest = x.n.opt.Times.Renewal / 4
	}
	for _, v := range s.DataNodes() {
		for _, b := range v.AllBricks() {
			if b.Full > 0 && b.Capacity > 0 {
				rest = max(rest, time.Duration(bytes)*mergeBrickIn/time.Duration(b.Capacity))
			}
		}
	}
	return rest
}

// mergeBrickIn is the least time in which a merge moves as many bytes as a nearly full brick holds.
const mergeBrickIn = 50 * time.Second

func isUnreadable(err error) bool {
	_, is := errors.AsType[*volume.MediumError](err)
	return is
}

// fail gives a fold up until a later look.
func (x *fold) fail(err error) {
	x.n.foldNotes.failed(x.n, x.Fold, err)
	x.n.folding.Store(false)
}

// These say how many runs of blocks are under way at a time. A merge needs space for as many chunks.
const (
	foldedAtOnce = 32
	mergedAtOnce = 16
)

// several does something with the next runs at the same time.
func (x *fold) several(do func(r blockRun, done func(error)), atOnce int, done func(error)) {
	runs := x.todo[:min(len(x.todo), atOnce)]
	x.todo = x.todo[len(runs):]
	through := whenAll(len(runs), done)
	for _, r := range runs {
		do(r, through)
	}
}

// erase erases blocks that are covered.
func (x *fold) erase(r blockRun, done func(error)) { x.v.Zero(r.off, uint64(r.len), true, done) }

// rewrite writes blocks to the node as it reads them.
func (x *fold) rewrite(r blockRun, done func(error)) { x.copy([]blockRun{r}, done) }

// move has the disk write what it reads. If a host writes the block at the same time, that counts. A run with a
// block that cannot be read stays where it is.
func (x *fold) move(r blockRun, done func(error)) {
	x.v.Read(r.off, r.len, func(vec [][]byte, lent any, err error) {
		if isUnreadable(err) {
			done(nil)
			return
		}
		if err != nil {
			done(err)
			return
		}
		data := slices.Concat(vec...)
		x.v.Release(lent)
		var next func(int, error)
		next = func(_ int, err error) {
			if len(data) == 0 || err != nil {
				done(err)
				return
			}
			b, off := data[:placement.BlockSize], r.off
			data, r.off = data[len(b):], off+uint64(len(b))
			x.reader.CompareAndWrite(off, b, b, next)
		}
		next(0, nil)
	})
}

// merge moves blocks from the child into the node. Sealed blocks keep their shards, and only the seals move.
func (x *fold) merge(r blockRun, done func(error)) {
	if !x.n.State().Supports(meta.MovingMerges) {
		x.rewrite(r, done)
		return
	}
	erase := func(err error) {
		if err != nil {
			done(err)
			return
		}
		x.v.Erase(r.off, r.len, done)
	}
	withSeals := func() {
		x.v.MoveSeals(r.off, r.len, func(moved placement.Mask, err error) {
			if err != nil {
				done(err)
				return
			}
			rest := r.chunk()
			rest.Mask &^= moved
			x.copy(runsOf(rest, x.v.Size()), erase)
		})
	}
	if x.seals {
		withSeals()
		return
	}
	x.copy([]blockRun{r}, func(err error) {
		if isUnreadable(err) { // a block that is marked as lost already has a seal, and need not wait for any node
			withSeals()
			return
		}
		erase(err)
	})
}

// copy writes runs of blocks into the node, one after the other.
func (x *fold) copy(runs []blockRun, done func(error)) {
	if len(runs) == 0 {
		done(nil)
		return
	}
	salvageRun(x.n, x.v, x.v, x.gmap, &runs[0], func(err error) {
		switch {
		case err != nil:
			done(err)
		case runs[0].len == 0:
			x.copy(runs[1:], done)
		default:
			x.copy(runs, done)
		}
	})
}
