package cluster

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/query"
	"petal/placement"
)

// WatchClocks adds the job that compares the wall clocks of the nodes, and records those that differ as troubles.
func (n *Node) WatchClocks() {
	check := func(t *job.Task) error {
		offsets, err := job.Call(t, n.ClockOffsets)
		if err == nil {
			n.reportClocks(offsets)
		}
		return err
	}
	n.jobs.Add(job.Job{Name: "clock-check", Every: 5 * n.times.Current().Lease, Scale: n.times, Items: func() []job.Item {
		return []job.Item{{Name: "the comparison of the nodes' clocks", Idle: !n.State().Supports(change.Troubles), Run: check}}
	}})
}

// ClockOffsets measures how far the clock of each node is ahead of this node's clock, and passes the offsets to the
// callback. It ignores late answers, because their delay would distort the result.
func (n *Node) ClockOffsets(done func(map[placement.NodeID]time.Duration, error)) {
	deadline := n.env.Clock.Now() + query.ClockTimeout(n.times.Current())
	offsets := map[placement.NodeID]time.Duration{n.self: 0}
	query.Clock.AskEach(n.ctx, n.queries, query.None{}, func(from placement.NodeID, unixMilli int64) {
		if n.env.Clock.Now() <= deadline {
			offsets[from] = time.UnixMilli(unixMilli).Sub(n.env.Wall())
		}
	}, func([]placement.NodeID) { done(offsets, nil) })
}

// reportClocks records a trouble for each wrong clock, and ends the trouble once the clock is right. A clock
// is wrong if it disagrees with at least half of all clocks. If the two clocks of a two-node cluster
// disagree, both are therefore reported. The trouble of a node that has not answered is left unchanged.
func (n *Node) reportClocks(offsets map[placement.NodeID]time.Duration) {
	s := n.State()
	for _, id := range slices.Sorted(maps.Keys(offsets)) {
		name, subject, limit := s.NameOf(id), fmt.Sprint(uint32(id)), query.MaxClockOffset
		known := s.Trouble(meta.ClockTrouble, subject) != nil
		if known {
			limit /= 2 // hysteresis, so that a clock near the limit does not cause an event at every check
		}
		var differences []time.Duration
		for _, other := range offsets {
			if d := offsets[id] - other; d.Abs() > limit {
				differences = append(differences, d)
			}
		}
		switch {
		case 2*len(differences) < len(offsets) && (len(offsets) > 1 || len(s.Nodes()) == 1):
			n.proposeIfAny(s.EndTrouble(meta.ClockTrouble, subject, "the clock of node "+name+" agrees with the other nodes again"))
		case len(differences) > 0 && !known:
			slices.Sort(differences)
			n.proposeIfAny(s.RecordTrouble(meta.Trouble{
				Kind: meta.ClockTrouble, Subject: subject, About: change.AboutNode(id), Text: clockText(name, differences[len(differences)/2]),
				Advice: "synchronize all nodes with NTP (`timedatectl set-ntp true`)",
			}))
		}
	}
	for _, t := range s.Troubles(meta.ClockTrouble) {
		if s.Node(t.About.Node) == nil {
			n.proposeIfAny(s.EndTrouble(t.Kind, t.Subject, "the clock of node "+s.NameOf(t.About.Node)+" is no longer checked: the node was removed"))
		}
	}
}

func clockText(node string, ahead time.Duration) string {
	direction := "ahead"
	if ahead < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("the clock of node %s differs from the other nodes: it is %v %s; "+
		"this affects snapshot schedules, the expiry of tokens and the times of events",
		node, ahead.Abs().Round(time.Second), direction)
}
