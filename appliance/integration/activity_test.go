package integration

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// silentAt returns the nodes that a node considers up but not responding.
func (d *demo) silentAt(node int) (names []string) {
	d.t.Helper()
	nodes, err := d.clientOf(node).Nodes(d.t.Context())
	if err != nil {
		d.t.Fatal(err)
	}
	for _, n := range nodes {
		if n.Silent && n.State == "up" {
			names = append(names, n.Name)
		}
	}
	return names
}

// TestActivity checks that a node without hosts reports the load and sessions of the other nodes, and reports
// a node's failure before the cluster has declared it down. It also checks the history and the audit of all nodes.
func TestActivity(t *testing.T) {
	testenv.Long(t)
	const host = "iqn.2026-11.test:watched"
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--set", longLeases, "--unsupervised")
	l := d.loadOn(2, 3, "--initiator", host, "--size", "1MiB")
	var a api.Activity
	eventually(t, healLimit, "n1 reports reads and writes at n2 and n3", func() bool {
		a, _ = d.client().Activity(t.Context())
		return len(a.Nodes) == 3 && a.Nodes[1].Read.IOPS > 0 && a.Nodes[2].Write.IOPS > 0
	})
	if len(a.Disks) != 1 || a.Disks[0] != (api.NamedLoad{Name: "demo", Load: a.Total}) || len(a.Hosts) != 1 || a.Hosts[0].Name != host ||
		a.Nodes[0].Load != (api.Load{}) || a.Nodes[1].Sessions != 1 || a.Nodes[2].Bricks[0].Total == 0 || a.Total.Write.P50 <= 0 || len(a.Silent) > 0 {
		t.Errorf("%+v", a)
	}
	var sessions []api.NodeSession
	eventually(t, healLimit, "n1 lists both sessions", func() bool {
		sessions, _ = d.client().AllSessions(t.Context())
		return len(sessions) == 2
	})
	if sessions[0].Node != "n2" || sessions[1].Node != "n3" || sessions[1].Initiator != host {
		t.Errorf("%+v", sessions)
	}
	l.finish()
	d.well("disk", "rename", "demo", "renamed")
	if _, err := d.clientOf(2).CreateDisk(t.Context(), api.NewDisk{Name: "audited", Size: 1 << 20, Open: true}); err != nil {
		t.Fatal(err)
	}
	records := d.client().Records()
	writes := func(q api.HistoryQuery) (commands float64) {
		h, err := records.History(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range h.Points {
			commands += p.Write.IOPS * p.Seconds
		}
		return math.Round(commands)
	}
	eventually(t, healLimit, "the history of the disk has the writes of n2 and n3", func() bool {
		n2, n3 := writes(api.HistoryQuery{Node: "n2"}), writes(api.HistoryQuery{Node: "n3", Range: "day"})
		return n2 > 0 && n3 > 0 && writes(api.HistoryQuery{Disk: "renamed", Range: "year"}) == n2+n3 && writes(api.HistoryQuery{}) == n2+n3
	})

	eventually(t, healLimit, "n1 hears all", func() bool { return len(d.silentAt(1)) == 0 })
	d.play("kill", 3)
	eventually(t, healLimit, "n3 is silent while it counts as up", func() bool { return slices.Equal(d.silentAt(1), []string{"n3"}) })
	eventually(t, healLimit, "n1 reports the others", func() bool {
		a, _ = d.client().Activity(t.Context())
		return len(a.Nodes) == 2 && slices.Equal(a.Silent, []string{"n3"})
	})
	h, err := records.History(t.Context(), api.HistoryQuery{Disk: "renamed"})
	if err != nil || !slices.Equal(h.Silent, []string{"n3"}) || len(h.Points) == 0 || !strings.HasPrefix(h.Notes()[0], "n3 did not answer") {
		t.Errorf("the history without n3: %+v, %v", h, err)
	}
	audit, err := records.Audit(t.Context(), api.AuditQuery{Search: "create audited", Kind: api.AuditChange})
	if err != nil || !slices.Equal(audit.Silent, []string{"n3"}) || len(audit.Records) != 1 || audit.Records[0].Node != "n2" {
		t.Errorf("the audit without n3: %+v, %v", audit, err)
	}
	d.play("kill", 1, 2) // in a clean shutdown they would wait for each other
}

// TestHistoryOutlastsNode kills the node that has received all writes, and restarts the nodes that have copied its history.
func TestHistoryOutlastsNode(t *testing.T) {
	testenv.Long(t) // the nodes copy every ten seconds
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "5", "--unsupervised")
	d.loadOn(3, 3, "--size", "1MiB").finish()
	queries := []api.HistoryQuery{{}, {Node: "n3", Range: "day"}, {Disk: "demo", Range: "year"}}
	writes := func() (all []float64) {
		for _, q := range queries {
			h, _ := d.client().Records().History(t.Context(), q)
			commands := 0.0
			for _, p := range h.Points {
				commands += p.Write.IOPS * p.Seconds
			}
			all = append(all, math.Round(commands))
		}
		return all
	}
	var want []float64
	eventually(t, healLimit, "the history has the writes", func() bool { want = writes(); return want[0] > 0 && len(slices.Compact(writes())) == 1 })
	recorded := time.Now()
	eventually(t, healLimit, "n1 has had a whole round of copying", func() bool {
		jobs, _ := d.client().Jobs(t.Context())
		return slices.ContainsFunc(jobs.Jobs, func(j api.Job) bool {
			return j.Name == "records" && j.Node == "n1" && j.LastSuccess != nil && j.LastSuccess.Sub(recorded) > 20*time.Second
		})
	})
	want = writes()
	d.play("kill", 3)
	eventually(t, healLimit, "n1 and n2 have saved their copies", func() bool {
		files, _ := filepath.Glob(filepath.Join(d.dir, "n*", "history", "nodes", "3", "year", "[0-9]*"))
		return len(files) == 2
	})
	d.play("kill", 1, 2)
	d.play("start", 1, 2)
	eventually(t, healLimit, fmt.Sprint("the history still has the writes ", want), func() bool { return slices.Equal(writes(), want) })
}
