package disks

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// DiskCopy marks a disk as an unfinished copy of another disk, Of. Nothing else may use the copy until it is
// complete. The first node that is up copies the data.
//
// If Replaces is false, a single pass copies one snapshot. If Replaces is true, the original disk switches to the
// copied data at the end. Hosts keep writing to the original disk until then, so there are several passes, each of
// which reads a new snapshot:
//
//	pass 1   all data of the first snapshot
//	         the links read that data back (verification.go)
//	pass 2   the changes up to the next snapshot
//	...      until so few changes are left that hosts can wait while they are copied
type DiskCopy struct {
	Of       uuid.ID
	Snapshot string // an existing snapshot of Of; empty if each pass creates its own
	Replaces bool
	ReadOnly bool // the disk becomes read-only when it is complete

	Run   uint64 // incremented when a node takes over the copy or a conversion advances; only the latest run may continue
	Pass  uint32 // starts at 1
	At    uint64 // progress of the pass, as an offset in bytes
	Waits string // why the copy is waiting; empty if it is running

	Conversion *Conversion         // nil if the snapshots of Of stay in their family; replaced, not modified
	Verified   placement.Positions // the links that have read the copy back
}

// copyLabel is the prefix of the labels of snapshots that a copy creates.
const copyLabel = "petal-copy="

// CopyLabel returns the label of the snapshots that are created for the copy d. These snapshots are deleted
// when the copy no longer needs them.
func (d *Disk) CopyLabel() string { return fmt.Sprintf("%s%x", copyLabel, d.ID) }

// ForCopy reports whether the snapshot was created for a copy or an export, and so is deleted automatically.
func (x *Snapshot) ForCopy() bool {
	return slices.ContainsFunc(x.Labels, func(l string) bool { return strings.HasPrefix(l, copyLabel) })
}

// PassSnapshot returns the name of the snapshot that a pass of the copy d reads.
func (d *Disk) PassSnapshot(pass uint32) string {
	if d.Copy.Snapshot != "" {
		return d.Copy.Snapshot
	}
	return fmt.Sprintf("copy-%x-%d", d.ID[:4], pass)
}

// reads reports whether the current pass of the copy d needs a snapshot, either to read from it or to find
// what has changed since it was taken.
func (d *Disk) reads(snapshot string) bool {
	if at := d.Copy.Conversion; at != nil && (snapshot == at.Base || snapshot == at.Next) {
		return true
	}
	return snapshot == d.PassSnapshot(d.Copy.Pass) || d.Copy.Pass > 1 && snapshot == d.PassSnapshot(d.Copy.Pass-1)
}

// Copies returns the disks that are unfinished copies.
func (s *Catalog) Copies() []*Disk { return conv.Map(s.diskCopies.Values(), s.DiskByID) }

// CopyOf returns the unfinished copy of a disk, or nil. A disk has at most one.
func (s *Catalog) CopyOf(disk uuid.ID) *Disk {
	id, ok := s.diskCopies.Find(disk)
	if !ok {
		return nil
	}
	return s.disks.Get(id)
}

// replacement returns the unfinished copy that will replace the data of a disk, or nil.
func (s *Catalog) replacement(disk uuid.ID) *Disk {
	if d := s.CopyOf(disk); d != nil && d.Copy.Replaces {
		return d
	}
	return nil
}

// settledAfter is the minimum age at which a copy's snapshot is deleted. The delay matters for the last
// snapshot: after the disk has switched to its copy, nodes still query that snapshot for the outcome of
// unanswered writes.
const settledAfter = 10 * time.Second

// NeedlessSnapshots returns the snapshots that were created for a copy and are no longer needed, because the
// copy has completed, was canceled or has reached a later pass. It omits temporary snapshots, which their
// owners delete. A snapshot dated in the future is treated as old, because a wrong clock must have dated it.
func (s *Catalog) NeedlessSnapshots(now time.Time) (out []*Snapshot) {
	for _, x := range s.snapshots.internal.All() {
		if _, temporary := x.Owner(); x.ForCopy() && !temporary && !s.readByCopy(x) && now.Sub(x.Created).Abs() >= settledAfter {
			out = append(out, x)
		}
	}
	return out
}

// readByCopy reports whether a copy of the snapshot's disk still needs the snapshot, or the snapshot is a twin.
func (s *Catalog) readByCopy(x *Snapshot) bool {
	d := s.CopyOf(x.Disk)
	return d != nil && d.reads(x.Name) || s.disks.Get(x.Disk).Copy != nil
}

// TakenOver reports whether a node must stop writing to a copy, because another node has taken the copy over or the
// copy is complete. The receiver x is the state of the copy when the node began its work, and the argument is its
// current state.
func (x *DiskCopy) TakenOver(now *DiskCopy) bool { return x != nil && (now == nil || now.Run != x.Run) }

