package plans

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Policy protects all disks that it selects, from their creation on. It needs no job: FollowPolicies keeps a Schedule
// and a BackupPlan for each Group of its members.
//
// Disks join by themselves, but leave only on request. Renaming or labelling a disk therefore cannot end its protection.
type Policy struct {
	Name string
	Selector

	// Snapshots has no name and no disks. If it keeps nothing, the policy takes no snapshots. At and Zone also apply to backups.
	Snapshots Schedule
	Backups   BackupSettings // zero if the policy makes none
}

// Selector selects the disks that fulfil all of its conditions. Patterns are those of path.Match, limited to * and ?.
type Selector struct {
	Match  []string // unless it is empty, the name must match one of these
	Except []string // the name must match none of these
	Labels []string // the disk must have all of these, each "key=value" or "key"
}

// BackupSettings are the settings of a policy's backup plans. See BackupPlan.
type BackupSettings struct {
	Store          string
	Every, KeepFor time.Duration
	Lock           bool
}

const (
	maxPolicies   = 64
	maxConditions = 16 // in each list of a Selector

	// policySchedulePrefix begins the names of the policies' schedules. No other schedule can have a slash in its name.
	policySchedulePrefix = "policy/"
)

var (
	validPattern = regexp.MustCompile(`^[a-z0-9._*?-]{1,63}$`)
)

// Policies returns all policies, sorted by name.
func (s *Plans) Policies() []*Policy { return s.policies.Values() }

// Policy returns the policy of that name, or nil.
func (s *Plans) Policy(name string) *Policy { return s.policies.Get(name) }

// TakesSnapshots reports whether the policy has a schedule, apart from that of its backups.
func (p *Policy) TakesSnapshots() bool { return p.Snapshots.Keep.Total() > 0 }

// Locks reports whether the policy locks its snapshots or its backups.
func (p *Policy) Locks() bool { return p.Snapshots.Lock > 0 || p.Backups.Lock }

func (p *Policy) scheduleName() string { return policySchedulePrefix + p.Name }

// Selects reports whether a disk joins a policy with this selector.
func (x Selector) Selects(d *disks.Disk) bool { return x.matches(d) && !isTemporary(d) }

func (x Selector) matches(d *disks.Disk) bool {
	matches := func(pattern string) bool {
		ok, _ := path.Match(pattern, d.Name) // check has excluded malformed patterns
		return ok
	}
	lacks := func(label string) bool { return !hasLabel(d, label) }
	return (len(x.Match) == 0 || slices.ContainsFunc(x.Match, matches)) && !slices.ContainsFunc(x.Except, matches) &&
		!slices.ContainsFunc(x.Labels, lacks) && d.Trash == nil
}

func hasLabel(d *disks.Disk, label string) bool {
	if strings.Contains(label, "=") {
		return slices.Contains(d.Labels, label)
	}
	return slices.ContainsFunc(d.Labels, func(l string) bool { return strings.HasPrefix(l, label+"=") })
}

// isTemporary reports whether a disk is incomplete, or only shows a snapshot of another one.
func isTemporary(d *disks.Disk) bool {
	return d.Copy != nil || hasTemporaryName(d) || d.ReadOnly && hasLabel(d, disks.ViewLabel)
}

func hasTemporaryName(d *disks.Disk) bool { return disks.IsPart(d.Name) || disks.IsRestoring(d.Name) }

// covers reports whether b is at least as strong as other in every respect.
func (b BackupSettings) covers(other BackupSettings) bool {
	return b.KeepFor >= other.KeepFor && b.Every <= other.Every && (b.Lock || !other.Lock)
}

// compare orders settings from the weakest to the strongest: by their locks, their retention, and then their interval.
func (b BackupSettings) compare(other BackupSettings) int {
	switch {
	case b.Lock && !other.Lock:
		return 1
	case other.Lock && !b.Lock:
		return -1
	}
	return cmp.Or(cmp.Compare(b.KeepFor, other.KeepFor), cmp.Compare(other.Every, b.Every))
}

func policyThing(name string) string { return fmt.Sprintf("policy %q", name) }

// AboutPolicy returns a policy as the subject of an event or a condition.
func AboutPolicy(name string) change.About { return change.AboutName("policy", name) }

// NoPolicy returns the error for a policy that does not exist.
func NoPolicy(name string) error {
	return change.Refuse(change.ErrNotFound, policyThing(name), "", "see `petal policy list`")
}

