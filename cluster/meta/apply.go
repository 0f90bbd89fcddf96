package meta

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

func (n *State) createDisk(c *metapb.CreateDisk) error {
	id, err := idOf(c.Id, "disk id")
	if err != nil {
		return err
	}
	if err := CheckDiskName(c.Name); err != nil {
		return err
	}
	if c.FromDisk == "" {
		if err := CheckSize(c.Size, int(c.BlockSize)); err != nil {
			return err
		}
	}
	if _, taken := n.diskNames.find(c.Name); taken {
		return refuse(ErrExists, diskThing(c.Name), "", "choose another name, or see `petal disk list`")
	}
	if n.disks.get(id) != nil {
		return refuse(ErrExists, fmt.Sprintf("disk id %x", id), "", "")
	}
	var d *Disk
	origin := ""
	switch {
	case c.Copy:
		d, err = n.copyDisk(c)
		origin = " as a copy of " + c.FromDisk
	case c.FromDisk != "":
		d, err = n.cloneDisk(c)
		origin = " as a clone of " + c.FromDisk + "@" + c.FromSnapshot
	default:
		d, err = n.blankDisk(c.Size, int(c.BlockSize), c.Scheme, c.Links)
	}
	if err != nil {
		return err
	}
	d.ID, d.Name, d.WriteBack, d.ReadOnly, d.VVer, d.Created, d.Replica = id, c.Name, c.WriteBack, c.ReadOnly && !c.Copy, 1, time.Unix(c.CreatedUnix, 0).UTC(), c.Replica
	n.disks.set(id, d)
	n.diskNames.set(c.Name, id)
	if d.Copy != nil {
		n.diskCopies.set(d.Copy.Of, id)
	}
	if !n.isQuiet(c.Name) {
		n.event("disk.created", AboutDisk(d), "created disk %s (%s)%s", c.Name, phrase.Size(d.Size), origin)
	}
	switch {
	case c.Target == "" && c.Guard != nil:
		return n.storeGuard(c.Id, c.Guard)
	case c.Target == "":
		return nil
	}
	return n.mapLUN(&metapb.MapLun{Target: c.Target, Disk: c.Name, Number: c.Lun, Auto: c.AutoLun, LunRule: c.LunRule,
		Make: !c.TargetExists, Acl: c.Acl, Mask: c.Mask, Guard: c.Guard})
}

// targetFor makes the target of a disk, unless it is there.
func (n *State) targetFor(c *metapb.MapLun) error {
	if c.Guard != nil {
		return n.createGuardedTarget(c.Target, c.Guard)
	}
	there := n.targets.get(c.Target) != nil
	if there && len(c.Acl) > 0 {
		return refuse(ErrExists, targetThing(c.Target), "only a target that is made with the disk gets an access list with it",
			"choose another target; or leave the list out, and see `petal target acl`")
	}
	if there || !c.Make {
		return nil
	}
	if err := n.createTarget(&metapb.CreateTarget{Name: c.Target}); err != nil || len(c.Acl) == 0 {
		return err
	}
	t := *n.targets.get(c.Target)
	t.WithDisk = true
	n.setTarget(&t)
	return n.setACL(&metapb.SetAcl{Target: c.Target, Acl: c.Acl, Text: true})
}

// blankDisk makes a disk in a family of its own.
func (n *State) blankDisk(size uint64, blockSize int, scheme string, links uint32) (*Disk, error) {
	if !n.Supports(DataMoves) { // it would make of it what this does
		links = 0
	}
	g, err := n.placementFor(scheme, int(links))
	if err != nil {
		return nil, err
	}
	fam := &Family{ID: n.newFamily(g), GMap: g.ID, NextEpoch: 2, Nodes: []Epoch{{ID: 1}}}
	if fam.ID > placement.MaxFamily {
		return nil, refuse(ErrInUse, "cluster", "it has made as many disks as it can number", "make a clone of a snapshot, which needs no new number")
	}
	n.setFamily(fam)
	return &Disk{Size: size, BlockSize: blockSize, Family: fam.ID, Epoch: 1, FirstEpoch: 1}, nil
}

