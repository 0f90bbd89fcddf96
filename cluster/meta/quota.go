package meta

import (
	"fmt"
	"math"
	"strings"
	"time"

	"petal/cluster/phrase"
	"petal/placement"
)

// countsAgainst reports whether a disk counts against the quota of a token. Disks in the trash do not count. Neither does the
// temporary copy of a disk that is being converted.
func (s *State) countsAgainst(a Access, d *Disk) bool {
	switch {
	case d == nil || s.Disk(d.Name) != d || d.Copy != nil && d.Copy.Replaces:
		return false
	case a.Role == ReplicaRole:
		return d.SentBy(a.Name)
	}
	return strings.HasPrefix(d.Name, a.Prefix)
}

// QuotaUsed returns the sum of the sizes of a token's disks in bytes, or the largest uint64 if the sum overflows. The
// disks of a token with ReplicaRole are its replicas, and those of any other token are the disks with its prefix.
// The sum includes the charged locks of these disks; see chargedBytes.
//
// A part (see IsPart) will become a disk of its family, or the next contents of one. Parts therefore count only as far
// as they are larger than every disk of their family.
func (s *State) QuotaUsed(a Access) (sum uint64) {
	add := func(n uint64) { sum = addCapped(sum, n) }
	add(s.chargedBytes(a.quotaPrefix()))
	disks, parts := map[placement.Family]uint64{}, map[placement.Family]uint64{}
	for name, id := range s.diskNames.from(a.quotaPrefix()) {
		if !strings.HasPrefix(name, a.quotaPrefix()) {
			break
		}
		switch d := s.disks.get(id); {
		case !s.countsAgainst(a, d):
		case IsPart(name):
			parts[d.Family] = max(parts[d.Family], d.Size)
		default:
			disks[d.Family] = max(disks[d.Family], d.Size)
			add(d.Size)
		}
	}
	for family, size := range parts {
		add(size - min(size, disks[family]))
	}
	return sum
}

// quotaPrefix returns the text with which the names of all disks begin that count against the quota.
func (a Access) quotaPrefix() string {
	if a.Role == ReplicaRole {
		return ""
	}
	return a.Prefix
}

// checkQuotas refuses the step from the state old to n, if it takes the disks of a token beyond its quota or further
// beyond it. It runs after every command, whoever has asked for it, so that no way of adding or growing a disk is
// missed. now is the time of the command.
func checkQuotas(old, n *State, now time.Time) error {
	for _, a := range n.access.all() {
		if a.Quota == 0 || a.Expired(now) {
			continue
		}
		var grown *Disk
		n.DisksSince(old, func(then, d *Disk) {
			if n.countsAgainst(a, d) && (!old.countsAgainst(a, then) || d.Size > then.Size || d.Name != then.Name) && (grown == nil || d.Name < grown.Name) {
				grown = d
			}
		})
		if grown == nil && a.Role != ReplicaRole && n.clock.steps == old.clock.steps { // a step of the clock is never refused
			grown = newlyCharged(old, n, a.Prefix)
		}
		if grown == nil {
			continue
		}
		if used := n.QuotaUsed(a); used > a.Quota && (used > old.QuotaUsed(a) || used == math.MaxUint64) {
			return refuseQuota(a, grown, used, n.chargedBytes(a.quotaPrefix()))
		}
	}
	return nil
}

func refuseQuota(a Access, d *Disk, used, locked uint64) error {
	what, advice := "the disks", "delete or shrink some of these disks"
	if locked > 0 {
		what = "the disks and locked snapshots"
		advice = fmt.Sprintf("locks count %s, because each locked snapshot counts with its full size; lock fewer snapshots, wait until locks have ended",
			phrase.Size(locked))
	}
	return refuse(ErrQuota, diskThing(d.Name),
		fmt.Sprintf("%s of token %s would have a total size of %s, but its quota is %s", what, a.Name, phrase.Size(used), phrase.Size(a.Quota)),
		fmt.Sprintf("%s, or raise the quota: `petal access set %s --quota SIZE`", advice, a.Name))
}
