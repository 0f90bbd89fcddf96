package telemetry

import (
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
)

// tally counts reads and writes by latency, and failed commands of all kinds.
type tally struct {
	flows [2]struct { // reads, writes
		buckets [latencyBuckets]uint64
		bytes   uint64
	}
	errors uint64
}

// combine merges o into t. It sets each counter of t to f(own, other), where own is that counter and other is
// the corresponding counter of o.
func (t *tally) combine(o *tally, f func(own, other uint64) uint64) {
	for i := range t.flows {
		own, other := &t.flows[i], &o.flows[i]
		for b := range own.buckets {
			own.buckets[b] = f(own.buckets[b], other.buckets[b])
		}
		own.bytes = f(own.bytes, other.bytes)
	}
	t.errors = f(t.errors, o.errors)
}

func (t *tally) add(o *tally) { t.combine(o, func(a, b uint64) uint64 { return a + b }) }

// rateUnit is the common period to which the tallies of nodes are scaled before they are added.
const rateUnit = 1000 * time.Second

// addRate adds the counts of o to t. It first scales them from span, the time during which they were counted, to
// rateUnit.
func (t *tally) addRate(o *tally, span time.Duration) {
	factor := float64(rateUnit) / float64(span)
	t.combine(o, func(a, b uint64) uint64 { return a + uint64(float64(b)*factor+0.5) })
}

// load converts a tally that covers rateUnit into rates and percentiles.
func (t *tally) load() api.Load {
	var flows [2]api.Flow
	for i := range t.flows {
		f, count := &t.flows[i], 0.0
		for _, n := range f.buckets {
			count += float64(n)
		}
		flows[i] = api.Flow{IOPS: count / rateUnit.Seconds(), Bytes: float64(f.bytes) / rateUnit.Seconds(),
			P50: latencyAt(&f.buckets, 0.50*count), P95: latencyAt(&f.buckets, 0.95*count), P99: latencyAt(&f.buckets, 0.99*count)}
	}
	return api.Load{Read: flows[0], Write: flows[1], Errors: float64(t.errors) / rateUnit.Seconds()}
}

// latencyAt returns the latency in seconds of the command at position rank, if all commands are sorted by
// latency. It interpolates within a bucket.
func latencyAt(buckets *[latencyBuckets]uint64, rank float64) float64 {
	for b, n := range buckets {
		if n > 0 && rank <= float64(n) {
			from, to := bucketStart(b).Seconds(), bucketStart(min(b+1, latencyBuckets-1)).Seconds()
			return from + (to-from)*rank/float64(n)
		}
		rank -= float64(n)
	}
	return 0
}

type tallies map[string]*tally

func (m tallies) of(name string) *tally {
	if m[name] == nil {
		m[name] = &tally{}
	}
	return m[name]
}

// period holds the commands that a node has completed during span.
type period struct {
	span         time.Duration
	total        tally
	disks, hosts tallies // only those that had commands
}

func newPeriod(span time.Duration) *period {
	return &period{span: span, disks: tallies{}, hosts: tallies{}}
}

const (
	shortestPeriod = 200 * time.Millisecond  // a shorter sample is too noisy; the first call of loadMeter.current waits this long
	loadWindow     = 900 * time.Millisecond  // loadMeter.current sums recent periods until they cover this much time
	longestPeriod  = 2500 * time.Millisecond // an older sample is discarded, because it does not show the current load
)

// loadMeter derives the current load from counters that only grow. It samples them only on request, and all
// callers share the samples. It is safe for concurrent use.
type loadMeter struct {
	series func() []*lunMetrics

	mu      sync.Mutex
	sampled time.Time // when the counters were last read
	periods []*period // contiguous periods up to sampled, the latest first
}

// current returns the commands of about the last second. If there is no recent sample, it measures for
// shortestPeriod first.
func (m *loadMeter) current() *period {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.sampled) > longestPeriod {
		m.sample()
		m.periods = nil
		time.Sleep(shortestPeriod) // keep the lock: other callers would have to wait just as long
	}
	if len(m.periods) == 0 || time.Since(m.sampled) >= shortestPeriod {
		m.periods = slices.Insert(m.periods, 0, m.sample())
	}
	sum := newPeriod(0)
	for i, p := range m.periods {
		sum.span += p.span
		sum.total.add(&p.total)
		for name, t := range p.disks {
			sum.disks.of(name).add(t)
		}
		for name, t := range p.hosts {
			sum.hosts.of(name).add(t)
		}
		if sum.span >= loadWindow {
			m.periods = slices.Delete(m.periods, i+1, len(m.periods))
			break
		}
	}
	return sum
}

// sample returns what has been counted since the last sample.
func (m *loadMeter) sample() *period {
	now := time.Now()
	p := newPeriod(now.Sub(m.sampled))
	m.sampled = now
	for _, l := range m.series() {
		t, before := l.tally(), l.sampled
		if t == before {
			continue
		}
		l.sampled = t
		t.combine(&before, func(a, b uint64) uint64 { return a - b })
		p.total.add(&t)
		p.hosts.of(l.initiator).add(&t)
		p.disks.of(l.disk).add(&t)
	}
	return p
}