func (n *State) updateDisk(c *metapb.UpdateDisk) error {
	d, err := n.diskForChange(c.Name)
	if err != nil {
		return err
	}
	if d.Replica && (c.Size != nil || c.Rename != "") {
		return RefuseReplica(d)
	}
	if c.IfSize != nil && *c.IfSize != d.Size {
		return refuse(ErrStale, diskThing(c.Name), fmt.Sprintf("somebody has changed its size from %s to %s", exactSize(*c.IfSize), exactSize(d.Size)), "look at it again: `petal disk list`")
	}
	if err := n.renameDisk(d, c.Rename); err != nil {
		return err
	}
	if c.Size != nil || c.ReadOnly != nil || c.ClearLoss {
		if err := d.checkWhole(); err != nil {
			return err
		}
	}
	if c.Size != nil {
		if err := CheckSize(*c.Size, d.BlockSize); err != nil {
			return err
		}
		if *c.Size < d.Size && !c.AllowShrink {
			return refuse(ErrInvalid, diskThing(c.Name), fmt.Sprintf("%s is less than its present size, %s", exactSize(*c.Size), exactSize(d.Size)),
				fmt.Sprintf("to add so much, write +%s; shrinking throws data away: say so with --shrink", exactSize(*c.Size)))
		}
		if err := n.resizeReplacement(d, *c.Size); err != nil {
			return err
		}
		if *c.Size != d.Size && !n.isQuiet(d.Name) {
			n.event("disk.resized", AboutDisk(d), "resized disk %s from %s to %s", d.Name, phrase.Size(d.Size), phrase.Size(*c.Size))
		}
		d.Size = *c.Size
		d.VVer++
	}
	if c.WriteBack != nil {
		if *c.WriteBack != d.WriteBack {
			how := map[bool]string{true: "before they are durable", false: "when they are durable"}
			n.event("disk.write-back", AboutDisk(d), "disk %s acknowledges writes %s", d.Name, how[*c.WriteBack])
		}
		d.WriteBack = *c.WriteBack
	}
	if c.ReadOnly != nil {
		if *c.ReadOnly != d.ReadOnly {
			how := map[bool]string{true: "read-only", false: "writable"}
			n.event("disk.read-only", AboutDisk(d), "made disk %s %s", d.Name, how[*c.ReadOnly])
		}
		d.ReadOnly = *c.ReadOnly
		d.VVer++
	}
	if c.ClearLoss {
		n.clearLoss(d)
	}
	if c.ByMap != nil {
		n.setByMap(d, *c.ByMap)
	}
	if c.Limits != nil {
		if err := n.setLimits(d, c.Limits); err != nil {
			return err
		}
	}
	n.disks.set(d.ID, d)
	return nil
}

// renameDisk gives a copy of a disk another name, unless that is empty. All else that leads
// to a disk does so by its ID.
func (n *State) renameDisk(d *Disk, name string) error {
	if name == "" || name == d.Name {
		return nil
	}
	if err := CheckDiskName(name); err != nil {
		return err
	}
	if _, taken := n.diskNames.find(name); taken {
		return refuse(ErrExists, diskThing(name), "", "choose another name, or see `petal disk list`")
	}
	n.diskNames.remove(d.Name)
	n.diskNames.set(name, d.ID)
	n.event("disk.renamed", AboutDisk(d), "renamed disk %s to %s", d.Name, name)
	d.Name = name
	return nil
}

// NoDisk says that there is no disk of that name.
func NoDisk(name string) error {
	return refuse(ErrNotFound, diskThing(name), "", "see `petal disk list`")
}

