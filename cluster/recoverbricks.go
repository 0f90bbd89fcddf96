package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/journal/vfs"
	"petal/placement"
)

// readBricks reads the superblocks of the node's bricks and their copies of the state.
func (r *Recovery) readBricks(opt *Options) (bricks []closedBrick, err error) {
	for i, e := range r.env.Bricks {
		super, err := brick.Peek(e.FS)
		spare := len(r.env.Bricks) > 1 || len(r.Replace) > 0 // the recovery can do without this brick, because others remain or may return
		if spare && errors.Is(err, brick.ErrNoBrick) {
			r.Unread = append(r.Unread, fmt.Errorf("brick %s is empty or not mounted", e.Path))
			continue
		}
		if spare && vfs.Broken(err) {
			r.Unread = append(r.Unread, fmt.Errorf("brick %s cannot be read: %w", e.Path, err))
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("brick %s: %w", e.Path, err)
		}
		b := readClosedBrick(closedBrickOptions(opt, r.env, i), super)
		if errors.Is(b.damage, meta.ErrNewer) {
			return nil, fmt.Errorf("brick %s: %w", e.Path, b.damage)
		}
		if b.damage != nil {
			r.Unread = append(r.Unread, fmt.Errorf("the copy of the cluster state on brick %s cannot be read: %w", e.Path, b.damage))
		}
		bricks = append(bricks, b)
	}
	return bricks, nil
}

// chooseState uses the newest copy of the cluster state on the bricks, if that is newer than the directory's
// state. It refuses bricks of other nodes.
func (r *Recovery) chooseState(self placement.NodeID, bricks []closedBrick) error {
	if len(bricks) == 0 {
		return nil
	}
	own := brick.Identity{Cluster: r.survivor.State().ClusterID(), Server: uint32(self)}
	empty := own.Cluster == meta.ID{}
	if empty && r.id != nil {
		own.Cluster = r.id.Cluster
	} else if empty {
		own.Cluster = bricks[0].super.Cluster
	}
	for _, b := range bricks {
		if b.super.Cluster != own.Cluster || b.super.Server != own.Server {
			return fmt.Errorf("brick %s: %w", b.opt.Path, foreignBrickError(b.super, own))
		}
	}
	copies := slices.DeleteFunc(slices.Clone(bricks), func(b closedBrick) bool { return b.state == nil })
	if len(copies) == 0 && empty {
		return &change.Error{Kind: change.ErrNotFound, Thing: "the cluster state", Why: "it is not in the node's directory, and no brick has a usable copy",
			Advice: "restore the node's directory from a backup and run this command again, or recover from another node"}
	}
	if len(copies) == 0 {
		return nil
	}
	newest := slices.MaxFunc(copies, func(a, b closedBrick) int { return cmp.Compare(a.state.Index(), b.state.Index()) })
	if r.survivor.Consider(newest.state) {
		r.Source = newest.opt.Path
	}
	return nil
}

// findAbsent sets r.Absent, and returns the node's bricks whose data cannot be relied on. Normally these are
// just the absent bricks. If the state is stale and any brick is absent, the result contains all bricks,
// because a stale state does not show which data has moved to the absent one.
func (r *Recovery) findAbsent(node *layout.Node, bricks []closedBrick) (absent []placement.Brick) {
	for _, e := range r.env.Bricks { // a stale state may not know the brick
		if r.Stale && !slices.ContainsFunc(bricks, func(b closedBrick) bool { return b.opt.Path == e.Path }) {
			r.Absent = append(r.Absent, e.Path)
		}
	}
	var all []placement.Brick
	for _, known := range node.AllBricks() {
		at := placement.Brick{Server: node.ID, Number: known.Number}
		all = append(all, at)
		if known.ID == (meta.ID{}) || slices.ContainsFunc(bricks, func(b closedBrick) bool { return b.super.Brick == known.ID }) {
			continue
		}
		absent = append(absent, at)
		if !slices.Contains(r.Absent, known.Path) {
			r.Absent = append(r.Absent, known.Path)
		}
	}
	if r.Stale && len(r.Absent) > 0 {
		return all
	}
	return absent
}

// compareBricks determines whether the bricks are newer than s (R14), and collects the highest versions that
// they have recorded.
func (r *Recovery) compareBricks(s *meta.State, node *layout.Node, bricks []closedBrick) {
	c := &r.change
	c.Versions, c.Holdings, c.Sightings = map[placement.LinkID]uint64{}, disks.Holdings{}, disks.Sightings{}
	unknown := func(f placement.Family) bool { return s.Family(f.Disks()) == nil && !s.FamilyGone(f.Disks()) }
	for _, b := range bricks {
		c.Incarnation, c.Index = max(c.Incarnation, uint64(b.super.Incarnation)), max(c.Index, b.reached)
		at := placement.Brick{Server: node.ID, Number: math.MaxUint32} // no placement explains data on a brick that s does not know
		if known, ok := node.BrickWithID(b.super.Brick); ok {
			at.Number = known.Number
		}
		found := func(k placement.Key) {
			if c.Holdings.Add(k); unknown(k.Family) {
				c.Sightings.Add(at, k)
			}
		}
		if err := brick.Survey(b.opt, unknown, found); err != nil {
			r.Unread = append(r.Unread, fmt.Errorf("brick %s cannot be read completely: %w", b.opt.Path, err))
		}
		if b.state != nil && s.CheckNotOlder(b.state) != nil { // the brick was absent during an earlier recovery
			c.Stale, c.Doubtful = true, append(c.Doubtful, sortedKeys(b.super.Links)...)
		}
		for _, id := range sortedKeys(b.super.Links) {
			mark := b.super.Links[id]
			c.Versions[id] = max(c.Versions[id], mark.Ver)
			l := s.LinkInfo(id)
			if l.Ver == 0 || mark.Ver <= l.Ver {
				continue
			}
			r.Restored = true
			if b.current() { // the brick's copy of the state describes all its data, so only the version number is newer
				continue
			}
			c.Stale = true
			if on := l.On(node.ID); on.Len() == 1 && node.Brick(l.Bricks[on.First()]).ID != b.super.Brick {
				c.Doubtful = append(c.Doubtful, id)
			}
		}
	}
	c.Stale = c.Stale || c.Incarnation > node.Incarnation || c.Index > s.Index() || len(s.Unknown(c.Holdings)) > 0
	r.Stale, r.Restored = c.Stale, r.Restored || c.Stale || r.Source != ""
}