// setPolicy creates a policy, or replaces the one of the same name. See also PendingPolicy.
func (n Edit) setPolicy(c *metapb.SetPolicy) error {
	p := policyOf(c.Policy)
	if err := n.checkPolicy(p); err != nil {
		return err
	}
	for _, id := range c.Add {
		d, err := n.DiskWithID(id)
		if err != nil {
			return err
		}
		if d.Trash != nil || isTemporary(d) {
			return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "it is deleted, incomplete or temporary, so it cannot join a policy", "")
		}
		if n.Member(d.ID, p.Name) == nil {
			n.members.put(&Member{Disk: d.ID, Policy: p.Name})
		}
	}
	if c.Now {
		n.resumeRetention(func(m *Member) bool { return m.Policy == p.Name })
	}
	if old := n.policies.Get(p.Name); old != nil && old.mustWaitFor(p, c.Now) {
		n.postponePolicy(p.Name, p)
		return nil
	}
	n.cancelPendingPolicy(p.Name)
	n.installPolicy(p)
	n.Log("policy.set", AboutPolicy(p.Name), "set policy %s", p.Name)
	return nil
}

// installPolicy stores the settings of a policy. A longer retention also applies to the backups of its deleted members.
func (n Edit) installPolicy(p *Policy) {
	if old := n.policies.Get(p.Name); old != nil && p.Backups.KeepFor > old.Backups.KeepFor {
		n.extendExpiry(p)
	}
	n.policies.Set(p.Name, p)
}

func (s *Plans) checkPolicy(p *Policy) error {
	thing, old := policyThing(p.Name), s.policies.Get(p.Name)
	switch {
	case !storeName.MatchString(p.Name): // the names of snapshots include it too
		return change.Refuse(change.ErrInvalid, thing, "this is not a valid name for a policy",
			"use 1 to 24 of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit")
	case old == nil && s.policies.Len() >= maxPolicies:
		return change.Refuse(change.ErrInUse, "policies", fmt.Sprintf("the limit of %d is reached", maxPolicies), "give one policy several patterns")
	case !p.TakesSnapshots() && p.Backups.Store == "":
		return change.Refuse(change.ErrInvalid, thing, "it would keep no snapshots and make no backups",
			"add an option such as --keep-hourly 24, or --backup STORE")
	}
	old = cmp.Or(old, &Policy{})
	return cmp.Or(p.Selector.check(thing), s.checkPolicySnapshots(p, old), s.checkPolicyBackups(p, old))
}

func (x Selector) check(thing string) error {
	switch {
	case len(x.Match)+len(x.Labels) == 0:
		return change.Refuse(change.ErrInvalid, thing, "it selects no disks",
			"add --match PATTERN or --with-label KEY=VALUE; --match '*' selects all disks")
	case max(len(x.Match), len(x.Except), len(x.Labels)) > maxConditions:
		return change.Refuse(change.ErrInvalid, thing, "it has too many patterns or labels", fmt.Sprintf("use at most %d of each kind", maxConditions))
	}
	for _, pattern := range slices.Concat(x.Match, x.Except) {
		if !validPattern.MatchString(pattern) {
			return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("%.70q is not a valid pattern", pattern),
				"use 1 to 63 of a-z, 0-9, '-', '_' and '.', with * for any text and ? for one character")
		}
	}
	for _, label := range x.Labels {
		if label == "" || label[0] == '=' || !change.Printable(label, disks.MaxLabel) {
			return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("%.70q is not a valid label", label), "write KEY=VALUE, or KEY for any value")
		}
	}
	return nil
}

// checkPolicySnapshots, like checkPolicyBackups, lets an existing lock stay above the cluster's limit.
func (s *Plans) checkPolicySnapshots(p, old *Policy) error {
	thing, x := policyThing(p.Name), &p.Snapshots
	if !p.TakesSnapshots() {
		if x.Every != 0 || x.Lock != 0 {
			return change.Refuse(change.ErrInvalid, thing, "it has an interval or a lock for snapshots, but keeps none",
				"add an option such as --keep-hourly 24; for backups, the options are --backup-every and --backup-lock")
		}
		return nil
	}
	if err := x.checkTimes(thing); err != nil {
		return err
	}
	return s.checkScheduleLock(thing, x, &old.Snapshots)
}

func (s *Plans) checkPolicyBackups(p, old *Policy) error {
	thing, b := policyThing(p.Name), p.Backups
	if b.Store == "" {
		if b != (BackupSettings{}) {
			return change.Refuse(change.ErrInvalid, thing, "it has settings for backups, but no store", "add --backup STORE")
		}
		return nil
	}
	if err := s.checkPlanSettings(thing, p.Plan()); err != nil {
		return err
	}
	if b.Lock && (!old.Backups.Lock || b.KeepFor > old.Backups.KeepFor) {
		return s.CheckLockLength(thing, b.KeepFor)
	}
	return nil
}