// diskForChange returns a copy of the named disk.
func (n *State) diskForChange(name string) (*Disk, error) {
	old := n.Disk(name)
	if old == nil {
		return nil, NoDisk(name)
	}
	d := *old
	return &d, nil
}

func (n *State) deleteDisk(c *metapb.DeleteDisk) error {
	d, err := n.diskForChange(c.Name)
	if err != nil {
		return err
	}
	if x := n.CopyOf(d.ID); x != nil {
		return beingCopied(diskThing(c.Name), x)
	}
	snaps := n.Snapshots(d.ID)
	if !c.Snapshots && slices.ContainsFunc(snaps, func(x *Snapshot) bool { return !x.Internal() }) {
		return refuse(ErrInUse, diskThing(c.Name), "it has snapshots", "to delete them with it, add --snapshots")
	}
	n.unexport(d, c.InUse)
	n.dropSnapshots(append(snaps, d.asSnapshot())...)
	if err := n.checkUnreferenced(d, snaps); err != nil {
		return err
	}
	n.forgetDisk(d)
	if !n.isQuiet(d.Name) {
		n.event("disk.deleted", AboutDisk(d), "deleted disk %s (%s)", d.Name, phrase.Size(d.Size))
	}
	return nil
}

// unexport takes a disk out of all targets. With inUse, hosts may remember it.
func (n *State) unexport(d *Disk, inUse bool) {
	n.keepGuard(d.ID, n.Exports(d.ID)...)
	for _, x := range n.Exports(d.ID) {
		if inUse {
			n.remember(remembered{x, d.ID})
		}
		t := *n.targets.get(x.Target)
		t.LUNs = slices.DeleteFunc(slices.Clone(t.LUNs), func(l LUN) bool { return l.Number == x.LUN })
		n.setTarget(&t)
		if t.WithDisk && len(t.LUNs) == 0 {
			n.deleteTarget(&metapb.DeleteTarget{Name: t.Name, Forget: true})
		}
	}
}

func (n *State) createTarget(c *metapb.CreateTarget) error {
	name := c.GetName()
	if err := CheckISCSIName(name); err != nil {
		return err
	}
	if n.targets.get(name) != nil {
		return refuse(ErrExists, targetThing(name), "", "see `petal target list`")
	}
	n.setTarget(&Target{Name: name})
	n.event("target.created", AboutName("target", name), "created target %s", name)
	return nil
}

func (n *State) deleteTarget(c *metapb.DeleteTarget) error {
	t, err := n.targetForChange(c.Name)
	if err != nil {
		return err
	}
	if len(t.LUNs) > 0 {
		return refuse(ErrInUse, targetThing(c.Name), fmt.Sprintf("it exports %d LUNs", len(t.LUNs)), "unmap them first: `petal target unmap`")
	}
	n.dropTarget(t)
	if c.Forget {
		n.forgetLUNs(t)
	}
	n.event("target.deleted", AboutName("target", c.Name), "deleted target %s", c.Name)
	return nil
}

// targetForChange returns a copy of the named target, its LUNs cloned.
func (n *State) targetForChange(name string) (*Target, error) {
	old := n.targets.get(name)
	if old == nil {
		return nil, refuse(ErrNotFound, targetThing(name), "", "see `petal target list`")
	}
	t := *old
	t.LUNs = slices.Clone(old.LUNs)
	return &t, nil
}

func (n *State) mapLUN(c *metapb.MapLun) error {
	if err := n.targetFor(c); err != nil {
		return err
	}
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	d, err := n.diskForChange(c.Disk)
	if err != nil {
		return err
	}
	if d.Replica {
		return RefuseReplica(d)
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
		return refuse(ErrInUse, fmt.Sprintf("LUN %d of %s", lun, targetThing(t.Name)), "another disk is mapped there", "leave --lun out to take the next free one")
	}
	t.LUNs = slices.Insert(t.LUNs, at, LUN{Number: lun, Disk: d.ID, Mask: slices.Clone(c.Mask)})
	n.setTarget(t)
	n.guards.remove(d.ID)
	n.retired.set(retiredKey{t.Name, lun}, d.ID)
	n.event("target.mapped", AboutName("target", t.Name), "mapped disk %s as LUN %d of %s", d.Name, lun, t.Name)
	return nil
}

