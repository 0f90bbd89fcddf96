package plans

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/phrase"
)

// PendingPolicy is a change that weakens a policy with locks, or shortens the retention of any policy.
// It holds no list of the members that stay, so disks that join meanwhile are not affected.
type PendingPolicy struct {
	Name                   string
	disks.Pending[*Policy]           // nil if the policy will be deleted
	Release                []uuid.ID // members that will leave, unless the policy selects them then; they may have been deleted since
}

// PendingPolicies returns the pending changes of all policies, sorted by name.
func (s *Plans) PendingPolicies() []*PendingPolicy { return s.pendingPolicies.Values() }

// PendingPolicyOf returns the pending change of the named policy, or nil.
func (s *Plans) PendingPolicyOf(name string) *PendingPolicy { return s.pendingPolicies.Get(name) }

// PendingPolicyText describes the change, as the end of a sentence that begins with "the policy will".
func (s *Plans) PendingPolicyText(x *PendingPolicy) string {
	if x.To == nil {
		return "be deleted"
	}
	parts := s.policies.Get(x.Name).Reductions(x.To)
	var names []string
	for _, id := range x.Release {
		if d := s.DiskByID(id); d != nil {
			names = append(names, d.Name)
		}
	}
	if len(names) > 0 {
		parts = append(parts, "release "+phrase.Named("disk", names))
	}
	return cmp.Or(phrase.And(parts), "be changed")
}

// Reductions describes all that a change to the settings "to" takes away. Each text continues "the policy will".
func (p *Policy) Reductions(to *Policy) []string {
	return append(p.weakenings(to), p.shortenings(to)...)
}

// mustWaitFor reports whether the change to the settings "to" is delayed. now waives the delay of a shorter retention, but not that of locks.
func (p *Policy) mustWaitFor(to *Policy, now bool) bool {
	shortensLocks := p.Backups.Lock && to.Backups.KeepFor < p.Backups.KeepFor
	return shortensLocks || p.Locks() && len(p.weakenings(to)) > 0 || !now && len(p.shortenings(to)) > 0
}

// weakenings describes how the change reduces the protection from now on.
func (p *Policy) weakenings(to *Policy) (out []string) {
	add := func(happens bool, format string, args ...any) {
		if happens {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	add(!to.includes(p.Selector), "select fewer disks")
	if old, x := p.Snapshots, to.Snapshots; p.TakesSnapshots() && to.TakesSnapshots() {
		add(x.Every > old.Every, "take snapshots every %s instead of every %s", phrase.Duration(x.Every), phrase.Duration(old.Every))
		add(x.Lock == 0 && old.Lock > 0, "stop locking its snapshots")
		add(x.Lock > 0 && x.Lock < old.Lock, "lock its snapshots for %s instead of %s", phrase.Duration(x.Lock), phrase.Duration(old.Lock))
	} else {
		add(p.TakesSnapshots(), "stop taking snapshots")
	}
	if old, x := p.Backups, to.Backups; old.Store == x.Store {
		add(x.Every > old.Every, "make backups every %s instead of every %s", phrase.Duration(x.Every), phrase.Duration(old.Every))
		add(old.Lock && !x.Lock, "stop locking its backups")
	} else {
		add(old.Store != "", "stop its backups to store %s", old.Store)
	}
	return out
}

// shortenings describes how the change lets existing snapshots or backups expire earlier.
func (p *Policy) shortenings(to *Policy) (out []string) {
	switch old, x := p.Snapshots, to.Snapshots; {
	case !p.TakesSnapshots() || !to.TakesSnapshots():
	case old.Keep.Longer(x.Keep) != x.Keep:
		out = append(out, fmt.Sprintf("keep %v instead of %v", x.Keep, old.Keep))
	case old.Zone != x.Zone && old.Keep.Daily+old.Keep.Weekly+old.Keep.Monthly > 0:
		out = append(out, "choose the snapshots to keep by the days of another time zone")
	}
	if old, x := p.Backups, to.Backups; old.Store == x.Store && x.KeepFor < old.KeepFor {
		out = append(out, fmt.Sprintf("keep its backups for %s instead of %s", phrase.Duration(x.KeepFor), phrase.Duration(old.KeepFor)))
	}
	return out
}

// includes reports whether x certainly selects every disk that other selects.
func (x Selector) includes(other Selector) bool {
	subset := func(some, all []string) bool {
		return !slices.ContainsFunc(some, func(text string) bool { return !slices.Contains(all, text) })
	}
	anyName := len(x.Match) == 0 || slices.Contains(x.Match, "*")
	return (anyName || len(other.Match) > 0 && subset(other.Match, x.Match)) && subset(x.Except, other.Except) && subset(x.Labels, other.Labels)
}

// postponePolicy records a change of the named policy as pending, together with the releases that are pending already. The argument
// "to" is nil for a deletion.
func (n Edit) postponePolicy(name string, to *Policy, release ...uuid.ID) {
	old := cmp.Or(n.pendingPolicies.Get(name), &PendingPolicy{})
	release = slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(release, old.Release)), uuid.Order{}.Compare))
	x := &PendingPolicy{Name: name, Pending: old.Pending, Release: release}
	same := proto.Equal(old.To.encode(), to.encode()) && (to == nil || slices.Equal(old.Release, release))
	if !x.Request(n.disks(), to, same) {
		return
	}
	n.pendingPolicies.Set(x.Name, x)
	n.Log(disks.WeakeningRequested, AboutPolicy(x.Name), "policy %s will %s at %s; to cancel that, run `petal policy set %[1]s`",
		x.Name, n.PendingPolicyText(x), n.disks().DeadlineText(x.Due))
}

