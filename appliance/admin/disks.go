package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/placement"
	"petal/target/lun"
)

// disks creates, changes and describes disks.
type disks struct{ *core }

func (a disks) Disks(ctx context.Context) ([]api.Disk, error) {
	state, sessions := a.node.State(), a.exports.SessionCounts()
	disks, withParity := health.NewDisks(state, a.hasQuorum()), a.parities(ctx, state, 0)
	tree := sync.OnceValue(func() tree { return treeOf(state) })
	out := []api.Disk{}
	for _, d := range state.Disks() {
		out = append(out, withParity(d, a.describeDisk(state, d, sessions, tree, disks)))
	}
	return out, nil
}

func (a disks) Disk(ctx context.Context, name string) (api.Disk, error) {
	state := a.node.State()
	d := state.Disk(name)
	if d == nil {
		return api.Disk{}, apierr.NoDisk(name)
	}
	withParity := a.parities(ctx, state, d.Family)
	family := func() tree { return treeAmong(state, a.families.disksIn(state, d.Family)) }
	return withParity(d, a.describeDisk(state, d, a.exports.SessionCounts(), family, health.NewDisks(state, a.hasQuorum()))), nil
}

// describeDisk calls tree only for a clone.
func (a disks) describeDisk(state *meta.State, d *meta.Disk, sessions map[string]int, tree func() tree, disks health.Disks) api.Disk {
	snapshots := slices.DeleteFunc(state.Snapshots(d.ID), (*meta.Snapshot).ForCopy)
	out := api.Disk{ID: meta.UUID(d.ID), Name: d.Name, WWID: fmt.Sprintf("%x", lun.NAA(d.ID)), Size: d.Size, Used: a.usage(d), Own: a.node.Stored(d.Family, d.Epoch), BlockSize: d.BlockSize,
		WriteBack: d.WriteBack, ReadOnly: d.ReadOnly, Created: d.Created, Scheme: diskScheme(state, d), Health: disks.Of(d), Earlier: disks.Earlier(d, snapshots), Exports: []api.Export{}, URLs: []string{},
		Snapshots: len(snapshots), SnapshotsLeft: snapshotsLeft(state, d), Replica: d.Replica, Part: meta.IsPart(d.Name), Copy: describeCopy(state, d), CopiedTo: copiedTo(state, d)}
	if _, out.Clone = beginning(state, d); out.Clone {
		out.From = tree().origin(state, d)
	}
	out.Limits, out.OffloadByMap, out.StoredAccess = describeLimits(d.Limits), d.ByMap, storedRules(a.node, state, d)
	var portals []string
	if self := state.Node(a.node.Self()); self != nil {
		portals = self.Portals
	}
	for _, x := range state.Exports(d.ID) {
		out.Exports = append(out.Exports, api.Export{Target: x.Target, LUN: x.LUN})
		for _, p := range portals {
			if address, _, ok := export.ParseAnnounced(p); ok {
				out.URLs = append(out.URLs, fmt.Sprintf("iscsi://%s/%s/%d", address, x.Target, x.LUN))
			}
		}
	}
	for _, target := range exportingTargets(state, d.ID) {
		out.Sessions += sessions[target]
	}
	return out
}

// exportingTargets lists the targets that export a disk. Each occurs once.
func exportingTargets(state *meta.State, id meta.ID) []string {
	var out []string
	for _, x := range state.Exports(id) {
		if len(out) == 0 || out[len(out)-1] != x.Target {
			out = append(out, x.Target)
		}
	}
	return out
}

func (a disks) CreateDisk(ctx context.Context, d api.NewDisk) (api.Disk, error) {
	d.Scheme = a.scheme(ctx, d.Scheme)
	spec := cluster.DiskSpec{Name: d.Name, Size: d.Size, BlockSize: d.BlockSize, WriteBack: d.WriteBack, ReadOnly: d.ReadOnly, Scheme: d.Scheme, Target: targetName(d.Target), LUN: d.LUN}
	err := a.fromWhat(ctx, &spec, d)
	if err != nil {
		return api.Disk{}, err
	}
	if spec.Target == "" && !d.NoExport {
		spec.Target = a.defaultTarget(d.Name)
	}
	if spec.ACL, err = a.hostList(ctx, d.Initiators); err != nil {
		return api.Disk{}, err
	}
	if err := inheritGuard(ctx, a.node, &spec, d); err != nil {
		return api.Disk{}, err
	}
	made, err := a.createDisk(ctx, spec)
	if err := a.changed(ctx, err); err != nil {
		return api.Disk{}, err
	}
	a.log.Info("disk created", "disk", d.Name, "bytes", made.Size, "target", spec.Target, "from", d.From)
	if !d.NoExport || spec.Target != "" {
		warnInherited(ctx, d.Name, spec.Guard)
	}
	a.warnMistaken(ctx, spec.Target, d.Name)
	return a.Disk(ctx, d.Name)
}

// fromWhat says in spec of what a disk is made.
func (a disks) fromWhat(ctx context.Context, spec *cluster.DiskSpec, d api.NewDisk) (err error) {
	if d.From == "" && !d.Copy {
		spec.BlockSize = cmp.Or(spec.BlockSize, 512)
		return nil
	}
	if d.Size != 0 || d.BlockSize != 0 || d.Scheme != "" && !d.Copy {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q: a clone has the size, block size and scheme of its snapshot, and a copy the size and block size of its disk", d.Name),
			Advice: "leave them out, and resize it afterwards: `petal disk resize`"}
	}
	if d.Copy {
		spec.Copy = true
		spec.FromDisk, spec.FromSnapshot, _ = strings.Cut(d.From, "@")
		return a.roomForCopy(ctx, d.From, d.Scheme)
	}
	spec.FromDisk, spec.FromSnapshot, err = api.ParseSnapshot(d.From)
	return err
}

