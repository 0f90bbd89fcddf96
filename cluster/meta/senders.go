package meta

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
)

// The sender of a replica is a token with ReplicaRole. It may have been stolen, so this cluster decides by its own
// clock which snapshots to delete. The sender can only release a snapshot, which then expires after Access.KeepFor.
// docs/internals/tokens.md explains the rules.

// ReceivedLabel is the prefix of the label that holds the ID of the contents of a received snapshot.
const ReceivedLabel = "received="

// Receipt records what the sender of a replica has done with a snapshot.
type Receipt struct {
	Arrived time.Time // by the clock of this cluster; zero unless a sender has delivered the snapshot
	Expires Deadline  // zero unless the sender has released the snapshot
}

const (
	// MaxKeep is the largest number of snapshots that a replication may keep of each disk.
	MaxKeep = MaxSnapshots / 2
	// crowded is the number of snapshots above which a replica loses snapshots before they expire.
	crowded = MaxSnapshots - MaxSnapshots/8
)

// SentBy reports whether the named token may update the disk. A replica that was taken over keeps its Sender, but
// that token has no rights until the disk yields again.
func (d *Disk) SentBy(token string) bool {
	return token != "" && d.Sender == token && (d.Replica || IsPart(d.Name))
}

// SenderOf returns the token that may update a replica. ok is false if there is none.
func (s *State) SenderOf(d *Disk) (_ Access, ok bool) {
	a, found := s.access.find(d.Sender)
	return a, found && a.Role == ReplicaRole && d.Replica
}

// setSender changes the sender of d, which must be a modifiable copy.
func (n *State) setSender(d *Disk, token string) error {
	d.Sender, d.OtherRules = token, false
	switch a, ok := n.SenderOf(d); {
	case token == "":
		n.event("disk.sender", AboutDisk(d), "disk %s has no sender", d.Name)
		return nil
	case !d.Replica:
		return refuse(ErrInvalid, diskThing(d.Name), "it is not a replica, so it cannot have a sender", "`petal replicate yield` turns a disk into a replica")
	case !ok:
		return refuse(ErrNotFound, accessThing(token), "there is no such token with the role replica", "`petal access create NAME --role replica` creates one")
	case !strings.HasPrefix(d.Name, a.Prefix):
		return refuse(ErrInvalid, diskThing(d.Name), fmt.Sprintf("token %s is limited to names that begin with %q", token, a.Prefix), "choose another token")
	}
	n.event("disk.sender", AboutDisk(d), "made token %s the sender of replica %s", token, d.Name)
	return nil
}

func isReceived(x *Snapshot) bool {
	return slices.ContainsFunc(x.Labels, func(l string) bool { return strings.HasPrefix(l, ReceivedLabel) })
}

// noteArrival records that a snapshot holds the current contents of a replica. It releases the oldest received
// snapshots, until c.Keep remain. It never shortens the life of a snapshot that is already released.
func (n *State) noteArrival(c *metapb.NoteArrival) error {
	old, current, err := n.namedSnapshot(c.Disk, c.Snapshot)
	if err != nil {
		return err
	}
	a, ok := n.SenderOf(old)
	if !ok || a.Name != c.Sender {
		return RefuseTaken(c.Disk)
	}
	d, x := *old, *current
	d.OtherRules, x.Expires = c.OtherRules, Deadline{}
	if x.Arrived.IsZero() {
		x.Arrived = n.arrivalOfCut(&d, x.Cut)
	}
	n.disks.set(d.ID, &d)
	n.snapshots.set(snapshotKey{d.ID, x.Name}, &x)

	held := slices.DeleteFunc(n.Snapshots(d.ID), func(y *Snapshot) bool { return y.Name == x.Name || !isReceived(y) || !y.Expires.IsZero() })
	keep := int(min(max(c.Keep, 1), MaxKeep))
	for _, y := range held[:max(0, len(held)-(keep-1))] {
		released := *y
		released.Expires = n.newDeadline(a.KeepFor)
		n.snapshots.set(snapshotKey{d.ID, y.Name}, &released)
	}
	return nil
}

// arrivalOfCut returns the time at which the sender of d first delivered a snapshot of a cut. Disks that are replicated
// together thus have equal times, so that Surplus keeps the same cuts of all of them.
func (n *State) arrivalOfCut(d *Disk, cut ID) time.Time {
	first := unixMs(n.now)
	for _, other := range n.disks.all() {
		if !other.SentBy(d.Sender) {
			continue
		}
		for _, x := range n.snapshots.from(snapshotKey{disk: other.ID}) {
			if x.Disk != other.ID {
				break
			}
			if x.Cut == cut && !x.Arrived.IsZero() && x.Arrived.Before(first) {
				first = x.Arrived
			}
		}
	}
	return first
}

// Surplus returns the snapshots of a replica that the cluster should delete. It returns none if the replica has no
// sender, so removing a stolen token stops all deletions. needed reports the snapshots that must stay.
//
// A snapshot is surplus when it has expired. If the replica is still crowded without those, the snapshots whose
// deletion leaves the shortest holes in its history are surplus too, the newest first. They must be released, or have
// arrived faster than any schedule could send them. A flood of snapshots therefore displaces only itself, and the
// remaining snapshots are spread evenly over time.
func (s *State) Surplus(d *Disk, now time.Time, needed func(*Snapshot) bool) (out []*Snapshot) {
	if _, ok := s.SenderOf(d); !ok {
		return nil
	}
	all := slices.DeleteFunc(s.Snapshots(d.ID), func(x *Snapshot) bool {
		expired := !x.Expires.IsZero() && s.Passed(x.Expires, now) && !needed(x)
		if expired {
			out = append(out, x)
		}
		return expired
	})
	for len(all) > crowded {
		best, least := -1, time.Duration(math.MaxInt64)
		var previous time.Time
		for i, x := range all {
			if !isReceived(x) || previous.IsZero() && x.Arrived.IsZero() {
				continue
			}
			if !previous.IsZero() && i+1 < len(all) && !needed(x) {
				gap := max(0, x.Arrived.Sub(previous))
				hole := max(gap, all[i+1].Arrived.Sub(previous)).Round(MinEvery)
				if hole <= least && (gap < MinEvery/2 || !x.Expires.IsZero()) {
					best, least = i, hole
				}
			}
			if x.Arrived.After(previous) {
				previous = x.Arrived
			}
		}
		if best < 0 {
			break
		}
		out, all = append(out, all[best]), slices.Delete(all, best, best+1)
	}
	return out
}

// ReleasedEarly returns the snapshots of a replica that its sender has released at least ten times as fast as they had
// arrived, oldest first. That happens if the sender lowers its number of snapshots, or floods the replica.
func (s *State) ReleasedEarly(d *Disk) (out []*Snapshot) {
	var previous *Snapshot
	for _, x := range s.Snapshots(d.ID) {
		if x.Expires.IsZero() || x.Arrived.IsZero() {
			continue
		}
		if previous != nil {
			if gap := x.Arrived.Sub(previous.Arrived); gap >= MinEvery/2 && x.Expires.At.Sub(previous.Expires.At).Abs() < gap/10 {
				out = append(out, x)
			}
		}
		previous = x
	}
	return out
}
