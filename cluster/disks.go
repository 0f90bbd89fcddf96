package cluster

import (
	"cmp"
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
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
	return waitFor(ctx, func(done func(*meta.Disk, error)) { n.createDisk(meta.CallerOf(ctx), spec, done) })
}

func (n *Node) createDisk(caller string, spec DiskSpec, done func(*meta.Disk, error)) {
	id := n.newID()
	cmd := &metapb.CreateDisk{Id: id[:], Name: spec.Name, Size: spec.Size, BlockSize: uint32(spec.BlockSize), WriteBack: spec.WriteBack,
		ReadOnly: spec.ReadOnly, CreatedUnix: n.env.Wall().Unix(), Target: spec.Target, AutoLun: spec.LUN == nil, Scheme: spec.Scheme, Links: n.State().NewLinks(),
		FromDisk: spec.FromDisk, FromSnapshot: spec.FromSnapshot, Acl: spec.ACL, Replica: spec.Replica, Copy: spec.Copy, Replaces: spec.Replaces}
	if spec.LUN != nil {
		cmd.Lun = uint32(*spec.LUN)
	}
	if spec.Guard != nil {
		if err := inherit(n, cmd, spec.Guard); err != nil {
			done(nil, err)
			return
		}
	}
	n.lunRule(spec.Target, func(rule metapb.LunRule) {
		cmd.LunRule = rule
		n.ProposeAsync(meta.CommandBy(caller, cmd), func(s *meta.State, err error) {
			if err != nil {
				done(nil, err)
				return
			}
			done(s.DiskByID(id), nil)
		})
	})
}

// lunRule says how a disk gets its number in a target. One that another disk has had
// is avoided while others are free, since hosts may remember it. If the target is empty
// and nobody is logged in to it, only those remain that were taken away in use.
func (n *Node) lunRule(target string, then func(metapb.LunRule)) {
	s := n.State()
	t := s.Target(target)
	switch {
	case !s.Supports(meta.LUNReuse):
		then(metapb.LunRule_NEVER_AGAIN)
	case t == nil:
		then(metapb.LunRule_ANEW)
	case len(t.LUNs) > 0 || !s.RetiredLUNs(target):
		then(metapb.LunRule_AVOID)
	default:
		n.CountSessionsAsync(func(c SessionCount, err error) {
			used := err != nil || len(c.Silent) > 0
			for _, at := range c.At {
				used = used || at[target] > 0
			}
			if used {
				then(metapb.LunRule_AVOID)
				return
			}
			then(metapb.LunRule_ANEW)
		})
	}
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
	done := make(chan error, 1)
	v.TrimBeyondEnd(func(err error) { done <- err })
	return wait(ctx, done)
}

// DeleteDisk takes a disk out of every target and frees its space in the
// background, also across restarts. What was acknowledged on it is lost. With inUse,
// hosts may be logged in to it: other disks do not get its LUNs while others are free. A
// disk that has snapshots is deleted only with them.
func (n *Node) DeleteDisk(ctx context.Context, name string, inUse, snapshots bool) error {
	return n.Submit(ctx, &metapb.DeleteDisk{Name: name, InUse: inUse && n.State().Supports(meta.LUNReuse), Snapshots: snapshots})
}

// DeleteTarget removes a target that has no LUNs.
func (n *Node) DeleteTarget(ctx context.Context, name string) error {
	return n.Submit(ctx, &metapb.DeleteTarget{Name: name, Forget: n.State().Supports(meta.LUNReuse)})
}

// MapLUN exports a disk through a target. With lun nil the lowest number is taken that
// is free and that no other disk has had, if there is one; it is returned. With a mask,
// only these initiators and groups see the LUN.
func (n *Node) MapLUN(ctx context.Context, target, disk string, lun *uint16, mask ...string) (uint16, error) {
	return n.mapLUN(ctx, &metapb.MapLun{Target: target, Disk: disk, Mask: mask}, lun)
}

// ExportDisk is MapLUN for a target that is made if it is missing. With initiators it must be
// new, only they may log in, and it goes with the disk.
func (n *Node) ExportDisk(ctx context.Context, target, disk string, lun *uint16, initiators []string) (uint16, error) {
	return n.mapLUN(ctx, &metapb.MapLun{Target: target, Disk: disk, Make: true, Acl: initiators}, lun)
}

func (n *Node) mapLUN(ctx context.Context, cmd *metapb.MapLun, lun *uint16) (uint16, error) {
	if cmd.Auto = lun == nil; lun != nil {
		cmd.Number = uint32(*lun)
	}
	s, err := waitFor(ctx, func(done func(*meta.State, error)) {
		n.lunRule(cmd.Target, func(rule metapb.LunRule) {
			cmd.LunRule = rule
			n.ProposeAsync(meta.CommandBy(meta.CallerOf(ctx), cmd), done)
		})
	})
	if err != nil {
		return 0, err
	}
	if lun != nil {
		return *lun, nil
	}
	id := s.Disk(cmd.Disk).ID
	for _, l := range s.Target(cmd.Target).LUNs {
		if l.Disk == id {
			return l.Number, nil
		}
	}
	panic("cluster: a LUN was mapped and is not there")
}

// UnmapLUN takes a LUN out of a target; the disk stays. For inUse see DeleteDisk.
func (n *Node) UnmapLUN(ctx context.Context, target string, lun uint16, inUse bool) error {
	return n.Submit(ctx, &metapb.UnmapLun{Target: target, Number: uint32(lun), InUse: inUse && n.State().Supports(meta.LUNReuse)})
}

// SetACL sets the initiators and groups that may log in to a target; with none, all may. The names
// are in small letters. Once all nodes support it, they may be any text otherwise.
func (n *Node) SetACL(ctx context.Context, target string, initiators []string) error {
	return n.Submit(ctx, &metapb.SetAcl{Target: target, Acl: initiators, Text: n.State().Supports(meta.FreeformACLs)})
}
