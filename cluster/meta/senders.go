package meta

import (
	"math"
	"slices"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/plans"
)

// SenderOf returns the token that may update a replica. ok is false if there is none.
func (s *State) SenderOf(d *disks.Disk) (_ logins.Access, ok bool) {
	a, found := s.ReplicaToken(d.Sender)
	return a, found && d.Replica
}

// crowded is the number of snapshots above which a replica loses snapshots before they expire.
const crowded = disks.MaxSnapshots - disks.MaxSnapshots/8

// Surplus returns the snapshots of a replica that the cluster should delete. It returns none if the replica has no
// sender, so removing a stolen token stops all deletions. needed reports the snapshots that must stay.
//
// A snapshot is surplus when it has expired. If the replica is still crowded without those, the snapshots whose
// deletion leaves the shortest holes in its history are surplus too, the newest first. They must be released, or have
// arrived faster than any schedule could send them. A flood of snapshots therefore displaces only itself, and the
// remaining snapshots are spread evenly over time.
func (s *State) Surplus(d *disks.Disk, now time.Time, needed func(*disks.Snapshot) bool) (out []*disks.Snapshot) {
	if _, ok := s.SenderOf(d); !ok {
		return nil
	}
	all := slices.DeleteFunc(s.Snapshots(d.ID), func(x *disks.Snapshot) bool {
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
			if !disks.IsReceived(x) || previous.IsZero() && x.Arrived.IsZero() {
				continue
			}
			if !previous.IsZero() && i+1 < len(all) && !needed(x) {
				gap := max(0, x.Arrived.Sub(previous))
				hole := max(gap, all[i+1].Arrived.Sub(previous)).Round(plans.MinEvery)
				if hole <= least && (gap < plans.MinEvery/2 || !x.Expires.IsZero()) {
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
func (s *State) ReleasedEarly(d *disks.Disk) (out []*disks.Snapshot) {
	var previous *disks.Snapshot
	for _, x := range s.Snapshots(d.ID) {
		if x.Expires.IsZero() || x.Arrived.IsZero() {
			continue
		}
		if previous != nil {
			if gap := x.Arrived.Sub(previous.Arrived); gap >= plans.MinEvery/2 && x.Expires.At.Sub(previous.Expires.At).Abs() < gap/10 {
				out = append(out, x)
			}
		}
		previous = x
	}
	return out
}
