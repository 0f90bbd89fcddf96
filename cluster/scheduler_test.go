package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// scheduling is a cluster in virtual time with the disks "data" and "log".
type scheduling struct {
	*memCluster
	data, log meta.ID
}

func newScheduling(t *testing.T, nodes int) scheduling {
	c := scheduling{memCluster: newMemCluster(t, nodes, 1)}
	for i, id := range []*meta.ID{&c.data, &c.log} {
		d, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: []string{"data", "log"}[i], Size: 1 << 20, BlockSize: 4096})
		c.must(err)
		*id = d.ID
	}
	return c
}

func (c scheduling) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c scheduling) set(name string, keep int, disks ...meta.ID) {
	c.t.Helper()
	x := plans.Schedule{Name: name, Disks: disks, Every: time.Minute, Keep: plans.Keep{Last: keep}}
	c.must(second1(c.nodes[0].Propose(c.t.Context(), meta.Command(x.Command()))))
}

// pass lets time pass until the middle of a later minute.
func (c scheduling) pass(minutes int) {
	<-time.After(time.Until(time.Now().Truncate(time.Minute).Add(time.Duration(minutes)*time.Minute + 30*time.Second)))
}

// has checks that a schedule has exactly the snapshots of the given number of past minutes, by the first node's clock.
func (c scheduling) has(disk meta.ID, schedule string, minutes int) {
	c.t.Helper()
	var got, want []string
	for i, x := range c.nodes[0].State().Scheduled(disk, schedule) {
		got = append(got, x.Created.Format("2006-01-02 15:04"))
		want = append(want, c.nodes[0].env.Wall().UTC().Add(-time.Duration(i)*time.Minute).Format("2006-01-02 15:04"))
	}
	if len(got) != minutes || !slices.Equal(got, want) {
		c.t.Errorf("schedule %s has snapshots from %q, want those of the last %d minutes", schedule, got, minutes)
	}
}

// told checks the beginnings of all events of a kind, except those about jumps of a clock.
func (c scheduling) told(kind string, want ...string) {
	c.t.Helper()
	var got []string
	for _, e := range c.nodes[len(c.nodes)-1].State().Events() {
		if e.Kind == kind && !strings.Contains(e.Text, "jumped") {
			got = append(got, e.Text)
		}
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		c.t.Errorf("events %q, want %q", got, want)
	}
}

func TestSchedulesShareADisk(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newScheduling(t, 1)
		c.set("a", 2, c.data)
		c.set("b", 3, c.log, c.data)
		c.must(c.nodes[0].SetReplication(t.Context(), plans.Replication{Disks: []meta.ID{c.data}, Names: []string{"data"}, To: []string{"there:1"},
			Every: time.Minute, Keep: 1}, "token"))
		c.pass(3)
		c.has(c.data, "a", 2)
		c.has(c.data, "b", 3)
		c.has(c.log, "b", 3)
		c.has(c.data, plans.ReplicationSchedule, 1)

		c.set("a", 1, c.data, c.log) // the snapshot of this minute has its name on one disk already
		<-time.After(10 * time.Second)
		c.has(c.log, "a", 1)
		c.told("schedule")
	})
}

func TestScheduleWithAWrongClock(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newScheduling(t, 1)
		c.set("a", 2, c.data)
		const year = 365 * 24 * time.Hour
		for _, ahead := range []time.Duration{year, 0, -year, 0} {
			c.nodes[0].ahead.Store(int64(ahead))
			c.pass(2)
			c.has(c.data, "a", 2)
		}
		c.told("schedule")
	})
}

// TestScheduleFails checks that a failure causes one event, does not delay other schedules, and ends
// automatically.
func TestScheduleFails(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newScheduling(t, 1)
		n, ctx := c.nodes[0], t.Context()
		for i := range disks.MaxSnapshots {
			c.must(second1(n.Snapshots().Take(ctx, []CutDisk{{Disk: "data", Snapshot: fmt.Sprint("s", i)}}, nil)))
		}
		c.set("a", 9, c.data)
		c.set("b", 2, c.log)
		c.set("c", 9, c.data)
		c.pass(2)
		c.has(c.log, "b", 2)
		failing := []string{"schedule a is failing: a snapshot could not be created: disk \"data\"", "schedule c is failing"}
		c.told("schedule", failing...)
		if n.State().Trouble(meta.ScheduleTrouble, "a") == nil {
			t.Error("the state does not have the failure")
		}

		c.must(second1(n.Propose(ctx, meta.Command(&metapb.RemoveSchedule{Name: "c"}))))
		for i := range 9 {
			c.must(n.Snapshots().Delete(ctx, "data", fmt.Sprint("s", i)))
		}
		c.pass(2)
		c.told("schedule", append(failing, "schedule c no longer exists", "schedule a works again")...)
		if left := n.State().Troubles(meta.ScheduleTrouble); len(left) > 0 {
			t.Errorf("still failing: %+v", left[0])
		}
	})
}

func TestWrongClockIsReported(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newScheduling(t, 3)
		for _, n := range c.nodes {
			n.WatchClocks()
		}
		var events []string
		for _, step := range []struct {
			node  int
			ahead time.Duration
			event []string
		}{
			{1, 4 * time.Second, nil},
			{1, -time.Minute, []string{"the clock of node n2 differs from the other nodes: it is 1m0s behind"}},
			{1, 0, []string{"the clock of node n2 agrees"}},
			{0, time.Hour, []string{"the clock of node n1 differs from the other nodes: it is 1h0m0s ahead"}}, // it is the one that compares
		} {
			c.nodes[step.node].ahead.Store(int64(step.ahead))
			<-time.After(22 * time.Second)
			events = append(events, step.event...)
			c.told("clock", events...)
		}
	})
}
