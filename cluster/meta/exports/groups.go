package exports

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// InitiatorGroup is a named set of initiators. Its name may be used in place of an initiator's name in access
// lists, in masks and as the owner of a CHAP account. An empty or missing group matches no initiator. An
// access list that names only such a group therefore admits nobody, unlike an empty list, which admits
// everybody.
type InitiatorGroup struct {
	Name       string
	Initiators []string   // sorted, at most MaxACL
	System     string     // the operating system, if the group is a host; otherwise empty
	Secret     HostSecret // only a host has one
}

// MaxGroups limits the groups of initiators, including hosts.
const MaxGroups = 1024

// IsGroupName reports whether a name in a list refers to a group rather than an initiator. "all" is not a
// group name, because the CLI uses it for the empty list.
func IsGroupName(name string) bool {
	kind, _, dot := strings.Cut(name, ".")
	return change.IsName(name) && name != "all" && !(dot && (kind == "iqn" || kind == "eui" || kind == "naa"))
}

// InitiatorGroups returns all groups, sorted by name.
func (s *Rules) InitiatorGroups() []*InitiatorGroup { return s.groups.Values() }

// Initiators expands a list of initiators and groups into a sorted list of initiators.
func (s *Rules) Initiators(names ...string) (out []string) {
	for _, name := range names {
		if g := s.groups.Get(name); g != nil {
			out = append(out, g.Initiators...)
		} else if !IsGroupName(name) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// TargetsNaming returns the targets that refer to a group, sorted by name.
func (s *Rules) TargetsNaming(group string) []*Target {
	return slices.DeleteFunc(s.Targets(), func(t *Target) bool {
		return !slices.Contains(t.ACL, group) && !slices.ContainsFunc(t.Users, func(u CHAPUser) bool { return u.Who == group }) &&
			!slices.ContainsFunc(t.LUNs, func(l LUN) bool { return slices.Contains(l.Mask, group) })
	})
}

func groupThing(name string) string { return fmt.Sprintf("group %q", name) }

// CheckGroups checks that all groups in a list of initiators and groups exist.
func (s *Rules) CheckGroups(names []string) error {
	for _, name := range names {
		if IsGroupName(name) && s.groups.Get(name) == nil {
			return change.Refuse(change.ErrInvalid,
				fmt.Sprintf("initiator %q", name), `this is neither the name of a group nor an iSCSI name, which begins with "iqn.", "eui." or "naa."`,
				"`petal host group list` shows the groups; a Linux host stores its initiator name in /etc/iscsi/initiatorname.iscsi")
		}
	}
	return nil
}

func (s *Rules) checkHosts(names []string) error {
	if err := checkACL(names, true); err != nil {
		return err
	}
	return s.CheckGroups(names)
}

func (n Edit) changeGroup(c *metapb.ChangeGroup) error {
	old := n.groups.Get(c.Name)
	switch {
	case old == nil && (c.Delete || len(c.Add) == 0):
		return change.Refuse(change.ErrNotFound, groupThing(c.Name), "", "see `petal host group list`")
	case c.Delete:
		return n.deleteGroup(c.Name)
	case !IsGroupName(c.Name):
		return change.Refuse(change.ErrInvalid, groupThing(c.Name), "this is not a valid name for a group",
			change.AdviceName+`; "all" and iSCSI names are not allowed. In the command, name the group first and then its initiators`)
	case old == nil && n.groups.Len() >= MaxGroups:
		return refuseMoreGroups()
	}
	members, err := changedMembers(n.Initiators(c.Name), c)
	if err != nil {
		return err
	}
	next := &InitiatorGroup{Name: c.Name, Initiators: members}
	if old != nil {
		next.System, next.Secret = old.System, old.Secret
	}
	n.setGroup(next)
	return nil
}

func refuseMoreGroups() error {
	return change.Refuse(change.ErrInUse, "groups of initiators", fmt.Sprintf("the limit of %d is reached", MaxGroups),
		"delete groups that you no longer need; `petal host group list` shows them")
}

func (n Edit) setGroup(g *InitiatorGroup) {
	n.groups.Set(g.Name, g)
	for _, t := range n.TargetsNaming(g.Name) { // store a new copy of each target, so that TargetsSince reports it as changed
		n.setTarget(new(*t))
	}
	n.Log("target.group-changed", change.AboutName("group", g.Name), "changed initiator group %s (members: %d)", g.Name, len(g.Initiators))
}

// changedMembers applies a command to the members of a group. It may modify the slice.
func changedMembers(members []string, c *metapb.ChangeGroup) ([]string, error) {
	for _, name := range c.Remove {
		at, there := slices.BinarySearch(members, name)
		if !there {
			return nil, change.Refuse(change.ErrNotFound, fmt.Sprintf("initiator %q in %s", name, groupThing(c.Name)), "", "see `petal host group list`")
		}
		members = slices.Delete(members, at, at+1)
	}
	if i := slices.IndexFunc(c.Add, IsGroupName); i >= 0 {
		return nil, change.Refuse(change.ErrInvalid, fmt.Sprintf("initiator %q", c.Add[i]), "a group can contain only initiators, and not other groups",
			"give the initiators' iSCSI names, like iqn.1998-01.com.vmware:esx3")
	}
	members = slices.Compact(slices.Sorted(slices.Values(append(members, c.Add...))))
	return members, checkACL(members, true)
}

func (n Edit) deleteGroup(name string) error {
	if users := n.TargetsNaming(name); len(users) > 0 {
		return change.Refuse(change.ErrInUse, groupThing(name), targetThing(users[0].Name)+" uses it",
			"first remove the group from that target's access list, masks and CHAP accounts; `petal host group list` shows all targets that use it")
	}
	n.forgetGroup(n.groups.Get(name))
	n.groups.Remove(name)
	n.Log("target.group-deleted", change.AboutName("group", name), "deleted initiator group %s", name)
	return nil
}
