package exports

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
)

// FormerExport is a LUN that a disk had when it went into the trash. The Export follows a renamed target, while the secrets of the
// Guard stay encrypted for the earlier name.
type FormerExport struct {
	Export
	Guard *Guard
}

// FormerExports returns the exports that a disk in the trash had. The caller must not modify them.
func (s *Rules) FormerExports(disk uuid.ID) []FormerExport { return s.former.Get(disk) }

// KeepExports records the exports of a disk that is about to be deleted.
func (n Edit) KeepExports(disk uuid.ID) {
	var list []FormerExport
	for _, x := range n.Exports(disk) {
		list = append(list, FormerExport{x, n.guardAt(x)})
	}
	if len(list) > 0 && n.Catalog.Supports(change.OwnedDisks) {
		n.former.Set(disk, list)
	}
}

// DropFormerExports must be called when a disk leaves the trash.
func (n Edit) DropFormerExports(disk uuid.ID) { n.former.Remove(disk) }

// Left reports whether a target is the one that a disk has left, and has not given the LUN to another disk since.
func (s *Rules) Left(disk uuid.ID, x Export) bool {
	return s.targets.Get(x.Target) != nil && s.retired.Get(retiredKey{x.Target, x.LUN}) == disk
}

// editFormer replaces each former export with the result of edit.
func (n Edit) editFormer(edit func(disk uuid.ID, x FormerExport) FormerExport) {
	for disk, list := range n.former.All() {
		n.former.Set(disk, conv.Map(list, func(x FormerExport) FormerExport { return edit(disk, x) }))
	}
}

// renameFormer must be called before a target is renamed.
func (n Edit) renameFormer(target, to string) {
	n.editFormer(func(disk uuid.ID, x FormerExport) FormerExport {
		if x.Target == target && n.Left(disk, x.Export) {
			x.Target = to
		}
		return x
	})
}

// LeftOnlyBy reports whether a target is empty, and the given disk is the only one that it has had.
func (s *Rules) LeftOnlyBy(disk uuid.ID, t *Target) (only bool) {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if id, had := s.retired.Find(retiredKey{t.Name, lun}); had && id != disk {
			return false
		} else if had {
			only = true
		}
	}
	return only && len(t.LUNs) == 0
}

// forgetGroup removes a group or a host from all stored rules, so that a later one of the same name does not get its disks. If the host
// has replaced a secret, its machines' own accounts go too, because only the host knew which of those were replaced.
func (n Edit) forgetGroup(group *InitiatorGroup) {
	if !n.Catalog.Supports(change.OwnedDisks) {
		return
	}
	without := func(g *Guard) *Guard {
		gone := &InitiatorGroup{Name: group.Name}
		for _, u := range g.Users {
			if u.User == group.Name && len(group.Secret.Replaced()) > 0 {
				gone.Initiators = append(gone.Initiators, u.Who)
			}
		}
		return g.without(gone)
	}
	for disk, g := range n.guards.All() {
		n.guards.Set(disk, without(g))
	}
	n.editFormer(func(_ uuid.ID, x FormerExport) FormerExport { return FormerExport{x.Export, without(x.Guard)} })
}

// forgetAt removes a host from the stored rules of a disk that it has lost. A clone of the disk would otherwise go to that host.
func (n Edit) forgetAt(disk uuid.ID, host *InitiatorGroup) {
	if g := n.guards.Get(disk); g != nil && n.Catalog.Supports(change.OwnedDisks) {
		n.guards.Set(disk, g.without(host))
	}
}

// without returns the rules without a group and its members. They are Closed if that removes the last name or the last account.
func (g *Guard) without(group *InitiatorGroup) *Guard {
	out := *g
	out.ACL = group.without(g.ACL)
	out.Users = slices.DeleteFunc(slices.Clone(g.Users), func(u CHAPUser) bool { return group.covers(u.Who) })
	out.Closed = g.Closed || len(out.ACL) == 0 && len(g.ACL) > 0 || !out.NeedsCHAP() && g.NeedsCHAP()
	return &out
}
