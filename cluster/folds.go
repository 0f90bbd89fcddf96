package cluster

import (
	"errors"
	"maps"
	"slices"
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
	maps.DeleteFunc(n.foldPauses, func(x meta.Fold, _ time.Duration) bool { return !slices.Contains(s.Folds(s.Family(x.Family)), x) })
	all := s.Families()
	next := slices.IndexFunc(all, func(f *meta.Family) bool { return f.ID > n.lastFold.Family })
	for _, f := range slices.Concat(all[max(next, 0):], all[:max(next, 0)]) { // each has its turn
		for _, x := range s.Folds(f) {
			if now < n.foldPauses[x] || x.Itself() && s.FullHolder(x.AsDisk()) != nil { // that takes space, and the last is the hosts'
				continue
			}
			if v, err := n.coord.Fold(s, x); err == nil {
				if n.lastFold.Fold != x {
					n.lastFold = fold{n: n, Fold: x}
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

	// reader is the disk that alone reads the node, if the children stay. As long as it is set, blocks
	// that are not covered move into the disk's own node, where chunks have most of their blocks.
	reader *volume.Volume

	at, next placement.Chunk // the chunks before at are done, and those from there to next listed
	todo     []blockRun      // of them
}

// findReader finds the disk into whose node blocks are to move.
func (x *fold) findReader(s *meta.State) {
	if x.reader = nil; !x.Stays {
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
			x.n.folding.Store(false) // the next look goes on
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
		case end:
			x.n.ProposeAsync(command(&metapb.FoldNode{Family: uint32(x.Family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round}), x.agreed)
			return
		}
		x.work()
	})
}

// ending lists the chunks of the references that end, as ChangedAsync would.
func (x *fold) ending(_ placement.Node, from placement.Chunk, done func([]replica.MappedChunk, placement.Chunk, error)) {
	s := x.n.State()
	if !slices.Contains(s.Folds(s.Family(x.Family)), x.Fold) {
		done(nil, 0, volume.ErrClosed)
		return
	}
	var found []replica.MappedChunk
	for _, r := range s.Family(x.Family).Node(x.Into).References.From(from) {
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
		x.n.folding.Store(false)
		return
	}
	x.end()
}

// pause ends a look at children that stay. The next one comes the later the longer this one took.
func (x *fold) pause() {
	n, now := x.n, x.n.env.Clock.Now()
	n.foldPauses[x.Fold] = now + max(8*n.opt.Times.Lease, 10*(now-x.began))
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
	do := x.copy
	if x.reader != nil {
		do = func(done func(error)) { x.several(x.move, done) }
	} else if x.Stays {
		do = func(done func(error)) { x.several(x.erase, done) }
	} else if x.Itself() {
		do = func(done func(error)) { x.several(x.rewrite, done) }
	}
	do(func(err error) {
		if err != nil && x.reader == nil {
			x.fail(err)
			return
		} else if err != nil { // those that have moved can be erased
			x.reader, x.todo, x.next = nil, nil, 0
		}
		clock.AfterFunc(clock.Now()-began, x.work)
	})
}

// fail gives a fold up until the next look. One that lacks a block rests for longer: it would write all before
// that block again and again, and keep the family's other folds waiting.
func (x *fold) fail(err error) {
	n := x.n
	if _, lost := errors.AsType[*volume.MediumError](err); lost {
		n.opt.Log.Error("a snapshot that is deleted keeps its space, since a block of it cannot be read", "family", x.Family, "error", err)
		n.foldPauses[x.Fold] = n.env.Clock.Now() + 60*n.opt.Times.Lease
	}
	n.folding.Store(false)
}

// foldedAtOnce is how many runs of blocks are erased, moved or written again at a time.
const foldedAtOnce = 32

// several does something with the next runs at the same time.
func (x *fold) several(do func(r blockRun, done func(error)), done func(error)) {
	runs := x.todo[:min(len(x.todo), foldedAtOnce)]
	x.todo = x.todo[len(runs):]
	through := whenAll(len(runs), done)
	for _, r := range runs {
		do(r, through)
	}
}

// erase erases blocks that are covered.
func (x *fold) erase(r blockRun, done func(error)) { x.v.Zero(r.off, uint64(r.len), true, done) }

// rewrite writes blocks to the node as it reads them.
func (x *fold) rewrite(r blockRun, done func(error)) {
	copyRun(x.v, x.v, &r, func(err error) {
		if err != nil || r.len == 0 {
			done(err)
			return
		}
		x.rewrite(r, done)
	})
}

// move has the disk write what it reads. If a host writes the block at the same time, that counts.
func (x *fold) move(r blockRun, done func(error)) {
	x.v.Read(r.off, r.len, func(vec [][]byte, lent any, err error) {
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

// copy writes blocks into the node.
func (x *fold) copy(done func(error)) {
	copyRun(x.v, x.v, &x.todo[0], func(err error) {
		if x.todo[0].len == 0 {
			x.todo = x.todo[1:]
		}
		done(err)
	})
}
