package cluster

import (
	"context"
	"fmt"
	"net/netip"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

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
	return n.Submit(ctx, cmd)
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
	return n.Submit(ctx, cmd)
}
