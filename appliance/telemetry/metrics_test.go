package telemetry

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
)

// TestIdleSeriesExpire checks that former hosts leave neither series nor used labels, and that an idle session is counted again later.
func TestIdleSeriesExpire(t *testing.T) {
	state, now := &meta.State{}, time.Now()
	m := NewMetrics(func() *meta.State { return state })
	host := func(name string) (command func()) {
		s := m.Session("target", name)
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
