package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/cluster/snapshot"
	"petal/cluster/volume"
	"petal/placement"
)

// DiskSpec describes a disk to create.
type DiskSpec struct {
	ID        meta.ID // zero selects a new one
	Name      string
	Size      uint64 // bytes
	BlockSize int    // 512 or 4096
	WriteBack bool
	ReadOnly  bool
	Target    string   // target that exports the disk, created if missing; empty for none
	LUN       *uint16  // nil selects the lowest free number; see Targets.lunRule
	ACL       []string // as for SetACL; if set, Target must be new and is deleted with the disk
	Labels    []string // "key=value"
	Scheme    string   // stripe, mirror, mirror3 or parity:K+M; empty selects mirror if there are enough nodes

	Home placement.NodeID // the node that heads all links of the disk; 0 spreads the disk; ignored for a clone

	// Classes is ignored for a clone. If it is nil, a copy has the classes of its source, and a blank disk has State.DefaultClass.
	Classes *placement.Classes

	TargetExists bool // Target is not created if it is missing

	// FromDisk and FromSnapshot name the snapshot to clone, which then determines Size, BlockSize and Scheme.
	FromDisk, FromSnapshot string

	// Guard, if not nil, holds the access rules that the disk inherits, and is used in place of ACL. Its
	// effect depends on Target:
	//   - A new target receives the rules.
	//   - An existing target must already have the guard's accounts and subnets. The guard's initiators
	//     become the mask of the LUN.
	//   - Without a target, the rules are stored with the disk.
	Guard *grant.Rules

	Replica bool   // the disk is the replica of a disk in another cluster, and changes only through NextOfReplica
	Sender  string // see disks.Disk.Sender

	// Copy creates an independent copy instead of a clone. FromSnapshot may then be empty, and Scheme
	// applies. The data is copied in the background; see disks.DiskCopy.
	//
	// If Replaces is also set, the disk FromDisk switches to the copied data when the copy is complete, and
	// the new disk disappears. The snapshots of FromDisk switch too, provided that all nodes support
	// change.Conversions.
	Copy, Replaces bool
}

// CreateDisk creates a disk. On return the disk is durable and exported.
func (n *Node) CreateDisk(ctx context.Context, spec DiskSpec) (*disks.Disk, error) {
	if s := n.State(); spec.Copy && s.Disk(spec.FromDisk) != nil { // the copy checks again before it loses a block or replaces the disk
		from := s.Disk(spec.FromDisk)
		err := s.CheckCopyable(from, s.Snapshot(from.ID, spec.FromSnapshot))
		if spec.Replaces {
			err = cmp.Or(err, s.CheckConvertible(from))
		}
		if err != nil {
			return nil, err
		}
	}
	id := cmp.Or(spec.ID, n.env.newID())
	cmd := &metapb.CreateDisk{Id: id[:], Name: spec.Name, Size: spec.Size, BlockSize: uint32(spec.BlockSize), WriteBack: spec.WriteBack,
		ReadOnly: spec.ReadOnly, CreatedUnix: n.env.Wall().Unix(), Target: spec.Target, AutoLun: spec.LUN == nil,
		Scheme: spec.Scheme, Links: n.State().NewLinks(), Home: uint32(spec.Home), Sender: spec.Sender,
		TargetExists: spec.TargetExists,
		FromDisk:     spec.FromDisk, FromSnapshot: spec.FromSnapshot, Acl: spec.ACL, Replica: spec.Replica, Copy: spec.Copy, Replaces: spec.Replaces}
	cmd.Labels = spec.Labels
	if n.State().Supports(change.Pools) {
		cmd.PerBrick = layout.LinksPerBrick
	}
	cmd.WithSnapshots = spec.Replaces && n.State().Supports(change.Conversions)
	if c := spec.Classes; c != nil && (*c != placement.Classes{} || n.State().Supports(change.DriveClasses)) {
		cmd.Classes = layout.EncodeClasses(*c)
	}
	if spec.LUN != nil {
		cmd.Lun = uint32(*spec.LUN)
	}
	if spec.Guard != nil {
		if err := n.Targets.inherit(cmd, spec.Guard); err != nil {
			return nil, err
		}
	}
	cmd.LunRule = n.Targets.lunRule(ctx, spec.Target)
	s, err := n.Propose(ctx, meta.Command(cmd))
	if err != nil {
		return nil, err
	}
	return s.DiskByID(id), nil
}

