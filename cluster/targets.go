package cluster

import (
	"context"
	"fmt"
	"net/netip"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Targets changes iSCSI targets, their LUNs and their access rules. It covers the changes that need
// preparation, such as encrypting a secret; callers propose simpler changes directly. Changes are durable on
// return. It is safe for concurrent use.
type Targets struct {
	*base
	ring     *keyring
	sessions *Sessions
}

// MapLUN exports a disk through a target and returns its LUN. If lun is nil, the lowest free number is
// chosen; see lunRule. If there is a mask, only those initiators and groups see the LUN.
func (x *Targets) MapLUN(ctx context.Context, target, disk string, lun *uint16, mask ...string) (uint16, error) {
	return x.mapLUN(ctx, &metapb.MapLun{Target: target, Disk: disk, Mask: mask}, lun)
}

// ExportDisk is like MapLUN, but creates the target if it is missing. If initiators is not empty, the target
// must not exist yet. It then admits only these initiators, and is deleted with the disk.
func (x *Targets) ExportDisk(ctx context.Context, target, disk string, lun *uint16, initiators []string) (uint16, error) {
	return x.mapLUN(ctx, &metapb.MapLun{Target: target, Disk: disk, Make: true, Acl: initiators}, lun)
}

func (x *Targets) mapLUN(ctx context.Context, cmd *metapb.MapLun, lun *uint16) (uint16, error) {
	if cmd.Auto = lun == nil; lun != nil {
		cmd.Number = uint32(*lun)
	}
	cmd.LunRule = x.lunRule(ctx, cmd.Target)
	s, err := x.Propose(ctx, meta.Command(cmd))
	if err != nil {
		return 0, err
	}
	if lun != nil {
		return *lun, nil
	}
	id := s.Disk(cmd.Disk).ID
	for _, l := range s.Target(cmd.Target).LUNs {
		if l.Disk == id {
			return l.Number, nil
		}
	}
	panic("cluster: a LUN that was just mapped is missing from the state")
}

// lunRule decides how a disk gets its LUN in a target. Numbers that other disks have had are avoided while unused
// ones exist, because hosts may remember them. If the target is empty and has no sessions, only the numbers that
// were unmapped while in use are avoided.
func (x *Targets) lunRule(ctx context.Context, target string) metapb.LunRule {
	s := x.State()
	switch t := s.Target(target); {
	case !s.Supports(change.LUNReuse):
		return metapb.LunRule_NEVER_AGAIN
	case t == nil:
		return metapb.LunRule_RESET_IF_EMPTY
	case len(t.LUNs) > 0 || !s.RetiredLUNs(target):
		return metapb.LunRule_AVOID
	}
	c, err := x.sessions.Count(ctx)
	used := err != nil || len(c.Silent) > 0
	for _, at := range c.At {
		used = used || at[target] > 0
	}
	if used {
		return metapb.LunRule_AVOID
	}
	return metapb.LunRule_RESET_IF_EMPTY
}

// UnmapLUN removes a LUN from a target and keeps the disk. If another disk than l.Disk has the LUN, the error is change.ErrInUse;
// that needs change.BoundLUNs. For inUse, see Node.DeleteDisk.
func (x *Targets) UnmapLUN(ctx context.Context, target string, l exports.LUN, inUse bool) error {
	s := x.State()
	cmd := &metapb.UnmapLun{Target: target, Number: uint32(l.Number), InUse: inUse && s.Supports(change.LUNReuse)}
	if s.Supports(change.BoundLUNs) {
		cmd.Disk = l.Disk[:]
	}
	return x.Submit(ctx, cmd)
}

// SetACL sets the initiators and groups that may log in to a target; an empty list admits all. The names must
// be in lower case. Once all nodes support change.FreeformACLs, they need not be iSCSI names.
//
// If version is neither empty nor the target's exports.Target.Version, the error is change.ErrStale. The version is ignored
// until all nodes support change.ListVersions.
func (x *Targets) SetACL(ctx context.Context, target string, initiators []string, version string) error {
	return x.Submit(ctx, &metapb.SetAcl{Target: target, Acl: initiators, Text: x.State().Supports(change.FreeformACLs), IfVersion: x.condition(version)})
}

// MaskLUN gives a LUN of a target the mask l.Mask. For version, see SetACL.
func (x *Targets) MaskLUN(ctx context.Context, target string, l exports.LUN, version string) error {
	return x.Submit(ctx, &metapb.MaskLun{Target: target, Number: uint32(l.Number), Disk: l.Disk[:], Mask: l.Mask, IfVersion: x.condition(version)})
}

func (x *Targets) condition(version string) string {
	if !x.State().Supports(change.ListVersions) {
		return ""
	}
	return version
}

// DeleteTarget removes a target that has no LUNs.
func (x *Targets) DeleteTarget(ctx context.Context, name string) error {
	return x.Submit(ctx, &metapb.DeleteTarget{Name: name, Forget: x.State().Supports(change.LUNReuse)})
}

// TargetLimits holds new values for the lists that restrict a exports.Target. A nil field is left unchanged, and
// an empty list means no limit.
type TargetLimits struct {
	Subnets      *[]netip.Prefix
	Nodes        *[]placement.NodeID
	PortalGroups *[]uint16
}

// LimitTarget restricts the subnets from which initiators may log in to a target, and the portals that offer
// it.
func (x *Targets) LimitTarget(ctx context.Context, target string, l TargetLimits) error {
	cmd := &metapb.LimitTarget{Target: target, Nodes: numbersOf(l.Nodes), PortalGroups: numbersOf(l.PortalGroups)}
	if l.Subnets != nil {
		cmd.Subnets = &metapb.LimitTarget_Texts{}
		for _, p := range *l.Subnets {
			cmd.Subnets.All = append(cmd.Subnets.All, p.String())
		}
	}
	return x.Submit(ctx, cmd)
}

func numbersOf[T uint16 | placement.NodeID](list *[]T) *metapb.LimitTarget_Numbers {
	if list == nil {
		return nil
	}
	out := &metapb.LimitTarget_Numbers{}
	for _, x := range *list {
		out.All = append(out.All, uint32(x))
	}
	return out
}

// RenameTarget renames a target and encrypts its secrets for the new name. For inUse, see Node.DeleteDisk.
// Unless force is true, it refuses a new name under which hosts may remember other disks. If the target's
// CHAP accounts change meanwhile, the error is change.ErrStale.
func (x *Targets) RenameTarget(ctx context.Context, t *exports.Target, to string, inUse, force bool) error {
	cmd := &metapb.RenameTarget{Name: t.Name, To: to, InUse: inUse, Force: force}
	for _, secret := range t.Secrets() {
		r, err := x.ring.reencrypt(t.Name, to, secret)
		if err != nil {
			return &change.Error{Kind: change.ErrInvalid, Thing: fmt.Sprintf("target %q", t.Name), Why: err.Error(),
				Advice: "set its CHAP secrets again, or run the command on another node"}
		}
		cmd.Secrets = append(cmd.Secrets, r)
	}
	return x.Submit(ctx, cmd)
}
