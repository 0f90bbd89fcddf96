package keeper

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// work is one run of a job on one link. It is valid for one version of the link and of its places.
type work struct {
	*Keeper
	shard.Link
	task  *job.Task // nil while the items are listed
	head  replica.Head
	state *meta.State
	store *brick.Brick
	notes *notes

	accompanied bool // the attempt was extra when it began
	mostStripes int  // the most stripes that were due at any long step; see widen

	walked, stored int // map entries that were listed, and shards that were stored; see pass.fruitless

	// skipped means that sealing has left out chunks, which must be considered again after the next freeze.
	skipped bool
	// resealing means that a group is sealed even if some of its blocks cannot be read. Those keep their old seals.
	resealing bool
}

// newWork returns nil if the link has already changed.
func (k *Keeper) newWork(h replica.Head, t *job.Task) *work {
	return k.workIn(k.c.Replica.State(), h, t)
}

// workIn is like newWork, for a state that the caller has obtained from the replica.
func (k *Keeper) workIn(s *meta.State, h replica.Head, t *job.Task) *work {
	store := k.c.Brick(h.Brick)
	if store == nil || s.Link(h.Link).Ver != h.Ver {
		return nil
	}
	w := &work{Keeper: k, Link: k.c.Shards.Link(s, h.Link), task: t, head: h, state: s, store: store, notes: k.notesOf(h.Link)}
	if t != nil {
		w.accompanied = t.Extra()
	}
	return w
}

// brickName names a brick for administrators. Its node must be a member.
func brickName(s *meta.State, at placement.Brick) string {
	node := s.Node(at.Server)
	for _, b := range node.AllBricks() {
		if b.Number == at.Number && b.Path != "" {
			return "brick " + b.Path + " of node " + node.Name
		}
	}
	return "node " + node.Name
}

// all sends n requests to bricks concurrently, and waits for the answers. It fails unless all of them are OK.
func (w *work) all(n int, begin func(i int, done func(wire.Status))) error {
	return w.task.All(n, func(i int, done func(error)) {
		begin(i, func(st wire.Status) {
			if st != wire.OK {
				done(fmt.Errorf("a request to a brick failed with status %q", st))
				return
			}
			done(nil)
		})
	})
}

// one sends a single request to a brick, and waits for the answer.
func (w *work) one(begin func(done func(wire.Status))) error {
	return w.all(1, func(_ int, done func(wire.Status)) { begin(done) })
}

// current returns job.ErrInterrupted if the version of the link or of its places has changed.
func (w *work) current() error {
	if now := w.c.Replica.State().Shards(w.ID); !w.head.Leads() || w.Shards != nil && (now == nil || now.Ver != w.Shards.Ver) {
		return job.ErrInterrupted
	}
	return nil
}

// rest ends a step. It waits until the node's limit on the copy rate allows for the given number of written chunks.
func (w *work) rest(chunks int) (err error) {
	w.task.Processed(chunks * placement.ChunkSize)
	for chunks > 0 && err == nil && w.current() == nil {
		if wait := w.c.Replica.Throttle(placement.ChunkSize); wait > 0 {
			err = w.task.Sleep(min(wait, w.c.Times.Current().Renewal)) // the rate may change meanwhile
		} else {
			chunks--
		}
	}
	return cmp.Or(err, w.current())
}

// propose proposes a command, and waits until this node has applied it.
func (w *work) propose(cmd *metapb.Command) error {
	_, err := job.Call(w.task, func(done func(*meta.State, error)) { w.c.Propose(cmd, done) })
	return err
}

func (w *work) here() placement.Brick { return placement.Brick{Server: w.c.Self, Number: w.head.Brick} }

// isRead reports whether a disk or snapshot may still read the epoch of a key. s may be out of date.
func isRead(s *meta.State, k placement.Key) bool {
	f := s.Family(k.Family)
	return f != nil && !f.Dropped && (k.Node >= f.NextEpoch || f.Keeps(k.Node))
}

// group is this brick's part of k adjacent chunks in one epoch. These chunks form one stripe when they are
// sealed.
type group []brick.Listed

// seals returns the seals that the chunks name, without duplicates.
func (g group) seals() (all []placement.Seal) {
	for i := range g {
		for seal := range g[i].Seals.All() {
			if seal != placement.LostSeal && !slices.Contains(all, seal) {
				all = append(all, seal)
			}
		}
	}
	return all
}

// walk passes the groups of a family to f, in batches. It leaves out the groups of dropped epochs, and the groups that
// the predicate "which" rejects. If walk returns nil, this node has been the head of the link throughout.
func (w *work) walk(family placement.Family, which func(group) bool, f func([]group) error) error {
	return w.walkBy(family, brick.RunChunks, which, func(run []group) (int, error) { return len(run), f(run) })
}