func (n Edit) cancelPendingPolicy(name string) {
	if n.pendingPolicies.Get(name) != nil {
		n.pendingPolicies.Remove(name)
		n.Log(disks.WeakeningCanceled, AboutPolicy(name), "canceled the pending change of policy %s", name)
	}
}

// applyPendingPolicies makes the pending changes whose delay has passed.
func (n Edit) applyPendingPolicies() {
	for name, x := range n.pendingPolicies.All() {
		if !x.IsDue(&n.Catalog, n.Now()) {
			continue
		}
		n.pendingPolicies.Remove(name)
		n.Log(disks.WeakeningApplied, AboutPolicy(name), "made the pending change of policy %s after the delay", name)
		if x.To == nil {
			n.dropPolicy(name)
		} else {
			n.installPolicy(x.To)
			n.release(x.To, x.Release)
		}
	}
}

func (m *Member) paused() bool { return !m.Paused.IsZero() }

// resumeRetention ends Member.Paused for some members.
func (n Edit) resumeRetention(such func(*Member) bool) {
	for _, old := range n.members.All() {
		if old.paused() && such(old) {
			m := *old
			m.Paused = disks.Deadline{}
			n.members.put(&m)
		}
	}
}

// leaveLockingPolicies is like leaveLockingSchedule, for the policies of a disk that is deleted or becomes a replica.
func (n Edit) leaveLockingPolicies(disk uuid.ID) {
	d := n.DiskByID(disk)
	for _, m := range n.MembersOf(disk) {
		p := n.policies.Get(m.Policy)
		if p.Snapshots.Lock == 0 || d.Replica || d.Trash != nil {
			continue
		}
		text := fmt.Sprintf("policy %s, which locks its snapshots, takes no more of disk %s, because it was deleted or became a replica", p.Name, d.Name)
		if newest := n.NewestScheduled(disk, p.scheduleName()); newest != nil {
			until := n.disks().NewDeadline(disks.WeakeningDelay + p.Snapshots.Lock)
			n.disks().ExtendLock(newest, until, false)
			text += fmt.Sprintf("; snapshot %s is locked until %s", newest.Name, n.disks().DeadlineText(until))
		}
		n.Log(disks.DiskUnprotected, AboutPolicy(p.Name), "%s", text)
	}
}
