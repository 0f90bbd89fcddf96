package drive

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A drive that retries reads becomes slow long before it reports an error. The kernel counts the time for which each
// drive is busy. That time divided by the work done is the drive's service time, which, unlike the latency of
// requests, does not rise with the length of the queue.

const (
	requestBytes = 128 << 10 // a transfer of this size counts as much work as one more request
	sampleWork   = 2000      // the least work, in requests, from which a service time is computed
	keptSamples  = 3

	// A drive is slow if all its kept samples are slowFactor times the median of at least leastPeers other drives. Short
	// service times vary too much with the kind of load, so it must also exceed a floor for its kind.
	slowFactor = 5
	leastPeers = 2
	slowSSD    = 2 * time.Millisecond
	slowHDD    = 40 * time.Millisecond
)

// counters are totals since the boot.
type counters struct {
	work uint64 // requests
	busy time.Duration
}

// countersOf reads a drive's file stat, which Documentation/block/stat.rst of Linux describes.
func countersOf(d Drive) (c counters, ok bool) {
	const reads, sectorsRead, writes, sectorsWritten, busyMs = 0, 2, 4, 6, 9
	text, _ := os.ReadFile(filepath.Join(d.sysfs, "stat"))
	var n []uint64
	for field := range strings.FieldsSeq(string(text)) {
		value, _ := strconv.ParseUint(field, 10, 64)
		n = append(n, value)
	}
	if len(n) <= busyMs {
		return c, false
	}
	return counters{n[reads] + n[writes] + (n[sectorsRead]+n[sectorsWritten])/(requestBytes/512), time.Duration(n[busyMs]) * time.Millisecond}, true
}

// speedMeter turns readings of a drive's counters into samples of its service time.
type speedMeter struct {
	last    counters
	begun   bool
	samples []time.Duration // oldest first
}

func (m *speedMeter) add(now counters) {
	switch {
	case !m.begun || now.work < m.last.work || now.busy < m.last.busy: // the counter of the time wraps after 49 days
	case now.work-m.last.work < sampleWork:
		return
	default:
		m.samples = append(m.samples, (now.busy-m.last.busy)/time.Duration(now.work-m.last.work))
		m.samples = m.samples[max(0, len(m.samples)-keptSamples):]
	}
	m.last, m.begun = now, true
}

// serviceTime returns the shortest of the recent samples, or 0 while there are too few.
func (m *speedMeter) serviceTime() time.Duration {
	if len(m.samples) < keptSamples {
		return 0
	}
	return max(1, slices.Min(m.samples))
}

// SlowBeside compares the drive's service time with those of its peers. If the drive is far slower, SlowBeside returns
// their median, and otherwise 0.
func (s *State) SlowBeside(peers []time.Duration) (median time.Duration) {
	floor := slowSSD
	if s.Rotates {
		floor = slowHDD
	}
	if len(peers) < leastPeers || s.ServiceTime < floor {
		return 0
	}
	if median = slices.Sorted(slices.Values(peers))[len(peers)/2]; s.ServiceTime < slowFactor*median {
		return 0
	}
	return median
}
