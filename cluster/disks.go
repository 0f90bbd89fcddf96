package cluster

import (
	"cmp"
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
)

// DiskSpec describes a disk to be made.
type DiskSpec struct {
	Name      string
	Size      uint64 // bytes
	BlockSize int    // 512 or 4096
	WriteBack bool
	ReadOnly  bool
	Target    string   // exports it; made if missing; empty: not exported
	LUN       *uint16  // nil: the lowest that is free, see lunRule
	ACL       []string // who may log in to the target, as for SetACL: it must be new then, and goes with the disk; empty: all
	Scheme    string   // stripe, mirror or mirror3; empty: mirror if there are servers for it

	// FromDisk and FromSnapshot name a snapshot of which the disk is a clone. Size,
	// BlockSize and Scheme are those of the snapshot then.
	FromDisk, FromSnapshot string

	// Guard, if not nil, holds the access rules that the disk inherits, instead of ACL. A new Target gets them.
	// An existing one must enforce them already, except for the initiators, which become the LUN's mask.
	// Without a Target they are stored for the disk.
	Guard *Guard

	Replica bool // of a disk of another cluster: nothing but NextOfReplica changes it

	// Copy makes the disk no clone, but gives it data of its own. FromSnapshot may be empty, and
	// Scheme counts. On return copying has only begun: see meta.DiskCopy. With Replaces, FromDisk
	// goes on with these data when they are whole, and the disk is gone.
	Copy, Replaces bool
}

// CreateDisk makes a disk. On return the disk is durable and exported.
func (n *Node) CreateDisk(ctx context.Context, spec DiskSpec) (*meta.Disk, error) {
	id := n.env.newID()
	cmd := &metapb.CreateDisk{Id: id[:], Name: spec.Name, Size: spec.Size, BlockSize: uint32(spec.BlockSize), WriteBack: spec.WriteBack,
		ReadOnly: spec.ReadOnly, CreatedUnix: n.env.Wall().Unix(), Target: spec.Target, AutoLun: spec.LUN == nil, Scheme: spec.Scheme, Links: n.State().NewLinks(),
		FromDisk: spec.FromDisk, FromSnapshot: spec.FromSnapshot, Acl: spec.ACL, Replica: spec.Replica, Copy: spec.Copy, Replaces: spec.Replaces}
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

// DiskChange says what to change of a disk; nil fields stay.
type DiskChange struct {
	Name      string // the new one; empty: it stays
	Size      *uint64
	Shrink    bool // a smaller size is meant: what lies beyond it is lost
	WriteBack *bool
	ReadOnly  *bool
	ClearLoss bool // what it has lost for good is dealt with
	Limits    *LimitsChange
	ByMap     *bool // hosts' copies may be references
}

// LimitsChange says which limits of a disk to change; nil fields stay.
type LimitsChange = metapb.Limits

// UpdateDisk changes a disk. What lay beyond the new end of a disk that shrank
// is gone before UpdateDisk returns, and so it is before a disk grows, so that
// nothing old ever shows there, whatever was cut short by a crash. If another size
// is agreed on meanwhile, through another node, the error is meta.ErrStale.
func (n *Node) UpdateDisk(ctx context.Context, name string, c DiskChange) (*meta.Disk, error) {
	n.resizing.Lock()
	defer n.resizing.Unlock()
	before := n.State().Disk(name)
	if before != nil && c.Size != nil && *c.Size > before.Size {
		if err := n.trim(ctx, before); err != nil {
			return nil, err
		}
	}
	cmd := &metapb.UpdateDisk{Name: name, Size: c.Size, WriteBack: c.WriteBack, ReadOnly: c.ReadOnly, AllowShrink: c.Shrink, ClearLoss: c.ClearLoss, Rename: c.Name, Limits: c.Limits, ByMap: c.ByMap}
	if before != nil && c.Size != nil {
		cmd.IfSize = &before.Size // else it may have shrunk since, and grow over what is not trimmed yet
	}
	s, err := n.Propose(ctx, meta.Command(cmd))
	if err != nil {
		return nil, err
	}
	d := s.Disk(cmp.Or(c.Name, name))
	if before == nil || d.Size >= before.Size {
		return d, nil
	}
	return d, n.trim(ctx, d)
}

// trim frees what lies beyond a disk's end.
func (n *Node) trim(ctx context.Context, d *meta.Disk) error {
	v, err := n.Volume(d.ID)
	if err != nil {
		return err
	}
	return await(ctx, v.TrimBeyondEnd)
}

// DeleteDisk takes a disk out of every target and frees its space in the
// background, also across restarts. What was acknowledged on it is lost. With inUse,
// hosts may be logged in to it: other disks do not get its LUNs while others are free. A
// disk that has snapshots is deleted only with them.
func (n *Node) DeleteDisk(ctx context.Context, name string, inUse, snapshots bool) error {
	return n.Submit(ctx, &metapb.DeleteDisk{Name: name, InUse: inUse && n.State().Supports(meta.LUNReuse), Snapshots: snapshots})
}

// Volume returns the volume through which this node uses a disk. It lives as long as the disk
// does.
func (n *Node) Volume(id meta.ID) (*volume.Volume, error) { return n.coord.Volume(n.State(), id) }

// SnapshotVolume returns a snapshot as it is read here. It lives as long as the snapshot does.
func (n *Node) SnapshotVolume(x *meta.Snapshot) (*volume.Volume, error) {
	return n.coord.Snapshot(n.State(), x)
}

// Stored returns how many bytes the disk or snapshot at an epoch node takes by itself, by this node's
// estimate and without further copies: what was written since the snapshot before and is still kept.
func (n *Node) Stored(f placement.Family, at placement.Epoch) uint64 { return n.coord.Stored(f, at) }

// resumeTrims frees the data beyond the end of disks that shrank, in case a crash interrupted that.
func (n *Node) resumeTrims() {
	s := n.State()
	for _, d := range s.Disks() {
		if s.Holders(s.Family(d.Family).GMap)[0] != n.self {
			continue // somebody else's to do
		}
		v, err := n.Volume(d.ID)
		if err != nil {
			continue
		}
		v.TrimBeyondEnd(func(err error) {
			if err != nil {
				n.opt.Log.Info("trimming a disk that was shrunk", "disk", d.Name, "error", err)
			}
		})
	}
}
