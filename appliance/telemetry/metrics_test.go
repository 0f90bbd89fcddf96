package telemetry

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metatest"
	"petal/cluster/times"
	_ "petal/tools/testenv" // the temporary directory may be in memory
)

// TestIdleSeriesExpire checks that former hosts leave neither series nor used labels, and that an idle session is counted again later.
func TestIdleSeriesExpire(t *testing.T) {
	const target = "iqn.2026-11.petal:data" // it needs a disk, because a session looks up a missing LUN for every command
	state, now := metatest.With(t, metatest.ClusterOf(t, 1), metatest.CreateCmd("data", 1, target)), time.Now()
	m := NewMetrics(func() *meta.State { return state })
	host := func(name string) (command func()) {
		s := m.Session(target, name)
		return func() { s.Command(0, 0, 0, 0, 0, time.Millisecond) }
	}
	labels := func() (all []string) {
		for _, l := range m.allSeries() {
			all = append(all, l.initiator)
		}
		slices.Sort(all)
		return all
	}
	busy, idle := host("busy"), host("idle")
	busy()
	idle()
	for i := range maxInitiators {
		host(fmt.Sprint("former", i))()
	}
	m.expire(now)
	busy()
	m.expire(now.Add(seriesIdle - time.Second))
	if all := labels(); len(all) != maxInitiators+1 || !slices.Contains(all, otherInitiator) {
		t.Fatalf("there are %d labels before any has expired", len(all))
	}
	m.expire(now.Add(seriesIdle))
	if all := labels(); !slices.Equal(all, []string{"busy"}) {
		t.Fatalf("%d labels are left, want only that of the busy host", len(all))
	}
	idle()
	host("new")()
	if all := labels(); !slices.Equal(all, []string{"busy", "idle", "new"}) {
		t.Errorf("the labels are %q", all)
	}
}

// TestSampleExpiresSeries checks that the regular sample of a node is what removes idle series.
func TestSampleExpiresSeries(t *testing.T) {
	node, err := cluster.Open(cluster.Options{Dir: t.TempDir(), Name: "n1", CacheBytes: 4 << 20, Times: times.Default().Scale(15),
		Bricks: []cluster.BrickOptions{{Path: t.TempDir(), Journal: 16 << 20, Segment: 4 << 20, Capacity: 256 << 20}}})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close(context.Background())
	m := &Monitor{Node: node, Metrics: NewMetrics(node.State), recorder: recorder{store: openStore(t.TempDir()), sampled: time.Now()}}
	m.Metrics.series(noDisk, "former").idle(time.Now().Add(-seriesIdle))
	m.sample(0)
	if len(m.Metrics.allSeries()) > 0 {
		t.Error("a series is left after a day without commands")
	}
}
