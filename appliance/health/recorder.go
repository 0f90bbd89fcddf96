package health

import (
	"cmp"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

const (
	// recordAfter is how long a condition must last before it alerts. Many conditions end sooner, and need no alert.
	// For example, a replication is briefly late after the cluster has been off, and a disk with one copy is
	// unavailable while its node restarts.
	recordAfter = 30 * time.Second
	// maxRecorded is the largest number of troubles that are recorded for one code. More would add little,
	// because a condition that many subjects share usually has a single cause.
	maxRecorded = 32
)

// worsensTo maps a condition to the worse condition that can replace it. When that happens, the alert for the
// first condition stays open.
var worsensTo = map[Code]Code{replicationLate: replicationFailing, backupLate: backupFailing, driveSuspect: driveFailing,
	diskUnavailable: diskPartLost, snapshotUnavailable: snapshotLost}

// outages are the usual causes of the conditions that are recordedIfAlone. The alert of an outage ends when its node or drive is
// given up, whereas its consequences may last.
var outages = []Code{NodeDown, NodeInMaintenance, NodeSetAside, BrickFailed, BrickLocked, BrickMissing, nodeCatchingUp}

// Recorder records lasting conditions as troubles in the cluster state, so that they alert. It handles only
// the conditions that have no event of their own. Each node has one Recorder. The zero value is ready for
// use. It is not safe for concurrent use.
type Recorder struct {
	since map[conditionKey]time.Time // when this node first saw each present condition
}

func (a alerting) byFirstNode() bool { return a == recorded || a == recordedIfAlone }

// mostRecorded returns how many troubles of one code are recorded. What outlasts an outage concerns many disks for one reason.
func (a alerting) mostRecorded() int {
	if a == recordedIfAlone {
		return 1
	}
	return maxRecorded
}

// Commands returns the commands that bring the troubles of s up to date with the status of node self. It is
// meant to be called periodically: if a command fails, the next call returns it again.
func (r *Recorder) Commands(s *meta.State, self placement.NodeID, st api.Status, now time.Time) (out []*metapb.Command) {
	before := r.since
	r.since = map[conditionKey]time.Time{}
	if !st.Cluster.Quorum || !st.Cluster.Lease { // the status may be out of date
		return nil
	}
	up := slices.DeleteFunc(s.DataNodes(), func(n *layout.Node) bool { return !n.Down.IsZero() })
	first := len(up) > 0 && up[0].ID == self
	count := map[string]int{}
	for _, t := range s.AllTroubles() {
		count[t.Kind]++
	}
	conditions := All(st)
	explained := slices.ContainsFunc(conditions, func(c api.Condition) bool { return slices.Contains(outages, Code(c.Code)) })
	for _, c := range conditions {
		key, a := keyOf(c), declared[Code(c.Code)].alerting
		r.since[key] = cmp.Or(before[key], now)
		if a == recordedIfAlone && explained {
			r.since[key] = now
		}
		mine := a == recordedByNode || a.byFirstNode() && first
		if !mine || now.Sub(r.since[key]) < recordAfter || count[c.Code] >= a.mostRecorded() || s.Trouble(c.Code, key.subject) != nil {
			continue
		}
		count[c.Code]++
		t := meta.Trouble{Kind: c.Code, Subject: key.subject, Text: c.Message,
			About: change.About{Type: c.Subject.Kind, ID: c.Subject.ID, Name: c.Subject.Name}}
		if a == recordedByNode {
			t.About.Node, t.Text = self, "node "+st.Node+": "+t.Text
		}
		out = append(out, s.RecordTrouble(t))
	}
	for _, t := range s.AllTroubles() {
		a := declared[Code(t.Kind)].alerting
		mine := a.byFirstNode() && first || a == recordedByNode && (t.About.Node == self || first && s.Node(t.About.Node) == nil)
		_, present := r.since[conditionKey{t.Kind, t.Subject}]
		_, worse := r.since[conditionKey{string(worsensTo[Code(t.Kind)]), t.Subject}]
		// A node that has just started may not have detected all conditions yet, so it ends no troubles.
		if mine && !present && !worse && now.Sub(st.Started) > lateAfter {
			out = append(out, s.EndTrouble(t.Kind, t.Subject, "no longer true: "+t.Text))
		}
	}
	return slices.DeleteFunc(out, func(cmd *metapb.Command) bool { return cmd == nil })
}