// warnMistaken warns the administrator if hosts may take a newly exported disk for another one, if
// it is open to all of them, or if all of them see it in a target whose other LUNs have masks.
func (a *core) warnMistaken(ctx context.Context, target, disk string) {
	state := a.node.State()
	d := state.Disk(disk)
	if d == nil {
		return
	}
	warnOpen(ctx, state, target, disk)
	for _, x := range state.Exports(d.ID) {
		if x.Target == target {
			warnUnmasked(ctx, state, x)
		}
		if x.Target == target && state.Mistaken(d.ID, x) {
			api.Warn(ctx, fmt.Sprintf("LUN %d of %s was taken away from another disk while hosts may have used it: one that was cut off then, and comes back, writes to disk %q as if it were the old one; log such hosts out first", x.LUN, x.Target, disk))
		}
	}
}

// defaultTarget returns the name of the target that exports a disk if none is specified.
func (a *core) defaultTarget(disk string) string {
	return a.process.Config().ISCSI.IQNBase + ":" + disk
}

func (a disks) ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error) {
	d := a.node.State().Disk(name)
	if d == nil {
		return api.Disk{}, apierr.NoDisk(name)
	}
	if !a.hasQuorum() { // otherwise a change of size would ask the data first, and its error would say less
		return api.Disk{}, apierr.From(&meta.Error{Kind: meta.ErrNoQuorum, Thing: "node " + a.conf.Node.Name, Why: "nothing can be changed here now",
			Advice: "see `petal cluster status`; most of the voters must be up and in touch"})
	}
	if c.Size != nil && *c.Size < d.Size && c.Shrink && !c.Force {
		if _, err := a.checkDiskUnused(ctx, d); err != nil {
			return api.Disk{}, err
		}
	}
	change := cluster.DiskChange{Size: c.Size, Shrink: c.Shrink, WriteBack: c.WriteBack, ReadOnly: c.ReadOnly, ClearLoss: c.ClearLoss, Limits: limitsChange(c.Limits), ByMap: c.OffloadByMap}
	if c.Name != nil {
		if err := meta.CheckDiskName(*c.Name); err != nil { // an empty one, too
			return api.Disk{}, apierr.From(err)
		}
		change.Name = *c.Name
	}
	d, err := a.node.UpdateDisk(ctx, name, change)
	if err := a.changed(ctx, err); err != nil {
		return api.Disk{}, err
	}
	if err := a.renew(ctx, d, c); err != nil {
		return api.Disk{}, err
	}
	a.log.Info("disk changed", "disk", name, "called", cmp.Or(change.Name, name))
	return a.Disk(ctx, cmp.Or(change.Name, name))
}

func (a disks) DeleteDisk(ctx context.Context, name string, o api.DeleteDisk) error {
	d := a.node.State().Disk(name)
	if d == nil {
		return apierr.NoDisk(name)
	}
	if err := checkNoExport(a.node.State(), d); err != nil && !o.Snapshots {
		return err
	}
	inUse := o.Force
	if !o.Force {
		var err error
		if inUse, err = a.checkDiskUnused(ctx, d); err != nil {
			return err
		}
	}
	if err := a.changed(ctx, a.node.DeleteDisk(ctx, name, inUse, o.Snapshots)); err != nil {
		return err
	}
	a.log.Info("disk deleted", "disk", name, "force", o.Force)
	return a.dropDefaultTarget(ctx, name)
}

// dropDefaultTarget removes the target that was created for a disk, unless it has been changed
// since.
func (a *core) dropDefaultTarget(ctx context.Context, disk string) error {
	t := a.node.State().Target(a.defaultTarget(disk))
	if t == nil || len(t.LUNs) > 0 || len(t.ACL) > 0 || t.CHAP.Enabled() || t.Limited() {
		return nil
	}
	return a.changed(ctx, a.node.DeleteTarget(ctx, t.Name))
}

func describeLimits(l meta.Limits) *api.Limits {
	if l == (meta.Limits{}) {
		return nil
	}
	return &api.Limits{IOPS: l.IOPS, Bandwidth: l.Bandwidth, Burst: uint64(l.Burst / time.Second)}
}

func limitsChange(c *api.LimitsChange) *cluster.LimitsChange {
	if c == nil {
		return nil
	}
	change := &cluster.LimitsChange{Iops: c.IOPS, Bandwidth: c.Bandwidth}
	if c.Burst != nil {
		change.BurstMs = new(min(*c.Burst, math.MaxUint32) * 1000)
	}
	return change
}

// diskScheme returns the name of a disk's scheme, which says how many copies it has.
func diskScheme(s *meta.State, d *meta.Disk) string {
	if f := s.Family(d.Family); f != nil {
		if g := s.GMap(f.GMap); g != nil {
			return g.Scheme.String()
		}
	}
	return placement.Stripe.String()
}

// usage returns the space that a disk occupies, in bytes.
func (a *core) usage(d *meta.Disk) (used uint64) {
	if v, err := a.node.Volume(d.ID); err == nil {
		used = v.Used()
	}
	return used
}
