package keeper

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/placement"
)

// Config has the parameters of a Keeper. All are required.
type Config struct {
	Self    placement.NodeID
	Replica *replica.Server
	Shards  *shard.Service
	Pool    *slab.Pool
	Clock   times.Clock
	Times   times.Times
	Wall    func() time.Time
	Log     *slog.Logger

	// ColdAfter is the time from one internal cut to the next.
	ColdAfter time.Duration

	// Brick and Run are those of shard.Config.
	Brick func(number uint32) *brick.Brick
	Run   func(f func())
	// Propose has a command agreed on, and calls done when this server has applied it, or with an error.
	Propose func(cmd *metapb.Command, done func(*meta.State, error))
}

// Keeper does the background work of one server. Methods are safe for concurrent use.
type Keeper struct {
	c Config

	sealed, rebuilt, collected, scrubbed atomic.Uint64 // bytes

	mu       sync.Mutex
	links    map[placement.LinkID]*notes
	workers  map[workerID]*worker
	closed   bool
	state    *meta.State               // that families is of
	families map[uint32][]*meta.Family // by gmap
}

// Stats counts what a server has done since its start, in bytes but for the last two.
type Stats struct {
	Sealed        uint64 // of data that was coded
	Rebuilt       uint64 // of shards that were made anew or moved
	Collected     uint64 // of shards that nothing named any more
	Scrubbed      uint64 // that scrubs of the links which it leads have read, on all servers
	DegradedReads uint64 // reads of hosts that needed parity
	Retrying      int    // links whose sealing or rebuilding has failed, and pauses now
}

// New returns a Keeper, which looks for work twice in each Times.Lease.
func New(c Config) *Keeper {
	k := &Keeper{c: c, links: map[placement.LinkID]*notes{}, workers: map[workerID]*worker{}}
	k.tick()
	return k
}

// Stats returns the counts.
func (k *Keeper) Stats() Stats {
	s := Stats{k.sealed.Load(), k.rebuilt.Load(), k.collected.Load(), k.scrubbed.Load(), k.c.Shards.DegradedReads(), 0}
	now := k.c.Clock.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, n := range k.links {
		if now < n.retry.until {
			s.Retrying++
		}
	}
	return s
}

func (k *Keeper) tick() {
	k.c.Clock.AfterFunc(k.c.Times.Lease/2, func() {
		k.c.Run(func() {
			if k.look() {
				k.tick()
			}
		})
	})
}

// look starts the workers that may have something to do. It reports false after Close.
func (k *Keeper) look() bool {
	heads := k.c.Replica.Heads()
	s := k.c.Replica.State()
	for _, h := range heads {
		if s.Shards(h.Link) != nil {
			k.start(workerID{h.Brick, false}, (*worker).keepAll)
		}
		if k.scrubDue(h) {
			k.start(workerID{h.Brick, true}, (*worker).scrubAll)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.links, func(id placement.LinkID, _ *notes) bool { return s.GMapGone(id.GMap) })
	return !k.closed
}

// Close ends all work and gives its memory back. No call of Run may be under way or come later, and the
// replica, the shards and the bricks are closed before.
func (k *Keeper) Close() {
	k.mu.Lock()
	k.closed = true
	all := slices.Collect(maps.Values(k.workers))
	k.mu.Unlock()
	for _, w := range all {
		w.stop()
	}
}

// heads returns the links that this server leads on the worker's brick.
func (w *worker) heads() []replica.Head {
	return slices.DeleteFunc(w.c.Replica.Heads(), func(h replica.Head) bool { return h.Brick != w.brick })
}

// families returns the families of the link that are not dropped, ascending.
func (j *job) families() []*meta.Family {
	k := j.Keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state != j.state {
		k.state, k.families = j.state, map[uint32][]*meta.Family{}
		for _, f := range j.state.Families() {
			if !f.Dropped {
				k.families[f.GMap] = append(k.families[f.GMap], f)
			}
		}
	}
	return k.families[j.ID.GMap]
}

// notes is what this process remembers of its work on a link, under Keeper.mu. But for the count of
// seals, it only saves work.
type notes struct {
	lastSeal placement.Seal

	tallied  situation // in which all families were tallied last
	families map[placement.Family]pass
	tried    situation // in which retry counts
	retry    retry
	lost     time.Duration // since when every tally has found stripes that nobody can rebuild; 0: the last did not

	scrubWanted bool // to tell whose blocks those are
	scrubRetry  retry
}

func (k *Keeper) notesOf(id placement.LinkID) *notes {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.links[id] == nil {
		k.links[id] = &notes{families: map[placement.Family]pass{}}
	}
	return k.links[id]
}

// retry is the pause after work that has failed. It grows with each failure in a row.
type retry struct{ pause, until time.Duration }

// ended notes how a job has ended.
func (j *job) ended(r *retry, what string, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err == nil || err == errChanged {
		*r = retry{}
		return
	}
	longest := 32 * j.c.Times.Lease
	if r.pause == longest/2 {
		j.c.Log.Warn(what+" fails again and again", "link", j.ID, "error", err)
	}
	r.pause = min(max(2*r.pause, j.c.Times.Lease/4), longest)
	r.until = j.now() + r.pause
}
