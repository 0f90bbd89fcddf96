package keeper

import (
	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/shard"
	"petal/placement"
)

// A step cannot span links, so the steps of a small disk are not long enough to make up for their seeks. A lane then
// works on several links at once, whose labels, records and data share the seeks. All attempts but the oldest are
// extra. They take only long steps, and they give way whenever they cannot take one.

// maxLinks is the number of links on which a lane works at most. About a third of them are in a step at any time. The
// others wait for lists, labels or the cluster state.
const maxLinks = 12

// stripesAtOnce returns the number of stripes that the node's long steps may have together while a lane has several links.
// The limit keeps the heads of all nodes from sending one holder more than it accepts.
func (w *work) stripesAtOnce(width int) int {
	heads := map[placement.NodeID]bool{}
	for position := range uint32(w.state.GMap(w.ID.GMap).NumLinks) {
		if l := w.state.LinkInfo(placement.LinkID{GMap: w.ID.GMap, Position: position}); int(l.Head) < len(l.Nodes) {
			heads[l.Nodes[l.Head]] = true
		}
	}
	n := min(shard.LongQueueChunks/max(len(heads), 1), int(w.c.StepBytes/placement.ChunkSize)/width)
	if rate := w.c.Replica.FillRate(); rate >= 0 {
		n = min(n, w.burst(rate))
	}
	return n
}

// widen is called after the holders have accepted a long step, for which the given number of stripes were due. If there
// is room for several such steps, it lets the lane work on more links after this one.
func (w *work) widen(stripes, width int) {
	w.mostStripes = max(w.mostStripes, stripes)
	links := 1
	if _, several := w.steps.spare(w.task.Now()); several && w.mostStripes < w.MaxRun() {
		if steps := w.stripesAtOnce(width) / w.mostStripes; steps > 1 {
			links = min(3*steps, maxLinks)
		}
	}
	w.task.Widen(links)
}

// awaitTurn precedes a step. If the attempt began beside others, it waits until there is room for a long step with all the
// stripes, and then returns true. If there is to be no such step, an extra attempt gives way, and the oldest proceeds as if
// it were alone. The oldest also stops waiting after a while, because other lanes may keep the room.
func (w *work) awaitTurn(stripes, width int) (shared bool, err error) {
	if !w.accompanied {
		return false, nil
	}
	times, most := w.c.Times.Current(), w.stripesAtOnce(width)
	for end := w.task.Now() + times.Lease/2; err == nil && (w.task.Extra() || w.task.Now() < end); err = w.task.Sleep(times.Renewal / 32) {
		free, several := w.steps.spare(w.task.Now())
		if !several || stripes <= brick.RunChunks || stripes > min(most, w.longestStep()) {
			return false, w.giveWay()
		}
		if used := int(w.c.StepBytes/placement.ChunkSize) - free; used+stripes*width <= most*width {
			return true, nil
		}
	}
	return false, err
}

// awaitOthers delays the report of an attempt that began beside others until the wall clock reaches a multiple of a short
// interval. The reports of all heads then change the cluster state together. Each separate change would cost every
// brick two seeks, for its copy of the state and for its journal.
func (w *work) awaitOthers() error {
	if !w.accompanied {
		return nil
	}
	now, every := w.c.Wall(), w.c.Times.Current().Renewal
	return w.task.Sleep(now.Truncate(every).Add(every).Sub(now))
}

// giveWay returns job.ErrInterrupted if the attempt is extra. It precedes the work that a lane must do for one link at
// a time, because holders cannot refuse it or because its memory grows with the link.
func (w *work) giveWay() error {
	if !w.task.Extra() {
		return nil
	}
	w.task.Widen(1)
	return job.ErrInterrupted
}
