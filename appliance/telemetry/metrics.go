package telemetry

import (
	"maps"
	"math/bits"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/target"
	"petal/target/scsi"
)

// maxInitiators limits the number of initiator labels, because a target without an access list
// accepts any name. Further initiators share one label.
const (
	maxInitiators  = 1024
	otherInitiator = "other"
)

// seriesIdle is how long a series stays without commands. Hosts come and go, and disks move between them, so the series of every
// pair that has ever met would add up, and former hosts would use up maxInitiators.
const seriesIdle = 24 * time.Hour

// operation is a class of commands.
type operation int

const (
	opRead operation = iota
	opWrite
	opUnmap // UNMAP, WRITE SAME
	opSync
	opCopy // EXTENDED COPY, POPULATE TOKEN, WRITE USING TOKEN
	opOther
	operations
)

var operationNames = [operations]string{"read", "write", "unmap", "sync", "copy", "other"}

func operationOf(opcode byte) operation {
	switch scsi.Opcode(opcode) {
	case scsi.OpRead6, scsi.OpRead10, scsi.OpRead12, scsi.OpRead16:
		return opRead
	case scsi.OpWrite6, scsi.OpWrite10, scsi.OpWrite12, scsi.OpWrite16, scsi.OpWriteAtomic16,
		scsi.OpWriteVerify10, scsi.OpWriteVerify12, scsi.OpWriteVerify16, scsi.OpCompareAndWrite:
		return opWrite
	case scsi.OpUnmap, scsi.OpWriteSame10, scsi.OpWriteSame16:
		return opUnmap
	case scsi.OpSyncCache10, scsi.OpSyncCache16:
		return opSync
	case scsi.OpCopyOut:
		return opCopy
	}
	return opOther
}

// Metrics counts a node's SCSI commands by disk and initiator. It is safe for concurrent use.
type Metrics struct {
	Refused prometheus.Counter // requests without a valid token

	names func() *meta.State
	load  loadMeter

	mu         sync.Mutex
	initiators map[string]struct{}               // label values in use, and those released since the last call of expire
	disks      map[string]map[string]*lunMetrics // by disk and initiator
	forgotten  []*lunMetrics                     // removed from disks, but their last commands are not in the history yet
}

// NewMetrics returns empty counters. Its argument is a function that returns the cluster state, which maps LUNs to
// disks. That function is called for every command.
func NewMetrics(names func() *meta.State) *Metrics {
	m := &Metrics{names: names, initiators: map[string]struct{}{}, disks: map[string]map[string]*lunMetrics{},
		Refused: prometheus.NewCounter(prometheus.CounterOpts{Name: "petal_admin_refused_total", Help: "Requests at admin.listen without a valid token."}),
	}
	m.load.series = m.allSeries
	return m
}

// Handler returns the handler of /metrics, which serves the counters and the figures of source.
func (m *Metrics) Handler(source Source) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(ioCollector{m}, m.Refused, nodeCollector{source}, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

// label returns the initiator's name, or otherInitiator if there are too many. The caller holds mu.
func (m *Metrics) label(initiator string) string {
	if _, known := m.initiators[initiator]; !known && len(m.initiators) >= maxInitiators {
		return otherInitiator
	}
	m.initiators[initiator] = struct{}{}
	return initiator
}

// Session returns the observer of one session.
func (m *Metrics) Session(targetName, initiator string) target.SessionObserver {
	return &sessionMetrics{m: m, target: targetName, initiator: initiator, luns: map[uint64]*lunMetrics{}}
}

// sessionMetrics caches the series of one session, so that counting a command needs no lookup by name and no
// allocation. It is used by one goroutine at a time.
type sessionMetrics struct {
	m                 *Metrics
	target, initiator string
	names             *meta.State // the state that luns was derived from
	luns              map[uint64]*lunMetrics
}

func (s *sessionMetrics) Command(lun uint64, opcode byte, in, out int, status byte, d time.Duration) {
	if names := s.m.names(); names != s.names {
		s.names = names
		clear(s.luns)
	}
	l := s.luns[lun]
	if l == nil || l.expired.Load() {
		l = s.resolve(lun)
	}
	l.ops[operationOf(opcode)].count(d, in+out, status != 0)
}

// Closed does nothing. The session's series are kept, because to Prometheus a counter that vanishes looks
// like a reset. Forget and expire remove them.
func (s *sessionMetrics) Closed() {}

func (s *sessionMetrics) resolve(lun uint64) *lunMetrics {
	// This reads a single-level LUN with peripheral or flat addressing (SAM-5 section 4.7.7).
	disk := diskAt(s.names, s.target, uint16(lun>>48)&0x3FFF)
	if disk == "" {
		disk, lun = noDisk, ^uint64(0) // all LUNs that do not exist share one series
	}
	l := s.m.series(disk, s.initiator)
	s.luns[lun] = l
	return l
}

// noDisk is the label of commands to LUNs that do not exist.
const noDisk = "none"

func diskAt(s *meta.State, name string, lun uint16) string {
	if t := s.Target(name); t != nil {
		for _, l := range t.LUNs {
			if d := s.DiskByID(l.Disk); l.Number == lun && d != nil {
				return d.Name
			}
		}
	}
	return ""
}

// series returns the series of a disk and an initiator. Commands for a deleted disk are counted under noDisk.
func (m *Metrics) series(disk, initiator string) *lunMetrics {
	m.mu.Lock()
	defer m.mu.Unlock()
	var id meta.ID
	if d := m.names().Disk(disk); d != nil {
		id = d.ID
	} else {
		disk = noDisk
	}
	initiator = m.label(initiator)
	if m.disks[disk] == nil {
		m.disks[disk] = map[string]*lunMetrics{}
	}
	if m.disks[disk][initiator] == nil {
		m.disks[disk][initiator] = &lunMetrics{id: id, disk: disk, initiator: initiator, created: time.Now()}
	}
	return m.disks[disk][initiator]
}

func (m *Metrics) allSeries() (out []*lunMetrics) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, byInitiator := range m.disks {
		for _, l := range byInitiator {
			out = append(out, l)
		}
	}
	return out
}

