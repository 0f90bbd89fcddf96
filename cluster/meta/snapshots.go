package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A snapshot of any number of disks is taken in three steps:
//
//	Hold      new writes to the disks wait; reads continue
//	barriers  all writes that were admitted earlier are committed on every member in sync
//	Cut       each disk gets a new epoch, and the waiting writes go there
//
// The snapshots therefore preserve the order of writes. Suppose that a host sends write B after write A was
// acknowledged. If the snapshots contain B, they also contain A, whichever disks and nodes the writes went
// to. Clones and rollbacks also create epochs; see Cuts in docs/internals/protocol.md.

// Snapshot is a disk as it was at one moment.
type Snapshot struct {
	Disk      ID
	Name      string
	Family    placement.Family
	Epoch     placement.Epoch // takes no more writes
	Size      uint64          // bytes
	BlockSize int
	Created   time.Time
	Labels    []string // "key=value", sorted
	Cut       ID       // shared by all snapshots that were taken together
	Lock      Deadline // zero unless the snapshot is locked
	Charged   bool     // the lock counts against quotas; see chargedBytes
	Loss
	Receipt
	Ending bool            // a source that is deleted as soon as nothing refers to it
	First  placement.Epoch // its original epoch, if that was merged into another; otherwise 0
}

// Hold makes new writes to some disks wait.
type Hold struct {
	Cut   ID
	Disks []ID
	Reads bool // reads wait too
}

const (
	MaxCutDisks = 256
	maxLabels   = 16
	maxLabel    = 128
)

