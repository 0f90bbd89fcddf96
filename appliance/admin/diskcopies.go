package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/placement"
)

// describeCopy says how far a disk is that is being copied from another one. It is nil for all others.
func describeCopy(s *meta.State, d *meta.Disk) *api.Copy {
	if d.Copy == nil {
		return nil
	}
	out := &api.Copy{Of: s.DiskByID(d.Copy.Of).Name, Percent: int(float64(d.Copy.At) * 100 / float64(d.Size)),
		Replaces: d.Copy.Replaces, Pass: int(d.Copy.Pass), Waits: d.Copy.Waits}
	if x := s.Snapshot(d.Copy.Of, d.Copy.Snapshot); x != nil && !x.ForCopy() {
		out.Snapshot = x.Name
	}
	return out
}

// createDisk creates a disk. For a copy of a disk in use it first makes a snapshot, so that the new disk never exists
// without the moment that it copies being fixed.
func (a disks) createDisk(ctx context.Context, spec cluster.DiskSpec) (made *meta.Disk, err error) {
	if !spec.Copy || spec.FromSnapshot != "" {
		return a.node.CreateDisk(ctx, spec)
	}
	err = a.withSnapshot(ctx, spec.FromDisk, forCopy, func(snapshot string) (err error) {
		spec.FromSnapshot = snapshot
		made, err = a.node.CreateDisk(ctx, spec)
		return err
	})
	return made, err
}

// copiedTo names the disk that is being copied from another one.
func copiedTo(s *meta.State, d *meta.Disk) string {
	if x := s.CopyOf(d.ID); x != nil {
		return x.Name
	}
	return ""
}

// renew gives a disk data of its own, in another scheme or in the same one. It begins a copy with
// which the disk goes on when that is whole.
func (a disks) renew(ctx context.Context, d *meta.Disk, c api.DiskChange) error {
	s := a.node.State()
	_, clone := beginning(s, d)
	scheme := diskScheme(s, d)
	if c.Scheme != nil {
		c.Scheme = new(a.scheme(ctx, *c.Scheme))
	}
	switch {
	case c.Flatten && !clone:
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is no clone: all its data are its own", d.Name), Advice: "`petal disk list` shows of what disks were made"}
	case c.Scheme != nil && *c.Scheme != scheme:
		scheme = *c.Scheme
	case !c.Flatten:
		return nil
	}
	if err := a.roomForCopy(ctx, d.Name, scheme); err != nil {
		return err
	}
	_, err := a.node.CreateDisk(ctx, cluster.DiskSpec{Name: fmt.Sprintf("%s.copy-%x", d.Name[:min(len(d.Name), 50)], d.ID[:3]), FromDisk: d.Name, Copy: true, Replaces: true, Scheme: scheme})
	if err := a.changed(ctx, err); err != nil {
		return err
	}
	a.log.Info("a disk gets other copies", "disk", d.Name, "scheme", scheme)
	if s.Replication(d.ID) != nil {
		api.Warn(ctx, fmt.Sprintf("disk %s is replicated: after this, all of it has to be sent again, to a new replica; `petal replicate list` will say so", d.Name))
	}
	return nil
}

// roomForCopy returns an error if the nodes have no space for a copy of a disk or snapshot.
func (a disks) roomForCopy(ctx context.Context, from, scheme string) error {
	disk, snapshot, _ := strings.Cut(from, "@")
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil {
		return apierr.NoDisk(disk)
	}
	if snapshot != "" && s.Snapshot(d.ID, snapshot) == nil {
		return apierr.NotFound("snapshot", from, "petal snapshot list")
	}
	copies := gmapOf(s, d).Copies
	if scheme != "" {
		kind, err := placement.ParseScheme(scheme)
		if err != nil {
			return nil // the cluster refuses that
		}
		copies = kind.Copies()
	}
	free := a.freeSpace(ctx, s)
	if a.usage(d)*uint64(copies) <= free { // with its snapshots and clones
		return nil
	}
	if tooLarge, err := transfer.Exceeds(ctx, a.node, disk, snapshot, free/uint64(copies)); !tooLarge {
		return err
	}
	return &api.Error{Kind: api.NoSpace,
		Message: fmt.Sprintf("a copy of %s has no room: it needs more than the %s that the nodes have left", from, config.FormatSize(free)),
		Advice:  "let another node join, give one another disk (`petal brick add`), or delete what is not needed"}
}

// freeSpace is what copies may fill of the nodes that take new data.
func (a disks) freeSpace(ctx context.Context, s *meta.State) (free uint64) {
	ctx, cancel := context.WithTimeout(ctx, copyingPatience)
	defer cancel()
	space := a.node.Copying(ctx)
	for _, v := range s.Homes(time.Now()) {
		c := space[v.ID]
		free += roomFor(c)
	}
	return free
}
