package telemetry

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Commands are counted by their latency. Prometheus gets buckets that double, from 25 µs to 13 s.
// Each of these is kept in four equal parts, so that percentiles are off by a few percent only.
const (
	firstBound     = 25 * time.Microsecond
	doublings      = 20
	bucketParts    = 4
	latencyBuckets = doublings*bucketParts + 1 // the last has no upper bound
)

// bucketOf returns the first bucket whose upper bound is at least d.
func bucketOf(d time.Duration) int {
	steps := uint64(max(d-1, 0) / (firstBound / bucketParts))
	shift := max(bits.Len64(steps)-3, 0) // three bits stay: 4 to 7, or less in the first buckets
	return min(shift*bucketParts+int(steps>>shift), latencyBuckets-1)
}

// bucketStart returns the latency above which a bucket begins.
func bucketStart(bucket int) time.Duration {
	shift := max(bucket/bucketParts-1, 0)
	return time.Duration(bucket-shift*bucketParts) << shift * (firstBound / bucketParts)
}

// opCounters counts the commands of one operation. It is safe for concurrent use.
type opCounters struct {
	buckets               [latencyBuckets]atomic.Uint64
	micros, bytes, errors atomic.Uint64 // micros is the sum of the latencies
}

func (c *opCounters) count(d time.Duration, bytes int, failed bool) {
	c.buckets[bucketOf(d)].Add(1)
	c.micros.Add(uint64((max(d, 0) + time.Microsecond/2) / time.Microsecond))
	c.bytes.Add(uint64(bytes))
	if failed {
		c.errors.Add(1)
	}
}

// lunMetrics counts the commands of one initiator to one disk.
type lunMetrics struct {
	disk, initiator string
	created         time.Time
	ops             [operations]opCounters
	sampled         tally // what ops held at the last sample; it belongs to the loadMeter
}

// tally returns what has been counted so far.
func (l *lunMetrics) tally() (t tally) {
	for i, op := range [...]operation{opRead, opWrite} {
		c := &l.ops[op]
		t.flows[i].bytes = c.bytes.Load()
		for b := range c.buckets {
			t.flows[i].buckets[b] = c.buckets[b].Load()
		}
	}
	for op := range l.ops {
		t.errors += l.ops[op].errors.Load()
	}
	return t
}

var (
	ioLabels      = []string{"disk", "initiator", "op"}
	descIOLatency = prometheus.NewDesc("petal_io_duration_seconds", "Time from a command's arrival to its status, by disk, initiator and operation.", ioLabels, nil)
	descIOBytes   = prometheus.NewDesc("petal_io_bytes_total", "Bytes transferred with initiators.", ioLabels, nil)
	descIOErrors  = prometheus.NewDesc("petal_io_errors_total", "Commands that ended with another status than GOOD.", ioLabels, nil)
)

// ioCollector gives Prometheus the counters of commands.
type ioCollector struct{ m *Metrics }

// Describe implements prometheus.Collector.
func (ioCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descIOLatency
	ch <- descIOBytes
	ch <- descIOErrors
}

// Collect implements prometheus.Collector.
func (c ioCollector) Collect(ch chan<- prometheus.Metric) {
	for _, l := range c.m.allSeries() {
		for op, name := range operationNames {
			x, labels := &l.ops[op], []string{l.disk, l.initiator, name}
			count, upTo := uint64(0), make(map[float64]uint64, doublings)
			for b := range x.buckets {
				if count += x.buckets[b].Load(); (b+1)%bucketParts == 0 {
					upTo[firstBound.Seconds()*float64(int(1)<<(b/bucketParts))] = count
				}
			}
			ch <- prometheus.MustNewConstHistogramWithCreatedTimestamp(descIOLatency, count, float64(x.micros.Load())/1e6, upTo, l.created, labels...)
			ch <- prometheus.MustNewConstMetricWithCreatedTimestamp(descIOBytes, prometheus.CounterValue, float64(x.bytes.Load()), l.created, labels...)
			ch <- prometheus.MustNewConstMetricWithCreatedTimestamp(descIOErrors, prometheus.CounterValue, float64(x.errors.Load()), l.created, labels...)
		}
	}
}
