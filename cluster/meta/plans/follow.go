package plans

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/phrase"
)

// FollowPolicies runs after every command, and establishes these invariants:
//
//   - A disk that a policy selects is its Member.
//   - Each member that is not in the trash is in one group, whose schedule has the settings of the policy.
//   - If the policy has a store, each such member is in one plan for that store.
//
// No command can therefore create a disk without its protection. old is the state before the command. The cost depends only on
// the disks that the command has changed, unless it has changed a policy.
func (n Edit) FollowPolicies(old *Plans, uses Uses) {
	if n.policies.Len() == 0 && old.policies.Len() == 0 {
		return
	}
	changed := n.disksToFollow(old, uses)
	if len(changed) == 0 {
		return
	}
	f := follower{n, old, uses, uses.Prefixes(), map[groupKey]bool{}, map[string][]string{}}
	for _, id := range changed {
		f.follow(id)
	}
	for _, key := range slices.SortedFunc(maps.Keys(f.touched), byGroup{}.Compare) {
		f.renewGroup(key)
	}
	for _, policy := range slices.Sorted(maps.Keys(f.paused)) {
		n.Log(disks.DiskUnprotected, AboutPolicy(policy), "policy %s has earlier snapshots of %s; after %s it deletes those that it does not keep",
			policy, phrase.Named("disk", slices.Sorted(slices.Values(f.paused[policy]))), phrase.Duration(disks.WeakeningDelay))
	}
}

// Uses tells FollowPolicies who can use the disks, which other parts of the state record.
type Uses interface {
	Prefixes() []string // of all access tokens
	Exported(disk uuid.ID) bool
	InChangedTargets() []uuid.ID // the disks of the targets that the command has changed
}

// disksToFollow returns the IDs of the disks whose protection may have to change, sorted.
func (s *Plans) disksToFollow(old *Plans, uses Uses) (ids []uuid.ID) {
	if !s.policies.Same(&old.policies) {
		for _, d := range s.AllDisks() {
			ids = append(ids, d.ID)
		}
	}
	s.DisksSince(&old.Catalog, func(then, d *disks.Disk) {
		if then == nil || d == nil || then.Name != d.Name || then.Replica != d.Replica || then.ReadOnly != d.ReadOnly ||
			(then.Copy == nil) != (d.Copy == nil) || !slices.Equal(then.Labels, d.Labels) {
			ids = append(ids, cmp.Or(d, then).ID)
		}
	})
	table.Changes(&old.members.Table, &s.members.Table, func(then, m *Member) {
		if then == nil || m == nil {
			ids = append(ids, cmp.Or(m, then).Disk)
		}
	})
	table.Changes(&old.backupPlans.Table, &s.backupPlans.Table, func(then, x *BackupPlan) {
		if then == nil || x == nil || !slices.Equal(then.Disks, x.Disks) {
			ids = append(ids, cmp.Or(x, then).Disks...)
		}
	})
	ids = append(ids, slices.DeleteFunc(uses.InChangedTargets(), func(id uuid.ID) bool { return !hasTemporaryName(s.DiskByID(id)) })...)
	slices.SortFunc(ids, uuid.Order{}.Compare)
	return slices.Compact(ids)
}

// follower is one run of FollowPolicies. It first updates the members and the lists of their groups, and then derives the rest.
type follower struct {
	Edit
	old      *Plans
	uses     Uses
	prefixes []string
	touched  map[groupKey]bool
	paused   map[string][]string // the names of the disks for which it has set Member.Paused, by policy
}

// follow updates the memberships of a disk, which may be deleted.
func (f follower) follow(id uuid.ID) {
	d := f.DiskByID(id)
	for _, m := range f.old.MembersOf(id) {
		if d == nil && m.Backups.Store != "" {
			f.beginExpiry(m, f.old.DiskByID(id).FormerName())
		}
		if d == nil || f.policies.Get(m.Policy) == nil {
			f.members.Remove(memberKey{id, m.Policy})
		}
		if f.Member(id, m.Policy) == nil {
			f.leaveGroup(m.group, id)
		}
	}
	if d == nil {
		return
	}
	inUse := hasTemporaryName(d) && d.Copy == nil && f.uses.Exported(id) // the name is then no reason to leave the disk out
	var members []*Member
	for name, p := range f.policies.All() {
		f.expiring.Remove(memberKey{id, name}) // a restored disk can have the ID of a deleted one
		if m := f.Member(id, name); m != nil || p.Selects(d) || inUse && p.matches(d) {
			m = new(*cmp.Or(m, &Member{Disk: id, Policy: name}))
			m.group = f.regroup(d, m)
			f.pauseRetention(d, m, p)
			members = append(members, m)
		}
	}
	f.assignBackups(d, members)
	for _, m := range members {
		f.members.put(m)
	}
}

