package keeper

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/placement"
)

// The names of the keeper's jobs. The subject of their items is the number of the head's brick.
const (
	SealJob    = "seal"
	RebuildJob = "rebuild"
	ScrubJob   = "scrub"
	LossJob    = "loss"
	VerifyJob  = "verify"
)

// Config has the parameters of a Keeper. All are required.
type Config struct {
	Self    placement.NodeID
	Jobs    *job.Runner
	Replica *replica.Server
	Shards  *shard.Service
	Pool    *slab.Pool
	Clock   times.Clock
	Times   times.Source
	Wall    func() time.Time

	// ColdAfter is the interval between freezes, the moments at which existing data becomes due for sealing.
	ColdAfter time.Duration

	// StepBytes limits the memory that the long steps of sealing and rebuilding take together (step.go).
	StepBytes int64

	// Brick returns the open brick with the given number, or nil.
	Brick func(number uint32) *brick.Brick
	// Propose proposes a command, and calls done when this node has applied it or the proposal has failed.
	Propose func(cmd *metapb.Command, done func(*meta.State, error))
}

// Keeper seals, rebuilds and scrubs on one node. Its methods are safe for concurrent use.
type Keeper struct {
	c     Config
	steps stepBudget

	sealed, rebuilt, collected, scrubbed atomic.Uint64 // see Stats

	mu       sync.Mutex
	links    map[placement.LinkID]*notes
	state    *meta.State                // the state from which the field families was built
	families map[uint32][]*disks.Family // by gmap
}

// Stats counts a node's work since its start.
type Stats struct {
	Sealed        uint64 // bytes of data that were erasure-coded
	Rebuilt       uint64 // bytes of shards that were rebuilt or moved
	Collected     uint64 // bytes of shards that were deleted because no seal referred to them
	Scrubbed      uint64 // bytes that this node's scrubs and verifications have read, on all nodes
	DegradedReads uint64 // reads by hosts that needed parity
}

// New returns a Keeper, and adds its jobs to c.Jobs.
func New(c Config) *Keeper {
	k := &Keeper{c: c, links: map[placement.LinkID]*notes{}}
	k.steps.free = int(c.StepBytes / placement.ChunkSize)
	k.addJob(RebuildJob, "the rebuilding of shards", (*work).rebuildItem, (*work).tallyLink)
	k.addJob(SealJob, "erasure coding", (*work).sealItem, (*work).sealLink)
	k.addJob(ScrubJob, "the scrub", (*work).scrubItem, (*work).scrub)
	k.addJob(LossJob, "the listing of lost blocks", (*work).lossItem, (*work).listLosses)
	k.addItems(VerifyJob, k.verifyItems)
	return k
}

func (k *Keeper) Stats() Stats {
	return Stats{k.sealed.Load(), k.rebuilt.Load(), k.collected.Load(), k.scrubbed.Load(), k.c.Shards.DegradedReads()}
}

// lane identifies a brick's job lane for scrubs, or that for the other jobs of addJob. The items of a lane run one at a time, except as described in
// several.go.
type lane struct {
	brick uint32
	scrub bool
}

// addJob adds a job that has one item for each link of which this node is the head. describe decides whether
// the item is idle, and sets its priority. run processes the item once.
func (k *Keeper) addJob(name, title string, describe func(*work) job.Item, run func(*work) error) {
	items := func() (all []job.Item) {
		k.forgetDeletedLinks()
		for _, h := range k.c.Replica.Heads() {
			w := k.newWork(h, nil)
			if w == nil {
				continue
			}
			x := describe(w)
			x.Subject, x.Key, x.Lane = fmt.Sprint(h.Brick), h.Link, lane{h.Brick, name == ScrubJob}
			if !x.Idle {
				x.Name = title + " on " + brickName(w.state, w.here())
			}
			x.Run = func(t *job.Task) error {
				if w := k.newWork(h, t); w != nil {
					return run(w)
				}
				return job.ErrInterrupted
			}
			all = append(all, x)
		}
		return all
	}
	k.addItems(name, items)
}

// addItems adds a job with the intervals that all of the keeper's jobs have.
func (k *Keeper) addItems(name string, items func() []job.Item) {
	lease := k.c.Times.Current().Lease
	k.c.Jobs.Add(job.Job{Name: name, Local: true, Items: items, Scale: k.c.Times,
		Every: lease / 2, Pause: lease / 4, MaxPause: 32 * lease,
		ReportAfter: 32 * lease, GoneAfter: 16 * lease})
}

// notes holds what this process remembers about a link. Keeper.mu guards it. Only lastSeal is needed for
// correctness; the other fields avoid repeated work.
type notes struct {
	lastSeal placement.Seal
	families map[placement.Family]pass

	tallied   situation     // situation at the last complete tally
	tried     situation     // situation at the last attempt to tally
	lostSince time.Duration // time since which every tally has found stripes that cannot be rebuilt; 0 if the last tally found none
	outage    times.Outage  // the same, for the stripes that have read errors

	surveyed  surveyed // when the lost blocks were last listed
	stalledAt uint64   // version of the places at which a stalled rebuild last requested a scrub

	weak []placement.Seal // stripes that must be sealed again; see reseal.go

	// scrubRequests counts how often damage was seen that a scrub must examine. A scrub resets the count only if no
	// request has arrived since it began, because it may already have passed the blocks of such a request.
	scrubRequests uint64
}

func (k *Keeper) notesOf(id placement.LinkID) *notes {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.links[id] == nil {
		k.links[id] = &notes{families: map[placement.Family]pass{}}
	}
	return k.links[id]
}

func (k *Keeper) forgetDeletedLinks() {
	s := k.c.Replica.State()
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.links, func(id placement.LinkID, _ *notes) bool { return s.GMapGone(id.GMap) })
}

// families returns the families of the link that are not dropped, in ascending order.
func (w *work) families() []*disks.Family {
	k := w.Keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state != w.state {
		k.state, k.families = w.state, map[uint32][]*disks.Family{}
		for _, f := range w.state.Families() {
			if !f.Dropped {
				k.families[f.GMap] = append(k.families[f.GMap], f)
			}
		}
	}
	return k.families[w.ID.GMap]
}