func (n *State) unmapLUN(c *metapb.UnmapLun) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(t.LUNs, func(l LUN) bool { return uint32(l.Number) == c.Number })
	if at < 0 {
		return refuse(ErrNotFound, fmt.Sprintf("LUN %d of %s", c.Number, targetThing(c.Target)), "", "see `petal target list`")
	}
	if d := n.disks.get(t.LUNs[at].Disk); d != nil {
		n.event("target.unmapped", AboutName("target", t.Name), "unmapped disk %s from LUN %d of %s", d.Name, c.Number, t.Name)
	}
	if c.InUse {
		n.remember(remembered{Export{t.Name, t.LUNs[at].Number}, t.LUNs[at].Disk})
	}
	n.keepGuard(t.LUNs[at].Disk, Export{t.Name, t.LUNs[at].Number})
	t.LUNs = slices.Delete(t.LUNs, at, at+1)
	n.setTarget(t)
	return nil
}

func (n *State) setACL(c *metapb.SetAcl) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	if err := checkACL(c.Acl, c.Text); err != nil {
		return err
	}
	t.ACL = slices.Clone(c.Acl)
	if len(t.ACL) == 0 {
		n.event("target.acl", AboutName("target", t.Name), "every initiator may log in to %s", t.Name)
	} else {
		n.event("target.acl", AboutName("target", t.Name), "changed the access list of %s (entries: %d)", t.Name, len(t.ACL))
	}
	n.setTarget(t)
	return nil
}

func (n *State) setCHAP(c *metapb.SetChap) error {
	account := chapOf(c.Chap)
	if err := checkCHAP(account); err != nil {
		return err
	}
	if c.Target == "" {
		n.discovery = account
		n.event("target.chap", About{}, "%s", chapText("discovery", account))
		return nil
	}
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	t.CHAP = account
	if len(t.Users) == 0 || account.Enabled() {
		n.event("target.chap", AboutName("target", t.Name), "%s", chapText(t.Name, account))
	} else {
		n.event("target.chap", AboutName("target", t.Name), "removed the shared CHAP account of %s; only initiators with their own account may log in", t.Name)
	}
	n.setTarget(t)
	return nil
}

// chapText says for the event log what a change of CHAP means.
func chapText(where string, c CHAP) string {
	if !c.Enabled() {
		return "turned CHAP off for " + where
	}
	return "changed the CHAP names and secrets of " + where
}

func (n *State) swapReservation(c *metapb.SwapReservation) error {
	id, err := idOf(c.Disk, "disk id")
	if err != nil {
		return err
	}
	d := n.disks.get(id)
	if d == nil {
		return refuse(ErrNotFound, fmt.Sprintf("disk id %x", id), "", "")
	}
	if len(c.Value) > MaxReservation {
		return refuse(ErrInvalid, diskThing(d.Name), fmt.Sprintf("reservation value of %d bytes", len(c.Value)), "")
	}
	old := n.reservations.get(id)
	if old.Version != c.Version {
		return refuse(ErrStale, diskThing(d.Name), "its reservations", "")
	}
	n.reservations.set(id, Reservation{Version: old.Version + 1, Value: bytes.Clone(c.Value)})
	if c.Revokes {
		n.revoke(d)
	}
	return nil
}

func idOf(b []byte, what string) (ID, error) {
	var id ID
	if len(b) != len(id) {
		return id, refuse(ErrInvalid, what, fmt.Sprintf("%d bytes", len(b)), "")
	}
	copy(id[:], b)
	return id, nil
}
