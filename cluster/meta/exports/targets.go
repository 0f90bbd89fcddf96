package exports

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// MaxSubnets is how many subnets a target may have. The same limit applies to its nodes and its portal groups.
const MaxSubnets = 256

// Limited reports whether the target has restrictions other than ACL and CHAP.
func (t *Target) Limited() bool {
	return len(t.Users)+len(t.Subnets)+len(t.Nodes)+len(t.PortalGroups) > 0 || t.Masked()
}

// Masked reports whether any LUN of the target has a mask.
func (t *Target) Masked() bool {
	return slices.ContainsFunc(t.LUNs, func(l LUN) bool { return len(l.Mask) > 0 })
}

// Offered reports whether a portal group of a node offers the target.
func (t *Target) Offered(node placement.NodeID, portalGroup uint16) bool {
	return (len(t.Nodes) == 0 || slices.Contains(t.Nodes, node)) && (len(t.PortalGroups) == 0 || slices.Contains(t.PortalGroups, portalGroup))
}

func (n Edit) limitTarget(c *metapb.LimitTarget) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	if most := max(len(c.Subnets.GetAll()), len(c.Nodes.GetAll()), len(c.PortalGroups.GetAll())); most > MaxSubnets {
		return change.Refuse(change.ErrInvalid, targetThing(t.Name), fmt.Sprintf("the list of subnets, nodes or portal groups is too long (%d entries)", most),
			fmt.Sprintf("name at most %d", MaxSubnets))
	}
	if c.Subnets != nil {
		if t.Subnets, err = subnetsOf(c.Subnets.All); err != nil {
			return err
		}
		n.Log("target.subnets", change.AboutName("target", t.Name), "changed the subnets that may log in to %s (subnets: %s)", t.Name, countOrAll(t.Subnets))
	}
	if c.Nodes != nil {
		t.Nodes = conv.DecodeNodes(c.Nodes.All)
		n.Log("target.nodes", change.AboutName("target", t.Name), "changed the nodes that offer %s (nodes: %s)", t.Name, countOrAll(t.Nodes))
	}
	if c.PortalGroups != nil {
		if t.PortalGroups, err = portalGroupsOf(c.PortalGroups.All); err != nil {
			return err
		}
		n.Log("target.portals", change.AboutName("target", t.Name), "changed the portal groups that offer %s (groups: %s)", t.Name, countOrAll(t.PortalGroups))
	}
	n.setTarget(t)
	return nil
}

func countOrAll[T any](list []T) string {
	if len(list) == 0 {
		return "all"
	}
	return fmt.Sprint(len(list))
}

func subnetsOf(texts []string) (out []netip.Prefix, _ error) {
	for _, text := range texts {
		p, err := netip.ParsePrefix(text)
		if err != nil || p.Masked().String() != text {
			return nil, change.Refuse(change.ErrInvalid, fmt.Sprintf("subnet %q", text), "", "a subnet looks like 192.0.2.0/24 or 2001:db8::/64")
		}
		out = append(out, p)
	}
	return out, nil
}

func portalGroupsOf(numbers []uint32) (out []uint16, _ error) {
	for _, g := range numbers {
		if g == 0 || g > math.MaxUint16 {
			return nil, change.Refuse(change.ErrInvalid, fmt.Sprintf("portal group %d", g), "", "")
		}
		out = append(out, uint16(g))
	}
	return out, nil
}

func (n Edit) maskLUN(c *metapb.MaskLun) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	if err := t.CheckVersion(c.IfVersion); err != nil {
		return err
	}
	at := slices.IndexFunc(t.LUNs, func(l LUN) bool { return uint32(l.Number) == c.Number && bytes.Equal(l.Disk[:], c.Disk) })
	if at < 0 {
		return change.Refuse(change.ErrStale, fmt.Sprintf("LUN %d of %s", c.Number, targetThing(t.Name)), "", "see `petal target list`")
	}
	if err := n.checkHosts(c.Mask); err != nil {
		return err
	}
	t.LUNs[at].Mask = slices.Clone(c.Mask)
	n.setTarget(t)
	n.Log("target.mask", change.AboutName("target", t.Name), "changed the mask of LUN %d of %s (initiators: %s)", c.Number, t.Name, countOrAll(c.Mask))
	return nil
}

// checkSameMask handles a request to map a disk to a LUN that it already has. It returns an error if the
// request gives a different mask.
func (t *Target) checkSameMask(l LUN, mask []string) error {
	if len(mask) == 0 || slices.Equal(l.Mask, mask) {
		return nil
	}
	return change.Refuse(change.ErrExists, fmt.Sprintf("LUN %d of %s", l.Number, targetThing(t.Name)),
		"the disk is already mapped there, for other initiators", "change the initiators with `petal target mask`")
}

