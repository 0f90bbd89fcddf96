package exports

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// recreateRules creates a group, or a target with all its rules. Separate commands could not replace it: an initiator that
// logged in to the target before its CHAP accounts were set would keep its session, and would later see the disks.
func (n Edit) recreateRules(c *metapb.RecreateRules) error {
	if c.Group != nil {
		return n.recreateGroup(c.Group)
	}
	name := c.Target.GetTarget().GetName()
	if err := n.createGuardedTarget(name, c.Target); err != nil {
		return err
	}
	t := *n.targets.Get(name)
	t.WithDisk = c.WithDisk
	n.setTarget(&t)
	return nil
}

// recreateGroup creates a group or a host, which may have no members.
func (n Edit) recreateGroup(g *metapb.InitiatorGroup) error {
	switch {
	case n.groups.Get(g.Name) != nil:
		return change.Refuse(change.ErrExists, groupThing(g.Name), "", "see `petal host group list`")
	case !IsGroupName(g.Name) || !change.Printable(g.System, maxSystem):
		return change.Refuse(change.ErrInvalid, groupThing(g.Name), "its name or its system is invalid", change.AdviceName)
	case n.groups.Len() >= MaxGroups:
		return refuseMoreGroups()
	}
	members, err := changedMembers(nil, &metapb.ChangeGroup{Name: g.Name, Add: g.Initiators})
	if err == nil {
		n.setGroup(&InitiatorGroup{Name: g.Name, Initiators: members, System: g.System})
	}
	return err
}
