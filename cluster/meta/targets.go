package meta

import (
	"bytes"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// maxLimits bounds the subnets, the servers and the portal groups of a target, each.
const maxLimits = 256

// MaxSubnets is how many subnets a target may have.
const MaxSubnets = maxLimits

// Limited reports whether more than ACL and CHAP limit what hosts find of the target.
func (t *Target) Limited() bool {
	return len(t.Users)+len(t.Subnets)+len(t.Nodes)+len(t.PortalGroups) > 0 || t.Masked()
}

// Masked reports whether any LUN of the target has a mask.
func (t *Target) Masked() bool {
	return slices.ContainsFunc(t.LUNs, func(l LUN) bool { return len(l.Mask) > 0 })
}

// Offered reports whether a portal group of a server offers the target.
func (t *Target) Offered(node placement.NodeID, portalGroup uint16) bool {
	return (len(t.Nodes) == 0 || slices.Contains(t.Nodes, node)) && (len(t.PortalGroups) == 0 || slices.Contains(t.PortalGroups, portalGroup))
}

func (n *State) limitTarget(c *metapb.LimitTarget) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	if most := max(len(c.Subnets.GetAll()), len(c.Servers.GetAll()), len(c.PortalGroups.GetAll())); most > maxLimits {
		return refuse(ErrInvalid, targetThing(t.Name), fmt.Sprintf("a list of %d subnets, nodes or portal groups", most), fmt.Sprintf("name at most %d", maxLimits))
	}
	if c.Subnets != nil {
		if t.Subnets, err = subnetsOf(c.Subnets.All); err != nil {
			return err
		}
		n.event("target.subnets", AboutName("target", t.Name), "changed the subnets that may log in to %s (subnets: %s)", t.Name, countOrAll(t.Subnets))
	}
	if c.Servers != nil {
		t.Nodes = nodes(c.Servers.All)
		n.event("target.nodes", AboutName("target", t.Name), "changed the nodes that offer %s (nodes: %s)", t.Name, countOrAll(t.Nodes))
	}
	if c.PortalGroups != nil {
		if t.PortalGroups, err = portalGroupsOf(c.PortalGroups.All); err != nil {
			return err
		}
		n.event("target.portals", AboutName("target", t.Name), "changed the portal groups that offer %s (groups: %s)", t.Name, countOrAll(t.PortalGroups))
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
			return nil, refuse(ErrInvalid, fmt.Sprintf("subnet %q", text), "", "a subnet looks like 192.0.2.0/24 or 2001:db8::/64")
		}
		out = append(out, p)
	}
	return out, nil
}

func portalGroupsOf(numbers []uint32) (out []uint16, _ error) {
	for _, g := range numbers {
		if g == 0 || g > math.MaxUint16 {
			return nil, refuse(ErrInvalid, fmt.Sprintf("portal group %d", g), "", "")
		}
		out = append(out, uint16(g))
	}
	return out, nil
}

func (n *State) maskLUN(c *metapb.MaskLun) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(t.LUNs, func(l LUN) bool { return uint32(l.Number) == c.Number && bytes.Equal(l.Disk[:], c.Disk) })
	if at < 0 {
		return refuse(ErrStale, fmt.Sprintf("LUN %d of %s", c.Number, targetThing(t.Name)), "", "see `petal target list`")
	}
	if err := n.checkHosts(c.Mask); err != nil {
		return err
	}
	t.LUNs[at].Mask = slices.Clone(c.Mask)
	n.setTarget(t)
	n.event("target.mask", AboutName("target", t.Name), "changed the mask of LUN %d of %s (initiators: %s)", c.Number, t.Name, countOrAll(c.Mask))
	return nil
}

// checkSameMask refuses to map a LUN again for other initiators than it has.
func (t *Target) checkSameMask(l LUN, mask []string) error {
	if len(mask) == 0 || slices.Equal(l.Mask, mask) {
		return nil
	}
	return refuse(ErrExists, fmt.Sprintf("LUN %d of %s", l.Number, targetThing(t.Name)), "the disk is there, for other initiators", "`petal target mask` changes who sees it")
}

// renameTarget gives a target another name, with all that it has and that is remembered of its
// LUNs. To hosts that know the old name it is a target that was deleted.
func (n *State) renameTarget(c *metapb.RenameTarget) error {
	old, err := n.targetForChange(c.Name)
	if err != nil {
		return err
	}
	if err := CheckISCSIName(c.To); err != nil {
		return err
	}
	if n.targets.get(c.To) != nil {
		return refuse(ErrExists, targetThing(c.To), "", "choose another name, or see `petal target list`")
	}
	for _, l := range old.LUNs {
		if !c.Force && n.Mistaken(l.Disk, Export{c.To, l.Number}) {
			return refuse(ErrInUse, fmt.Sprintf("LUN %d of %s", l.Number, targetThing(c.To)), "it was taken away from another disk in use, and hosts that come back would write to this one",
				"choose another name; or log those hosts out, and use --force")
		}
	}
	t, replaced := old.resealed(c.Secrets)
	if replaced != len(old.Secrets()) {
		return refuse(ErrStale, targetThing(c.Name), "its CHAP accounts", "try again")
	}
	t.Name = c.To
	n.dropTarget(old)
	n.setTarget(t)
	n.renameLUNs(old, c.To, c.InUse)
	n.event("target.renamed", AboutName("target", c.Name), "renamed target %s to %s", c.Name, c.To)
	return nil
}

// renameLUNs gives what is remembered of a target's LUNs to its new name. Those that were taken
// away in use stay under the old name too, where hosts look for them.
func (n *State) renameLUNs(old *Target, to string, inUse bool) {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if disk, had := n.retired.find(retiredKey{old.Name, lun}); had {
			n.retired.set(retiredKey{to, lun}, disk)
		}
	}
	n.forgetLUNs(old)
	for _, r := range n.remembered { // remember replaces the slice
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

func (t *Target) encodeLimits(p *metapb.Target) {
	for _, u := range t.Users {
		p.Users = append(p.Users, &metapb.ChapUser{Who: u.Who, Chap: u.encode()})
	}
	for _, s := range t.Subnets {
		p.Subnets = append(p.Subnets, s.String())
	}
	p.Servers = numbers(t.Nodes)
	for _, g := range t.PortalGroups {
		p.PortalGroups = append(p.PortalGroups, uint32(g))
	}
}

func (t *Target) decodeLimits(p *metapb.Target) (err error) {
	for _, u := range p.Users {
		t.Users = append(t.Users, CHAPUser{u.Who, chapOf(u.Chap)})
	}
	t.Nodes = nodes(p.Servers)
	if t.Subnets, err = subnetsOf(p.Subnets); err != nil {
		return err
	}
	t.PortalGroups, err = portalGroupsOf(p.PortalGroups)
	return err
}
