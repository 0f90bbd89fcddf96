package qos

import (
	"container/heap"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/times"
)

// model is a node in virtual time. Its commands wait in one queue, in arrival order, for one of several servers.
type model struct {
	now     time.Duration
	events  events
	node    *Node
	service time.Duration   // for one command
	freeAt  []time.Duration // when each server is free, in the order in which they are used
	next    int
}

type event struct {
	at time.Duration
	do func()
}

type events []event

func (e events) Len() int           { return len(e) }
func (e events) Less(i, j int) bool { return e[i].at < e[j].at }
func (e events) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)        { *e = append(*e, x.(event)) }
func (e *events) Pop() (x any)      { x, *e = (*e)[len(*e)-1], (*e)[:len(*e)-1]; return x }

func newModel(cores, servers int, service time.Duration) *model {
	m := &model{now: time.Hour, service: service, freeAt: make([]time.Duration, servers)}
	m.node = NewNode(m, cores)
	return m
}

func (m *model) Now() time.Duration { return m.now }

// AfterFunc returns nil, because the package stops no timers.
func (m *model) AfterFunc(d time.Duration, f func()) times.Timer {
	heap.Push(&m.events, event{m.now + d, f})
	return nil
}

// modelDisk is a disk whose host keeps a fixed number of commands in flight.
type modelDisk struct {
	pacer    *Pacer
	answered int
}

func (m *model) addDisk(depth int) *modelDisk {
	d, aborted := &modelDisk{pacer: m.node.NewPacer(nil)}, new(atomic.Bool)
	var begin func()
	answer := func() { d.answered++; m.AfterFunc(20*time.Microsecond, begin) }
	end := func() { d.pacer.End(4096); d.pacer.Hold(4096, aborted, answer) }
	begin = func() {
		d.pacer.Begin(4096)
		m.next = (m.next + 1) % len(m.freeAt)
		m.freeAt[m.next] = max(m.freeAt[m.next], m.now) + m.service
		m.AfterFunc(m.freeAt[m.next]-m.now, end)
	}
	for i := range depth {
		m.AfterFunc(time.Duration(i)*time.Microsecond, begin)
	}
	return d
}

// rates lets the disks settle for the time d, and returns their commands per second during the next d.
func (m *model) rates(d time.Duration, a, b *modelDisk) (float64, float64) {
	for range 2 {
		a.answered, b.answered = 0, 0
		for end := m.now + d; m.events[0].at < end; {
			e := heap.Pop(&m.events).(event)
			m.now = e.at
			e.do()
		}
	}
	return float64(a.answered) / d.Seconds(), float64(b.answered) / d.Seconds()
}

// TestFastNodeIsNotHeldBack checks that two disks can use all of a node that needs a load of 256, in equal shares, and
// that the shares of a slow node return when its drive slows down.
func TestFastNodeIsNotHeldBack(t *testing.T) {
	m := newModel(16, 256, time.Millisecond)
	loud, other := m.addDisk(1024), m.addDisk(256)
	if a, b := m.rates(200*time.Millisecond, loud, other); a+b < 250_000 || b < 0.45*(a+b) {
		t.Errorf("the disks complete %.0f and %.0f of 256,000 commands per second", a, b)
	}
	m.service = 50 * time.Millisecond
	if m.rates(time.Second, loud, other); m.node.load.Load() > 2*nodeLoad {
		t.Errorf("the load on a slow drive is %d", m.node.load.Load())
	}
}

// TestQueueOfAFastNodeIsShort checks that a loud disk delays the commands of another by little more than quickTime,
// however many cores the node has.
func TestQueueOfAFastNodeIsShort(t *testing.T) {
	m := newModel(256, 16, 200*time.Microsecond)
	if _, b := m.rates(300*time.Millisecond, m.addDisk(1024), m.addDisk(1)); b < 0.85/quickTime.Seconds() {
		t.Errorf("a disk at depth 1 completes %.0f commands per second", b)
	}
}

// BenchmarkShares reports the commands per second of two disks on a modelled node, in virtual time. The first disk has
// depth 512. The fast node completes 256 concurrent commands in 0.5 ms each, and the slow node 4 in 0.4 ms each.
func BenchmarkShares(b *testing.B) {
	for _, c := range []struct {
		name    string
		servers int
		service time.Duration
	}{{"fast", 256, 500 * time.Microsecond}, {"slow", 4, 400 * time.Microsecond}} {
		for _, depth := range []int{1, 32, 512} {
			for _, cores := range []int{2, 16} {
				b.Run(fmt.Sprintf("%s/depth=%d/cores=%d", c.name, depth, cores), func(b *testing.B) {
					for b.Loop() {
						m := newModel(cores, c.servers, c.service)
						first, second := m.rates(time.Second, m.addDisk(512), m.addDisk(depth))
						b.ReportMetric(first, "first/s")
						b.ReportMetric(second, "second/s")
					}
				})
			}
		}
	}
}
