package snapshot

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
)

// simulatedDisk is a disk of 1,000 extents with an hourly snapshot. It records the hour in which each extent was last
// overwritten.
type simulatedDisk struct {
	random  *rand.Rand
	hour    int
	written [1000]int
	history History
}

var simulationStart = time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC) // a Monday

func newSimulatedDisk(seed uint64) *simulatedDisk {
	d := &simulatedDisk{random: rand.New(rand.NewPCG(seed, 1))}
	d.hour = 48 + d.random.IntN(7*24) // the automatic lock is turned on at any time of the week
	return d
}

// overwrite writes n consecutive extents.
func (d *simulatedDisk) overwrite(from, n int) {
	for i := range n {
		d.written[(from+i)%len(d.written)] = d.hour
	}
}

// vary returns n with a deviation of about 20%.
func (d *simulatedDisk) vary(n int) int { return int(float64(n) * (1 + 0.2*d.random.NormFloat64())) }

// examine ends the hour, and reports whether the detector raises an alarm.
func (d *simulatedDisk) examine() bool {
	var shares Shares
	for _, at := range &d.written {
		if at < d.hour-24 {
			continue
		}
		for w, window := range Windows {
			if at >= d.hour-int(window/time.Hour) {
				shares[w]++
			}
		}
	}
	next, found := d.history.Examine(simulationStart.Add(time.Duration(d.hour)*time.Hour), shares)
	d.history, d.hour = next, d.hour+1
	return found != nil
}

// steady writes a log of 1%, and scattered extents, which are more during the working hours.
func steady(d *simulatedDisk) {
	d.overwrite(0, 10)
	n := 1
	if hour := d.hour % 24; hour >= 8 && hour < 18 && d.hour/24%7 < 5 {
		n = 3
	}
	for range d.random.IntN(2*n + 1) {
		d.overwrite(d.random.IntN(1000), 1)
	}
}

// nightly adds a job that overwrites about 20% in two parts, which begin at random between 01:00 and 04:00.
func nightly(d *simulatedDisk) {
	steady(d)
	if hour, begin := d.hour%24, 1+(d.hour/24*7919>>3)%3; hour == begin || hour == begin+1 {
		d.overwrite(200+(hour-begin)*150, d.vary(100))
	}
}

// weekly adds a job that overwrites about 40% on Sunday morning.
func weekly(d *simulatedDisk) {
	if steady(d); d.hour%(7*24) == 6*24+3 {
		d.overwrite(300, d.vary(400))
	}
}

var workloads = []struct {
	name string
	hour func(*simulatedDisk)
	// falseAlarms is the highest acceptable number of alarms for each disk in the first ten weeks.
	falseAlarms float64
}{{"steady", steady, 0.1}, {"nightly", nightly, 0.5}, {"weekly", weekly, 1.5}}

const simulatedDisks = 20

// TestFalseAlarms checks that regular work raises hardly any alarms in ten weeks.
func TestFalseAlarms(t *testing.T) {
	for _, w := range workloads {
		alarms, late := 0, 0
		for seed := range uint64(simulatedDisks) {
			d := newSimulatedDisk(seed)
			for hour := range 10 * 7 * 24 {
				if w.hour(d); d.examine() {
					if alarms++; hour >= 2*7*24 {
						late++
					}
				}
			}
		}
		t.Logf("%s: %d alarms on %d disks in ten weeks, %d of them after the second week", w.name, alarms, simulatedDisks, late)
		if float64(alarms) > w.falseAlarms*simulatedDisks || late > simulatedDisks/4 {
			t.Errorf("%s: too many alarms", w.name)
		}
	}
}

