package cluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// askClock is the Code of an Ask whose answer is the wall clock: unix ms, i64 little-endian.
const askClock = 190

// MaxClockOffset is the greatest difference between the clocks of nodes that is not reported.
const MaxClockOffset = 5 * time.Second

func (n *Node) answerClock(from placement.NodeID, m *wire.Message) {
	body := binary.LittleEndian.AppendUint64(nil, uint64(n.env.Wall().UnixMilli()))
	n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askClock, Index: m.Index, Body: body})
}

// WatchClocks compares the wall clocks of the nodes every five Times.Lease until ctx ends, and records
// those that differ as troubles. The node that runs the schedules does this for all.
func (n *Node) WatchClocks(ctx context.Context) {
	for {
		due := make(chan struct{})
		timer := n.env.Clock.AfterFunc(5*n.opt.Times.Lease, func() { close(due) })
		select {
		case <-due:
		case <-ctx.Done():
			timer.Stop()
			return
		}
		if s := n.State(); n.isFirstUp(s) && s.Supports(meta.Troubles) {
			reportClocks(n, clockOffsets(n))
		}
	}
}

// clockOffsets returns how far the clock of each node that answers is ahead of this node's. An answer
// that takes longer than a quarter of Times.Lease is ignored, which bounds the error.
func clockOffsets(n *Node) map[placement.NodeID]time.Duration {
	limit, began := min(n.opt.Times.Lease/4, MaxClockOffset/4), n.env.Clock.Now()
	offsets, done := map[placement.NodeID]time.Duration{n.self: 0}, make(chan struct{})
	n.fanOut(&fanout{request: wire.Message{Kind: wire.Ask, Code: askClock}, limit: limit,
		missing: func() (out []placement.NodeID) {
			for _, srv := range n.State().Nodes() {
				if _, answered := offsets[srv.ID]; !answered && n.mayReport(srv) {
					out = append(out, srv.ID)
				}
			}
			return out
		},
		accept: func(from placement.NodeID, body []byte) bool {
			ok := len(body) == 8 && n.env.Clock.Now()-began <= limit
			if ok {
				offsets[from] = time.UnixMilli(int64(binary.LittleEndian.Uint64(body))).Sub(n.env.Wall())
			}
			return ok
		},
		done: func([]placement.NodeID) { close(done) }})
	<-done
	return offsets
}

// reportClocks begins and ends the troubles of clocks. A clock is wrong if it agrees with no more than
// half of the clocks, its own included. So if two nodes disagree, both are reported. A node that has not
// answered keeps its trouble.
func reportClocks(n *Node, offsets map[placement.NodeID]time.Duration) {
	s := n.State()
	for _, id := range slices.Sorted(maps.Keys(offsets)) {
		name, limit := s.NameOf(id), MaxClockOffset
		known := s.Trouble(meta.ClockTrouble, name) != nil
		if known {
			limit /= 2 // so that a clock near the limit does not cause an event in every round
		}
		var differences []time.Duration
		for _, other := range offsets {
			if d := offsets[id] - other; d.Abs() > limit {
				differences = append(differences, d)
			}
		}
		switch {
		case 2*len(differences) < len(offsets) && (len(offsets) > 1 || len(s.Nodes()) == 1):
			n.proposeIfAny(s.EndTrouble(meta.ClockTrouble, name, "the clock of node "+name+" agrees with the other nodes again"))
		case len(differences) > 0 && !known:
			slices.Sort(differences)
			n.proposeIfAny(s.BeginTrouble(meta.ClockTrouble, name, clockText(name, differences[len(differences)/2])))
		}
	}
	for _, t := range s.Troubles(meta.ClockTrouble) {
		if s.NodeByName(t.Subject) == nil {
			n.proposeIfAny(s.EndTrouble(t.Kind, t.Subject, "the clock of node "+t.Subject+" is no longer checked: no node has that name"))
		}
	}
}

func clockText(node string, ahead time.Duration) string {
	direction := "ahead"
	if ahead < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("the clock of node %s differs from the other nodes: it was found %v %s; "+
		"schedules, the expiry of tokens and the times of events depend on it; synchronize all nodes with NTP (`timedatectl set-ntp true`)",
		node, ahead.Abs().Round(time.Second), direction)
}
