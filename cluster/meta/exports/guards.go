package exports

import (
	"bytes"
	"cmp"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Guard holds the access rules of a disk, which its clones, copies and replicas inherit. The rules
// of an exported disk follow from its targets. The state stores them only for disks that are in no
// target: replicas, disks that were created without an export, and disks that were unmapped.
type Guard struct {
	// Target is a target without LUNs that would enforce the rules. Its ACL combines the access list and the LUN
	// mask. Its secrets are encrypted for the name in Target.Name, even if no target has that name any more.
	Target
	// Closed means that no initiator has access, or that the rules are unknown.
	Closed bool
}

// restricts reports whether the guard limits who may use the disk, or where.
func (g *Guard) restricts() bool {
	return g.Closed || len(g.ACL) > 0 || g.CHAP.Enabled() || g.Limited()
}

// OpenToAll reports whether every initiator can use the LUN, without a secret and from any address.
func (t *Target) OpenToAll(l LUN) bool {
	return len(l.Mask)+len(t.ACL)+len(t.Users)+len(t.Subnets) == 0 && !t.CHAP.Enabled()
}

// Guards returns the access rules of a disk. For an exported disk, it returns one guard for each export that
// restricts access. For any other disk, it returns the stored guard, if there is one. The caller must not
// modify the guards.
func (s *Rules) Guards(disk uuid.ID) (out []*Guard) {
	if g := s.guards.Get(disk); g != nil {
		return []*Guard{g}
	}
	for _, x := range s.Exports(disk) {
		if g := s.guardAt(x); g.restricts() {
			out = append(out, g)
		}
	}
	return out
}

// StoredGuards calls f with the rules of each disk that is in no target and has some, in the order of the IDs.
func (s *Rules) StoredGuards(f func(disk uuid.ID, g *Guard)) {
	for id, g := range s.guards.All() {
		f(id, g)
	}
}

// guardAt returns the rules of one export.
func (s *Rules) guardAt(x Export) *Guard {
	t := s.targets.Get(x.Target)
	g := &Guard{Target: *t}
	g.LUNs, g.WithDisk = nil, false
	if mask := t.LUNs[slices.IndexFunc(t.LUNs, func(l LUN) bool { return l.Number == x.LUN })].Mask; len(mask) > 0 {
		g.ACL = s.Admitted(t, mask)
		if g.Closed = len(g.ACL) == 0 || len(g.ACL) > MaxACL; g.Closed {
			g.ACL = nil
		}
	}
	return g
}

// Admitted filters a list of initiators and groups by a target's access list. If the access list names a
// group, the group is kept as a whole. Any other group is replaced by those of its members that the access
// list admits.
func (s *Rules) Admitted(t *Target, names []string) (out []string) {
	if len(t.ACL) == 0 {
		return names
	}
	admitted := s.Initiators(t.ACL...)
	for _, name := range names {
		if slices.Contains(t.ACL, name) {
			out = append(out, name)
			continue
		}
		for _, member := range s.Initiators(name) {
			if _, ok := slices.BinarySearch(admitted, member); ok {
				out = append(out, member)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// keepGuard must be called before the given exports of a disk are removed. If they are the disk's last
// exports, it stores their access rules as the disk's guard.
func (n Edit) keepGuard(disk uuid.ID, leaving ...Export) {
	if !n.Catalog.Supports(change.Guards) || len(leaving) < len(n.Exports(disk)) {
		return
	}
	n.InheritGuard(disk, disk)
}

func (n Edit) setGuard(c *metapb.Guard) error { return n.storeGuard(c.GetDisk(), c) }

// storeGuard sets the rules of a disk that is in no target.
func (n Edit) storeGuard(disk []byte, p *metapb.Guard) error {
	d, err := n.Catalog.DiskWithID(disk)
	if err != nil {
		return err
	}
	if len(n.Exports(d.ID)) > 0 {
		return change.Refuse(change.ErrStale, disks.DiskThing(d.Name), "another request has just exported it", "try again")
	}
	g, err := guardOf(p)
	if err == nil {
		n.guards.Set(d.ID, g)
	}
	return err
}

// createGuardedTarget creates a target that enforces a guard, and that is deleted with its last disk.
func (n Edit) createGuardedTarget(name string, p *metapb.Guard) error {
	g, err := guardOf(p)
	if err != nil {
		return err
	}
	if g.Closed || g.Name != name {
		return change.Refuse(change.ErrInvalid, targetThing(name), "the access rules are not for this target", "")
	}
	if err := n.createTarget(&metapb.CreateTarget{Name: name}); err != nil {
		return err
	}
	g.WithDisk = true
	n.setTarget(&g.Target)
	return nil
}

// guardOf decodes a guard, and applies the same limits as the commands that change a target.
func guardOf(p *metapb.Guard) (*Guard, error) {
	t := p.GetTarget()
	if t == nil || len(t.Name) > change.MaxTargetName || len(t.Users) > MaxUsers || max(len(t.Subnets), len(t.Nodes), len(t.PortalGroups)) > MaxSubnets {
		return nil, change.Refuse(change.ErrInvalid, "access rules", "they are missing or too long", "")
	}
	g := &Guard{Target: Target{Name: t.Name, ACL: t.Acl, CHAP: chapOf(t.Chap)}, Closed: p.Closed}
	if err := cmp.Or(g.decodeLimits(t), checkACL(g.ACL, true), checkCHAP(g.CHAP)); err != nil {
		return nil, err
	}
	for i, u := range g.Users {
		if !u.Enabled() || i > 0 && g.Users[i-1].Who >= u.Who {
			return nil, change.Refuse(change.ErrInvalid, "access rules", "a CHAP account has no user, or the accounts are out of order", "")
		}
		if err := cmp.Or(checkInitiator(u.Who), checkCHAP(u.CHAP)); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// Encode returns the guard as commands carry it. disk may be nil.
func (g *Guard) Encode(disk []byte) *metapb.Guard {
	t := &metapb.Target{Name: g.Name, Acl: g.ACL, Chap: g.CHAP.encode()}
	g.encodeLimits(t)
	return &metapb.Guard{Disk: bytes.Clone(disk), Target: t, Closed: g.Closed}
}

// InheritGuard gives the disk heir, which is in no target, the access rules of another disk.
func (n Edit) InheritGuard(heir, from uuid.ID) {
	if guards := n.Guards(from); len(guards) > 0 {
		n.guards.Set(heir, guards[0])
	}
}

// DropGuard forgets the access rules of a disk that is deleted permanently.
func (n Edit) DropGuard(disk uuid.ID) {
	n.guards.Remove(disk)
	n.DropFormerExports(disk)
}
