package plans

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/phrase"
)

// ProtectionReduced alerts when a command has ended or weakened the snapshots, the backups or the replication of disks, or
// has begun to give one a scheme with fewer copies.
const ProtectionReduced change.EventCode = "protection.reduced"

// protection is one way in which a disk is protected.
type protection struct {
	what     string // such as "the backups to store nas"
	ofPolicy bool

	// Only a protection with the same kind and one of the same places can stand in for it.
	kind   string
	places []string

	every   time.Duration // 0 if it takes no snapshots itself
	keep    Keep
	keepFor time.Duration
	lock    time.Duration
}

// protectionsOf returns the protections of a disk. Those of a policy return with a disk from the trash, so they count there too.
func (s *Plans) protectionsOf(disk uuid.ID) (all []protection) {
	snapshots := func(source string, x *Schedule, ofPolicy bool) {
		all = append(all, protection{what: "the snapshots of " + source, ofPolicy: ofPolicy, kind: "snapshots", places: []string{"here"},
			every: x.Every, keep: x.Keep, lock: x.Lock})
	}
	backups := func(x *BackupPlan) {
		p := protection{what: "the backups to store " + x.Store, ofPolicy: x.Policy != "", kind: "backups", places: []string{x.Store},
			every: x.Every, keepFor: x.KeepFor}
		if x.Lock {
			p.lock = x.KeepFor
		}
		all = append(all, p)
	}
	for name, x := range s.schedules.All() {
		if slices.Contains(x.Disks, disk) {
			snapshots("schedule "+name, x, false)
		}
	}
	for _, x := range s.BackupPlansOf(disk) {
		if x.Policy == "" {
			backups(x)
		}
	}
	for _, m := range s.MembersOf(disk) {
		p := s.policies.Get(m.Policy)
		if p.TakesSnapshots() && !s.DiskByID(disk).Replica {
			snapshots("policy "+p.Name, &p.Snapshots, true)
		}
		if m.Backups.Store != "" {
			backups(p.Plan())
		}
	}
	if x := s.Replication(disk); x != nil {
		name := x.Names[slices.Index(x.Disks, disk)]
		all = append(all, protection{what: fmt.Sprintf("the transfers to replica %s at %s", name, x.To[0]), kind: "replica " + name, places: x.To,
			every: x.Every, keep: Keep{Last: x.Keep}})
	}
	return all
}

// shortfalls describes how p is weaker than old. Each text continues a sentence about old.
func (p protection) shortfalls(old protection) (out []string) {
	add := func(weaker bool, format string, args ...any) {
		if weaker {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	add(old.every > 0 && p.every == 0, "are no longer made every %s", phrase.Duration(old.every))
	add(old.every > 0 && p.every > old.every, "are now made every %s instead of every %s", phrase.Duration(p.every), phrase.Duration(old.every))
	add(old.keep.Longer(p.keep) != p.keep, "are now limited to %v instead of %v", p.keep, old.keep)
	add(p.keepFor < old.keepFor, "are now kept for %s instead of %s", phrase.Duration(p.keepFor), phrase.Duration(old.keepFor))
	add(old.lock > 0 && p.lock == 0, "are no longer locked")
	add(p.lock > 0 && p.lock < old.lock, "are now locked for %s instead of %s", phrase.Duration(p.lock), phrase.Duration(old.lock))
	return out
}

// lossOf describes what has become of a protection, given those that its disk has now. It returns "" if one of them is as strong.
func lossOf(old protection, now []protection) string {
	loss := "have ended"
	for _, p := range now {
		if p.kind != old.kind || !slices.ContainsFunc(p.places, func(place string) bool { return slices.Contains(old.places, place) }) {
			continue
		}
		shortfalls := p.shortfalls(old)
		if len(shortfalls) == 0 {
			return ""
		}
		if p.what == old.what || p.kind != "snapshots" {
			loss = phrase.And(shortfalls)
		}
	}
	return old.what + " " + loss
}

// ReportReductions logs one ProtectionReduced if the command has left some disks with less protection than they had in the state old.
// It compares the states, so no command needs code for this. It must run after FollowPolicies.
func (n Edit) ReportReductions(old *Plans) {
	affected := map[string][]string{} // the names of the disks, by loss
	for _, id := range n.disksWithOtherPlans(old) {
		d, now := cmp.Or(n.DiskByID(id), old.DiskByID(id)), n.protectionsOf(id)
		for _, p := range old.protectionsOf(id) {
			if p.ofPolicy && n.DiskByID(id) == nil { // a policy expects that, and alerts before it deletes the backups
				continue
			}
			if loss := lossOf(p, now); loss != "" {
				affected[loss] = append(affected[loss], d.FormerName())
			}
		}
	}
	texts := n.weakerSchemes(old)
	for _, loss := range slices.Sorted(maps.Keys(affected)) {
		texts = append(texts, phrase.Named("disk", slices.Sorted(slices.Values(affected[loss])))+": "+loss)
	}
	table.Changes(&old.policies, &n.policies, func(then, p *Policy) {
		if p == nil {
			texts = append(texts, "policy "+then.Name+" is deleted")
		} else if then != nil && !p.includes(then.Selector) {
			texts = append(texts, "policy "+p.Name+" selects fewer new disks")
		}
	})
	table.Changes(&old.backupStores, &n.backupStores, func(then, x *BackupStore) {
		if x == nil {
			texts = append(texts, fmt.Sprintf("store %s is removed, so its backups are no longer checked", then.Name))
		}
	})
	if len(texts) > 0 {
		n.Log(ProtectionReduced, change.About{}, "protection was reduced: %s", strings.Join(phrase.First(8, texts), "; "))
	}
}

// weakerSchemes describes the conversions that have begun since old, and whose schemes survive fewer failures than their disks do.
func (s *Plans) weakerSchemes(old *Plans) (texts []string) {
	for _, x := range s.Copies() {
		if !x.Copy.Replaces || old.DiskByID(x.ID) != nil {
			continue
		}
		d := s.DiskByID(x.Copy.Of)
		from, to := s.PlacementOf(d.Family).Scheme, s.PlacementOf(x.Family).Scheme
		if to.Copies() < from.Copies() {
			texts = append(texts, fmt.Sprintf("disk %s: its scheme changes from %v to %v, which survives fewer failures", d.Name, from, to))
		}
	}
	return texts
}

// disksWithOtherPlans returns the IDs of the disks whose protections may be fewer or weaker than in old. It ignores progress.
func (s *Plans) disksWithOtherPlans(old *Plans) (ids []uuid.ID) {
	table.Changes(&old.schedules, &s.schedules, func(then, _ *Schedule) {
		if then != nil {
			ids = append(ids, then.Disks...)
		}
	})
	table.Changes(&old.backupPlans.Table, &s.backupPlans.Table, func(then, x *BackupPlan) {
		if then != nil && (x == nil || x.Schedule != then.Schedule) {
			ids = append(ids, then.Disks...)
		}
	})
	table.Changes(&old.replications, &s.replications, func(then, _ *Replication) {
		if then != nil {
			ids = append(ids, then.Disks...)
		}
	})
	table.Changes(&old.members.Table, &s.members.Table, func(then, _ *Member) { // FollowPolicies renews those that it has visited
		if then != nil {
			ids = append(ids, then.Disk)
		}
	})
	slices.SortFunc(ids, uuid.Order{}.Compare)
	return slices.Compact(ids)
}
