package drive

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// State is all that a node knows about a drive.
type State struct {
	Health
	ServiceTime time.Duration // the time that it has recently needed for a request; 0 if it has had too little work
}

// Monitor follows the drives of a node's bricks. It is safe for concurrent use.
type Monitor struct {
	report string
	under  func(dir string) []Drive

	mu      sync.Mutex
	drives  map[string][]Drive // by directory
	looking map[string]bool    // the directories for which a call of under has not returned
	meters  map[string]*speedMeter
	states  map[string][]State // by directory; replaced, not modified
}

// NewMonitor returns a Monitor that takes the health of drives from a report file, normally ReportFile.
func NewMonitor(report string) *Monitor {
	return &Monitor{report: report, under: Under, drives: map[string][]Drive{}, looking: map[string]bool{}, meters: map[string]*speedMeter{}}
}

// lookupTimeout is how long Update waits to learn which drives are under a directory.
const lookupTimeout = time.Second

// Update reads the report and the counters of the drives under the directories of the working and the failed bricks.
// For a failed brick, and if a file system hangs, it uses the drives that it found before. The failed drive can then
// still be named, and is not confused with the drive under its bare mount point.
func (m *Monitor) Update(working, failed []string) {
	m.lookUp(working)
	dirs := slices.Concat(working, failed)
	report, err := ReadReport(m.report)
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.drives, func(dir string, _ []Drive) bool { return !slices.Contains(dirs, dir) })
	states, meters := map[string][]State{}, map[string]*speedMeter{}
	for dir, drives := range m.drives {
		for _, d := range drives {
			meter := m.meters[d.identity()]
			if meter == nil {
				meter = new(speedMeter)
			}
			if now, ok := countersOf(d); ok && meters[d.identity()] == nil {
				meter.add(now)
			}
			s := State{healthOf(d, report), meter.serviceTime()}
			if err != nil {
				s.Unknown = printable(err.Error())
			}
			states[dir], meters[d.identity()] = append(states[dir], s), meter
		}
	}
	m.states, m.meters = states, meters
}

func (m *Monitor) lookUp(dirs []string) {
	done, running := make(chan struct{}, len(dirs)), 0
	m.mu.Lock()
	for _, dir := range dirs {
		if m.looking[dir] {
			continue
		}
		m.looking[dir], running = true, running+1
		go func() {
			drives := m.under(dir)
			m.mu.Lock()
			defer m.mu.Unlock()
			if delete(m.looking, dir); len(drives) > 0 {
				m.drives[dir] = drives
			}
			done <- struct{}{}
		}()
	}
	m.mu.Unlock()
	timeout := time.After(lookupTimeout)
	for range running {
		select {
		case <-done:
		case <-timeout:
			return
		}
	}
}

// States returns the drives under each directory, as of the last Update. The caller must not modify the result.
func (m *Monitor) States() map[string][]State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.states
}
