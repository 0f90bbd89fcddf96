package keeper

import (
	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/shard"
	"petal/placement"
)

// A step cannot span links, so the steps of a small disk are not long enough to make up for their seeks. A lane then
// works on several links at once, whose labels, records and data share the seeks. The oldest attempt of the lane
// proceeds as if it were alone. The others are extra: they take only long steps, which holders refuse beside hosts, and
// they give way whenever they cannot take one.

// maxLinks is the number of links on which a lane works at most. About half of them are in a step at any time. The
// others wait for lists, labels or the cluster state.
const maxLinks = 8

// stripesAtOnce returns the number of stripes that the node's long steps may have together if some of them are extra.
// The limit keeps the heads of all nodes from sending one holder more than it accepts.
func stripesAtOnce(w *work, width int) int {
	heads := map[placement.NodeID]bool{}
	for position := range uint32(w.state.GMap(w.ID.GMap).NumLinks) {
		if l := w.state.LinkInfo(placement.LinkID{GMap: w.ID.GMap, Position: position}); int(l.Head) < len(l.Nodes) {
			heads[l.Nodes[l.Head]] = true
		}
	}
	n := min(shard.LongQueueChunks/max(len(heads), 1), int(w.c.StepBytes/placement.ChunkSize)/width)
	if rate := w.c.Replica.FillRate(); rate >= 0 {
		n = min(n, burst(w, rate))
	}
	return n
}

// widen is called after the holders have accepted a long step, for which the given number of stripes were due. If there
// is room for several such steps, it lets the lane work on more links after this one.
func widen(w *work, stripes, width int) {
	w.mostStripes = max(w.mostStripes, stripes)
	links := 1
	if _, several := w.steps.spare(w.task.Now()); several && !w.c.Replica.HostsActive() && w.mostStripes < w.MaxRun() {
		if steps := stripesAtOnce(w, width) / w.mostStripes; steps > 1 {
			links = min(2*steps, maxLinks)
		}
	}
	w.task.Widen(links)
}

// awaitTurn reports whether the attempt is extra. If so, it first waits until there is room for a long step with all
// the stripes, or returns job.ErrInterrupted if there is to be none. The wait ends at the latest with the older attempts.
func awaitTurn(w *work, stripes, width int) (extra bool, err error) {
	if !w.task.Extra() {
		return false, nil
	}
	for most := stripesAtOnce(w, width); err == nil && w.task.Extra(); err = w.task.Sleep(w.c.Times.Current().Renewal / 32) {
		free, several := w.steps.spare(w.task.Now())
		if !several || stripes <= brick.RunChunks || stripes > min(most, longestStep(w, w.c.Replica.FillRate())) {
			return true, giveWay(w)
		}
		if used := int(w.c.StepBytes/placement.ChunkSize) - free; used+stripes*width <= most*width {
			return true, nil
		}
	}
	return false, err
}

// giveWay returns job.ErrInterrupted if the attempt is extra. It precedes the work that a lane must do for one link at
// a time, because holders cannot refuse it or because its memory grows with the link.
func giveWay(w *work) error {
	if !w.task.Extra() {
		return nil
	}
	w.task.Widen(1)
	return job.ErrInterrupted
}