// renameTarget renames a target, which keeps its settings and the history of its LUNs. To hosts that know the
// old name, the target appears to have been deleted.
func (n Edit) renameTarget(c *metapb.RenameTarget) error {
	old, err := n.targetForChange(c.Name)
	if err != nil {
		return err
	}
	if err := CheckISCSIName(c.To); err != nil {
		return err
	}
	if n.targets.Get(c.To) != nil {
		return change.Refuse(change.ErrExists, targetThing(c.To), "", "choose another name, or see `petal target list`")
	}
	for _, l := range old.LUNs {
		if !c.Force && n.Mistaken(l.Disk, Export{c.To, l.Number}) {
			return change.Refuse(change.ErrInUse, fmt.Sprintf("LUN %d of %s", l.Number, targetThing(c.To)),
				"another disk was unmapped from this LUN while hosts were using it, and hosts that reconnect would write to the wrong disk",
				"choose another name; or log those hosts out, and use --force")
		}
	}
	t, replaced := old.reencrypted(c.Secrets)
	if replaced != len(old.Secrets()) {
		return change.Refuse(change.ErrStale, targetThing(c.Name), "another request has changed its CHAP accounts", "try again")
	}
	t.Name = c.To
	n.renameFormer(c.Name, c.To)
	n.dropTarget(old)
	n.setTarget(t)
	n.renameLUNs(old, c.To, c.InUse)
	n.Log("target.renamed", change.AboutName("target", c.Name), "renamed target %s to %s", c.Name, c.To)
	return nil
}

// renameLUNs moves the history of a target's LUNs to its new name. The records of LUNs that were unmapped while in
// use are also kept under the old name, because hosts that reconnect will use that name.
func (n Edit) renameLUNs(old *Target, to string, inUse bool) {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if disk, had := n.retired.Find(retiredKey{old.Name, lun}); had {
			n.retired.Set(retiredKey{to, lun}, disk)
		}
	}
	n.forgetLUNs(old)
	for _, r := range n.remembered { // safe, because n.remember replaces the slice instead of modifying it
		if r.Target == old.Name {
			n.remember(remembered{Export{to, r.LUN}, r.disk})
		}
	}
	for _, l := range old.LUNs {
		if inUse {
			n.remember(remembered{Export{old.Name, l.Number}, l.Disk})
		}
	}
}

func (n Edit) createTarget(c *metapb.CreateTarget) error {
	name := c.Name
	if err := CheckISCSIName(name); err != nil {
		return err
	}
	if n.targets.Get(name) != nil {
		return change.Refuse(change.ErrExists, targetThing(name), "", "see `petal target list`")
	}
	n.setTarget(&Target{Name: name})
	n.Log("target.created", change.AboutName("target", name), "created target %s", name)
	return nil
}

func (n Edit) deleteTarget(c *metapb.DeleteTarget) error {
	t, err := n.targetForChange(c.Name)
	if err != nil {
		return err
	}
	if len(t.LUNs) > 0 {
		return change.Refuse(change.ErrInUse, targetThing(c.Name), fmt.Sprintf("it exports %d LUNs", len(t.LUNs)), "unmap them first: `petal target unmap`")
	}
	n.dropTarget(t)
	if c.Forget {
		n.forgetLUNs(t)
	}
	n.Log("target.deleted", change.AboutName("target", c.Name), "deleted target %s", c.Name)
	return nil
}

// targetForChange returns a modifiable copy of the named target, with its LUNs cloned.
func (s *Rules) targetForChange(name string) (*Target, error) {
	old := s.targets.Get(name)
	if old == nil {
		return nil, change.Refuse(change.ErrNotFound, targetThing(name), "", "see `petal target list`")
	}
	t := *old
	t.LUNs = slices.Clone(old.LUNs)
	return &t, nil
}

// ensureTarget creates the target of a mapping if the command asks for that.
func (n Edit) ensureTarget(c *metapb.MapLun) error {
	if c.Guard != nil {
		return n.createGuardedTarget(c.Target, c.Guard)
	}
	there := n.targets.Get(c.Target) != nil
	if there && len(c.Acl) > 0 {
		return change.Refuse(change.ErrExists, targetThing(c.Target), "an access list can be given only for a target that is created with the disk",
			"choose another target; or omit the list, and use `petal target acl`")
	}
	if there || !c.Make {
		return nil
	}
	if err := n.createTarget(&metapb.CreateTarget{Name: c.Target}); err != nil || len(c.Acl) == 0 {
		return err
	}
	t := *n.targets.Get(c.Target)
	t.WithDisk = true
	n.setTarget(&t)
	return n.setACL(&metapb.SetAcl{Target: c.Target, Acl: c.Acl, Text: true})
}