// walkBy is like walk, with batches of up to "most" groups. f returns how many groups it has dealt with, and the next
// batch begins with the others.
func (w *work) walkBy(family placement.Family, most int, which func(group) bool, f func([]group) (int, error)) error {
	next, k := w.state.GMap(w.ID.GMap).Chunks(family, w.ID.Position), placement.Chunk(w.K)
	var after placement.Key
	var left []brick.Listed // chunks whose groups may continue on the next page
	var run []group
	for more := true; more; {
		page, err := w.store.List(family, next, after, shard.ListMax)
		if err = cmp.Or(err, w.task.Sleep(0), w.current()); err != nil {
			return err
		}
		if more = len(page) == shard.ListMax; more {
			if err := w.giveWay(); err != nil {
				return err
			}
			after = page[len(page)-1].Key
		}
		left, w.walked = append(left, page...), w.walked+len(page)
		slices.SortStableFunc(left, func(a, b brick.Listed) int {
			return cmp.Or(cmp.Compare(a.Key.Chunk/k, b.Key.Chunk/k), cmp.Compare(a.Key.Node, b.Key.Node))
		})
		for len(left) > 0 && (!more || left[0].Key.Chunk/k < after.Chunk/k) {
			first, n := left[0].Key, 1
			for n < len(left) && left[n].Key.Chunk/k == first.Chunk/k && left[n].Key.Node == first.Node {
				n++
			}
			if isRead(w.state, first) && which(left[:n]) {
				run = append(run, slices.Clone(left[:n]))
			}
			left = left[n:]
		}
		for len(run) >= most || !more && len(run) > 0 {
			n, err := f(run[:min(len(run), most)])
			if err != nil {
				return err
			}
			run = run[n:]
		}
	}
	return w.current()
}

// lookUp reads the current state of the groups' chunks again. The caller starts a watch first. That watch does not
// report the writes that occurred between the listing of the groups and its own start, so the listing may be out of
// date.
func (w *work) lookUp(run []group) error {
	for _, g := range run {
		for i := range g {
			if err := w.store.Sums(g[i].Key, &g[i].Sums); err != nil {
				return err
			}
		}
	}
	return nil
}

// gather reads or computes as many of the wanted shards of stripes as possible.
func (w *work) gather(f placement.Family, stripes []*shard.Stripe) error {
	return w.gatherBy(f, brick.RunChunks, stripes)
}

// gatherBy is like gather, with runs of up to "most" stripes.
func (w *work) gatherBy(f placement.Family, most int, stripes []*shard.Stripe) error {
	for run := range slices.Chunk(stripes, most) {
		if err := w.task.Await(func(done func(error)) { w.Gather(f, run, func() { done(nil) }) }); err != nil {
			return err
		}
		for _, x := range run {
			w.Compute(x)
		}
	}
	return nil
}

// put stores the shards of a run of stripes. The call to(n) returns the holders that receive shards of stripes[n]. The
// results of put are the number of stored shards, and the holders that have failed to store theirs. Labels, if any, are stored
// at the same time, so that they share a write to the journal with the shards.
func (w *work) put(f placement.Family, stripes []*shard.Stripe, to func(n int) shard.Holders, labels ...shard.Label,
) (stored int, failed shard.Holders, err error) {
	holders := slices.Collect(w.All(^shard.Holders(0)))
	var count, bad atomic.Uint32
	var full atomic.Pointer[placement.Brick]
	err = w.all(2*len(holders), func(i int, answer func(wire.Status)) {
		at := holders[i%len(holders)].Brick
		done := func(st wire.Status) {
			if st == wire.NoSpace {
				full.Store(&at)
			}
			answer(st)
		}
		if i < len(holders) {
			w.sendLabels(holders[i], f, labels, done)
			return
		}
		i -= len(holders)
		var some []*shard.Stripe
		for n, x := range stripes {
			if to(n)&holders[i].Bit != 0 && x.Shard[holders[i].Place].Have != 0 {
				some = append(some, x)
			}
		}
		w.Put(holders[i], f, some, func(st wire.Status) {
			if st == wire.OK {
				count.Add(uint32(len(some)))
			} else {
				bad.Or(uint32(holders[i].Bit))
			}
			done(st)
		})
	})
	if at := full.Load(); at != nil && err != job.ErrInterrupted {
		err = job.NoSpace(brickName(w.state, *at) + " has no room for shards" + w.state.InClass(w.state.GMap(w.ID.GMap).Classes.Shards))
	}
	w.stored += int(count.Load())
	return int(count.Load()), shard.Holders(bad.Load()), err
}

// list returns the next chunks that a brick has.
func (w *work) list(at placement.Brick, after placement.Key) ([]wire.Mark, error) {
	var marks []wire.Mark
	err := w.ask(func(done func(wire.Status)) {
		w.List(at, after, func(got []wire.Mark, st wire.Status) { marks = got; done(st) })
	})
	if err != nil {
		return nil, err
	}
	return marks, nil
}

// ask is like work.one, but retries for a moment, because the brick's node may not have applied the latest cluster
// state yet.
func (w *work) ask(begin func(done func(wire.Status))) error {
	for began, wait := w.task.Now(), w.c.Times.Current().Renewal/16; ; wait *= 2 {
		err := w.one(begin)
		if err == nil || w.task.Now()-began >= w.c.Times.Current().Renewal || w.task.Sleep(wait) != nil || w.current() != nil {
			return err
		}
	}
}

func release(stripes []*shard.Stripe) {
	for _, x := range stripes {
		x.Release()
	}
}
