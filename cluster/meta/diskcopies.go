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

// DiskCopy says of a disk that it is being made of another one. Until it is whole nobody else uses
// it. The first server that is up does the work, in passes, of which each has a snapshot:
//
//	pass 1   all that the snapshot holds
//	pass 2   what has changed up to the next snapshot
//	...      until that is so little that hosts can wait for the rest: then the other disk goes on
//	         with these data (Replaces)
//
// Without Replaces there is one pass.
type DiskCopy struct {
	Of       ID
	Snapshot string // of that disk, made before; empty: each pass has its own
	Replaces bool
	ReadOnly bool // the disk will be

	Run   uint64 // counts the servers that have begun to work on it: only the last one goes on
	Pass  uint32 // from 1
	At    uint64 // bytes of the disk that the pass is through with
	Waits string // why it does not go on; empty: it does
}

// copyLabel begins the label of the snapshots that a copy makes for itself.
const copyLabel = "petal-copy="

// CopyLabel labels the snapshots that are made for a copy. They go when it needs them no more.
func (d *Disk) CopyLabel() string { return fmt.Sprintf("%s%x", copyLabel, d.ID) }

// ForCopy reports whether the snapshot was made for a copy or an export. The cluster deletes it by itself.
func (x *Snapshot) ForCopy() bool {
	return slices.ContainsFunc(x.Labels, func(l string) bool { return strings.HasPrefix(l, copyLabel) })
}

// PassSnapshot names the snapshot of a pass by which the disk is made.
func (d *Disk) PassSnapshot(pass uint32) string {
	if d.Copy.Snapshot != "" {
		return d.Copy.Snapshot
	}
	return fmt.Sprintf("copy-%x-%d", d.ID[:4], pass)
}

// reads reports whether the disk is being made of that snapshot, or of what has changed since.
func (d *Disk) reads(snapshot string) bool {
	return snapshot == d.PassSnapshot(d.Copy.Pass) || d.Copy.Pass > 1 && snapshot == d.PassSnapshot(d.Copy.Pass-1)
}

// Copies returns the disks that are being made of others.
func (s *State) Copies() (out []*Disk) {
	for _, id := range s.diskCopies.all() {
		out = append(out, s.disks.get(id))
	}
	return out
}

// CopyOf returns the disk that is being made of another one, or nil. There is at most one.
func (s *State) CopyOf(disk ID) *Disk {
	id, ok := s.diskCopies.find(disk)
	if !ok {
		return nil
	}
	return s.disks.get(id)
}

// replacement returns the disk with whose data another one is to go on, or nil.
func (s *State) replacement(disk ID) *Disk {
	if d := s.CopyOf(disk); d != nil && d.Copy.Replaces {
		return d
	}
	return nil
}

// settledAfter is how long the last snapshot of a copy stays: where the disk has gone on with
// other data, nodes ask there about writes that had no answer.
const settledAfter = 10 * time.Second

// NeedlessSnapshots returns those that were made for copies which are whole, or given up, or have
// come to a later pass. It leaves out temporary snapshots, which their owners delete. A snapshot that
// seems to be from the future counts as old, because a clock was wrong.
func (s *State) NeedlessSnapshots(now time.Time) (out []*Snapshot) {
	for _, x := range s.snapshots.all() {
		if _, temporary := x.Owner(); x.ForCopy() && !temporary && !s.readByCopy(x) && now.Sub(x.Created).Abs() >= settledAfter {
			out = append(out, x)
		}
	}
	return out
}

// readByCopy reports whether a copy of the snapshot's disk still needs the snapshot.
func (s *State) readByCopy(x *Snapshot) bool {
	d := s.CopyOf(x.Disk)
	return d != nil && d.reads(x.Name)
}

// TakenOver reports whether whoever has written to the disk must not go on: another server does, or
// it is whole.
func (x *DiskCopy) TakenOver(now *DiskCopy) bool { return x != nil && (now == nil || now.Run != x.Run) }

// FullHolder returns a server of a disk that takes no copies any more since it is nearly full, or nil.
func (s *State) FullHolder(d *Disk) *Node {
	for _, id := range s.Holders(s.families.get(d.Family).GMap) {
		if v := s.nodes[id]; v != nil && v.Fullest() >= FullPercent {
			return v
		}
	}
	return nil
}