func (n Edit) mapLUN(c *metapb.MapLun) error {
	if err := n.ensureTarget(c); err != nil {
		return err
	}
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	d, err := n.Catalog.DiskForChange(c.Disk)
	if err != nil {
		return err
	}
	if d.Replica {
		return disks.RefuseReplica(d)
	}
	if err := n.checkHosts(c.Mask); err != nil {
		return err
	}
	lun, err := n.chooseLUN(t, d.ID, c)
	if err != nil {
		return err
	}
	at, taken := slices.BinarySearchFunc(t.LUNs, lun, func(l LUN, want uint16) int { return int(l.Number) - int(want) })
	if taken {
		if t.LUNs[at].Disk == d.ID {
			return t.checkSameMask(t.LUNs[at], c.Mask)
		}
		return change.Refuse(change.ErrInUse, fmt.Sprintf("LUN %d of %s", lun, targetThing(t.Name)), "another disk is mapped there",
			"omit --lun to get the next free LUN")
	}
	t.LUNs = slices.Insert(t.LUNs, at, LUN{Number: lun, Disk: d.ID, Mask: slices.Clone(c.Mask)})
	n.setTarget(t)
	n.guards.Remove(d.ID)
	n.retired.Set(retiredKey{t.Name, lun}, d.ID)
	n.Log("target.mapped", change.AboutName("target", t.Name), "mapped disk %s as LUN %d of %s", d.Name, lun, t.Name)
	return nil
}

func (n Edit) unmapLUN(c *metapb.UnmapLun) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(t.LUNs, func(l LUN) bool { return uint32(l.Number) == c.Number })
	if at < 0 {
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("LUN %d of %s", c.Number, targetThing(c.Target)), "", "see `petal target list`")
	}
	if len(c.Disk) > 0 && !bytes.Equal(t.LUNs[at].Disk[:], c.Disk) {
		return change.Refuse(change.ErrInUse, fmt.Sprintf("LUN %d of %s", c.Number, targetThing(c.Target)),
			"another disk has taken this LUN while the command was running", "check the LUNs with `petal target list` before you repeat the command")
	}
	if d := n.Catalog.DiskByID(t.LUNs[at].Disk); d != nil {
		n.Log("target.unmapped", change.AboutName("target", t.Name), "unmapped disk %s from LUN %d of %s", d.Name, c.Number, t.Name)
	}
	if c.InUse {
		n.remember(remembered{Export{t.Name, t.LUNs[at].Number}, t.LUNs[at].Disk})
	}
	n.keepGuard(t.LUNs[at].Disk, Export{t.Name, t.LUNs[at].Number})
	t.LUNs = slices.Delete(t.LUNs, at, at+1)
	n.setTarget(t)
	return nil
}

// Unexport removes a disk from all targets. inUse means that hosts may still be using its LUNs.
func (n Edit) Unexport(d *disks.Disk, inUse bool) {
	n.keepGuard(d.ID, n.Exports(d.ID)...)
	for _, x := range n.Exports(d.ID) {
		if inUse {
			n.remember(remembered{x, d.ID})
		}
		t := *n.targets.Get(x.Target)
		t.LUNs = slices.DeleteFunc(slices.Clone(t.LUNs), func(l LUN) bool { return l.Number == x.LUN })
		n.setTarget(&t)
		if t.WithDisk && len(t.LUNs) == 0 {
			n.deleteTarget(&metapb.DeleteTarget{Name: t.Name, Forget: true})
		}
	}
}

func (n Edit) setACL(c *metapb.SetAcl) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	if err := cmp.Or(checkACL(c.Acl, c.Text), t.CheckVersion(c.IfVersion)); err != nil {
		return err
	}
	t.ACL = slices.Clone(c.Acl)
	if len(t.ACL) == 0 {
		n.Log("target.acl", change.AboutName("target", t.Name), "every initiator may log in to %s", t.Name)
	} else {
		n.Log("target.acl", change.AboutName("target", t.Name), "changed the access list of %s (entries: %d)", t.Name, len(t.ACL))
	}
	n.setTarget(t)
	return nil
}

// ExportNewDisk maps the disk that c has just created, or stores its access rules, if c asks for that.
func (n Edit) ExportNewDisk(c *metapb.CreateDisk) error {
	switch {
	case c.Target == "" && c.Guard != nil:
		return n.storeGuard(c.Id, c.Guard)
	case c.Target == "":
		return nil
	}
	return n.mapLUN(&metapb.MapLun{Target: c.Target, Disk: c.Name, Number: c.Lun, Auto: c.AutoLun, LunRule: c.LunRule,
		Make: !c.TargetExists, Acl: c.Acl, Mask: c.Mask, Guard: c.Guard})
}
