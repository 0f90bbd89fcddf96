package keeper

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// job is a worker's work on one link, under one version of it and of its places.
type job struct {
	*worker
	shard.Link
	head  replica.Head
	state *meta.State
	store *brick.Brick
	notes *notes
	began time.Duration // of the present step

	// skipped says that sealing has left out chunks which the next cut has to look at again.
	skipped bool
}

// newJob returns nil if the link has changed already.
func (w *worker) newJob(h replica.Head) *job {
	s := w.c.Replica.State()
	j := &job{worker: w, Link: w.c.Shards.Link(s, h.Link), head: h, state: s, store: w.c.Brick(h.Brick), notes: w.notesOf(h.Link), began: w.now()}
	if j.store == nil || s.Link(h.Link).Ver != h.Ver {
		return nil
	}
	return j
}

// current returns errChanged unless the versions still hold.
func (j *job) current() error {
	if now := j.c.Replica.State().Shards(j.ID); !j.head.Leads() || j.Shards != nil && (now == nil || now.Ver != j.Shards.Ver) {
		return errChanged
	}
	return nil
}

// While hosts are at work here, a job rests so many times as long as it has worked.
const (
	restUrgent = 1
	restUsual  = 4
)

// rest ends a step in which so many chunks were written. Those count for the node's rate of copying.
func (j *job) rest(chunks int, times time.Duration) (err error) {
	if j.c.Replica.HostsAtWork() {
		err = j.sleep(min(times*(j.now()-j.began), j.c.Times.Lease))
	}
	for chunks > 0 && err == nil && j.current() == nil {
		if wait := j.c.Replica.Throttle(placement.ChunkSize); wait > 0 {
			err = j.sleep(min(wait, j.c.Times.Renewal)) // the rate may be changed
		} else {
			chunks--
		}
	}
	j.began = j.now()
	return cmp.Or(err, j.current())
}

// propose has a command agreed on.
func (j *job) propose(cmd *metapb.Command) error {
	refused := make(chan error, 1)
	err := j.await(func(done func()) {
		j.c.Propose(cmd, func(_ *meta.State, err error) {
			refused <- err
			done()
		})
	})
	if err != nil {
		return err
	}
	return <-refused
}

func (j *job) here() placement.Brick { return placement.Brick{Server: j.c.Self, Number: j.head.Brick} }

// isRead reports whether anybody may still read what is at a key's node. The state may be behind.
func isRead(s *meta.State, k placement.Key) bool {
	f := s.Family(k.Family)
	return f != nil && !f.Dropped && (k.Node >= f.NextEpoch || slices.ContainsFunc(f.Nodes, func(n meta.Epoch) bool { return n.ID == k.Node && !n.Dropped }))
}

// group is what this brick has of k adjacent chunks at one node: the chunks of a stripe, or of one to be.
type group []brick.Listed

// seals returns each stripe that the chunks name, once.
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

// walk calls f with the groups of a family that which selects, a run at a time. It leaves out the nodes
// that were dropped. If it returns nil, this server has led the link all the time.
func (j *job) walk(family placement.Family, which func(group) bool, f func([]group) error) error {
	next, k := j.state.GMap(j.ID.GMap).Chunks(family, j.ID.Position), placement.Chunk(j.K)
	var after placement.Key
	var left []brick.Listed // the chunks whose groups may go on in the next page
	var run []group
	for more := true; more; {
		page, err := j.store.List(family, next, after, shard.ListMax)
		if err = cmp.Or(err, j.sleep(0), j.rest(0, restUrgent)); err != nil {
			return err
		}
		if more = len(page) == shard.ListMax; more {
			after = page[len(page)-1].Key
		}
		left = append(left, page...)
		slices.SortStableFunc(left, func(a, b brick.Listed) int {
			return cmp.Or(cmp.Compare(a.Key.Chunk/k, b.Key.Chunk/k), cmp.Compare(a.Key.Node, b.Key.Node))
		})
		for len(left) > 0 && (!more || left[0].Key.Chunk/k < after.Chunk/k) {
			first, n := left[0].Key, 1
			for n < len(left) && left[n].Key.Chunk/k == first.Chunk/k && left[n].Key.Node == first.Node {
				n++
			}
			if isRead(j.state, first) && which(left[:n]) {
				run = append(run, slices.Clone(left[:n]))
			}
			left = left[n:]
		}
		for len(run) >= brick.RunChunks || !more && len(run) > 0 {
			n := min(len(run), brick.RunChunks)
			if err := f(run[:n]); err != nil {
				return err
			}
			run = run[n:]
		}
	}
	return j.current()
}

// lookUp brings groups up to date. What was listed before a watch began says nothing about what it watches.
func (j *job) lookUp(run []group) error {
	for _, g := range run {
		for i := range g {
			if err := j.store.Sums(g[i].Key, &g[i].Sums); err != nil {
				return err
			}
		}
	}
	return nil
}

// gather reads or computes the wanted shards of stripes, as far as that is possible.
func (j *job) gather(f placement.Family, stripes []*shard.Stripe) error {
	for run := range slices.Chunk(stripes, brick.RunChunks) {
		if err := j.await(func(done func()) { j.Gather(f, run, done) }); err != nil {
			return err
		}
		for _, x := range run {
			j.Compute(x)
		}
	}
	return nil
}

// put has holders store their shards of a run of stripes; to says which for each stripe. It returns how
// many shards were stored, and the holders that have failed.
func (j *job) put(f placement.Family, stripes []*shard.Stripe, to func(n int) shard.Holders) (stored int, failed shard.Holders, err error) {
	holders := slices.Collect(j.All(^shard.Holders(0)))
	var count, bad atomic.Uint32
	err = j.all(len(holders), func(i int, done func(wire.Status)) {
		var some []*shard.Stripe
		for n, x := range stripes {
			if to(n)&holders[i].Bit != 0 && x.Shard[holders[i].Place].Have != 0 {
				some = append(some, x)
			}
		}
		j.Put(holders[i], f, some, func(st wire.Status) {
			if st == wire.OK {
				count.Add(uint32(len(some)))
			} else {
				bad.Or(uint32(holders[i].Bit))
			}
			done(st)
		})
	})
	return int(count.Load()), shard.Holders(bad.Load()), err
}

// list returns the next chunks that a brick has. One that is a moment behind the agreed state gets the
// time to catch up.
func (j *job) list(at placement.Brick, after placement.Key) ([]wire.Mark, error) {
	for began, wait := j.now(), j.c.Times.Renewal/16; ; wait *= 2 {
		var marks []wire.Mark
		err := j.one(func(done func(wire.Status)) {
			j.List(at, after, func(got []wire.Mark, st wire.Status) { marks = got; done(st) })
		})
		if err == nil {
			return marks, nil
		}
		if j.now()-began >= j.c.Times.Renewal || j.sleep(wait) != nil || j.current() != nil {
			return nil, err
		}
	}
}

func release(stripes []*shard.Stripe) {
	for _, x := range stripes {
		x.Release()
	}
}