// FullHolder returns a node that holds data of d and has a brick at FullPercent in a class of d, or nil.
func (s *Catalog) FullHolder(d *Disk) *layout.Node {
	g := s.GMap(s.families.Get(d.Family).GMap)
	return s.HolderAbove(g, g.Classes, layout.FullPercent)
}

// FullBrickIn is like FullHolder, but considers only one of the classes of d. It returns a phrase such as "a brick of
// class hdd on n2 is nearly full", or "" if there is no such brick.
func (s *Catalog) FullBrickIn(d *Disk, class placement.Class) string {
	v := s.HolderAbove(s.GMap(s.families.Get(d.Family).GMap), placement.OneClass(class), layout.FullPercent)
	if v == nil {
		return ""
	}
	return fmt.Sprintf("a brick%s on %s is nearly full", s.InClass(class), v.Name)
}

// copyDisk returns a new, empty disk as the destination of a copy.
func (n Edit) copyDisk(c *metapb.CreateDisk, exported bool) (*Disk, error) {
	from := n.Disk(c.FromDisk)
	if from == nil {
		return nil, NoDisk(c.FromDisk)
	}
	if err := from.CheckWhole(); err != nil {
		return nil, err
	}
	if d := n.CopyOf(from.ID); d != nil {
		return nil, beingCopied(DiskThing(from.Name), d)
	}
	size, scheme := from.Size, c.Scheme
	if c.FromSnapshot != "" {
		snap := n.Snapshot(from.ID, c.FromSnapshot)
		if snap == nil {
			return nil, noSnapshot(from.Name, c.FromSnapshot)
		}
		size = snap.Size
	}
	g := n.GMap(n.families.Get(from.Family).GMap)
	if scheme == "" {
		scheme = g.Scheme.String()
	}
	d, err := n.blankDisk(size, from.BlockSize, scheme, g.Classes, c)
	if err != nil {
		return nil, err
	}
	if c.Replaces {
		if err := n.CheckSwitchable(from, d, exported); err != nil {
			return nil, err
		}
	}
	d.Copy = &DiskCopy{Of: from.ID, Snapshot: c.FromSnapshot, Replaces: c.Replaces, ReadOnly: c.ReadOnly, Pass: 1}
	if c.WithSnapshots && c.Replaces && c.FromSnapshot == "" {
		n.beginConversion(d)
	}
	return d, nil
}

// beingCopied returns the error for a change that would break a running copy.
func beingCopied(thing string, to *Disk) error {
	return change.Refuse(change.ErrInUse, thing, fmt.Sprintf("it is being copied to disk %q", to.Name),
		"wait for the copy, or cancel it: `petal disk delete "+to.Name+"`")
}

// resizeReplacement gives the new size to the unfinished copy that will replace d, if there is one. It
// refuses to shrink, because the data beyond the new end would have to be erased from both disks.
func (n Edit) resizeReplacement(d *Disk, size uint64) error {
	x := n.replacement(d.ID)
	switch {
	case x == nil || size == d.Size:
		return nil
	case size < d.Size:
		return beingCopied(DiskThing(d.Name), x)
	}
	nd := *x
	nd.Size = max(x.Size, size)
	n.disks.Set(nd.ID, &nd)
	return nil
}

// CheckWhole refuses a disk that is an unfinished copy.
func (d *Disk) CheckWhole() error {
	if d.Copy == nil {
		return nil
	}
	return change.Refuse(change.ErrNotYet, DiskThing(d.Name), "it is still being copied", "`petal disk show "+d.Name+"` shows the progress")
}

// copyInRun looks up the disk that is an unfinished copy, and returns a Disk that the caller may modify. It
// fails with ErrStale unless run is the current DiskCopy.Run.
func (s *Catalog) copyInRun(disk []byte, run uint64) (*Disk, error) {
	id, err := uuid.Decode(disk, "disk id")
	if err != nil {
		return nil, err
	}
	d := s.disks.Get(id)
	if d == nil || d.Copy == nil || d.Copy.Run != run {
		return nil, change.Refuse(change.ErrStale, fmt.Sprintf("disk copy %x", id), "it has been completed or deleted, or another node has taken it over", "")
	}
	return new(*d), nil
}