// copyDisk makes a disk that is to have the data of another one, and has none yet.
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
	if scheme == "" {
		scheme = n.gmaps[n.families.get(from.Family).GMap].Scheme.String()
	}
	d, err := n.blankDisk(size, from.BlockSize, scheme, c.Links)
	if err != nil {
		return nil, err
	}
	if c.Replaces {
		if err := n.CheckSwitch(from, d); err != nil {
			return nil, err
		}
	}
	d.Copy = &DiskCopy{Of: from.ID, Snapshot: c.FromSnapshot, Replaces: c.Replaces, ReadOnly: c.ReadOnly, Pass: 1}
	return d, nil
}

// beingCopied refuses what the copying to a disk would not survive.
func beingCopied(thing string, to *Disk) error {
	return refuse(ErrInUse, thing, fmt.Sprintf("it is being copied to disk %q", to.Name), "wait for that, or give it up: `petal disk delete "+to.Name+"`")
}

// resizeReplacement gives the disk with whose data another one is to go on the size that this one
// gets. It does not shrink: what lies beyond the end would have to go from both.
func (n *State) resizeReplacement(d *Disk, size uint64) error {
	x := n.replacement(d.ID)
	switch {
	case x == nil || size == d.Size:
		return nil
	case size < d.Size:
		return beingCopied(diskThing(d.Name), x)
	}
	nd := *x
	nd.Size = size
	n.disks.set(nd.ID, &nd)
	return nil
}

// checkWhole refuses a disk that is still being made of another one.
func (d *Disk) checkWhole() error {
	if d.Copy == nil {
		return nil
	}
	return refuse(ErrNotYet, diskThing(d.Name), "it is still being copied", "`petal disk show "+d.Name+"` tells how far it is")
}

// stepCopy takes a disk on that is being made of another one.
func (n *State) stepCopy(c *metapb.StepCopy) error {
	id, err := idOf(c.Disk, "disk id")
	if err != nil {
		return err
	}
	old := n.disks.get(id)
	if old == nil || old.Copy == nil || old.Copy.Run != c.Run {
		return refuse(ErrStale, fmt.Sprintf("the copy that is disk %x", id), "it is over, or another node has taken it on", "")
	}
	d, x := *old, *old.Copy
	d.Copy = &x
	switch {
	case c.Begin && n.disks.get(x.Of).ReadsHeld: // it would write an earlier pass over the last changes
		return refuse(ErrNotYet, diskThing(n.disks.get(x.Of).Name), "it is about to go on as its copy", "")
	case c.Begin:
		x.Run++
		n.revoke(&d) // what another server had sent before is refused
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
		n.disks.set(id, &d)
		if x.Pass > old.Copy.Pass || x.Waits != "" { // while nothing is copied, nobody has to wait for it
			n.slowWrites(x.Of, slowedOf(c.SlowedUs))
		}
	}
	return nil
}

// endCopy forgets that a disk is being copied.
func (n *State) endCopy(of ID) {
	n.diskCopies.remove(of)
	n.slowWrites(of, 0)
}

// MaxSlowed bounds how long a write to a disk waits that is written faster than it is copied.
const MaxSlowed = 100 * time.Millisecond

func slowedOf(us uint64) time.Duration {
	return time.Duration(min(us, uint64(MaxSlowed.Microseconds()))) * time.Microsecond
}

// slowWrites has each write to a disk wait from now on.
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
	return &metapb.DiskCopy{Of: x.Of[:], Snapshot: x.Snapshot, Replaces: x.Replaces, ReadOnly: x.ReadOnly, Run: x.Run, Pass: x.Pass, At: x.At, Waits: x.Waits}
}

func (s *State) decodeCopy(d *Disk, p *metapb.DiskCopy) (err error) {
	if p == nil {
		return nil
	}
	x := &DiskCopy{Snapshot: p.Snapshot, Replaces: p.Replaces, ReadOnly: p.ReadOnly, Run: p.Run, Pass: p.Pass, At: p.At, Waits: p.Waits}
	if x.Of, err = idOf(p.Of, "disk id"); err != nil {
		return err
	}
	d.Copy = x
	s.diskCopies.set(x.Of, d.ID)
	return nil
}

// A temporary snapshot belongs to a request that one server is working on, such as an export. Its label names that
// server. The label is a copy label, so apply treats the snapshot as internal and records no events for it.
const temporaryLabel = copyLabel + "server-"

// TemporaryLabel returns the label of the temporary snapshots that belong to a server.
func TemporaryLabel(owner placement.NodeID) string {
	return fmt.Sprintf("%s%d", temporaryLabel, owner)
}

// Owner returns the server that a temporary snapshot belongs to. For all other snapshots, temporary is false.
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
	for _, x := range s.snapshots.all() {
		if _, temporary := x.Owner(); temporary && !s.readByCopy(x) {
			out = append(out, x)
		}
	}
	return out
}
