package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
)

// InitiatorGroup is a name for some initiators. It may stand wherever the name of an initiator
// may: in access lists, in masks and as the owner of a CHAP account. A group that is empty or
// missing stands for nobody, so a list that names a group never becomes one that admits all.
type InitiatorGroup struct {
	Name       string
	Initiators []string // sorted, at most MaxACL
}

// MaxGroups is how many groups of initiators there may be.
const MaxGroups = 1024

// IsGroupName reports whether a name in a list is that of a group, and not of an initiator. The
// word "all" is none, because commands use it for the empty list.
func IsGroupName(name string) bool {
	kind, _, dot := strings.Cut(name, ".")
	return diskName.MatchString(name) && name != "all" && !(dot && (kind == "iqn" || kind == "eui" || kind == "naa"))
}

// InitiatorGroups returns all groups by name.
func (s *State) InitiatorGroups() []*InitiatorGroup { return s.groups.values() }

// Initiators returns the initiators for which names of initiators and groups stand, sorted.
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

// TargetsNaming returns the targets that name a group, by name.
func (s *State) TargetsNaming(group string) []*Target {
	return slices.DeleteFunc(s.Targets(), func(t *Target) bool {
		return !slices.Contains(t.ACL, group) && !slices.ContainsFunc(t.Users, func(u CHAPUser) bool { return u.Who == group }) &&
			!slices.ContainsFunc(t.LUNs, func(l LUN) bool { return slices.Contains(l.Mask, group) })
	})
}

func groupThing(name string) string { return fmt.Sprintf("group %q", name) }

// CheckGroups says whether all groups among names of initiators and groups exist.
func (s *State) CheckGroups(names []string) error {
	for _, name := range names {
		if IsGroupName(name) && s.groups.get(name) == nil {
			return refuse(ErrInvalid, fmt.Sprintf("initiator %q", name), `no group is called that, and iSCSI names begin with "iqn.", "eui." or "naa."`,
				"`petal target group list` shows the groups; open-iscsi has its name in /etc/iscsi/initiatorname.iscsi")
		}
	}
	return nil
}

// checkHosts checks a list of initiators and groups.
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
		return refuse(ErrInvalid, groupThing(c.Name), "not a name for a group", defaultHintDisk+`, but neither "all" nor an iSCSI name; the group comes before its initiators`)
	case old == nil && n.groups.len() >= MaxGroups:
		return refuse(ErrInUse, "groups of initiators", fmt.Sprintf("there are %d", MaxGroups), "delete some: `petal target group list`")
	}
	members, err := changedMembers(n.Initiators(c.Name), c)
	if err != nil {
		return err
	}
	n.groups.set(c.Name, &InitiatorGroup{c.Name, members})
	for _, t := range n.TargetsNaming(c.Name) { // so that TargetsSince reports them
		n.setTarget(new(*t))
	}
	n.event("target.group-changed", AboutName("group", c.Name), "changed initiator group %s (members: %d)", c.Name, len(members))
	return nil
}

// changedMembers returns what a command makes of the members of a group. It may modify them.
func changedMembers(members []string, c *metapb.ChangeGroup) ([]string, error) {
	for _, name := range c.Remove {
		at, there := slices.BinarySearch(members, name)
		if !there {
			return nil, refuse(ErrNotFound, fmt.Sprintf("initiator %q in %s", name, groupThing(c.Name)), "", "see `petal target group list`")
		}
		members = slices.Delete(members, at, at+1)
	}
	if i := slices.IndexFunc(c.Add, IsGroupName); i >= 0 {
		return nil, refuse(ErrInvalid, fmt.Sprintf("initiator %q", c.Add[i]), "a group holds only initiators", "give their iSCSI names, like iqn.1998-01.com.vmware:esx3")
	}
	members = slices.Compact(slices.Sorted(slices.Values(append(members, c.Add...))))
	return members, checkACL(members, true)
}

func (n *State) deleteGroup(name string) error {
	if users := n.TargetsNaming(name); len(users) > 0 {
		return refuse(ErrInUse, groupThing(name), targetThing(users[0].Name)+" names it",
			"take it out of that target's access list, masks and CHAP accounts first; `petal target group list` shows all such targets")
	}
	n.groups.remove(name)
	n.event("target.group-deleted", AboutName("group", name), "deleted initiator group %s", name)
	return nil
}

func (s *State) encodeGroups(p *metapb.State) {
	for _, g := range s.groups.all() {
		p.InitiatorGroups = append(p.InitiatorGroups, &metapb.InitiatorGroup{Name: g.Name, Initiators: g.Initiators})
	}
}

func (s *State) decodeGroups(p *metapb.State) {
	for _, g := range p.InitiatorGroups {
		s.groups.set(g.Name, &InitiatorGroup{g.Name, g.Initiators})
	}
}
