package exports

import (
	"fmt"
	"maps"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// A host is a group of initiators that has a System and a HostSecret. Its disks follow from the access lists,
// masks and CHAP accounts that name the group. The command ChangeHost edits these together, so that an interruption
// can neither leave a disk open nor leave a host without its account.

const maxSystem = 32

// HostLUN is a LUN that was given to a host.
type HostLUN struct {
	Target *Target
	LUN
}

// HostNamed returns a host, or nil if there is no such group or the group is not a host.
func (s *Rules) HostNamed(name string) *InitiatorGroup {
	if g := s.groups.Get(name); g != nil && g.System != "" {
		return g
	}
	return nil
}

// LUNsOfHost returns the LUNs that a host has through its own name, sorted by target and number. It omits LUNs that
// the host's initiators can use only because they are open to all, or under another name.
func (s *Rules) LUNsOfHost(host string) (out []HostLUN) {
	for _, t := range s.targets.All() {
		for _, l := range t.LUNs {
			if t.gives(l, host) {
				out = append(out, HostLUN{t, l})
			}
		}
	}
	return out
}

func (t *Target) gives(l LUN, host string) bool {
	listed, masked := slices.Contains(t.ACL, host), slices.Contains(l.Mask, host)
	return (listed || len(t.ACL) == 0) && (masked || len(l.Mask) == 0) && (listed || masked || t.Account(host).Enabled())
}

// Account returns the CHAP account of exactly this initiator or group. It is not Enabled if there is none.
func (t *Target) Account(who string) CHAPUser {
	if i := slices.IndexFunc(t.Users, func(u CHAPUser) bool { return u.Who == who }); i >= 0 {
		return t.Users[i]
	}
	return CHAPUser{}
}

// NeedsCHAP reports whether initiators must authenticate.
func (t *Target) NeedsCHAP() bool { return t.CHAP.Enabled() || len(t.Users) > 0 }

// UsersOf returns the initiators and groups that may use a LUN, apart from a host and its initiators. If the rules
// name nobody and admit any initiator, anyone is true.
func (t *Target) UsersOf(l LUN, except *InitiatorGroup) (names []string, anyone bool) {
	switch {
	case len(l.Mask) > 0:
		names = l.Mask
	case len(t.ACL) > 0:
		names = t.ACL
	case len(t.Users) > 0 && !t.CHAP.Enabled():
		names = conv.Map(t.Users, func(u CHAPUser) string { return u.Who })
	default:
		return nil, true
	}
	return except.without(names), false
}

// covers reports whether name is the group itself or one of its members.
func (g *InitiatorGroup) covers(name string) bool {
	return name == g.Name || slices.Contains(g.Initiators, name)
}

func (g *InitiatorGroup) without(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), g.covers)
}

func (g *InitiatorGroup) addedTo(names []string) []string {
	if slices.Contains(names, g.Name) {
		return names
	}
	return append(slices.Clone(names), g.Name)
}

func hostThing(name string) string { return fmt.Sprintf("host %q", name) }

func (n Edit) changeHost(c *metapb.ChangeHost) error {
	if err := n.checkHostChange(c); err != nil {
		return err
	}
	if len(c.Add)+len(c.Remove) > 0 {
		if err := n.changeGroup(&metapb.ChangeGroup{Name: c.Name, Add: c.Add, Remove: c.Remove}); err != nil {
			return err
		}
	}
	if err := n.setHostSecret(c); err != nil {
		return err
	}
	host := n.groups.Get(c.Name)
	if c.System != "" && c.System != host.System {
		host = &InitiatorGroup{c.Name, host.Initiators, c.System, host.Secret}
		n.groups.Set(c.Name, host)
		n.Log("host.set", change.AboutName("host", c.Name), "%s is a host with the system %s", c.Name, c.System)
	}
	if err := n.takeDisks(host, c); err != nil {
		return err
	}
	if c.Delete {
		return n.deleteGroup(c.Name)
	}
	return n.giveDisks(host, c)
}

