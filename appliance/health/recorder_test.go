package health

import (
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// TestRecorder checks that a lasting condition alerts once, from the right node, and is resolved when it ends.
func TestRecorder(t *testing.T) { synctest.Test(t, recorder) }

func recorder(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), join("n2"), start(2), create("d", 1, "mirror"))
	recorders, now := map[placement.NodeID]*Recorder{1: {}, 2: {}}, time.Now()
	round := func(node placement.NodeID, c api.Cluster, want string, conditions ...api.Condition) {
		t.Helper()
		seen, got := LastEvent(s), ""
		now = now.Add(recordAfter)
		s = agree(recorders[node].Commands(s, node, api.Status{Cluster: c, Conditions: conditions}, now)...)
		for _, e := range Events(s, seen) {
			got += e.Mark() + e.Condition + " " + e.Node
		}
		if got != want {
			t.Errorf("events %q, want %q", got, want)
		}
	}
	disk := subjectOf(s, disks.AboutDisk(s.Disk("d")))
	late, own := replicationLate.of(disk, "late"), reloadRefused.of(subjectOf(s, change.AboutNode(2)), "refused")

	round(2, working, "", late, own)
	round(2, working, "ATTENTION: reload-refused n2", late, own) // only the first node records the other one
	round(2, working, "", late, own)
	round(1, working, "", late, NodeSilent.of(wholeCluster, "never alerts"))
	round(1, working, "ATTENTION: replication-late ", late, NodeSilent.of(wholeCluster, "never alerts"))
	if got := codesOf(Problems(s, Facts{Self: 1, Cluster: working})); got != "no-witness" {
		t.Errorf("recorded conditions come back as problems: %q", got)
	}
	round(1, working, "", replicationFailing.of(disk, "worse"))
	round(1, api.Cluster{Quorum: true}, "") // without a lease the status may be out of date
	round(1, working, "resolved: replication-late ")
	round(2, working, "resolved: reload-refused n2")
}

// TestConsequenceOutlastsItsCause checks that missing copies alert once the alert for their cause has ended.
func TestConsequenceOutlastsItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		s := agree(start(1), join("n2"), start(2), create("d", 1, "mirror"), create("e", 2, "mirror"))
		lacks := diskLacksCopies.of(subjectOf(s, disks.AboutDisk(s.Disk("d"))), "lacks copies")
		second := diskLacksCopies.of(subjectOf(s, disks.AboutDisk(s.Disk("e"))), "lacks copies")
		down := NodeDown.of(subjectOf(s, change.AboutNode(2)), "down")
		r, now := new(Recorder), time.Now()
		for i, x := range []struct {
			conditions []api.Condition
			want       string
		}{
			{[]api.Condition{lacks, second, down}, ""},
			{[]api.Condition{lacks, second, down}, ""},
			{[]api.Condition{lacks, second}, "ATTENTION: disk-missing-copies"},
			{[]api.Condition{lacks, second, down}, ""},
			{nil, "resolved: disk-missing-copies"},
		} {
			seen, got := LastEvent(s), ""
			now = now.Add(recordAfter)
			s = agree(r.Commands(s, 1, api.Status{Cluster: working, Conditions: x.conditions}, now)...)
			for _, e := range Events(s, seen) {
				got += e.Mark() + e.Condition
			}
			if got != x.want {
				t.Errorf("round %d: events %q, want %q", i, got, x.want)
			}
		}
	})
}