// Schedule returns the schedule of the policy for some disks.
func (p *Policy) Schedule(ids []uuid.ID) *Schedule {
	x := p.Snapshots
	x.Name, x.Disks = p.scheduleName(), ids
	return &x
}

// Plan returns a backup plan with the settings of the policy, without an ID and disks.
func (p *Policy) Plan() *BackupPlan {
	b := p.Backups
	return &BackupPlan{Policy: p.Name, Store: b.Store, KeepFor: b.KeepFor, Lock: b.Lock,
		Schedule: &Schedule{Name: backupSchedulePrefix + b.Store, Every: b.Every, At: p.Snapshots.At, Zone: p.Snapshots.Zone, Keep: Keep{Last: 1}}}
}

func (n Edit) removePolicy(c *metapb.RemovePolicy) error {
	switch p := n.policies.Get(c.Name); {
	case p == nil:
		return NoPolicy(c.Name)
	case p.Locks():
		n.postponePolicy(p.Name, nil)
	default:
		n.cancelPendingPolicy(p.Name)
		n.dropPolicy(p.Name)
	}
	return nil
}

// dropPolicy deletes a policy. FollowPolicies then removes its members.
func (n Edit) dropPolicy(name string) {
	n.policies.Remove(name)
	n.keepExpiring(func(x *Expiring) bool { return x.Policy == name })
	n.Log("policy.removed", AboutPolicy(name), "removed policy %s; its snapshots and backups are kept", name)
}

// releaseDisks takes disks out of a policy that no longer selects them. The backups of a deleted disk then do not expire.
func (n Edit) releaseDisks(c *metapb.ReleaseDisks) error {
	p := n.policies.Get(c.Policy)
	if p == nil {
		return NoPolicy(c.Policy)
	}
	ids, err := uuid.DecodeAll(c.Disks, "disk id")
	if err != nil {
		return err
	}
	next := p // the settings at the time of the release
	if pending := n.pendingPolicies.Get(p.Name); pending != nil && p.Locks() {
		next = pending.To
	}
	var members, now []uuid.ID
	for _, id := range ids {
		switch d := n.DiskByID(id); {
		case n.expiring.Get(memberKey{id, p.Name}) != nil:
			now = append(now, id)
		case d == nil:
			return disks.NoDiskWithID(id)
		case n.Member(id, p.Name) == nil:
			return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "it is not in policy "+p.Name, "see `petal policy show "+p.Name+"`")
		case next != nil && next.Selects(d):
			return change.Refuse(change.ErrInUse, disks.DiskThing(d.Name), "policy "+p.Name+" selects it, so it would join again",
				fmt.Sprintf("first add its name to the exceptions: `petal policy set %s --except %s`", p.Name,
					strings.Join(append(slices.Clone(next.Except), d.Name), ",")))
		default:
			members = append(members, id)
		}
	}
	if !p.Locks() {
		now = append(now, members...)
	} else if len(members) > 0 {
		n.postponePolicy(p.Name, next, members...)
	}
	n.release(p, now)
	return nil
}

// release removes those of the disks from a policy that are its members, and that it does not select. It keeps the backups of those
// that have left the trash during the delay.
func (n Edit) release(p *Policy, ids []uuid.ID) {
	var names []string
	for _, id := range ids {
		if d := n.DiskByID(id); n.Member(id, p.Name) != nil && !p.Selects(d) {
			n.members.Remove(memberKey{id, p.Name})
			names = append(names, d.Name)
		} else if x := n.ExpiringOf(id, p.Name); x != nil {
			n.expiring.Remove(memberKey{id, p.Name})
			names = append(names, x.Name)
		}
	}
	if len(names) > 0 {
		n.Log("policy.released", AboutPolicy(p.Name), "released %s from policy %s; the snapshots and backups are kept", change.SomeOf(names), p.Name)
	}
}

// detachStore refuses the removal of a store that a policy needs. Otherwise it ends the expiry of the store's backups.
func (n Edit) detachStore(store string) error {
	for name, p := range n.policies.All() {
		if next := n.pendingPolicies.Get(name); p.Backups.Store == store || next != nil && next.To != nil && next.To.Backups.Store == store {
			return change.Refuse(change.ErrInUse, storeThing(store), "policy "+name+" backs up disks to it",
				fmt.Sprintf("stop those backups first: `petal policy set %s --backup ''`, or `petal policy delete %[1]s`", name))
		}
	}
	n.keepExpiring(func(x *Expiring) bool { return x.Store == store })
	return nil
}