// NewID returns a random ID.
func (n *Node) NewID() meta.ID { return n.env.newID() }

// DiskChange lists changes to a disk. Nil or empty fields are left unchanged.
type DiskChange struct {
	Name      string
	Size      *uint64
	Shrink    bool // allows a smaller size, which discards the data beyond it
	WriteBack *bool
	ReadOnly  *bool
	ClearLoss bool // clears the record that the disk has lost data
	IfNoGaps  bool // refuses the change if the disk has lost ranges, which ClearLoss would uncover; ignored during an upgrade
	Limits    *LimitsChange
	ByMap     *bool   // allows offloaded copies to be stored as references (see disks.Reference)
	Sender    *string // see disks.Disk.Sender

	Labels       []string // "key=value"; replace the labels with the same keys
	RemoveLabels []string // keys

	IfReceived string // a condition for the change; see disks.Catalog.CheckReceived
}

// LimitsChange lists changes to the limits of a disk. Nil fields are left unchanged.
type LimitsChange = metapb.Limits

// UpdateDisk changes a disk. It discards the data beyond the end of the disk after shrinking it. It also discards that
// range before growing a disk, in case a crash interrupted an earlier shrink. Old data therefore never reappears. If
// another node changes the size meanwhile, the error is change.ErrStale. After a change to write-through, UpdateDisk
// returns nil only when the cached writes are durable.
func (n *Node) UpdateDisk(ctx context.Context, name string, c DiskChange) (*disks.Disk, error) {
	n.resizing.Lock()
	defer n.resizing.Unlock()
	before := n.State().Disk(name)
	if before != nil { // the command has the condition only if all nodes know it
		if err := n.State().CheckReceived(before, c.IfReceived); err != nil {
			return nil, err
		}
	}
	if before != nil && c.Size != nil && *c.Size > before.Size {
		if err := n.trim(ctx, before); err != nil {
			return nil, err
		}
	}
	var cached *volume.Volume
	if before != nil && c.WriteBack != nil && !*c.WriteBack {
		var err error
		if cached, err = n.Volume(before.ID); err != nil { // an open volume remembers which nodes have cached
			return nil, err
		}
	}
	cmd := &metapb.UpdateDisk{Name: name, Size: c.Size, WriteBack: c.WriteBack, ReadOnly: c.ReadOnly, AllowShrink: c.Shrink,
		ClearLoss: c.ClearLoss, Rename: c.Name, Limits: c.Limits, ByMap: c.ByMap, Sender: c.Sender}
	cmd.Labels, cmd.RemoveLabels = c.Labels, c.RemoveLabels
	if n.State().Supports(change.ProvenTransfers) {
		cmd.IfReceived = c.IfReceived
	}
	cmd.IfNoGaps = c.IfNoGaps && n.State().Supports(change.LastingRepairs)
	if before != nil && c.Size != nil {
		cmd.IfSize = &before.Size // otherwise the disk could shrink meanwhile, and then grow over untrimmed data
	}
	s, err := n.Propose(ctx, meta.Command(cmd))
	if err != nil {
		return nil, err
	}
	d := s.Disk(cmp.Or(c.Name, name))
	if before != nil && d.Size < before.Size {
		err = n.trim(ctx, d)
	}
	if err == nil && cached != nil {
		err = emptyCache(ctx, cached, d.Name)
	}
	return d, err
}

// emptyCache flushes a disk that has become write-through, because its hosts may now stop flushing.
func emptyCache(ctx context.Context, v *volume.Volume, name string) error {
	err := await(ctx, v.Flush)
	if !volume.Unavailable(err) {
		return err
	}
	return &change.Error{Kind: change.ErrNotYet, Thing: fmt.Sprintf("disk %q", name),
		Why:    "it is write-through now, but the node that holds it has not confirmed that the cached writes are durable",
		Advice: "see `petal status`, and repeat this command when that node and its drives are in service"}
}

