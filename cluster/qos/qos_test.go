package qos

import (
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/times"
	"petal/tools/testenv"
)

// clock is the virtual clock of the current synctest bubble.
type clock struct{ began time.Time }

func newClock() clock { return clock{time.Now().Add(-time.Hour)} }

func (c clock) Now() time.Duration { return time.Since(c.began) }

func (clock) AfterFunc(d time.Duration, f func()) times.Timer { return time.AfterFunc(max(d, 1), f) }

// pacers returns one disk's pacers on several nodes. The first keeps the budget, with a latency of 1 ms.
func pacers(nodes int, l Limits) (all []*Pacer) {
	c := newClock()
	for range nodes {
		p := NewNode(c, 2).NewPacer(func(amount Cost, done func(time.Duration)) {
			c.AfterFunc(time.Millisecond, func() { done(all[0].Take(amount)) })
		})
		p.SetLimits(l)
		all = append(all, p)
	}
	return all
}

// host keeps a fixed number of commands in flight.
type host struct {
	p            *Pacer
	depth, bytes int
	ended        atomic.Int64
}

// run runs the hosts for d, calling disk for each command.
func run(d time.Duration, disk func(), hosts ...*host) {
	var all sync.WaitGroup
	end := time.Now().Add(d)
	for _, h := range hosts {
		h.ended.Store(0)
		for range h.depth {
			all.Go(func() {
				answered := make(chan struct{}, 1)
				for time.Now().Before(end) {
					h.p.Begin(h.bytes)
					disk()
					h.p.End(h.bytes)
					h.p.Hold(h.bytes, new(atomic.Bool), func() { answered <- struct{}{} })
					if <-answered; !time.Now().After(end) {
						h.ended.Add(1)
					}
					pass(100 * time.Microsecond) // to the host and back
				}
			})
		}
	}
	all.Wait()
}

// pass advances virtual time.
func pass(d time.Duration) { <-time.After(d) }

func quick() { pass(100 * time.Microsecond) }

func about(t *testing.T, what string, got int64, want float64) {
	t.Helper()
	if math.Abs(float64(got)-want) > want/20 {
		t.Errorf("%s: %d commands, want %.0f", what, got, want)
	}
}

// TestOneBudget checks that hosts on any number of nodes share the lower limit equally.
func TestOneBudget(t *testing.T) {
	for _, c := range []struct {
		nodes, bytes int
		want         float64 // per second
	}{{1, 4096, 1000}, {4, 4096, 1000}, {1, 1 << 20, 100}, {3, 1 << 20, 100}} {
		synctest.Test(t, func(t *testing.T) {
			var hosts []*host
			for i, p := range pacers(c.nodes, Limits{IOPS: 1000, Bandwidth: 100 << 20}) {
				hosts = append(hosts, &host{p: p, depth: 1 + 8*i, bytes: c.bytes})
			}
			run(10*time.Second, quick, hosts...)
			for _, h := range hosts {
				about(t, "each node", h.ended.Load(), 10*c.want/float64(c.nodes))
			}
		})
	}
}

// TestBurst checks that the saved budget is shared by all nodes and does not exceed the burst.
func TestBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pacers(2, Limits{IOPS: 200, Burst: 20 * time.Second})
		a, b := &host{p: p[0], depth: 4, bytes: 512}, &host{p: p[1], depth: 4, bytes: 512}
		for _, c := range []struct {
			rest time.Duration
			want float64
		}{{0, 200 * 25}, {0, 200 * 5}, {10 * time.Second, 200 * 15}, {time.Hour, 200 * 25}} {
			pass(c.rest)
			run(5*time.Second, quick, a, b)
			about(t, "after "+c.rest.String(), a.ended.Load()+b.ended.Load(), c.want)
		}
	})
}

// TestNoAnswerWaitsInVain checks that no answer is held longer than HoldMax, after an abort, or after the
// limit is removed.
func TestNoAnswerWaitsInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pacers(1, Limits{Bandwidth: 1 << 20})[0]
		var aborted [8]atomic.Bool
		var answered atomic.Uint32
		hold := func() {
			answered.Store(0)
			for i := range aborted {
				p.Hold(32<<20, &aborted[i], func() { answered.Add(1 << i) })
			}
		}
		want := func(when string, bits uint32) {
			t.Helper()
			if synctest.Wait(); answered.Load() != bits {
				t.Fatalf("%s: answers %08b, want %08b", when, answered.Load(), bits)
			}
		}
		aborted[3].Store(true)
		hold()
		want("at first", 1|1<<3)
		aborted[5].Store(true)
		p.Aborted()
		want("after an abort", 1|1<<3|1<<5)
		pass(HoldMax)
		want("after the longest time", 0xff)
		hold()
		want("in debt", 1<<3|1<<5)
		p.SetLimits(Limits{})
		pass(10 * shareTick)
		want("without limits", 0xff)
		if held, waited := p.Stats(); held != 0 || waited < 4*HoldMax {
			t.Errorf("%d are held, and the others were for %v", held, waited)
		}
	})
}

// TestShares checks that a heavily loaded disk does not starve another disk, but can use all the capacity
// that the other leaves. Many cores must not change that if the drive is slow.
func TestShares(t *testing.T) {
	testenv.CI(t)
	testShares(t, 2)
	testShares(t, 64)
}

func testShares(t *testing.T, cores int) {
	synctest.Test(t, func(t *testing.T) {
		node, queue := NewNode(newClock(), cores), make(chan struct{}, 4)
		disk := func() { // 4,000 per second, in arrival order
			queue <- struct{}{}
			pass(time.Millisecond)
			<-queue
		}
		loud, other := node.NewPacer(nil), node.NewPacer(nil)
		for _, c := range []struct {
			depth int
			least float64 // of all commands
		}{{0, 0}, {1, 0.014}, {32, 0.45}, {512, 0.45}} {
			a, b := &host{p: loud, depth: 512, bytes: 4096}, &host{p: other, depth: c.depth, bytes: 4096}
			run(10*time.Second, disk, a, b)
			all := a.ended.Load() + b.ended.Load()
			about(t, "both", all, 40000)
			if part := float64(b.ended.Load()) / float64(all); part < c.least || part > 0.55 {
				t.Errorf("%d cores: at depth %d beside 512 a disk gets %.3f of all", cores, c.depth, part)
			}
		}
	})
}

// TestLargeCommandsFillANode checks that a few large commands use up a disk's share when another disk is
// busy.
func TestLargeCommandsFillANode(t *testing.T) {
	node := NewNode(newClock(), 2)
	large, other := node.NewPacer(nil), node.NewPacer(nil)
	other.Begin(4096)
	for range 4 {
		large.Begin(4 << 20)
	}
	if large.room() > 0 || other.room() <= 0 {
		t.Errorf("with 16 MiB in flight a disk has room for %d, and the other one for %d", large.room(), other.room())
	}
}

func TestNoAllocation(t *testing.T) {
	p, aborted := NewNode(newClock(), 2).NewPacer(nil), new(atomic.Bool)
	answers := 0
	answer := func() { answers++ }
	for _, l := range []Limits{{}, {IOPS: 10_000_000}} {
		p.SetLimits(l)
		answers = 0
		if n := testing.AllocsPerRun(1000, func() {
			p.Begin(4096)
			p.End(4096)
			p.Hold(4096, aborted, answer)
		}); n != 0 || answers != 1001 {
			t.Errorf("%+v: %v allocations for a command, %d answers", l, n, answers)
		}
	}
}
