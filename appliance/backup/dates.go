package backup

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Three things tell when a backup was made: the clock of a node, that of the store, and its place in the sequence of its disk.
// Either clock may be wrong, and copying a store resets its times. Only the sequence is always right.

// clockSlack is how far the clocks of a node and a store may differ before they contradict each other.
const clockSlack = 15 * time.Minute

// storeLead returns how far the store's clock was ahead of the node's when b arrived. It is 0 if they agree.
func (b Backup) storeLead() time.Duration {
	if lead := b.Stored.Sub(b.Written); !b.Stored.IsZero() && !b.Written.IsZero() && lead.Abs() > clockSlack {
		return lead
	}
	return 0
}

// period holds the times between which a snapshot was taken. The zero value means that nothing is known.
type period struct{ earliest, latest time.Time }

// period dates the snapshot of b, which is not older than floor, provided that one of the two clocks is right. The store does not confirm
// the time of a snapshot that is much older than its backup, because the node's clock may have been corrected in between.
func (b Backup) period(floor time.Time) period {
	const nodeSlack = time.Minute // between the clocks of two nodes
	inOrder := func(t time.Time) bool { return !t.Add(nodeSlack).Before(floor) }
	lead, upload := b.storeLead(), b.Written.Sub(b.Created)
	p := period{b.Created, b.Created}
	if lead != 0 || upload < -nodeSlack || upload > day || !inOrder(b.Created) {
		times := []time.Time{b.Created, b.Created.Add(lead), b.Stored}
		p = period{slices.MinFunc(times, time.Time.Compare), later(b.Created, b.Stored)}
	}
	if !inOrder(p.latest) { // both clocks were wrong, for this backup or for an earlier one
		return period{}
	}
	return period{later(p.earliest, floor), later(p.latest, floor)}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// divideAt divides the backups of one disk, which are ordered from oldest to newest. The snapshots of taken are from up to the second at,
// by both clocks or because they precede one that is. Those of undecided follow, up to the last that may be from up to that time.
func divideAt(list []Backup, at time.Time) (taken, undecided []Backup) {
	reached := func(t time.Time) bool { return !t.Truncate(time.Second).After(at) }
	var floor time.Time // no later snapshot can be older
	for i, b := range list {
		p := b.period(floor)
		floor = later(floor, p.earliest)
		if !p.latest.IsZero() && reached(p.latest) {
			taken, undecided = list[:i+1:i+1], nil
		} else if reached(p.earliest) {
			undecided = list[len(taken) : i+1]
		}
	}
	return taken, undecided
}

// UpTo returns those of some backups whose snapshots were taken up to the second at. Both lists are ordered like that of a Catalog.
// If the clocks and the sequence do not establish which they are, it refuses, and offers each candidate as reference writes it.
func UpTo(list []Backup, at time.Time, reference func(Backup) string) (all []Backup, _ error) {
	var candidates []Backup
	decided := true
	for _, ofDisk := range byDisk(list) {
		taken, undecided := divideAt(ofDisk, at)
		all = append(all, taken...)
		candidates = slices.Concat(candidates, taken[max(len(taken)-1, 0):], undecided)
		decided = decided && len(undecided) == 0
	}
	if decided {
		return all, nil
	}
	// The backup that the node's clock would choose comes first.
	slices.SortStableFunc(candidates, func(a, b Backup) int { return cmp.Compare(a.Created.Sub(at).Abs(), b.Created.Sub(at).Abs()) })
	early := func(b Backup) bool { return !b.Created.Truncate(time.Second).After(at) }
	var choices []string
	for _, b := range append(only(candidates, early), slices.DeleteFunc(candidates, early)...) {
		choices = append(choices, fmt.Sprintf("%s (%s)", reference(b), b.dates()))
	}
	return nil, refuse(api.Invalid, "name the backup as DISK@ID: "+phrase.Or(phrase.First(5, choices)),
		"the dates do not establish which backup is the last one up to %s: the store has been copied, a clock was wrong, or an upload took over a day",
		at.Local().Format(time.DateTime))
}

func (b Backup) dates() string {
	return fmt.Sprintf("taken %s, stored %s", b.Created.Local().Format(time.DateTime), b.Stored.Local().Format(time.DateTime))
}

// writtenBefore leaves out the newest backups of each disk if the node's clock shows that they are not from before a time. It stops
// at the first that is, so that a wrong date breaks no chain. The list must be ordered like that of a Catalog.
func writtenBefore(list []Backup, before time.Time) (kept []Backup) {
	for _, ofDisk := range byDisk(list) {
		end := len(ofDisk)
		for end > 0 && ofDisk[end-1].Written.Sub(before) > clockSlack {
			end--
		}
		kept = append(kept, ofDisk[:end]...)
	}
	return kept
}

// Stopwatch is a reading of the monotonic clock of a process, which no change of the calendar affects. The zero value is no reading.
type Stopwatch struct {
	Process string `json:"process"` // random; only the readings of one process can be compared
	Millis  int64  `json:"millis"`
}

var (
	processID    = rand.Text()
	processStart = time.Now()
)

// ReadStopwatch reads the clock of this process. It is safe for concurrent use.
func ReadStopwatch() Stopwatch { return Stopwatch{processID, time.Since(processStart).Milliseconds()} }

// since returns the time between two readings, or false if they cannot be compared.
func (s Stopwatch) since(earlier Stopwatch) (time.Duration, bool) {
	return time.Duration(s.Millis-earlier.Millis) * time.Millisecond, s.Process != "" && s.Process == earlier.Process
}

func (w *Writer) stopwatch() Stopwatch {
	if w.Stopwatch == nil {
		return Stopwatch{}
	}
	return w.Stopwatch()
}

// ages returns the age of each backup of a disk, as it is compared with Policy.Keep. The list is ordered from oldest to newest.
//
// The age is the sum of the gaps between the later backups and since the last one. A gap of more than two intervals, or a negative
// one, means an outage or a jump of the node's clock. The store's clock measures such a gap instead, and it counts for at most two
// intervals in either direction, so a jump back cancels a jump forward. A gap within the life of one process counts for no more than its
// Stopwatch shows. The node's clock can also make a backup younger, unless it puts the backup in the future.
func (w *Writer) ages(list []Backup) []time.Duration {
	ages, now := make([]time.Duration, len(list)), w.now()
	longest := cmp.Or(2*w.Policy.Every, day)
	sum := time.Duration(0)
	next := Backup{Written: now, Stopwatch: w.stopwatch()}
	if n := len(list); n > 0 {
		next.Stored = list[n-1].Stored
	}
	if w.Stalled {
		next.Stored = later(next.Stored, now)
	}
	for i, b := range slices.Backward(list) {
		gap := next.Written.Sub(b.Written)
		if gap < 0 || gap > longest {
			gap = min(max(next.Stored.Sub(b.Stored), -longest), longest)
		}
		if measured, ok := next.Stopwatch.since(b.Stopwatch); ok {
			gap = min(gap, measured)
		}
		sum, next = sum+gap, b
		if ages[i] = max(sum, 0); !b.Written.After(now) {
			ages[i] = min(ages[i], now.Sub(b.Written))
		}
	}
	return ages
}
