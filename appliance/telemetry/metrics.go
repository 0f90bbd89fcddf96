package telemetry

import (
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"petal/cluster/meta"
	"petal/target"
	"petal/target/scsi"
)

// maxInitiators limits the number of initiator labels, because a target without an access list
// accepts any name. Further initiators share one label.
const (
	maxInitiators  = 1024
	otherInitiator = "other"
)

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

// operationOf returns the class of a command by its operation code.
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

// Metrics holds the figures of a node that Prometheus reads.
type Metrics struct {
	Refused prometheus.Counter // requests without a valid token

	names func() *meta.State
	load  loadMeter

	mu         sync.Mutex
	initiators map[string]struct{}               // label values so far
	disks      map[string]map[string]*lunMetrics // by disk and initiator
}

// NewMetrics returns empty counters. names returns the state that maps LUNs to disks; it is called for every command.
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

// label returns the initiator's name, or otherInitiator if there are too many.
func (m *Metrics) label(initiator string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.initiators[initiator]; !known && len(m.initiators) >= maxInitiators {
		return otherInitiator
	}
	m.initiators[initiator] = struct{}{}
	return initiator
}

// Session returns the observer of one session.
func (m *Metrics) Session(targetName, initiator string) target.SessionObserver {
	return &sessionMetrics{m: m, target: targetName, initiator: m.label(initiator), luns: map[uint64]*lunMetrics{}}
}

// sessionMetrics caches the series of one session. So counting a command needs no lookup by name
// and no allocation. It is used by one goroutine at a time.
type sessionMetrics struct {
	m                 *Metrics
	target, initiator string
	names             *meta.State // the state that luns was derived from
	luns              map[uint64]*lunMetrics
}

// Command counts one command.
func (s *sessionMetrics) Command(lun uint64, opcode byte, in, out int, status byte, d time.Duration) {
	if names := s.m.names(); names != s.names {
		s.names = names
		clear(s.luns)
	}
	l := s.luns[lun]
	if l == nil {
		l = s.resolve(lun)
	}
	l.ops[operationOf(opcode)].count(d, in+out, status != 0)
}

// Closed is called when the session has ended. It keeps the series, because a counter that
// vanishes looks like a reset. They are removed with their disk.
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

// series returns the series of a disk and an initiator. If the disk has been deleted meanwhile,
// its commands are counted with those to no disk.
func (m *Metrics) series(disk, initiator string) *lunMetrics {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.names().Disk(disk) == nil {
		disk = noDisk
	}
	if m.disks[disk] == nil {
		m.disks[disk] = map[string]*lunMetrics{}
	}
	if m.disks[disk][initiator] == nil {
		m.disks[disk][initiator] = &lunMetrics{disk: disk, initiator: initiator, created: time.Now()}
	}
	return m.disks[disk][initiator]
}

// allSeries returns the series of all disks and initiators.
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

// Forget removes the series of deleted disks.
func (m *Metrics) Forget(gone []*meta.Disk) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range gone {
		delete(m.disks, d.Name)
	}
}
