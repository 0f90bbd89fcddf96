package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"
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

// period holds the times between which a snapshot was taken. Either is zero if it is unknown.
type period struct{ earliest, latest time.Time }

// periodsOf dates the snapshots of one disk's backups, which are ordered from oldest to newest. A time for which future returns
// true is known to be wrong.
func periodsOf(list []Backup, future func(time.Time) bool) []period {
	const nodeSlack = time.Minute // between the clocks of two nodes
	periods, believed := make([]period, len(list)), believedLeads(list)
	var floor time.Time // no later snapshot can be older
	for i, b := range list {
		inOrder := func(t time.Time) bool { return !t.Add(nodeSlack).Before(floor) }
		byNode, byStore := b.Created, b.Created.Add(b.storeLead())
		p := period{byNode, byNode}
		switch {
		case !inOrder(byNode) && inOrder(byStore):
			p.latest = byStore
		case !inOrder(byNode) && inOrder(b.Stored): // the node's clock was corrected between the snapshot and its backup
			p.latest = b.Stored
		case !inOrder(byNode):
			p.latest = time.Time{}
		case future(byNode) && inOrder(byStore) && !future(byStore):
			p = period{byStore, byStore}
		case future(byNode):
			p.earliest = time.Time{}
		case byStore.Before(byNode):
			p.earliest = byStore
		case believed[i]:
			p.latest = byStore
		}
		if p.earliest.After(floor) {
			floor = p.earliest
		}
		periods[i] = p
	}
	return periods
}

// believedLeads reports for each backup of a disk whether a later time of the store means that the node's clock may have been behind.
// It does not if the store has been copied, if it is ahead for all backups, or if its own times are out of order.
func believedLeads(list []Backup) []bool {
	late := 0 // the number of oldest backups for which the store is ahead
	for late < len(list) && list[late].storeLead() > 0 {
		late++
	}
	copied := late > 1 && (late == len(list) || (list[0].storeLead()-list[late-1].storeLead()).Abs() > clockSlack)
	believed := make([]bool, len(list))
	var next time.Time // the earliest time at which a later backup has arrived
	for i, b := range slices.Backward(list) {
		believed[i] = (i >= late || !copied) && (next.IsZero() || b.Stored.Sub(next) <= clockSlack)
		if next.IsZero() || b.Stored.Before(next) {
			next = b.Stored
		}
	}
	return believed
}

// UpTo returns those backups of one disk whose snapshots were taken up to the second at. Both lists are ordered from oldest to
// newest. If the clocks contradict each other about a backup, the later time counts. The text doubt is empty, or says why the
// last backup of the result may not be the last one up to that time.
func UpTo(list []Backup, at time.Time) (taken []Backup, doubt string) {
	horizon := time.Now().Add(day)
	future := func(t time.Time) bool { return t.After(horizon) && at.Before(horizon) } // otherwise this machine's clock may be behind
	reached := func(t time.Time) bool { return !t.Truncate(time.Second).After(at) }
	for i, p := range periodsOf(list, future) {
		switch b := list[i]; {
		case !p.latest.IsZero() && reached(p.latest):
			taken, doubt = append(taken, b), ""
			if !reached(b.Created.Add(b.storeLead())) {
				doubt = fmt.Sprintf("the store does not confirm the time of backup %s (%s): it has been copied, or a clock was wrong", b, b.dates())
			}
		case reached(p.earliest):
			doubt = fmt.Sprintf("backup %s (%s) is passed over, because a clock was wrong and it may hold later data", b, b.dates())
		}
	}
	return taken, doubt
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

// ages returns the age of each backup of a disk, as it is compared with Policy.Keep. The list is ordered from oldest to newest.
//
// The age is the sum of the gaps between the later backups and since the last one. A gap of more than two intervals, or a negative
// one, means an outage or a jump of the node's clock. The store's clock measures such a gap instead, and it counts for at most two
// intervals. The node's clock can also make a backup younger, unless it puts the backup in the future.
func (w *Writer) ages(list []Backup) []time.Duration {
	ages, now := make([]time.Duration, len(list)), w.now()
	longest := cmp.Or(2*w.Policy.Every, day)
	sum := time.Duration(0)
	next := Backup{Written: now}
	if w.Stalled {
		next.Stored = now
	}
	for i, b := range slices.Backward(list) {
		gap := next.Written.Sub(b.Written)
		if gap < 0 || gap > longest {
			gap = min(max(next.Stored.Sub(b.Stored), 0), longest)
		}
		sum, next = sum+gap, b
		if ages[i] = sum; !b.Written.After(now) {
			ages[i] = min(sum, now.Sub(b.Written))
		}
	}
	return ages
}
