package plans

import (
	"cmp"
	"fmt"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Command returns the command that creates or replaces the policy.
func (p *Policy) Command() *metapb.SetPolicy { return &metapb.SetPolicy{Policy: p.encode()} }

// encode returns nil if p is nil.
func (p *Policy) encode() *metapb.Policy {
	if p == nil {
		return nil
	}
	b := p.Backups
	return &metapb.Policy{Name: p.Name, Match: p.Match, Except: p.Except, Labels: p.Labels, Snapshots: p.Snapshots.Command(),
		Store: b.Store, BackupEveryS: uint64(b.Every / time.Second), BackupKeepS: uint64(b.KeepFor / time.Second), BackupLock: b.Lock}
}

func policyOf(p *metapb.Policy) *Policy {
	x, _ := scheduleOf(cmp.Or(p.GetSnapshots(), &metapb.Schedule{})) // only its disks can be invalid
	return &Policy{Name: p.GetName(), Selector: Selector{p.GetMatch(), p.GetExcept(), p.GetLabels()},
		Snapshots: Schedule{Every: x.Every, At: x.At, Zone: x.Zone, Keep: x.Keep, Lock: x.Lock},
		Backups: BackupSettings{Store: p.GetStore(), Every: conv.Duration(p.GetBackupEveryS(), time.Second, 2*maxEvery),
			KeepFor: conv.Duration(p.GetBackupKeepS(), time.Second, 2*maxBackupKeep), Lock: p.GetBackupLock()}}
}

func (s *Plans) encodePolicies(p *metapb.State) {
	p.Policies = conv.Map(s.Policies(), (*Policy).encode)
	for _, x := range s.pendingPolicies.All() {
		p.PendingPolicies = append(p.PendingPolicies,
			&metapb.PendingPolicy{Name: x.Name, To: x.To.encode(), Release: uuid.EncodeAll(x.Release), Due: x.Due.Encode()})
	}
	for _, m := range s.members.All() {
		b := m.Backups
		p.PolicyMembers = append(p.PolicyMembers, &metapb.PolicyMember{Disk: m.Disk[:], Policy: m.Policy, Together: m.group.together, Group: m.group.id[:],
			Store: b.Store, JoinedMs: conv.Millis(b.Joined), Last: b.Last[:], Adopted: b.Adopted, Paused: m.Paused.Encode()})
	}
	for _, x := range s.expiring.All() {
		p.ExpiringBackups = append(p.ExpiringBackups, &metapb.ExpiringBackups{Disk: x.Disk[:], Name: x.Name, Policy: x.Policy, Store: x.Store,
			FromMs: conv.Millis(x.From), Announced: x.Announced, Due: x.Due.Encode()})
	}
}

func (n Edit) decodePolicies(p *metapb.State) error {
	for _, m := range p.Policies {
		n.policies.Set(m.GetName(), policyOf(m))
	}
	for _, m := range p.PendingPolicies {
		x := &PendingPolicy{Name: m.Name}
		x.Due = disks.DecodeDeadline(m.Due)
		if m.To != nil {
			x.To = policyOf(m.To)
		}
		var err error
		if x.Release, err = uuid.DecodeAll(m.Release, "disk id"); err != nil || n.policies.Get(x.Name) == nil {
			return fmt.Errorf("meta: the pending change of policy %q is not valid", x.Name)
		}
		n.pendingPolicies.Set(x.Name, x)
	}
	for _, m := range p.ExpiringBackups {
		id, err := uuid.Decode(m.Disk, "disk id")
		if err != nil || n.backupStores.Get(m.Store) == nil {
			return fmt.Errorf("meta: the record of the backups of the deleted disk %q is not valid", m.Name)
		}
		n.expiring.Set(memberKey{id, m.Policy}, &Expiring{Disk: id, Name: m.Name, Policy: m.Policy, Store: m.Store, From: conv.Time(m.FromMs),
			Announced: m.Announced, Due: disks.DecodeDeadline(m.Due)})
	}
	return n.decodeMembers(p.PolicyMembers)
}

// decodeMembers also derives the groups.
func (n Edit) decodeMembers(list []*metapb.PolicyMember) error {
	groups := map[groupKey][]uuid.ID{}
	for _, p := range list {
		ids, err := uuid.DecodeAll([][]byte{p.Disk, p.Group, p.Last}, "id")
		if err != nil || n.DiskByID(ids[0]) == nil || n.policies.Get(p.Policy) == nil {
			return fmt.Errorf("meta: a member of policy %q is not valid", p.Policy)
		}
		m := &Member{Disk: ids[0], Policy: p.Policy, Backups: MemberBackups{Store: p.Store, Joined: conv.Time(p.JoinedMs), Last: ids[2], Adopted: p.Adopted}}
		if m.Paused = disks.DecodeDeadline(p.Paused); ids[1] != (uuid.ID{}) {
			m.group = groupKey{p.Policy, p.Together, ids[1]}
			groups[m.group] = append(groups[m.group], m.Disk)
		}
		n.members.put(m)
	}
	for key, ids := range groups {
		n.groups.Set(key, n.groupSchedule(n.policies.Get(key.policy), ids))
	}
	return nil
}