// Forget removes the series of disks that were deleted or renamed.
func (m *Metrics) Forget(gone []*disks.Disk) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range gone {
		m.forgotten = slices.AppendSeq(m.forgotten, maps.Values(m.disks[d.Name]))
		delete(m.disks, d.Name)
	}
}

// expire removes the series that have had no commands for seriesIdle, and releases the labels that no series has any more.
func (m *Metrics) expire(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.initiators)
	for _, byInitiator := range m.disks {
		for initiator, l := range byInitiator {
			if l.idle(now) >= seriesIdle {
				l.expired.Store(true)
				m.forgotten = append(m.forgotten, l)
				delete(byInitiator, initiator)
			} else if initiator != otherInitiator {
				m.initiators[initiator] = struct{}{}
			}
		}
	}
}

// Commands are counted by latency. The Prometheus buckets double from 25 µs to 13 s. Internally each is
// divided into four equal parts, which keeps the error of percentiles to a few percent.
const (
	firstBound     = 25 * time.Microsecond
	doublings      = 20
	bucketParts    = 4
	latencyBuckets = doublings*bucketParts + 1 // the last has no upper bound
)

// bucketOf returns the first bucket whose upper bound is at least d.
func bucketOf(d time.Duration) int {
	steps := uint64(max(d-1, 0) / (firstBound / bucketParts))
	shift := max(bits.Len64(steps)-3, 0) // keep the top three bits of steps; their value is 4 to 7, or less in the first buckets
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
	id              meta.ID // of the disk; zero for noDisk
	disk, initiator string
	created         time.Time
	ops             [operations]opCounters
	sampled         tally  // the counts at the last sample; owned by the loadMeter
	recorded        totals // the counts that are in the history; owned by addLoad

	expired atomic.Bool // the series has been removed, so a session must look it up again
	micros  uint64      // the sum of all latencies at the last call of idle
	changed time.Time   // when idle last found that sum changed
}

// idle returns for how long its calls have found no new commands. The caller holds Metrics.mu.
func (l *lunMetrics) idle(now time.Time) time.Duration {
	var micros uint64
	for op := range l.ops {
		micros += l.ops[op].micros.Load()
	}
	if micros != l.micros || l.changed.IsZero() {
		l.micros, l.changed = micros, now
	}
	return now.Sub(l.changed)
}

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
	descIOLatency = desc("petal_io_duration_seconds", "Time from the arrival of a command to its completion.", "disk", "initiator", "op")
	descIOBytes   = desc("petal_io_bytes_total", "Bytes transferred with initiators.", "disk", "initiator", "op")
	descIOErrors  = desc("petal_io_errors_total", "Commands that ended with a status other than GOOD.", "disk", "initiator", "op")
)

type ioCollector struct{ m *Metrics }

func (ioCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descIOLatency
	ch <- descIOBytes
	ch <- descIOErrors
}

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
