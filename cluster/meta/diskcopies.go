package meta

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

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
//	pass 2   the changes up to the next snapshot
//	...      until so few changes are left that hosts can wait while they are copied
type DiskCopy struct {
	Of       ID
	Snapshot string // an existing snapshot of Of; empty if each pass creates its own
	Replaces bool
	ReadOnly bool // the disk becomes read-only when it is complete

	Run   uint64 // incremented when a node takes over the copy or a conversion advances; only the latest run may continue
	Pass  uint32 // starts at 1
	At    uint64 // progress of the pass, as an offset in bytes
	Waits string // why the copy is waiting; empty if it is running

	Conversion *Conversion // nil if the snapshots of Of stay in their family; replaced, not modified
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
func (s *State) Copies() []*Disk { return mapAll(s.diskCopies.values(), s.DiskByID) }

// CopyOf returns the unfinished copy of a disk, or nil. A disk has at most one.
func (s *State) CopyOf(disk ID) *Disk {
	id, ok := s.diskCopies.find(disk)
	if !ok {
		return nil
	}
	return s.disks.get(id)
}

// replacement returns the unfinished copy that will replace the data of a disk, or nil.
func (s *State) replacement(disk ID) *Disk {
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
func (s *State) NeedlessSnapshots(now time.Time) (out []*Snapshot) {
	for _, x := range s.snapshots.internal.all() {
		if _, temporary := x.Owner(); x.ForCopy() && !temporary && !s.readByCopy(x) && now.Sub(x.Created).Abs() >= settledAfter {
			out = append(out, x)
		}
	}
	return out
}

// readByCopy reports whether a copy of the snapshot's disk still needs the snapshot, or the snapshot is a twin.
func (s *State) readByCopy(x *Snapshot) bool {
	d := s.CopyOf(x.Disk)
	return d != nil && d.reads(x.Name) || s.disks.get(x.Disk).Copy != nil
}

// TakenOver reports whether a node must stop writing to a copy, because another node has taken the copy over or the
// copy is complete. The receiver x is the state of the copy when the node began its work, and the argument is its
// current state.
func (x *DiskCopy) TakenOver(now *DiskCopy) bool { return x != nil && (now == nil || now.Run != x.Run) }

// FullHolder returns a node that holds data of d and has a brick at FullPercent in a class of d, or nil.
func (s *State) FullHolder(d *Disk) *Node {
	g := s.gmaps[s.families.get(d.Family).GMap]
	return s.holderAbove(g, g.Classes, FullPercent)
}

// FullBrickIn is like FullHolder, but considers only one of the classes of d. It returns a phrase such as "a brick of
// class hdd on n2 is nearly full", or "" if there is no such brick.
func (s *State) FullBrickIn(d *Disk, class placement.Class) string {
	v := s.holderAbove(s.gmaps[s.families.get(d.Family).GMap], placement.OneClass(class), FullPercent)
	if v == nil {
		return ""
	}
	return fmt.Sprintf("a brick%s on %s is nearly full", s.InClass(class), v.Name)
}

// holderAbove returns a node that holds data of a placement, and whose bricks in the given classes include one
// that has reached the threshold. It returns nil if there is none.
func (s *State) holderAbove(g *placement.GMap, classes placement.Classes, percent int) *Node {
	holders := mapAll(s.Holders(g.ID), s.Node)
	if g.Classes.Tiered() {
		holders = append(holders, NodesWith(s.DataNodes(), g.Classes.Shards)...)
	}
	for _, v := range holders {
		if v != nil && v.FullestIn(classes) >= percent {
			return v
		}
	}
	return nil
}

// copyDisk returns a new, empty disk as the destination of a copy.
func (n *State) copyDisk(c *metapb.CreateDisk) (*Disk, error) {
	from := n.Disk(c.FromDisk)
	if from == nil {
		return nil, NoDisk(c.FromDisk)
	}
	if err := from.checkWhole(); err != nil {
		return nil, err
	}
	if d := n.CopyOf(from.ID); d != nil {
		return nil, beingCopied(diskThing(from.Name), d)
	}
	size, scheme := from.Size, c.Scheme
	if c.FromSnapshot != "" {
		snap := n.Snapshot(from.ID, c.FromSnapshot)
		if snap == nil {
			return nil, noSnapshot(from.Name, c.FromSnapshot)
		}
		size = snap.Size
	}
	g := n.gmaps[n.families.get(from.Family).GMap]
	if scheme == "" {
		scheme = g.Scheme.String()
	}
	d, err := n.blankDisk(size, from.BlockSize, scheme, g.Classes, c)
	if err != nil {
		return nil, err
	}
	if c.Replaces {
		if err := n.CheckSwitch(from, d); err != nil {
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
	return refuse(ErrInUse, thing, fmt.Sprintf("it is being copied to disk %q", to.Name), "wait for the copy, or cancel it: `petal disk delete "+to.Name+"`")
}

// resizeReplacement gives the new size to the unfinished copy that will replace d, if there is one. It
// refuses to shrink, because the data beyond the new end would have to be erased from both disks.
func (n *State) resizeReplacement(d *Disk, size uint64) error {
	x := n.replacement(d.ID)
	switch {
	case x == nil || size == d.Size:
		return nil
	case size < d.Size:
		return beingCopied(diskThing(d.Name), x)
	}
	nd := *x
	nd.Size = max(x.Size, size)
	n.disks.set(nd.ID, &nd)
	return nil
}

// checkWhole refuses a disk that is an unfinished copy.
func (d *Disk) checkWhole() error {
	if d.Copy == nil {
		return nil
	}
	return refuse(ErrNotYet, diskThing(d.Name), "it is still being copied", "`petal disk show "+d.Name+"` shows the progress")
}

// copyInRun looks up the disk that is an unfinished copy, and returns a Disk that the caller may modify. It
// fails with ErrStale unless run is the current DiskCopy.Run.
func (n *State) copyInRun(disk []byte, run uint64) (*Disk, error) {
	id, err := idOf(disk, "disk id")
	if err != nil {
		return nil, err
	}
	d := n.disks.get(id)
	if d == nil || d.Copy == nil || d.Copy.Run != run {
		return nil, refuse(ErrStale, fmt.Sprintf("disk copy %x", id), "it has been completed or deleted, or another node has taken it over", "")
	}
	return new(*d), nil
}

// stepCopy records the start, the progress or the completion of a copy.
func (n *State) stepCopy(c *metapb.StepCopy) error {
	old, err := n.copyInRun(c.Disk, c.Run)
	if err != nil {
		return err
	}
	d, x := *old, *old.Copy
	d.Copy = &x
	switch {
	case c.Begin && n.disks.get(x.Of).ReadsHeld: // a new run would overwrite the last changes with an earlier pass
		return refuse(ErrNotYet, diskThing(n.disks.get(x.Of).Name), "it is being flattened or converted to another scheme, and that is about to finish", "")
	case c.Begin:
		x.Run++
		n.revoke(&d) // refuse the previous node's writes that are still in flight
	case c.Whole && !x.Replaces:
		n.endCopy(x.Of)
		n.inheritLoss(&d, n.Snapshot(x.Of, d.PassSnapshot(x.Pass)))
		d.Copy, d.ReadOnly = nil, x.ReadOnly
		n.revoke(&d)
		n.event("disk.copied", AboutDisk(&d), "finished copying to disk %s", d.Name)
	default:
		if c.Waits != "" && c.Waits != x.Waits {
			n.event("disk.copy-waiting", AboutDisk(&d), "the copy to disk %s is waiting: %s", d.Name, c.Waits)
		}
		x.Pass, x.At, x.Waits = max(1, c.Pass), min(c.At, d.Size), truncate(c.Waits)
		n.disks.set(d.ID, &d)
		if x.Pass > old.Copy.Pass || x.Waits != "" { // a waiting copy must not keep slowing hosts
			n.slowWrites(x.Of, slowedOf(c.SlowedUs))
		}
	}
	return nil
}

func (n *State) endCopy(of ID) {
	n.diskCopies.remove(of)
	n.slowWrites(of, 0)
}

// MaxSlowed limits the delay of each write to a disk that is written faster than it can be copied.
const MaxSlowed = 100 * time.Millisecond

func slowedOf(us uint64) time.Duration {
	return time.Duration(min(us, uint64(MaxSlowed.Microseconds()))) * time.Microsecond
}

func (n *State) slowWrites(disk ID, wait time.Duration) {
	old := n.disks.get(disk)
	if old.Slowed == wait {
		return
	}
	d := *old
	d.Slowed = wait
	n.disks.set(disk, &d)
	if old.Slowed == 0 {
		n.event("disk.slowed", AboutDisk(&d), "hosts write to disk %s faster than it can be copied: their writes are slowed until the copy is complete", d.Name)
	}
}

func (x *DiskCopy) encode() *metapb.DiskCopy {
	if x == nil {
		return nil
	}
	return &metapb.DiskCopy{Of: x.Of[:], Snapshot: x.Snapshot, Replaces: x.Replaces, ReadOnly: x.ReadOnly, Run: x.Run, Pass: x.Pass, At: x.At, Waits: x.Waits,
		Conversion: x.Conversion.encode()}
}

func (s *State) decodeCopy(d *Disk, p *metapb.DiskCopy) (err error) {
	if p == nil {
		return nil
	}
	x := &DiskCopy{Snapshot: p.Snapshot, Replaces: p.Replaces, ReadOnly: p.ReadOnly, Run: p.Run, Pass: p.Pass, At: p.At, Waits: p.Waits,
		Conversion: conversionOf(p.Conversion)}
	if x.Of, err = idOf(p.Of, "disk id"); err != nil {
		return err
	}
	d.Copy = x
	s.diskCopies.set(x.Of, d.ID)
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
func (s *State) TemporarySnapshots() (out []*Snapshot) {
	for _, x := range s.snapshots.internal.all() {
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

// CheckSwitch returns an error unless disk d can switch to the data of the second disk.
func (n *State) CheckSwitch(d, to *Disk) error {
	switch {
	case to.ID == d.ID:
		return refuse(ErrInvalid, diskThing(d.Name), "it cannot replace itself", "name a copy of the disk as the replacement")
	case d.Replica:
		return refuse(ErrInUse, diskThing(d.Name), "it is a replica, so petal cannot convert it",
			"in the cluster that sends it, start a new replica with `petal replicate set ... --as NEW-NAME` and --scheme or --class; "+
				fmt.Sprintf("or take over the replica: `petal replicate takeover %s`", d.Name))
	case to.Replica:
		return RefuseReplica(to)
	case to.Size < d.Size || to.Size > d.Size && !to.converts(d.ID) || to.BlockSize != d.BlockSize:
		why := fmt.Sprintf("it has %d bytes and a block size of %d, but %s has %d bytes and a block size of "+
			"%d", to.Size, to.BlockSize, diskThing(d.Name), d.Size, d.BlockSize)
		return refuse(ErrInvalid, diskThing(to.Name), why, "give the copy the same size as the disk")
	case len(n.Exports(to.ID)) > 0:
		return refuse(ErrInUse, diskThing(to.Name), "it is exported to hosts", "unmap it: `petal target unmap`")
	case len(n.Snapshots(to.ID)) > 0 && !to.converts(d.ID):
		return refuse(ErrInUse, diskThing(to.Name), "it has snapshots", "delete them: `petal snapshot delete`")
	case !d.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(d.Name), "it has lost data permanently, and a copy would hide that",
			fmt.Sprintf("restore the lost data, then run `petal disk set %s --clear-loss`", d.Name))
	case !to.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(to.Name), "it has lost data permanently, so "+diskThing(d.Name)+" is left unchanged",
			fmt.Sprintf("run `petal disk delete %s`, and start again", to.Name))
	}
	return n.checkKeepsRedundancy(d, to)
}

// switchDisk gives d the data of another disk, and deletes the other disk. The hold must include reads, because
// hosts must not read the old data of d after the switch.
func (n *State) switchDisk(d *Disk, other []byte, h Hold) error {
	to, err := n.diskWithID(other)
	if err != nil {
		return err
	}
	if !h.Reads {
		return refuse(ErrInvalid, diskThing(d.Name), "it cannot switch to its copy, because its reads are not paused", "")
	}
	if err := n.CheckSwitch(d, to); err != nil {
		return err
	}
	if to.converts(d.ID) {
		if err := n.finishConversion(to); err != nil {
			return err
		}
	}
	n.dropSnapshots(d.asSnapshot())
	d.Family, d.Epoch, d.FirstEpoch, d.VVer = to.Family, to.Epoch, to.FirstEpoch, max(d.VVer, to.VVer)+1
	n.forgetDisk(to)
	d.Slowed, d.Gaps = 0, to.Gaps // the gaps of d can be dropped, because the copy marks their blocks with lost seals
	n.disks.set(d.ID, d)
	g, home := n.gmaps[n.families.get(d.Family).GMap], ""
	if g.Home != 0 {
		home = " with the home " + n.NameOf(g.Home)
	}
	n.event("disk.converted", AboutDisk(d), "converted disk %s to the scheme %s%s%s", d.Name, g.Scheme, n.OnClasses(g.Classes), home)
	return nil
}

// asSnapshot wraps the disk's current epoch in a Snapshot, so that dropSnapshots can drop it.
func (d *Disk) asSnapshot() *Snapshot { return &Snapshot{Disk: d.ID, Family: d.Family, Epoch: d.Epoch} }

// forgetDisk removes a disk from the state, but leaves its epochs to the caller.
func (n *State) forgetDisk(d *Disk) {
	if d.Copy != nil {
		n.endCopy(d.Copy.Of)
	}
	n.removeAutoLock(d, "the disk was deleted")
	if d.Trash != nil {
		n.trash.entries.remove(d.Trash.Number)
	}
	n.detachDisk(d)
	n.disks.remove(d.ID)
	n.reservations.remove(d.ID)
	n.guards.remove(d.ID)
}

// detachDisk removes the name of a disk that is deleted or goes into the trash, and ends all work that uses the disk.
func (n *State) detachDisk(d *Disk) {
	n.diskNames.remove(d.Name)
	n.unschedule(d.ID)
	n.unreplicate(d.ID)
	n.unplanBackups(d.ID)
	for i, h := range n.holds {
		if slices.Contains(h.Disks, d.ID) {
			n.holds = slices.Clone(n.holds)
			n.holds[i].Disks = slices.DeleteFunc(slices.Clone(h.Disks), func(id ID) bool { return id == d.ID })
		}
	}
}

// BeingCopied reports whether a snapshot cannot be deleted, because an unfinished copy reads it or contains it.
func (s *State) BeingCopied(snap *Snapshot) bool {
	x := s.CopyOf(snap.Disk)
	return s.disks.get(snap.Disk).Copy != nil || x != nil && x.reads(snap.Name) && (!x.converts(snap.Disk) || snap.Internal())
}