// trim frees the data beyond the end of a disk.
func (n *Node) trim(ctx context.Context, d *disks.Disk) error {
	v, err := n.Volume(d.ID)
	if err != nil {
		return err
	}
	return await(ctx, v.TrimBeyondEnd)
}

// DeleteDisk removes a disk from all targets. It moves the disk into the trash if that is on, and otherwise frees its
// space in the background. inUse means that hosts may be logged in, so the disk's LUN numbers should not be given to
// other disks. A disk that has snapshots is deleted only if the argument snapshots is true.
func (n *Node) DeleteDisk(ctx context.Context, name string, inUse, snapshots bool) error {
	return n.DiscardDisk(ctx, name, inUse, snapshots, false)
}

// DiscardDisk is like DeleteDisk, but bypasses the trash if the argument permanently is true.
func (n *Node) DiscardDisk(ctx context.Context, name string, inUse, snapshots, permanently bool) error {
	s := n.State()
	return n.Submit(ctx, &metapb.DeleteDisk{Name: name, InUse: inUse && s.Supports(change.LUNReuse), Snapshots: snapshots, Trash: s.TrashRule(permanently)})
}

// Volume returns the volume through which this node uses a disk. It is valid until the disk is deleted.
func (n *Node) Volume(id meta.ID) (*volume.Volume, error) { return n.coord.Volume(n.State(), id) }

// SnapshotVolume is like Volume, but returns the volume of a snapshot.
func (n *Node) SnapshotVolume(x *disks.Snapshot) (*volume.Volume, error) {
	return n.coord.Snapshot(n.State(), x)
}

// Stored estimates how many bytes were written to an epoch and are still kept, not counting redundancy. The epoch 0
// stands for the whole family. The estimate uses only this node's bricks; see also StoredAnywhere.
func (n *Node) Stored(f placement.Family, at placement.Epoch) uint64 { return n.coord.Stored(f, at) }

// trimsAtOnce limits the disks that resumeTrims works on concurrently. Each repeats its request until its links have opened, and thousands
// of them would take the processor from the start.
const trimsAtOnce = 16

// resumeTrims frees any data beyond the end of each disk. Such data remains if a crash has interrupted the
// shrinking of a disk.
func (n *Node) resumeTrims() {
	s := n.State()
	var own []*disks.Disk
	for _, d := range s.Disks() {
		if s.Holders(s.Family(d.Family).GMap)[0] == n.self { // only the first of the nodes that hold the disk trims it
			own = append(own, d)
		}
	}
	for part := range slices.Chunk(own, 1+len(own)/trimsAtOnce) {
		n.trimInTurn(part)
	}
}

// trimInTurn trims one disk after the other, in the background. It skips those that have been deleted, and all once the node has closed.
func (n *Node) trimInTurn(list []*disks.Disk) {
	for i, d := range list {
		v, err := n.Volume(d.ID)
		if err != nil {
			continue
		}
		v.TrimBeyondEnd(func(err error) {
			if err != nil {
				n.opt.Log.Info("a disk could not be searched for space that a shrink has left; the next start tries again", "disk", d.Name, "error", err)
			}
			if rest := list[i+1:]; len(rest) > 0 {
				n.later(func() { n.trimInTurn(rest) })
			}
		})
		return
	}
}

// These aliases spare the callers of Snapshots from importing package snapshot.
type (
	CutDisk = snapshot.CutDisk
	Range   = snapshot.Range
)

// Snapshots returns the part of the node that takes and deletes snapshots, and copies by reference.
func (n *Node) Snapshots() *snapshot.Manager { return n.snapshots }

func (n *Node) snapshotConfig() snapshot.Config {
	return snapshot.Config{
		Self: n.self, Jobs: n.jobs, Volumes: n.coord, Barriers: n.barriers,
		Clock: n.env.Clock, Times: n.times, Wall: n.env.Wall, Log: n.opt.Log,
		State: n.State, NewID: n.env.newID, Propose: n.ProposeAsync, Workers: n.Workers,
		Throttle: func(bytes int) time.Duration { return n.storage.Load().replica.Throttle(bytes) },
		Checkpoint: func(b placement.Brick, done func(query.JournalMarks, error)) {
			query.Checkpoint.AskOneAsync(n.ctx, n.queries, b.Server, b.Number, done)
		},
	}
}