var validSnapshot = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:+-]{0,62}$`)

type snapshotKey struct {
	disk ID
	name string
}

type bySnapshot struct{}

func (bySnapshot) compare(a, b snapshotKey) int {
	return cmp.Or(byID{}.compare(a.disk, b.disk), strings.Compare(a.name, b.name))
}

func CheckSnapshotName(name string) error {
	if !validSnapshot.MatchString(name) {
		return refuse(ErrInvalid, fmt.Sprintf("snapshot name %q", name), "",
			"use 1 to 63 letters, digits, '-', '_', '.', ':' and '+', beginning with a letter or digit")
	}
	return nil
}

func checkLabels(labels []string) error {
	if len(labels) > maxLabels {
		return refuse(ErrInvalid, fmt.Sprintf("%d labels", len(labels)), "", fmt.Sprintf("use at most %d", maxLabels))
	}
	for _, l := range labels {
		if key, _, ok := strings.Cut(l, "="); !ok || key == "" || !printable(l, maxLabel) {
			return refuse(ErrInvalid, fmt.Sprintf("label %q", l), "",
				fmt.Sprintf("a label looks like key=value, with at most %d printable characters and no comma", maxLabel))
		}
	}
	return nil
}

func snapshotThing(disk, name string) string { return fmt.Sprintf("snapshot %q", disk+"@"+name) }

func noSnapshot(disk, name string) error {
	return refuse(ErrNotFound, snapshotThing(disk, name), "", "see `petal snapshot list`")
}

// namedSnapshot returns the disk and the snapshot that a command names. The caller must not modify them.
func (s *State) namedSnapshot(disk, name string) (*Disk, *Snapshot, error) {
	d := s.Disk(disk)
	if d == nil {
		return nil, nil, NoDisk(disk)
	}
	if x := s.Snapshot(d.ID, name); x != nil {
		return d, x, nil
	}
	return nil, nil, noSnapshot(disk, name)
}

// Snapshots returns a disk's snapshots, oldest first. Its cost does not depend on the snapshots of other
// disks.
func (s *State) Snapshots(disk ID) (out []*Snapshot) {
	for _, snap := range s.snapshots.from(snapshotKey{disk: disk}) {
		if snap.Disk != disk {
			break
		}
		out = append(out, snap)
	}
	slices.SortStableFunc(out, func(a, b *Snapshot) int {
		return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.Epoch, b.Epoch))
	})
	return out
}

// SnapshotCount returns the number of snapshots, without those in the trash.
func (s *State) SnapshotCount() int {
	count := s.snapshots.len()
	for _, id := range s.trash.entries.all() {
		count -= s.snapshots.counts.get(id)
	}
	return count
}

// Snapshot returns a disk's snapshot of that name, or nil.
func (s *State) Snapshot(disk ID, name string) *Snapshot {
	return s.snapshots.get(snapshotKey{disk, name})
}

// SnapshotsSince is like DisksSince, but reports changed snapshots.
func (s *State) SnapshotsSince(old *State, f func(then, now *Snapshot)) {
	changes(&old.snapshots.table, &s.snapshots.table, f)
}

// Snapshot.AsDisk sets readOnlyEpoch in FirstEpoch, so that operations can tell a snapshot from its disk,
// which may have the same first epoch.
const readOnlyEpoch placement.Epoch = 1 << 31

// AsDisk presents a snapshot as a read-only disk without a name. It returns nil if x is nil.
func (x *Snapshot) AsDisk() *Disk {
	if x == nil {
		return nil
	}
	as := &Disk{Size: x.Size, BlockSize: x.BlockSize, ReadOnly: true, Family: x.Family, Epoch: x.Epoch,
		FirstEpoch: x.firstEpoch() | readOnlyEpoch, VVer: 1, Created: x.Created, Loss: Loss{Gaps: x.Gaps}}
	for i := range as.ID {
		as.ID[i] = x.Disk[i] ^ x.Cut[i]
	}
	return as
}

// firstEpoch returns the snapshot's original epoch, by which reads identify it.
func (x *Snapshot) firstEpoch() placement.Epoch { return cmp.Or(x.First, x.Epoch) }

// Holds returns the current holds, oldest first.
func (s *State) Holds() []Hold { return s.holds }

// Versions returns the sum of the versions of a placement's links. Versions only rise, so an unchanged sum
// means that no version has changed.
func (s *State) Versions(gmap uint32) (sum uint64) {
	for _, id := range s.LinksIn(gmap) {
		sum += s.Link(id).Ver
	}
	return sum
}

func (n *State) hold(c *metapb.Hold) error {
	h, err := holdOf(c)
	if err != nil {
		return err
	}
	if len(h.Disks) == 0 || len(h.Disks) > MaxCutDisks {
		return refuse(ErrInvalid, fmt.Sprintf("a snapshot of %d disks", len(h.Disks)), "", fmt.Sprintf("name 1 to %d disks", MaxCutDisks))
	}
	for i, id := range h.Disks {
		d := n.disks.get(id)
		switch {
		case d == nil:
			return noDiskWithID(id)
		case d.Held || slices.Contains(h.Disks[:i], id):
			return refuse(ErrNotYet, diskThing(d.Name), "another snapshot of it is being created", "try again in a moment")
		}
	}
	for _, id := range h.Disks {
		d := *n.disks.get(id)
		d.VVer++
		n.disks.set(id, &d)
	}
	n.setHold(h)
	return nil
}

// setHold adds a hold, omitting disks that have been deleted.
func (n *State) setHold(h Hold) {
	h.Disks = slices.DeleteFunc(slices.Clone(h.Disks), func(id ID) bool { return n.disks.get(id) == nil })
	for _, id := range h.Disks {
		d := *n.disks.get(id)
		d.Held, d.ReadsHeld = true, h.Reads
		n.disks.set(id, &d)
	}
	n.holds = append(slices.Clip(n.holds), h)
}

// unhold removes a hold, and returns it with modifiable copies of its disks.
func (n *State) unhold(cut ID) (h Hold, disks []*Disk, err error) {
	at := slices.IndexFunc(n.holds, func(h Hold) bool { return h.Cut == cut })
	if at < 0 {
		return h, nil, refuse(ErrStale, "snapshot", "it was canceled, or some nodes did not answer in time", "try again")
	}
	h = n.holds[at]
	for _, id := range h.Disks {
		d := *n.disks.get(id)
		d.Held, d.ReadsHeld = false, false
		n.disks.set(id, &d)
		disks = append(disks, new(d))
	}
	n.holds = slices.Delete(slices.Clone(n.holds), at, at+1)
	return h, disks, nil
}

func (n *State) releaseHold(c *metapb.ReleaseHold) error {
	id, err := idOf(c.Cut, "cut id")
	if err == nil {
		_, _, err = n.unhold(id)
	}
	return err
}

// cut takes the snapshots of the disks in a hold, and ends the hold. The proposer must have completed the
// barriers, so that every member in sync has committed all writes that it had admitted. The command names the
// link versions under which the barriers were completed, and is refused if they have changed.
func (n *State) cut(c *metapb.Cut) error {
	id, err := idOf(c.Cut, "cut id")
	if err != nil {
		return err
	}
	h, disks, err := n.unhold(id)
	if err != nil {
		return err
	}
	if err := checkLabels(c.Labels); err != nil {
		return err
	}
	for _, d := range disks {
		at := slices.IndexFunc(c.Disks, func(x *metapb.CutDisk) bool { return bytes.Equal(x.Disk, d.ID[:]) })
		if at < 0 {
			return refuse(ErrInvalid, diskThing(d.Name), "its writes are paused for a snapshot that does not include it", "")
		}
		gmap := n.families.get(d.Family).GMap
		if !slices.ContainsFunc(c.Versions, func(v *metapb.GMapVersions) bool { return v.Gmap == gmap && v.Sum == n.Versions(gmap) }) {
			return refuse(ErrNotYet, diskThing(d.Name), "some of its copies moved or failed while the snapshot was being created", "")
		}
		if len(c.Disks[at].Become) > 0 {
			err = n.switchDisk(d, c.Disks[at].Become, h)
		} else {
			err = n.cutDisk(d, c.Disks[at], id, c.Labels)
		}
		if err != nil {
			return err
		}
	}
	if c.HoldOn {
		n.setHold(h)
	}
	if !slices.ContainsFunc(c.Labels, IsAutomatic) && !slices.ContainsFunc(c.Disks, isNext) {
		n.reportCut(disks, c)
	}
	return nil
}

// ScheduleLabel is the prefix of the label of scheduled snapshots. These snapshots cause no events, because so many
// events would flood the log.
const ScheduleLabel = "schedule="

// IsAutomatic reports whether a label marks a snapshot that petal deletes automatically, because it belongs
// to a schedule or a copy.
func IsAutomatic(label string) bool {
	return strings.HasPrefix(label, ScheduleLabel) || strings.HasPrefix(label, copyLabel) || strings.HasPrefix(label, sourceKey)
}

func isNext(c *metapb.CutDisk) bool { return c.Replica == metapb.ReplicaRule_NEXT }

// reportCut adds one event for a cut, however many disks it has.
func (n *State) reportCut(disks []*Disk, c *metapb.Cut) {
	if len(disks) == 0 || n.isQuiet(disks[0].Name) { // the disks were deleted in the meantime, or are temporary (see IsPart)
		return
	}
	first := c.Disks[0]
	names := mapAll(disks, func(d *Disk) string { return d.Name })
	which := "disk " + names[0]
	if len(disks) > 1 {
		which = "disks " + someOf(names)
	}
	if first.BackTo != "" {
		n.event("snapshot.rolled-back", AboutDisk(disks[0]), "rolled back %s to snapshot %s", which, first.BackTo)
	} else if first.Snapshot != "" {
		n.event("snapshot.created", AboutDisk(disks[0]), "created snapshot %s of %s", first.Snapshot, which)
	}
}

// CheckCut returns an error unless a cut of disk d is allowed. The cut would create a snapshot with the given
// name, and roll d back to the snapshot backTo. Either name may be empty, to leave out that step.
func (n *State) CheckCut(d *Disk, snapshot, backTo string) error {
	if d.Trash != nil && snapshot+backTo != "" {
		return NoDisk(d.FormerName())
	}
	if backTo != "" {
		switch back := n.Snapshot(d.ID, backTo); {
		case back == nil:
			return noSnapshot(d.Name, backTo)
		case back.Family != d.Family:
			advice := "clone the snapshot instead: `petal snapshot clone`"
			if back.Convertible() && !d.Replica && n.Supports(Conversions) {
				advice = fmt.Sprintf("first convert it with `petal disk set %s --scheme %s`, or %s", d.Name, n.gmaps[n.Family(d.Family).GMap].Scheme, advice)
			}
			return refuse(ErrInvalid, snapshotThing(d.Name, backTo),
				"the disk cannot be rolled back to this snapshot, which was left out when the disk was flattened or converted to another scheme", advice)
		}
	}
	if x := n.replacement(d.ID); x != nil && backTo != "" {
		return beingCopied(diskThing(d.Name), x)
	}
	if snapshot == "" && backTo == "" {
		return nil
	}
	if err := d.checkWhole(); err != nil || snapshot == "" {
		return err
	}
	if n.Snapshot(d.ID, snapshot) != nil {
		return refuse(ErrExists, snapshotThing(d.Name, snapshot), "", "choose another name, or delete the existing snapshot: `petal snapshot delete`")
	}
	return CheckSnapshotName(snapshot)
}

// cutDisk checks and performs the part of a cut that concerns one disk.
func (n *State) cutDisk(d *Disk, c *metapb.CutDisk, cut ID, labels []string) error {
	if err := n.adoptSnapshot(d, c); err != nil {
		return err
	}
	if err := n.CheckCut(d, c.Snapshot, c.BackTo); err != nil {
		return err
	}
	if err := n.applyReplicaRule(d, c); err != nil {
		return err
	}
	if len(c.OfCut) > 0 {
		var err error
		if cut, err = idOf(c.OfCut, "cut id"); err != nil {
			return err
		}
	}
	if c.SourceLostMs != nil {
		d.followSource(unixMs(*c.SourceLostMs), c.SourceLastWrites)
	}
	if cause := discardedBy(n, d, c); cause != "" {
		return endEpochIntoTrash(n, d, c, cut, cause)
	}
	return endEpoch(n, d, c, cut, labels)
}

// endEpoch ends the current epoch of d, which must be a modifiable copy, and starts a new one.
func endEpoch(n *State, d *Disk, c *metapb.CutDisk, cut ID, labels []string) error {
	parent, old := d.Epoch, *d
	if c.BackTo != "" {
		back := n.Snapshot(d.ID, c.BackTo)
		parent, d.Size, d.Loss = back.Epoch, back.Size, back.Loss
		d.Revoked = d.VVer + 1 // writes that hosts sent before the rollback must not take effect
	}
	f, err := n.addEpoch(d.Family, parent, d, c.Snapshot != "", labels)
	if err != nil {
		return err
	}
	if c.Snapshot != "" {
		x := &Snapshot{Disk: d.ID, Name: c.Snapshot, Family: d.Family, Epoch: d.Epoch, BlockSize: d.BlockSize, Size: old.Size, Loss: old.Loss,
			Created: unixMs(cmp.Or(c.CreatedMs, n.now)), Labels: slices.Sorted(slices.Values(labels)), Cut: cut}
		x.Lock, x.Charged = scheduledLock(n, labels)
		n.snapshots.set(snapshotKey{d.ID, c.Snapshot}, x)
	}
	f.change(d.Epoch, func(x *Epoch) { x.Frozen, x.Unnamed = true, c.Snapshot == "" })
	f.prune(d.Epoch)
	d.Epoch = f.NextEpoch - 1
	d.VVer++
	n.disks.set(d.ID, d)
	n.setFamily(f)
	return nil
}

// adoptSnapshot transfers the snapshot c.BackTo from the disk c.TakenFrom to d, so that the cut can roll d
// back to that snapshot. It does not create a snapshot.
func (n *State) adoptSnapshot(d *Disk, c *metapb.CutDisk) error {
	if len(c.TakenFrom) == 0 {
		return nil
	}
	id, err := idOf(c.TakenFrom, "disk id")
	if err != nil {
		return err
	}
	old := n.Snapshot(id, c.BackTo)
	if old == nil || old.Family != d.Family || n.disks.get(id).Copy != nil || n.disks.get(id).Trash != nil || n.CopyOf(id).converts(id) {
		return refuse(ErrNotFound, fmt.Sprintf("snapshot %q for disk %q", c.BackTo, d.Name), "", "")
	}
	if err := n.CheckCut(d, c.BackTo, ""); err != nil {
		return err
	}
	if same := slices.IndexFunc(n.Snapshots(d.ID), func(x *Snapshot) bool { return x.Cut == old.Cut }); same >= 0 {
		return refuse(ErrExists, snapshotThing(d.Name, n.Snapshots(d.ID)[same].Name),
			fmt.Sprintf("the disk cannot also receive snapshot %q, because both were created at the same moment", c.BackTo), "")
	}
	now := *old
	now.Disk = d.ID
	n.snapshots.remove(snapshotKey{id, c.BackTo})
	n.snapshots.set(snapshotKey{d.ID, c.BackTo}, &now)
	return nil
}

// cloneDisk creates a disk from a snapshot, in the snapshot's family.
func (n *State) cloneDisk(c *metapb.CreateDisk) (*Disk, error) {
	from, snap, err := n.namedSnapshot(c.FromDisk, c.FromSnapshot)
	if err != nil {
		return nil, err
	}
	f, err := n.addEpoch(snap.Family, snap.Epoch, from, false, nil)
	if err != nil {
		return nil, err
	}
	n.setFamily(f)
	epoch := f.NextEpoch - 1
	return &Disk{Size: snap.Size, BlockSize: from.BlockSize, Family: f.ID, Epoch: epoch, FirstEpoch: epoch, Loss: snap.Loss}, nil
}

func (n *State) deleteSnapshot(c *metapb.DeleteSnapshot) error {
	d, snap, err := n.namedSnapshot(c.Disk, c.Name)
	if entry := DiskOrEntry(n, c.Disk); entry != nil && entry.Trash != nil { // of a disk in the trash, only internal snapshots can be deleted
		if x := n.Snapshot(entry.ID, c.Name); x != nil && x.Internal() {
			d, snap, err = entry, x, nil
		}
	}
	if err != nil {
		return err
	}
	if x := n.Replication(d.ID); x != nil && n.Replicates(snap) {
		return refuse(ErrInUse, snapshotThing(d.Name, c.Name), "the replication to "+x.To[0]+" needs it as the base for sending the next snapshot",
			"wait until a later snapshot has been replicated, or run `petal replicate delete "+d.Name+"`")
	}
	if err := checkNotBackedUp(n, d, snap); err != nil {
		return err
	}
	switch x := n.CopyOf(d.ID); {
	case d.Copy != nil: // the snapshot is a twin
		return d.checkWhole()
	case x.converts(d.ID) && !snap.Internal():
		withdrawSnapshot(n, x, snap)
	case x != nil && x.reads(c.Name):
		return beingCopied(snapshotThing(d.Name, c.Name), x)
	case n.endReferences(snap):
		return nil
	default:
		n.dropSnapshots(snap)
	}
	if !slices.ContainsFunc(snap.Labels, IsAutomatic) {
		n.event("snapshot.deleted", AboutDisk(d), "deleted snapshot %s of disk %s", c.Name, d.Name)
	}
	return nil
}

func (n *State) dropSnapshots(snaps ...*Snapshot) {
	for _, snap := range snaps {
		n.snapshots.remove(snapshotKey{snap.Disk, snap.Name})
		f := n.families.get(snap.Family).clone()
		f.change(snap.Epoch, func(x *Epoch) { x.Unnamed = true })
		f.prune(snap.Epoch)
		n.setFamily(f)
	}
}

func holdOf(p *metapb.Hold) (h Hold, err error) {
	h.Reads = p.Reads
	if h.Cut, err = idOf(p.Cut, "cut id"); err != nil {
		return h, err
	}
	h.Disks, err = idsOf(p.Disks, "disk id")
	return h, err
}

func (s *State) encodeSnapshots(p *metapb.State) {
	for _, x := range s.snapshots.all() {
		snap := &metapb.DiskSnapshot{Disk: x.Disk[:], Name: x.Name, Epoch: uint32(x.Epoch), Size: x.Size,
			CreatedMs: toMs(x.Created), Labels: x.Labels, Cut: x.Cut[:], First: uint32(x.First), Ending: x.Ending}
		snap.Lost, snap.LostMs, snap.LastWrites = x.Loss.encode()
		snap.Gaps, snap.Lock, snap.Charged = x.Gaps.encode(), x.Lock.encode(), x.Charged
		snap.ArrivedMs, snap.Expires = toMs(x.Arrived), x.Expires.encode()
		if x.Family != s.disks.get(x.Disk).Family {
			snap.Family = uint32(x.Family)
		}
		p.Snapshots = append(p.Snapshots, snap)
	}
	p.Schedules = mapAll(s.Schedules(), (*Schedule).Command)
	p.Replications = mapAll(s.Replications(), (*Replication).encode)
	encodeBackups(s, p)
	for _, h := range s.holds {
		p.Holds = append(p.Holds, &metapb.Hold{Cut: h.Cut[:], Reads: h.Reads, Disks: encodeIDs(h.Disks)})
	}
}

func (s *State) decodeSnapshots(p *metapb.State) error {
	for _, x := range p.Snapshots {
		disk, err := idOf(x.Disk, "disk id")
		if err != nil {
			return err
		}
		cut, err := idOf(x.Cut, "cut id")
		if err != nil {
			return err
		}
		d := s.disks.get(disk)
		if d == nil {
			return fmt.Errorf("meta: snapshot %q belongs to no disk", x.Name)
		}
		family := cmp.Or(placement.Family(x.Family), d.Family)
		if s.families.get(family) == nil {
			return fmt.Errorf("meta: snapshot %q belongs to no family", x.Name)
		}
		loss, err := lossOf(x.Lost, x.LostMs, x.LastWrites, x.Gaps)
		if err != nil {
			return err
		}
		s.snapshots.set(snapshotKey{disk, x.Name}, &Snapshot{Loss: loss, Disk: disk, Name: x.Name, Family: family,
			Receipt:   Receipt{unixMs(x.ArrivedMs), deadlineOf(x.Expires)},
			BlockSize: d.BlockSize, Epoch: placement.Epoch(x.Epoch), Size: x.Size, Lock: deadlineOf(x.Lock), Charged: x.Charged,
			Created: unixMs(x.CreatedMs), Labels: x.Labels, Cut: cut, First: placement.Epoch(x.First), Ending: x.Ending})
	}
	for _, m := range p.Schedules {
		x, err := scheduleOf(m)
		if err != nil {
			return err
		}
		s.schedules.set(x.Name, x)
	}
	for _, m := range p.Replications {
		x, err := replicationOf(m)
		if err != nil {
			return err
		}
		s.replications.set(x.Disks[0], x)
	}
	for _, m := range p.Holds {
		h, err := holdOf(m)
		if err != nil {
			return err
		}
		s.setHold(h)
	}
	return decodeBackups(s, p)
}

// renameSnapshot changes the name of a snapshot. Clones and replications do not refer to a snapshot by name,
// so they are not affected. Disk copies and references do use the name, so a snapshot that they need cannot
// be renamed.
func (n *State) renameSnapshot(c *metapb.RenameSnapshot) error {
	d, old, err := n.namedSnapshot(c.Disk, c.Name)
	if err != nil {
		return err
	}
	switch copied := n.CopyOf(d.ID); {
	case copied != nil && copied.reads(c.Name), copied.converts(d.ID):
		return beingCopied(snapshotThing(d.Name, c.Name), copied)
	case old.Internal():
		return refuse(ErrInUse, snapshotThing(d.Name, c.Name), "petal needs it while the disk is being copied", "wait until the copy is complete")
	}
	if err := CheckSnapshotName(c.To); err != nil {
		return err
	}
	if err := n.CheckCut(d, c.To, ""); err != nil {
		return err
	}
	renamed := *old
	renamed.Name = c.To
	n.snapshots.remove(snapshotKey{d.ID, c.Name})
	n.snapshots.set(snapshotKey{d.ID, c.To}, &renamed)
	return nil
}

// UnusedSnapshotName returns name, with a number appended if one of the disks has such a snapshot.
func (s *State) UnusedSnapshotName(name string, disks ...ID) string {
	for i, try := 2, name; ; i++ {
		if !slices.ContainsFunc(disks, func(id ID) bool { return s.Snapshot(id, try) != nil }) {
			return try
		}
		try = fmt.Sprintf("%s-%d", name, i)
	}
}