// TestEncryptionIsDetected checks that an attack at a random time raises an alarm within a day, while a snapshot from
// before the attack is still held.
func TestEncryptionIsDetected(t *testing.T) {
	for _, c := range []struct {
		perHour int    // extents
		least   [3]int // percent of the attacks that must be detected, for each workload
	}{{500, [3]int{100, 100, 100}}, {100, [3]int{100, 100, 100}}, {20, [3]int{100, 100, 100}}, {10, [3]int{100, 50, 50}}, {5, [3]int{80, 0, 0}}} {
		for i, w := range workloads {
			var hours []int
			for seed := range uint64(simulatedDisks) {
				d := newSimulatedDisk(seed)
				for range 10*24 + d.random.IntN(7*24) {
					w.hour(d)
					d.examine()
				}
				for from, hour := d.random.IntN(1000), 0; hour < 24; hour++ {
					d.overwrite(from+hour*c.perHour, min(c.perHour, max(0, 1000-hour*c.perHour)))
					if w.hour(d); d.examine() {
						hours = append(hours, hour+1)
						break
					}
				}
			}
			if slices.Sort(hours); len(hours) > 0 {
				t.Logf("%.1f%% an hour, %s: %d of %d detected, median %d h, at most %d h",
					float64(c.perHour)/10, w.name, len(hours), simulatedDisks, hours[len(hours)/2], hours[len(hours)-1])
			}
			if 100*len(hours) < c.least[i]*simulatedDisks {
				t.Errorf("%.1f%% an hour, %s: only %d attacks are detected", float64(c.perHour)/10, w.name, len(hours))
			}
		}
	}
}

// TestHistory checks the rules for a new disk, for repeated alarms, for a real attack and for a jump of the clock.
func TestHistory(t *testing.T) {
	var h History
	now := simulationStart
	examine := func(after time.Duration, share Share, alarm bool) {
		t.Helper()
		var found *Unusual
		now = now.Add(after)
		if h, found = DecodeHistory(h.Encode()).Examine(now, Shares{share, share, share}); (found != nil) != alarm {
			t.Fatalf("a share of %d at %v gives %+v", share, now, found)
		}
	}
	if _, found := h.Examine(now, Shares{0, 0, 500}); found != nil {
		t.Error("half of the data raises an alarm without a history")
	}
	if _, found := h.Examine(now, Shares{0, 0, 510}); found == nil || !found.Learning {
		t.Errorf("more than half of the data gives %+v", found)
	}
	for range learningHours {
		examine(time.Hour, 0, false)
	}
	examine(0, 60, true)
	examine(time.Minute, 300, false)
	examine(time.Minute, 900, true)
	examine(3*day, 900, false)
	examine(3650*day, 900, false)
	h = h.Forget()
	examine(day, 60, true)
	if len(h.Encode()) != 392 || DecodeHistory(h.Encode()[1:]) != (History{}) {
		t.Errorf("the stored history has %d bytes, or a damaged one is used", len(h.Encode()))
	}
}

// FuzzHistory checks that no stored history makes the detector panic, and that a decoded one is encoded again.
func FuzzHistory(f *testing.F) {
	f.Add(History{Hours: 48}.Encode(), int64(-1))
	f.Fuzz(func(t *testing.T, data []byte, unix int64) {
		if h, _ := DecodeHistory(data).Examine(time.Unix(unix, 0), Shares{1000}); DecodeHistory(h.Encode()) != h {
			t.Errorf("%+v changes when it is stored", h)
		}
	})
}

// TestSample checks that the ranges of a sample stand for the whole disk, and hold a bounded amount of data.
func TestSample(t *testing.T) {
	const gib, chunk = 1 << 30, 64 << 10
	for _, c := range [][2]uint64{{512, 0}, {gib, gib}, {3*gib + 512, 0}, {1024 * gib, gib / 2}, {1024 * gib, 10 * gib}, {65536 * gib, 99999 * gib}} {
		size, stored := c[0], c[1]
		var end, listed uint64
		var weighted float64
		for _, r := range sample(size, stored, meta.ID{1}) {
			if uint64(r.from) < end || r.to <= r.from {
				t.Fatalf("%v: the range %+v follows chunk %d", c, r, end)
			}
			end, listed, weighted = uint64(r.to), listed+uint64(r.to-r.from), weighted+r.weight*float64(r.to-r.from)
		}
		chunks, density := (size+chunk-1)/chunk, 1.0
		if stored > 0 {
			density = min(1, float64(stored)/float64(size))
		}
		if end > chunks || uint64(weighted+0.5) != chunks || float64(listed)*density*chunk > sampledBytes {
			t.Errorf("%v: %d chunks up to %d stand for %f", c, listed, end, weighted)
		}
	}
}