func (s *Rules) checkHostChange(c *metapb.ChangeHost) error {
	old, thing := s.groups.Get(c.Name), hostThing(c.Name)
	switch {
	case !change.Printable(c.System, maxSystem) || c.Create && c.System == "":
		return change.Refuse(change.ErrInvalid, thing, "its system is missing or invalid", "")
	case !c.Create && s.HostNamed(c.Name) == nil:
		return change.Refuse(change.ErrNotFound, thing, "", "see `petal host list`")
	case !c.Create:
	case !IsGroupName(c.Name):
		return change.Refuse(change.ErrInvalid, thing, "this is not a valid name for a host", change.AdviceName+`; "all" and iSCSI names are not allowed`)
	case old == nil && len(c.Add) == 0:
		return change.Refuse(change.ErrInvalid, thing, "it has no initiator", "`petal host initiators` lists those that have recently tried to log in")
	case old == nil:
	case old.System == "" && len(old.without(c.Add)) > 0:
		return change.Refuse(change.ErrExists, groupThing(c.Name), "it has other initiators",
			"choose another name; or name no initiator, to make this group a host")
	case old.System != "" && (old.System != c.System || len(old.without(c.Add)) > 0):
		return change.Refuse(change.ErrExists, thing, "it has another system or other initiators",
			"choose another name, or change the host with `petal host set`")
	}
	return nil
}

// giveDisks gives a host exactly the disks that the command names, in addition to those that it has.
func (n Edit) giveDisks(host *InitiatorGroup, c *metapb.ChangeHost) error {
	wanted := map[uuid.ID]bool{}
	for _, x := range n.LUNsOfHost(host.Name) {
		wanted[x.Disk] = true
	}
	held := maps.Clone(wanted)
	for _, g := range c.Give {
		d, err := n.Catalog.DiskForChange(g.Disk)
		if err == nil && g.Exclusive && !held[d.ID] {
			err = n.CheckSoleWriter(host, d, g.Target)
		}
		if err == nil && len(n.Exports(d.ID)) == 0 {
			err = n.exportForHost(host, d, g)
		}
		if err != nil {
			return err
		}
		wanted[d.ID] = true
	}
	for _, g := range c.Give {
		if err := n.admitHost(host, g, wanted, c.NewSecret); err != nil {
			return err
		}
		if g.RequireChap && !held[n.Catalog.Disk(g.Disk).ID] && !n.targets.Get(g.Target).NeedsCHAP() {
			return change.Refuse(change.ErrInUse, disks.DiskThing(g.Disk), fmt.Sprintf("other initiators use its target %s without CHAP", g.Target),
				"give them accounts with `petal target chap`, or export the disk through a target of its own")
		}
	}
	for _, x := range n.LUNsOfHost(host.Name) {
		if name := n.Catalog.DiskByID(x.Disk).Name; !wanted[x.Disk] {
			return change.Refuse(change.ErrInUse, hostThing(host.Name), fmt.Sprintf("it would also get disk %s, which is in the same target", name),
				fmt.Sprintf("give it that disk too; or first run `petal target mask %s %d --allow` with the hosts that use that disk", x.Target.Name, x.Number))
		}
	}
	return nil
}

// CheckSoleWriter returns an error if a machine of another host could write to a disk after a host has got it at the given target.
func (s *Rules) CheckSoleWriter(host *InitiatorGroup, d *disks.Disk, target string) error {
	for _, x := range s.Exports(d.ID) {
		t := s.targets.Get(x.Target)
		l := t.LUNs[slices.IndexFunc(t.LUNs, func(l LUN) bool { return l.Number == x.LUN })]
		names, anyone := t.UsersOf(l, host)
		names = slices.DeleteFunc(s.Admitted(t, names), func(name string) bool {
			return s.HostNamed(name) == nil && len(host.without(s.Initiators(name))) == 0 // two hosts with one initiator name may be clones
		})
		others := change.SomeOf(names)
		if anyone && (x.Target != target || t.NeedsCHAP()) { // otherwise admitHost closes it to all others
			others = "the initiators of " + targetThing(t.Name)
		}
		if others != "" && !d.ReadOnly {
			return change.Refuse(change.ErrInUse, disks.DiskThing(d.Name), others+" can write to it, and two writers destroy an ordinary file system",
				"first take it from its host with `petal host set HOST --remove-disk "+d.Name+"`; for a cluster file system, add --shared")
		}
	}
	return nil
}