// stepCopy records the start, the progress or the completion of a copy.
func (n Edit) stepCopy(c *metapb.StepCopy) error {
	old, err := n.copyInRun(c.Disk, c.Run)
	if err != nil {
		return err
	}
	d, x := *old, *old.Copy
	d.Copy = &x
	switch {
	case c.Begin && n.disks.Get(x.Of).ReadsHeld: // a new run would overwrite the last changes with an earlier pass
		return change.Refuse(change.ErrNotYet, DiskThing(n.disks.Get(x.Of).Name),
			"it is being flattened or converted to another scheme, and that is about to finish", "")
	case c.Begin:
		x.Run++
		n.revoke(&d) // refuse the previous node's writes that are still in flight
	case c.Whole && !x.Replaces:
		n.endCopy(x.Of)
		n.inheritLoss(&d, n.Snapshot(x.Of, d.PassSnapshot(x.Pass)))
		d.Copy, d.ReadOnly = nil, x.ReadOnly
		n.revoke(&d)
		n.Log("disk.copied", AboutDisk(&d), "finished copying to disk %s", d.Name)
	default:
		if c.Waits != "" && c.Waits != x.Waits {
			n.Log("disk.copy-waiting", AboutDisk(&d), "the copy to disk %s is waiting: %s", d.Name, c.Waits)
		}
		x.Pass, x.At, x.Waits = max(1, c.Pass), min(c.At, d.Size), change.Truncate(c.Waits)
		n.disks.Set(d.ID, &d)
		if x.Pass > old.Copy.Pass || x.Waits != "" || len(n.Unverified(&d)) > 0 { // a waiting copy must not keep slowing hosts
			n.slowWrites(x.Of, slowedOf(c.SlowedUs))
		}
	}
	return nil
}

func (n Edit) endCopy(of uuid.ID) {
	n.diskCopies.Remove(of)
	n.slowWrites(of, 0)
}

// MaxSlowed limits the delay of each write to a disk that is written faster than it can be copied.
const MaxSlowed = 100 * time.Millisecond

func slowedOf(us uint64) time.Duration {
	return time.Duration(min(us, uint64(MaxSlowed.Microseconds()))) * time.Microsecond
}

func (n Edit) slowWrites(disk uuid.ID, wait time.Duration) {
	old := n.disks.Get(disk)
	if old.Slowed == wait {
		return
	}
	d := *old
	d.Slowed = wait
	n.disks.Set(disk, &d)
	if old.Slowed == 0 {
		n.Log("disk.slowed", AboutDisk(&d), "hosts write to disk %s faster than it can be copied: their writes are slowed until the copy is complete", d.Name)
	}
}

func (x *DiskCopy) encode() *metapb.DiskCopy {
	if x == nil {
		return nil
	}
	p := &metapb.DiskCopy{Of: x.Of[:], Snapshot: x.Snapshot, Replaces: x.Replaces, ReadOnly: x.ReadOnly, Run: x.Run, Pass: x.Pass, At: x.At, Waits: x.Waits,
		Conversion: x.Conversion.encode()}
	if x.Verified != (placement.Positions{}) {
		p.Verified = x.Verified[:]
	}
	return p
}

func (n Edit) decodeCopy(d *Disk, p *metapb.DiskCopy) (err error) {
	if p == nil {
		return nil
	}
	x := &DiskCopy{Snapshot: p.Snapshot, Replaces: p.Replaces, ReadOnly: p.ReadOnly, Run: p.Run, Pass: p.Pass, At: p.At, Waits: p.Waits,
		Conversion: conversionOf(p.Conversion)}
	copy(x.Verified[:], p.Verified)
	if x.Of, err = uuid.Decode(p.Of, "disk id"); err != nil {
		return err
	}
	d.Copy = x
	n.diskCopies.Set(x.Of, d.ID)
	return nil
}

// A temporary snapshot belongs to a request that one node is working on, such as an export. Its label is
// temporaryLabel followed by the number of that node. Because the label begins with copyLabel, the snapshot
// is internal and causes no events.
const temporaryLabel = copyLabel + "server-"

// TemporaryLabel returns the label of a node's temporary snapshots.
func TemporaryLabel(owner placement.NodeID) string {
	return fmt.Sprintf("%s%d", temporaryLabel, owner)
}

// Owner returns the node that a temporary snapshot belongs to. For all other snapshots, temporary is false.
func (x *Snapshot) Owner() (owner placement.NodeID, temporary bool) {
	for _, l := range x.Labels {
		if text, ok := strings.CutPrefix(l, temporaryLabel); ok {
			n, err := strconv.ParseUint(text, 10, 32)
			return placement.NodeID(n), err == nil
		}
	}
	return 0, false
}

// TemporarySnapshots returns the temporary snapshots, except those that a copy of a disk is reading.
func (s *Catalog) TemporarySnapshots() (out []*Snapshot) {
	for _, x := range s.snapshots.internal.All() {
		if _, temporary := x.Owner(); temporary && !s.readByCopy(x) {
			out = append(out, x)
		}
	}
	return out
}

