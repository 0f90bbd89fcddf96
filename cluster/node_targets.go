package cluster

import (
	"context"
	"fmt"
	"net/netip"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// ChangeGroup removes initiators from a group and adds others. Adding makes the group if it is
// missing. The names are as for SetACL.
func (n *Node) ChangeGroup(ctx context.Context, name string, add, remove []string) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.ChangeGroup{Name: name, Add: add, Remove: remove}))
	return err
}

// DeleteGroup removes a group of initiators that no target names.
func (n *Node) DeleteGroup(ctx context.Context, name string) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.ChangeGroup{Name: name, Delete: true}))
	return err
}

// MaskLUN gives a LUN its Mask, unless another disk is there by now.
func (n *Node) MaskLUN(ctx context.Context, target string, l meta.LUN) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.MaskLun{Target: target, Number: uint32(l.Number), Disk: l.Disk[:], Mask: l.Mask}))
	return err
}

// TargetLimits replaces the lists of a meta.Target that are not nil here. An empty one is no limit.
type TargetLimits struct {
	Subnets      *[]netip.Prefix
	Nodes        *[]placement.NodeID
	PortalGroups *[]uint16
}

// LimitTarget says from where initiators may log in to a target, and at which portals.
func (n *Node) LimitTarget(ctx context.Context, target string, l TargetLimits) error {
	cmd := &metapb.LimitTarget{Target: target, Servers: numbersOf(l.Nodes), PortalGroups: numbersOf(l.PortalGroups)}
	if l.Subnets != nil {
		cmd.Subnets = &metapb.LimitTarget_Texts{}
		for _, p := range *l.Subnets {
			cmd.Subnets.All = append(cmd.Subnets.All, p.String())
		}
	}
	_, err := n.Propose(ctx, meta.Command(cmd))
	return err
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

// RenameTarget gives a target another name, and seals its secrets for that. For inUse see
// DeleteDisk. Without force it refuses a name under which hosts may remember other disks. If the
// target's accounts are changed meanwhile, the error is meta.ErrStale.
func (n *Node) RenameTarget(ctx context.Context, t *meta.Target, to string, inUse, force bool) error {
	cmd := &metapb.RenameTarget{Name: t.Name, To: to, InUse: inUse, Force: force}
	for _, x := range t.Secrets() {
		r, err := n.sealAgain(t.Name, to, x)
		if err != nil {
			return &meta.Error{Kind: meta.ErrInvalid, Thing: fmt.Sprintf("target %q", t.Name), Why: err.Error(), Advice: "set its CHAP secrets anew, or ask another node"}
		}
		cmd.Secrets = append(cmd.Secrets, r)
	}
	_, err := n.Propose(ctx, meta.Command(cmd))
	return err
}
