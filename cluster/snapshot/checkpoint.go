package snapshot

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/placement"
)

// checkpointWaitMax is the time after which the wait for a brick counts as a failure, so that it is reported. A hard disk
// can need many minutes to catch up with its journal.
const checkpointWaitMax = 30 * time.Minute

// JournalMarks holds the results of brick.Brick.Checkpoint. It is the same type as query.JournalMarks.
type JournalMarks = struct{ Safe, Last uint64 }

// checkpoint is the wait until the writes of a merge, a copy or a salvage would survive the loss of a journal on another device.
// Their source must not be freed sooner, because that loss would then cost old data, and not only the last writes of hosts.
// A checkpoint is not safe for concurrent use.
type checkpoint struct {
	m     *Manager
	gmap  uint32
	began time.Duration
	last  map[placement.Brick]uint64 // the LSN that each brick must reach
}

// newCheckpoint returns the wait for all writes that the links of a placement have acknowledged so far.
func newCheckpoint(m *Manager, gmap uint32) *checkpoint {
	return &checkpoint{m: m, gmap: gmap, began: m.c.Clock.Now(), last: map[placement.Brick]uint64{}}
}

// reached asks the members in sync, and reports whether the wait is over. It may be called again after an error.
func (c *checkpoint) reached(t *job.Task) (bool, error) {
	s := c.m.c.State()
	if !s.Supports(change.Checkpoints) {
		return true, nil
	}
	var behind []placement.Brick
	for _, b := range bricksInSync(s, c.gmap) {
		got, err := job.Call(t, func(done func(JournalMarks, error)) { c.m.c.Checkpoint(b, done) })
		if err == job.ErrInterrupted {
			return false, err
		} else if err != nil {
			return false, job.Explain(err, s.BrickNames([]placement.Brick{b})[0]+" does not answer", "bring back that node or drive")
		}
		if last, known := c.last[b]; !known || got.Last < last { // a new journal may use lower LSNs
			c.last[b] = got.Last
		}
		if got.Safe < c.last[b] {
			behind = append(behind, b)
		}
	}
	if len(behind) > 0 && c.m.c.Clock.Now()-c.began > checkpointWaitMax {
		return false, fmt.Errorf("%s has not caught up with its journal: check its drive, or reduce the load", s.BrickNames(behind)[0])
	}
	return len(behind) == 0, nil
}

// AwaitCheckpoint returns when the writes that the links of a placement have acknowledged so far would survive the loss of
// a journal on another device. It fails if a brick does not answer, or is still behind after 30 minutes.
func (m *Manager) AwaitCheckpoint(t *job.Task, gmap uint32) error {
	c := newCheckpoint(m, gmap)
	for {
		if ok, err := c.reached(t); ok || err != nil {
			return err
		}
		if err := t.Sleep(m.c.Times.Current().Renewal); err != nil {
			return err
		}
	}
}

// bricksInSync returns the bricks that are in sync in any link of a placement.
func bricksInSync(s *meta.State, gmap uint32) (bricks []placement.Brick) {
	for _, id := range s.LinksIn(gmap) {
		for m, b := range s.LinkBricks(id) {
			if s.Link(id).InSync.Has(placement.Member(m)) && !slices.Contains(bricks, b) {
				bricks = append(bricks, b)
			}
		}
	}
	return bricks
}
