package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
)

// InitiatorGroup is a named set of initiators. Its name may be used in place of an initiator's name in access
// lists, in masks and as the owner of a CHAP account. An empty or missing group matches no initiator. An
// access list that names only such a group therefore admits nobody, unlike an empty list, which admits
// everybody.
type InitiatorGroup struct {
	Name       string
	Initiators []string // sorted, at most MaxACL
	System     string   // the operating system, if the group is a host; otherwise empty
}

const MaxGroups = 1024

// IsGroupName reports whether a name in a list refers to a group rather than an initiator. "all" is not a
// group name, because the CLI uses it for the empty list.
func IsGroupName(name string) bool {
	kind, _, dot := strings.Cut(name, ".")
	return diskName.MatchString(name) && name != "all" && !(dot && (kind == "iqn" || kind == "eui" || kind == "naa"))
}

// InitiatorGroups returns all groups, sorted by name.
func (s *State) InitiatorGroups() []*InitiatorGroup { return s.groups.values() }

// Initiators expands a list of initiators and groups into a sorted list of initiators.
func (s *State) Initiators(names ...string) (out []string) {
	for _, name := range names {
		if g := s.groups.get(name); g != nil {
			out = append(out, g.Initiators...)
		} else if !IsGroupName(name) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// TargetsNaming returns the targets that refer to a group, sorted by name.
func (s *State) TargetsNaming(group string) []*Target {
	return slices.DeleteFunc(s.Targets(), func(t *Target) bool {
		return !slices.Contains(t.ACL, group) && !slices.ContainsFunc(t.Users, func(u CHAPUser) bool { return u.Who == group }) &&
			!slices.ContainsFunc(t.LUNs, func(l LUN) bool { return slices.Contains(l.Mask, group) })
	})
}

func groupThing(name string) string { return fmt.Sprintf("group %q", name) }

// CheckGroups checks that all groups in a list of initiators and groups exist.
func (s *State) CheckGroups(names []string) error {
	for _, name := range names {
		if IsGroupName(name) && s.groups.get(name) == nil {
			return refuse(ErrInvalid,
				fmt.Sprintf("initiator %q", name), `this is neither the name of a group nor an iSCSI name, which begins with "iqn.", "eui." or "naa."`,
				"`petal target group list` shows the groups; a Linux host stores its initiator name in /etc/iscsi/initiatorname.iscsi")
		}
	}
	return nil
}

func (n *State) checkHosts(names []string) error {
	if err := checkACL(names, true); err != nil {
		return err
	}
	return n.CheckGroups(names)
}

func (n *State) changeGroup(c *metapb.ChangeGroup) error {
	old := n.groups.get(c.Name)
	switch {
	case old == nil && (c.Delete || len(c.Add) == 0):
		return refuse(ErrNotFound, groupThing(c.Name), "", "see `petal target group list`")
	case c.Delete:
		return n.deleteGroup(c.Name)
	case !IsGroupName(c.Name):
		return refuse(ErrInvalid, groupThing(c.Name), "this is not a valid name for a group",
			defaultHintDisk+`; "all" and iSCSI names are not allowed. In the command, name the group first and then its initiators`)
	case old == nil && n.groups.len() >= MaxGroups:
		return refuse(ErrInUse, "groups of initiators", fmt.Sprintf("the limit of %d is reached", MaxGroups),
			"delete groups that you no longer need; `petal target group list` shows them")
	}
	members, err := changedMembers(n.Initiators(c.Name), c)
	if err != nil {
		return err
	}
	next := &InitiatorGroup{Name: c.Name, Initiators: members}
	if old != nil {
		next.System = old.System
	}
	n.groups.set(c.Name, next)
	for _, t := range n.TargetsNaming(c.Name) { // store a new copy of each target, so that TargetsSince reports it as changed
		n.setTarget(new(*t))
	}
	n.event("target.group-changed", AboutName("group", c.Name), "changed initiator group %s (members: %d)", c.Name, len(members))
	return nil
}

// changedMembers applies a command to the members of a group. It may modify the slice.
func changedMembers(members []string, c *metapb.ChangeGroup) ([]string, error) {
	for _, name := range c.Remove {
		at, there := slices.BinarySearch(members, name)
		if !there {
			return nil, refuse(ErrNotFound, fmt.Sprintf("initiator %q in %s", name, groupThing(c.Name)), "", "see `petal target group list`")
		}
		members = slices.Delete(members, at, at+1)
	}
	if i := slices.IndexFunc(c.Add, IsGroupName); i >= 0 {
		return nil, refuse(ErrInvalid, fmt.Sprintf("initiator %q", c.Add[i]), "a group can contain only initiators, and not other groups",
			"give the initiators' iSCSI names, like iqn.1998-01.com.vmware:esx3")
	}
	members = slices.Compact(slices.Sorted(slices.Values(append(members, c.Add...))))
	return members, checkACL(members, true)
}

func (n *State) deleteGroup(name string) error {
	if users := n.TargetsNaming(name); len(users) > 0 {
		return refuse(ErrInUse, groupThing(name), targetThing(users[0].Name)+" uses it",
			"first remove the group from that target's access list, masks and CHAP accounts; `petal target group list` shows all targets that use it")
	}
	n.groups.remove(name)
	n.event("target.group-deleted", AboutName("group", name), "deleted initiator group %s", name)
	return nil
}