// The copy of a disk is in another family. The disk switches to the copy's data with one hold and two cuts:
//
//	Hold with Reads   all reads and writes of hosts wait
//	barriers          no member answers new reads, and all earlier writes are committed
//	Cut with HoldOn   takes the last snapshot of the old family; the final changes are copied from it
//	barriers          as before
//	Cut with Become   the disk takes over the family and the epoch of the copy
//
// The old family remains for clones, and for the snapshots that are not converted. See "Disk copies" in
// docs/internals/protocol.md.

// CheckSwitchable returns an error unless disk d can switch to the data of the second disk. exported reports that a
// target has the second disk.
func (s *Catalog) CheckSwitchable(d, to *Disk, exported bool) error {
	switch {
	case to.ID == d.ID:
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "it cannot replace itself", "name a copy of the disk as the replacement")
	case s.CopyOf(to.ID) != nil: // the switch deletes the second disk, and a copy must never outlive its source
		return beingCopied(DiskThing(to.Name), s.CopyOf(to.ID))
	case d.Replica:
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it is a replica, so petal cannot convert it",
			"in the cluster that sends it, start a new replica with `petal replicate set ... --as NEW-NAME` and --scheme or --class; "+
				fmt.Sprintf("or take over the replica: `petal replicate takeover %s`", d.Name))
	case to.Replica:
		return RefuseReplica(to)
	case to.Size < d.Size || to.Size > d.Size && !to.converts(d.ID) || to.BlockSize != d.BlockSize:
		why := fmt.Sprintf("it has %d bytes and a block size of %d, but %s has %d bytes and a block size of "+
			"%d", to.Size, to.BlockSize, DiskThing(d.Name), d.Size, d.BlockSize)
		return change.Refuse(change.ErrInvalid, DiskThing(to.Name), why, "give the copy the same size as the disk")
	case exported:
		return change.Refuse(change.ErrInUse, DiskThing(to.Name), "it is exported to hosts", "unmap it: `petal target unmap`")
	case len(s.Snapshots(to.ID)) > 0 && !to.converts(d.ID):
		return change.Refuse(change.ErrInUse, DiskThing(to.Name), "it has snapshots", "delete them: `petal snapshot delete`")
	case !d.LostSince.IsZero():
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "it has lost data permanently, and a copy would hide that",
			fmt.Sprintf("restore the lost data, then run `petal disk set %s --clear-loss`", d.Name))
	case !to.LostSince.IsZero():
		return change.Refuse(change.ErrInvalid, DiskThing(to.Name), "it has lost data permanently, so "+DiskThing(d.Name)+" is left unchanged",
			fmt.Sprintf("run `petal disk delete %s`, and start again", to.Name))
	}
	if err := s.CheckConvertible(d); err != nil && s.Supports(change.LastingRepairs) {
		return err
	}
	return s.checkKeepsRedundancy(d, to)
}

// BeginSwitch drops the data of d, which must be a modifiable copy, and gives d that of the second disk. The caller
// must have checked that, and must forget the second disk before it calls FinishSwitch. BeginSwitch fails with
// ErrStale if a link has yet to read back the second disk.
func (n Edit) BeginSwitch(d, to *Disk) error {
	if to.Copy != nil && len(n.Unverified(to)) > 0 {
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "its new data has not been read back", "")
	}
	if to.converts(d.ID) {
		if err := n.finishConversion(to); err != nil {
			return err
		}
	}
	n.dropSnapshots(d.asSnapshot())
	d.Family, d.Epoch, d.FirstEpoch, d.VVer = to.Family, to.Epoch, to.FirstEpoch, max(d.VVer, to.VVer)+1
	return nil
}

// FinishSwitch stores d with its new data, and logs the event.
func (n Edit) FinishSwitch(d, to *Disk) {
	d.Slowed, d.Gaps = 0, to.Gaps // the gaps of d can be dropped, because the copy marks their blocks with lost seals
	n.disks.Set(d.ID, d)
	g, home := n.GMap(n.families.Get(d.Family).GMap), ""
	if g.Home != 0 {
		home = " with the home " + n.NameOf(g.Home)
	}
	n.Log("disk.converted", AboutDisk(d), "converted disk %s to the scheme %s%s%s", d.Name, g.Scheme, n.OnClasses(g.Classes), home)
}

// asSnapshot wraps the disk's current epoch in a Snapshot, so that dropSnapshots can drop it.
func (d *Disk) asSnapshot() *Snapshot { return &Snapshot{Disk: d.ID, Family: d.Family, Epoch: d.Epoch} }

// BeingCopied reports whether a snapshot cannot be deleted, because an unfinished copy reads it or contains it.
func (s *Catalog) BeingCopied(snap *Snapshot) bool {
	x := s.CopyOf(snap.Disk)
	return s.disks.Get(snap.Disk).Copy != nil || x != nil && x.reads(snap.Name) && (!x.converts(snap.Disk) || snap.Internal())
}