// pauseRetention sets m.Paused if the policy begins to take snapshots of a disk that has some under its name.
func (f follower) pauseRetention(d *disks.Disk, m *Member, p *Policy) {
	continues := f.old.Member(d.ID, p.Name) != nil && f.old.policies.Get(p.Name).TakesSnapshots()
	if continues || !p.TakesSnapshots() || f.NewestScheduled(d.ID, p.scheduleName()) == nil {
		return
	}
	m.Paused = f.disks().NewDelay()
	f.paused[p.Name] = append(f.paused[p.Name], d.Name)
	// PinPaused holds the snapshots that are dated up to the beginning of the pause. That must be all present ones, whichever date is wrong.
	for _, x := range f.Scheduled(d.ID, p.scheduleName()) {
		if end := x.Created.Add(disks.WeakeningDelay); end.After(m.Paused.At) && f.Supports(change.ProtectionAlerts) {
			m.Paused.At = end
		}
	}
}

// regroup puts a member into the group where it belongs, and returns that.
func (f follower) regroup(d *disks.Disk, m *Member) groupKey {
	key := groupKey{policy: m.Policy, together: Together(d)}
	alike := func(id uuid.ID) bool { return id != d.ID && f.sameTokens(d, f.DiskByID(id)) }
	open := f.openGroup(key, alike)
	if x := f.groups.Get(m.group); x != nil && d.Trash == nil && m.group.together == key.together {
		if slices.ContainsFunc(x.Disks, alike) || len(x.Disks) == 1 && open == (groupKey{}) {
			f.touched[m.group] = true
			return m.group
		}
	}
	if f.leaveGroup(m.group, d.ID); d.Trash != nil {
		return groupKey{}
	}
	if open != (groupKey{}) {
		key = open
	} else {
		for key.id = derivedID(d.ID, key.policy, key.together); f.groups.Get(key) != nil; { // the disk has founded that group, and left it
			key.id = derivedID(key.id)
		}
	}
	f.groups.Set(key, &Schedule{Disks: append(slices.Clone(cmp.Or(f.groups.Get(key), &Schedule{}).Disks), d.ID)})
	f.touched[key] = true
	return key
}

// openGroup returns a group like the given one that has room, and whose first disk is alike. The result is zero if there is none.
func (f follower) openGroup(like groupKey, alike func(uuid.ID) bool) groupKey {
	if like.together == "" {
		return groupKey{}
	}
	for key, x := range f.groups.From(like) {
		if key.policy != like.policy || key.together != like.together {
			break
		}
		if len(x.Disks) > 0 && len(x.Disks) < disks.MaxCutDisks && alike(x.Disks[0]) {
			return key
		}
	}
	return groupKey{}
}

// sameTokens reports whether each token with a prefix may use both disks or neither. other may be nil.
func (f follower) sameTokens(d, other *disks.Disk) bool {
	return other != nil && !slices.ContainsFunc(f.prefixes, func(p string) bool { return strings.HasPrefix(d.Name, p) != strings.HasPrefix(other.Name, p) })
}

func (f follower) leaveGroup(key groupKey, disk uuid.ID) {
	if x := f.groups.Get(key); x != nil {
		f.groups.Set(key, cmp.Or(x.without(disk), &Schedule{}))
		f.touched[key] = true
	}
}

func derivedID(from uuid.ID, names ...string) uuid.ID {
	sum := sha256.Sum256(fmt.Appendf(from[:], "%q", names))
	return uuid.ID(sum[:len(from)])
}