// exportForHost maps a disk that is in no target. A new target gets the subnets and portals that the disk has kept.
func (n Edit) exportForHost(host *InitiatorGroup, d *disks.Disk, g *metapb.ChangeHost_Gift) error {
	kept, old := n.guards.Get(d.ID), n.targets.Get(g.Target)
	cmd := &metapb.MapLun{Target: g.Target, Disk: d.Name, Auto: true, LunRule: g.LunRule, Make: true}
	if old == nil {
		cmd.Acl = []string{host.Name}
	} else if len(old.LUNs)+len(old.ACL) > 0 || old.NeedsCHAP() {
		cmd.Mask = []string{host.Name}
	}
	if err := n.mapLUN(cmd); err != nil || old != nil || kept == nil {
		return err
	}
	t := *n.targets.Get(g.Target)
	t.Subnets, t.Nodes, t.PortalGroups = kept.Subnets, kept.Nodes, kept.PortalGroups
	n.setTarget(&t)
	return nil
}

// admitHost lets a host use a disk that is exported. A disk that was open to all is closed to all others. Initiators
// that the rules name keep their access. Since the first CHAP account of a target would lock them out, the host gets
// no account at a target that they use without CHAP.
func (n Edit) admitHost(host *InitiatorGroup, g *metapb.ChangeHost_Gift, wanted map[uuid.ID]bool, newSecret bool) error {
	t, err := n.targetForChange(g.Target)
	if err != nil {
		return err
	}
	id := n.Catalog.Disk(g.Disk).ID
	at := slices.IndexFunc(t.LUNs, func(l LUN) bool { return l.Disk == id })
	if at < 0 {
		return change.Refuse(change.ErrStale, disks.DiskThing(g.Disk), "another request has just changed its targets", "try again")
	}
	withoutCHAP := !t.NeedsCHAP() && (len(host.without(t.ACL)) > 0 || slices.ContainsFunc(t.LUNs, func(l LUN) bool {
		others, anyone := t.UsersOf(l, host)
		return len(others) > 0 || anyone && !wanted[l.Disk]
	}))
	l, had := &t.LUNs[at], t.gives(t.LUNs[at], host.Name)
	if len(l.Mask) > 0 || withoutCHAP && len(t.ACL) == 0 {
		l.Mask = host.addedTo(l.Mask)
	}
	if len(t.ACL) > 0 || !withoutCHAP && !t.NeedsCHAP() {
		t.ACL = host.addedTo(t.ACL)
	}
	for _, list := range [][]string{t.ACL, l.Mask} {
		if err := checkACL(list, true); err != nil {
			return err
		}
	}
	n.setTarget(t)
	if !had {
		n.Log("host.disk-given", change.AboutName("host", host.Name), "gave disk %s to host %s", g.Disk, host.Name)
	}
	if withoutCHAP || t.Account(host.Name).Enabled() && !newSecret {
		return nil
	}
	if g.Chap.GetUser() == "" {
		return change.Refuse(change.ErrInvalid, hostThing(host.Name), "its CHAP account is missing", "")
	}
	account := t.Account(host.Name).CHAP // a new secret keeps the account with which the target authenticates itself
	account.User, account.Secret = g.Chap.User, g.Chap.EncryptedSecret
	return n.setCHAPUser(&metapb.SetChapUser{Target: t.Name, User: &metapb.ChapUser{Who: host.Name, Chap: account.encode()}})
}

// reaches reports whether the access list and the mask admit a machine of a host to a LUN, under any name.
func (s *Rules) reaches(host *InitiatorGroup, t *Target, l LUN) bool {
	admits := func(list []string, initiator string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(name string) bool {
			g := s.groups.Get(name)
			return name == initiator || g != nil && g.covers(initiator)
		})
	}
	return slices.ContainsFunc(host.Initiators, func(name string) bool { return admits(t.ACL, name) && admits(l.Mask, name) })
}

