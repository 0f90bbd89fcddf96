package transfer

import (
	"context"
	"sync"
	"time"

	"petal/appliance/api"
)

// A backup competes with hosts for drives, network and processors. How much it may take depends on the hardware and on
// the load, so the pacer finds out by experiment. From time to time it stops the backup for one sample, to learn the
// hosts' usual latency. After each other sample it lengthens or shortens the gap between the backup's reads, depending
// on whether the latency was much higher than usual.
const (
	paceSample    = time.Second // covers the period over which the load is measured
	usualEvery    = 12          // every twelfth sample measures the usual latency
	toleratedRise = 1.5         // the highest acceptable ratio of the hosts' 99th percentile to the usual one
	// Below quietIOPS, a sample has too few commands for a 99th percentile, and the hosts count as idle.
	quietIOPS = 50

	// A read is at most 1 MiB, so these gaps limit a backup to 20, 1000 and 4 MiB/s. The last one ensures that a
	// backup completes even in an overloaded cluster.
	firstGap, shortestGap, longestGap = 50 * time.Millisecond, time.Millisecond, 250 * time.Millisecond
)

// pace is the state of that experiment.
type pace struct {
	running bool          // the backup may read during the current sample
	gap     time.Duration // minimum time between two reads
	usual   api.Load
	samples int // since usual was measured; 0 while the hosts are idle
}

// after returns the pace for the next sample, given the hosts' load during the last one.
func (p pace) after(load api.Load) pace {
	slowed := func(now, usual api.Flow) bool {
		return min(now.IOPS, usual.IOPS) >= quietIOPS/2 && now.P99 > toleratedRise*usual.P99
	}
	switch quiet := load.Read.IOPS+load.Write.IOPS < quietIOPS; {
	case quiet && (!p.running || p.samples == 0):
		return pace{running: true}
	case quiet: // a sample without the backup shows whether the hosts have stopped, or the backup has starved them
		return pace{gap: min(max(2*p.gap, shortestGap), longestGap), samples: p.samples}
	case p.samples == 0 && p.running: // hosts have become active
		return pace{}
	case p.samples == 0:
		return pace{running: true, gap: firstGap, usual: load, samples: 1}
	case !p.running:
		return pace{running: true, gap: p.gap, usual: load, samples: 1}
	case slowed(load.Read, p.usual.Read) || slowed(load.Write, p.usual.Write):
		p.gap = min(max(2*p.gap, shortestGap), longestGap)
	case p.gap > shortestGap:
		p.gap = p.gap * 3 / 4
	default:
		p.gap = 0
	}
	p.samples++
	p.running = p.samples < usualEvery
	return p
}

// pacer delays the reads of a backup according to a pace. It is safe for concurrent use.
type pacer struct {
	mu      sync.Mutex
	pace    pace
	last    time.Time     // of the latest read
	changed chan struct{} // closed when pace changes
}

// startPacer starts to sample the load. The function stop ends that, and waits for it.
func startPacer(ctx context.Context, load func(context.Context) api.Load) (p *pacer, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	p = &pacer{changed: make(chan struct{})}
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for ctx.Err() == nil {
			now := load(ctx)
			p.mu.Lock()
			close(p.changed)
			p.pace, p.changed = p.pace.after(now), make(chan struct{})
			p.mu.Unlock()
			select {
			case <-time.After(paceSample):
			case <-ctx.Done():
			}
		}
	})
	return p, func() { cancel(); sampling.Wait() }
}

// wait blocks until the next read may begin, or until ctx ends.
func (p *pacer) wait(ctx context.Context) {
	for ctx.Err() == nil {
		p.mu.Lock()
		running, left, changed := p.pace.running, p.pace.gap-time.Since(p.last), p.changed
		if running && left <= 0 {
			p.last = time.Now()
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		if !running {
			left = paceSample
		}
		select {
		case <-time.After(left):
		case <-changed:
		case <-ctx.Done():
		}
	}
}
