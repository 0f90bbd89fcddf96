package telemetry

import (
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
)

// tally is a number of commands: the reads and the writes by their latency, and all that failed.
type tally struct {
	flows [2]struct { // reads, writes
		buckets [latencyBuckets]uint64
		bytes   uint64
	}
	errors uint64
}

// combine replaces each figure by f of it and the same figure of o.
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

// rateUnit is the time to which tallies are scaled before those of several nodes are added, since
// each node counts over a time of its own.
const rateUnit = 1000 * time.Second

// addRate adds what o would be after rateUnit, if it has taken span.
func (t *tally) addRate(o *tally, span time.Duration) {
	factor := float64(rateUnit) / float64(span)
	t.combine(o, func(a, b uint64) uint64 { return a + uint64(float64(b)*factor+0.5) })
}

// load describes a tally of rateUnit.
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

// latencyAt returns, in seconds, the latency of the command of that rank. It takes the commands of
// a bucket to be evenly spread.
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

// tallies has a tally for each name.
type tallies map[string]*tally

func (m tallies) of(name string) *tally {
	if m[name] == nil {
		m[name] = &tally{}
	}
	return m[name]
}

// period holds the commands that a node has ended during some time.
type period struct {
	span         time.Duration
	total        tally
	disks, hosts tallies // only those that had commands
}

func newPeriod(span time.Duration) *period {
	return &period{span: span, disks: tallies{}, hosts: tallies{}}
}

// The times of a loadMeter.
const (
	shortestPeriod = 200 * time.Millisecond  // less says too little; a first call waits so long
	loadWindow     = 900 * time.Millisecond  // periods are added until they are this long
	longestPeriod  = 2500 * time.Millisecond // more is not the present any more
)

// loadMeter derives the present load from counters that only grow. It reads them when it is asked
// and does nothing otherwise. All who ask share its samples. It is safe for concurrent use.
type loadMeter struct {
	series func() []*lunMetrics

	mu      sync.Mutex
	sampled time.Time // when the counters were last read
	periods []*period // without gaps back from sampled, the latest first
}

// current returns the commands of about the last second. If nobody has asked lately, it watches
// for shortestPeriod. The result must not be changed.
func (m *loadMeter) current() *period {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.sampled) > longestPeriod {
		m.sample()
		m.periods = nil
		time.Sleep(shortestPeriod) // with the lock: whoever else asks needs the same wait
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