// takeDisks takes the disks that the command names from a host, or all disks if the host is deleted. Its machines keep
// the other LUNs that they have under their own names or through other groups.
func (n Edit) takeDisks(host *InitiatorGroup, c *metapb.ChangeHost) error {
	taken := map[uuid.ID]bool{}
	for _, name := range c.Take {
		d, err := n.Catalog.DiskForChange(name)
		if err != nil {
			return err
		}
		taken[d.ID] = true
	}
	for _, t := range n.TargetsNaming(host.Name) {
		var gone []LUN
		stays := false
		for _, l := range t.LUNs {
			if t.gives(l, host.Name) && (c.Delete || taken[l.Disk]) {
				gone = append(gone, l)
			} else {
				stays = stays || t.gives(l, host.Name) || n.reaches(host, t, l)
			}
		}
		for _, l := range gone {
			if err := n.takeLUN(host, t, l, stays, c); err != nil {
				return err
			}
		}
		leaving := host
		if stays { // the rules that name its machines are still needed
			leaving = &InitiatorGroup{Name: host.Name}
		}
		if c.Delete || !stays && len(gone) > 0 {
			if err := n.leaveTarget(leaving, t.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// takeLUN hides a LUN from a host. If nobody else may use the LUN, it is unmapped, because an empty list of names
// would open it to all. stays reports that its machines keep other LUNs of the target.
func (n Edit) takeLUN(host *InitiatorGroup, t *Target, l LUN, stays bool, c *metapb.ChangeHost) error {
	name := n.Catalog.DiskByID(l.Disk).Name
	n.Log("host.disk-taken", change.AboutName("host", host.Name), "took disk %s from host %s", name, host.Name)
	switch others, anyone := t.UsersOf(l, host); {
	case !anyone && len(others) == 0:
		err := n.unmapLUN(&metapb.UnmapLun{Target: t.Name, Number: uint32(l.Number), InUse: c.InUse})
		n.forgetAt(l.Disk, host)
		return err
	case !stays && len(l.Mask) == 0, anyone && c.Delete:
		return nil // the host leaves the target
	case anyone:
		return change.Refuse(change.ErrInUse, disks.DiskThing(name),
			"every initiator that may log in to its target sees it, and the host needs that target for other disks",
			fmt.Sprintf("run `petal target mask %s %d --allow` with the hosts that should keep the disk", t.Name, l.Number))
	default:
		return n.maskLUN(&metapb.MaskLun{Target: t.Name, Number: uint32(l.Number), Disk: l.Disk[:], Mask: others})
	}
}

// leaveTarget removes a host from all rules of a target, and its initiators from the access list and the accounts. It
// deletes a target that was only for this host, and refuses to leave one with fewer kinds of protection than it had.
func (n Edit) leaveTarget(host *InitiatorGroup, name string) error {
	old := n.targets.Get(name)
	t := *old
	t.ACL = host.without(t.ACL)
	t.Users = slices.DeleteFunc(slices.Clone(t.Users), func(u CHAPUser) bool { return host.covers(u.Who) })
	opened := len(t.ACL) == 0 && len(old.ACL) > 0 || !t.NeedsCHAP() && old.NeedsCHAP()
	if opened && len(t.LUNs) == 0 {
		return n.deleteTarget(&metapb.DeleteTarget{Name: name, Forget: true})
	}
	t.LUNs = slices.Clone(t.LUNs)
	for i, l := range t.LUNs {
		t.LUNs[i].Mask = slices.DeleteFunc(slices.Clone(l.Mask), func(name string) bool { return name == host.Name })
		opened = opened || len(t.LUNs[i].Mask) == 0 && len(l.Mask) > 0
	}
	if opened {
		return change.Refuse(change.ErrInUse, targetThing(name),
			fmt.Sprintf("without host %s, it would lose an access list, a mask or its last CHAP account", host.Name),
			fmt.Sprintf("`petal target show %s` shows its rules; change them with `petal target acl`, `petal target mask` or `petal target chap`", name))
	}
	n.setTarget(&t)
	return nil
}
