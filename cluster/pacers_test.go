package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/tools/testenv"
)

// TestLimitOverAllNodes checks that hosts at all nodes share one limit, even if the node that keeps the
// budget is lost.
func TestLimitOverAllNodes(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, limitOverAllNodes)
}

func limitOverAllNodes(t *testing.T) {
	const iops = 400
	c := newMemCluster(t, 3, 1)
	d, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	if err == nil {
		_, err = c.nodes[0].UpdateDisk(t.Context(), "data", DiskChange{Limits: &LimitsChange{Iops: new(uint64(iops))}})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range c.nodes {
		eventually(t, s.Node, func(s *meta.State) bool { return s.Disk("data") != nil && s.Disk("data").Limits.IOPS > 0 })
	}
	want := func(when string, time time.Duration, least float64) {
		t.Helper()
		if rate := float64(c.answersIn(time, d.ID)) / time.Seconds(); rate < least*iops || rate > 1.15*iops {
			t.Errorf("%s: %.0f commands a second, with a limit of %d", when, rate, iops)
		}
	}
	want("with all nodes", 3*time.Second, 0.95)
	for i := range c.nodes {
		c.kill(i)
		want("when a node has just died", 2*time.Second, 0.55)
		other := c.nodes[(i+1)%3]
		eventually(t, other.Node, func(s *meta.State) bool { return !s.Node(c.nodes[i].id).Down.IsZero() })
		want("without a node", 4*time.Second, 0.9)
		c.start(i)
		c.settled()
	}
}

// answersIn returns how many commands the running nodes complete within d for hosts with unlimited demand.
func (c *memCluster) answersIn(d time.Duration, disk meta.ID) int64 {
	var answers atomic.Int64
	var all sync.WaitGroup
	end := time.Now().Add(d)
	for _, s := range c.nodes {
		if s.Node == nil {
			continue
		}
		all.Go(func() {
			for p, answered := s.Pacers.Of(disk), make(chan struct{}, 1); time.Now().Before(end) && answers.Add(1) < 1e5; <-answered {
				p.Hold(4096, new(atomic.Bool), func() { answered <- struct{}{} })
			}
		})
	}
	all.Wait()
	return answers.Load()
}