// assignBackups decides which of the policies of a disk back it up. members must be modifiable copies.
func (f follower) assignBackups(d *disks.Disk, members []*Member) {
	settings := func(m *Member) BackupSettings { return f.policies.Get(m.Policy).Backups }
	chosen := map[string]*Member{} // by store
	for _, m := range members {
		if m.Backups.Store != settings(m).Store || manualPlan(f.Plans, d.ID, m.Backups.Store) != nil {
			m.Backups = MemberBackups{}
		} else if m.Backups.Store != "" {
			chosen[m.Backups.Store] = m
		}
	}
	if d.Trash != nil {
		return
	}
	// A policy takes over from another only if it is stronger in every respect. Otherwise a label could make the backups rarer.
	strongestFirst := func(a, b *Member) int { return settings(b).compare(settings(a)) }
	for _, m := range slices.SortedStableFunc(slices.Values(members), strongestFirst) {
		switch b, holder := settings(m), chosen[settings(m).Store]; {
		case b.Store == "" || manualPlan(f.Plans, d.ID, b.Store) != nil:
		case holder == nil:
			m.Backups, chosen[b.Store] = f.inherited(d.ID, b), m
		case b != settings(holder) && b.covers(settings(holder)):
			m.Backups, holder.Backups, chosen[b.Store] = holder.Backups, MemberBackups{}, m
		}
	}
}

// manualPlan returns the plan of a disk for a store, unless it belongs to a policy. Otherwise it returns nil.
func manualPlan(s *Plans, disk uuid.ID, store string) *BackupPlan {
	for _, x := range s.BackupPlansOf(disk) {
		if x.Store == store && x.Policy == "" {
			return x
		}
	}
	return nil
}

// inherited returns the record with which a policy begins to back up a disk. If the command has ended another plan of the disk, the
// chain continues, and the earlier backups go on expiring unless that would delete them sooner.
func (f follower) inherited(disk uuid.ID, with BackupSettings) MemberBackups {
	b := MemberBackups{Store: with.Store, Joined: f.Now()}
	for _, x := range f.old.BackupPlansOf(disk) {
		if x.Store != with.Store {
			continue
		}
		if with.KeepFor >= x.KeepFor && f.Passed(x.ExpiryPaused, f.Now()) {
			if b.Adopted = true; x.Policy != "" {
				b = f.old.BackupsIn(x, disk)
			}
		}
		if last := f.old.LastBackup(x, disk); last != nil {
			b.Last = last.Cut
		}
	}
	return b
}

// renewGroup derives the schedule and the backup plan of a group from its list of disks.
func (f follower) renewGroup(key groupKey) {
	ids, p := f.groups.Get(key).Disks, f.policies.Get(key.policy)
	var backedUp []uuid.ID
	if len(ids) == 0 {
		f.groups.Remove(key)
	} else {
		x := f.groupSchedule(p, ids)
		f.groups.Set(key, x)
		backedUp = slices.DeleteFunc(slices.Clone(x.Disks), func(id uuid.ID) bool { return f.Member(id, p.Name).Backups.Store == "" })
	}
	var old *BackupPlan
	if then := f.old.policies.Get(key.policy); then != nil {
		old = f.backupPlans.Get(derivedID(key.id, then.Backups.Store))
	}
	if old != nil && (len(backedUp) == 0 || old.Store != p.Backups.Store) {
		if f.backupPlans.Remove(old.ID); old.alerts() {
			f.Log(change.BackupPlanRemoved, f.old.AboutPlan(old), "the plan that backed up %s has ended", f.old.planText(old))
		}
		old = nil
	}
	if len(backedUp) == 0 {
		return
	}
	x := p.Plan()
	x.ID, x.Disks, x.Created = derivedID(key.id, x.Store), backedUp, f.Now()
	if old != nil {
		settings := x
		x = new(*old)
		x.Schedule, x.KeepFor, x.Lock = settings.Schedule, settings.KeepFor, settings.Lock
	}
	f.backupPlans.Set(x.ID, x)
}

// groupSchedule returns the schedule of a policy for some disks, which it sorts by name.
func (s *Plans) groupSchedule(p *Policy, ids []uuid.ID) *Schedule {
	return p.Schedule(slices.SortedFunc(slices.Values(ids), func(a, b uuid.ID) int { return strings.Compare(s.DiskByID(a).Name, s.DiskByID(b).Name) }))
}
