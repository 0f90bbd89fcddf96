package plans

import (
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
)

// Encode writes this part of the state to its fields of p. Equal states give equal messages.
func (s *Plans) Encode(p *metapb.State) {
	p.Schedules = conv.Map(s.Schedules(), (*Schedule).Command)
	p.Replications = conv.Map(s.Replications(), (*Replication).encode)
	s.encodeBackups(p)
	p.BackupProofs = conv.Map(s.proofs.Values(), (*Proof).encode)
	s.encodePolicies(p)
	s.encodeFormerPlans(p)
	p.Restores = conv.Map(s.restores.Values(), (*Restore).Command)
	p.PendingSchedules = conv.Map(s.pendingSchedules.Values(), (*PendingSchedule).encode)
	p.AutoLocks = conv.Map(s.autoLocks.Values(), (*AutoLock).encode)
}

// Decode is the inverse of Encode. It fills a part that is still empty.
func (n Edit) Decode(p *metapb.State) error {
	for _, m := range p.Schedules {
		x, err := scheduleOf(m)
		if err != nil {
			return err
		}
		n.schedules.Set(x.Name, x)
	}
	for _, m := range p.Replications {
		x, err := replicationOf(m)
		if err != nil {
			return err
		}
		n.replications.Set(x.Disks[0], x)
	}
	for _, m := range p.Restores {
		x, err := restoreOf(m)
		if err != nil {
			return err
		}
		n.restores.Set(x.Name, x)
	}
	for _, m := range p.PendingSchedules {
		x, err := pendingScheduleOf(m)
		if err != nil {
			return err
		}
		n.pendingSchedules.Set(x.Name, x)
	}
	for _, m := range p.AutoLocks {
		x, err := n.autoLockOf(m)
		if err != nil {
			return err
		}
		n.autoLocks.Set(x.Disk, x)
	}
	if err := n.decodeProofs(p); err != nil {
		return err
	}
	if err := n.decodeBackups(p); err != nil {
		return err
	}
	if err := n.decodeFormerPlans(p); err != nil {
		return err
	}
	return n.decodePolicies(p)
}
