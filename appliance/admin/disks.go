package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// diskService creates, changes and describes disks.
type diskService struct{ *core }

func (a diskService) Disks(ctx context.Context) ([]api.Disk, error) {
	state, sessions := a.node.State(), a.exports.SessionCounts()
	disks, withParity := health.NewDisks(state, a.hasQuorum()), a.parities(ctx, state, 0)
	out, sizes := []api.Disk{}, newFootprints(state, a.stored(ctx, 0))
	for _, d := range state.Disks() {
		out = append(out, withParity(d, a.describeDisk(ctx, state, d, sessions, disks, sizes)))
	}
	return out, nil
}

func (a diskService) Disk(ctx context.Context, name string) (api.Disk, error) {
	out, err := a.diskNamed(ctx, name)
	if d := a.node.State().Disk(name); err == nil && d != nil && len(out.Exports) > 0 {
		if found := a.monitor.Waits(ctx, d.ID); len(found) > 0 {
			out.Waits = &found[0]
		}
	}
	return out, err
}

// diskNamed is like Disk, but does not ask the nodes where the disk's commands wait.
func (a diskService) diskNamed(ctx context.Context, name string) (api.Disk, error) {
	d := a.node.State().Disk(name)
	if d == nil {
		return api.Disk{}, apierr.NoDisk(name)
	}
	return a.diskNow(ctx, d)
}

// diskNow is diskNamed for a disk from an earlier state. Its name may belong to another disk by now.
func (a diskService) diskNow(ctx context.Context, earlier *disks.Disk) (api.Disk, error) {
	state := a.node.State()
	d := state.DiskByID(earlier.ID)
	if d == nil || d.Trash != nil {
		return api.Disk{}, apierr.NoDisk(earlier.Name)
	}
	only := d.Family
	if slices.ContainsFunc(state.Snapshots(d.ID), func(x *disks.Snapshot) bool { return x.Family != only }) {
		only = 0
	}
	withParity, sizes := a.parities(ctx, state, d.Family), newFootprints(state, a.stored(ctx, only))
	return withParity(d, a.describeDisk(ctx, state, d, a.exports.SessionCounts(), health.NewDisks(state, a.hasQuorum()), sizes)), nil
}

func (a diskService) describeDisk(ctx context.Context, state *meta.State, d *disks.Disk, sessions map[string]int,
	facts health.Disks, sizes footprints) api.Disk {
	snapshots := slices.DeleteFunc(state.Snapshots(d.ID), (*disks.Snapshot).ForCopy)
	out := api.Disk{ID: meta.UUID(d.ID), Name: d.Name, WWID: access.WWID(d.ID), Size: d.Size, Used: sizes.stored(d.Family, 0),
		Own: sizes.stored(d.Family, d.Epoch), BlockSize: d.BlockSize,
		WriteBack: d.WriteBack, ReadOnly: d.ReadOnly, Created: d.Created, Scheme: state.PlacementOf(d.Family).Scheme.String(),
		Health: facts.Of(d), Earlier: facts.Earlier(d, snapshots), Exports: []api.Export{}, URLs: []string{},
		Snapshots: len(snapshots), SnapshotsLeft: state.SnapshotsLeft(d), Replica: d.Replica, Sender: d.Sender,
		Part: disks.IsPart(d.Name), Stale: state.Stale(d), Copy: describeCopy(state, d), CopiedTo: copiedTo(state, d)}
	out.Labels = transfer.LabelsOf(d.Labels)
	out.Footprint, out.InSnapshots = sizes.of(d)
	out.Hosts, out.Open, out.CHAP = access.Audience(state, d)
	// The name of an initiator may be all that protects the other disks of a foreign target.
	if who := server.CallerOf(ctx); who.Narrow() && who.Host == "" && len(out.Hosts) > 0 && !a.api.Scope(who).Includes(server.Exports, d.Name) {
		out.Hosts = []string{"(hidden)"}
	}
	describeProtection(state, d.ID, &out)
	out.From, out.Clone = originOf(state, d)
	out.Home, out.ActingHome = describeHome(state, d)
	out.Class, out.SealedClass = describeClasses(state.PlacementOf(d.Family).Classes)
	out.Limits, out.OffloadByMap, out.StoredAccess = transfer.LimitsOf(d.Limits), d.ByMap, access.StoredRules(a.node, state, d)
	for _, x := range state.Exports(d.ID) {
		out.Exports = append(out.Exports, api.Export{Target: x.Target, LUN: x.LUN})
		for _, address := range export.Addresses(state.Node(a.node.Self())) {
			out.URLs = append(out.URLs, fmt.Sprintf("iscsi://%s/%s/%d", address, x.Target, x.LUN))
		}
	}
	for _, target := range access.TargetsOf(state, d.ID) {
		out.Sessions += sessions[target]
	}
	return out
}

func (a diskService) CreateDisk(ctx context.Context, d api.NewDisk) (api.Disk, error) {
	spec := cluster.DiskSpec{Name: d.Name, Size: d.Size, BlockSize: d.BlockSize, WriteBack: d.WriteBack, ReadOnly: d.ReadOnly}
	request := access.Request{Host: d.Host, Initiators: d.Initiators, Open: d.Open, NoExport: d.NoExport, Target: d.Target, LUN: d.LUN}
	err := a.admit.Check(ctx, &request, &disks.Disk{Name: d.Name, Size: d.Size, BlockSize: d.BlockSize, WriteBack: d.WriteBack, ReadOnly: d.ReadOnly})
	if err != nil {
		return api.Disk{}, err
	}
	if spec.Labels, err = storedLabels(d.Labels); err != nil {
		return api.Disk{}, err
	}
	if err := a.setFollowingSource(ctx, &spec, d); err != nil {
		return api.Disk{}, err
	}
	if err := checkComplete(a.node.State(), spec.FromDisk); err != nil {
		return api.Disk{}, err
	}
	ctx = meta.BindNames(ctx, a.node.State().Disk(spec.FromDisk)) // the access rules and the data must come from the same disk
	finish, err := a.admit.Prepare(ctx, request, &spec)
	if err != nil {
		return api.Disk{}, err
	}
	made, err := a.createDisk(ctx, spec)
	if err := a.publish(ctx, err); err != nil {
		return api.Disk{}, err
	}
	a.log.Info("disk created", "disk", d.Name, "bytes", made.Size, "target", spec.Target, "from", d.From)
	warnUnfitHome(ctx, a.node.State(), spec)
	warnUncached(ctx, a.node.State(), made.ID)
	a.warnOneCopy(ctx, d.Name)
	if err := finish(made); err != nil {
		return api.Disk{}, err
	}
	return a.diskNow(ctx, made)
}

// setSource fills in the snapshot or disk from which a new disk is cloned or copied, and where its data goes.
func (a diskService) setSource(ctx context.Context, spec *cluster.DiskSpec, d api.NewDisk) (err error) {
	if d.From == "" && !d.Copy {
		spec.BlockSize = cmp.Or(spec.BlockSize, 512)
		return a.setLayout(ctx, spec, nil, d)
	}
	if d.Size != 0 || d.BlockSize != 0 || d.Scheme+d.Home+d.Class+d.SealedClass != "" && !d.Copy {
		return &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("disk %q: you cannot choose the size or block size of a clone or a copy, "+
				"or the scheme, class or home of a clone; they are inherited from the source", d.Name),
			Advice: "omit those options; `petal disk resize` can change the size afterwards"}
	}
	if d.Copy {
		spec.Copy = true
		spec.FromDisk, spec.FromSnapshot, _ = strings.Cut(d.From, "@")
		s := a.node.State()
		source := s.Disk(spec.FromDisk)
		if source == nil {
			return apierr.NoDisk(spec.FromDisk)
		}
		if err := a.setLayout(ctx, spec, s.PlacementOf(source.Family), d); err != nil {
			return err
		}
		return a.checkCopySpace(ctx, d.From, *spec)
	}
	spec.FromDisk, spec.FromSnapshot, err = api.ParseSnapshot(d.From)
	return err
}

// setLayout fills in the scheme, the classes and the home of a new disk. The placement is that of its source, or nil.
func (a diskService) setLayout(ctx context.Context, spec *cluster.DiskSpec, from *placement.GMap, d api.NewDisk) error {
	scheme, classes, err := a.layout(ctx, from, d.Scheme, d.Class, d.SealedClass)
	if err == nil {
		spec.Scheme, spec.Classes = scheme, &classes
		spec.Home, err = resolveHome(a.node.State(), nil, classes.Copies, d.Home)
	}
	return err
}

func (a diskService) ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error) {
	s := a.node.State()
	d := s.Disk(name)
	if d == nil {
		return api.Disk{}, apierr.NoDisk(name)
	}
	if !a.hasQuorum() { // fail early: a resize would read the disk first, and report a less helpful error
		return api.Disk{}, apierr.From(&change.Error{Kind: change.ErrNoQuorum, Thing: "node " + a.conf.Node.Name,
			Why:    "this node cannot reach a majority of the voters, so it accepts no changes",
			Advice: "see `petal status --cluster`; a majority of the voters must be up and reachable"})
	}
	if err := cmp.Or(checkClearable(s, d, c), checkPermanent(ctx, s, c.Permanently)); err != nil {
		return api.Disk{}, err
	}
	if c.Size != nil && *c.Size < d.Size && c.Shrink && !c.Force {
		if _, err := a.admit.CheckReleased(ctx, d, access.HarmOfRemoval, access.Rewind); err != nil {
			return api.Disk{}, err
		}
	}
	if c.WriteBack != nil && *c.WriteBack && !d.WriteBack && !c.Force {
		if err := a.admit.CheckWriteBack(ctx, d); err != nil {
			return api.Disk{}, err
		}
	}
	change := cluster.DiskChange{Size: c.Size, Shrink: c.Shrink, WriteBack: c.WriteBack, ReadOnly: c.ReadOnly,
		ClearLoss: c.ClearLoss, Limits: limitsChange(c.Limits), ByMap: c.OffloadByMap, Sender: c.Sender, IfReceived: server.IfVersion(ctx)}
	if c.Name != nil {
		if err := disks.CheckDiskName(*c.Name); err != nil { // also refuses an empty name
			return api.Disk{}, apierr.From(err)
		}
		change.Name = *c.Name
	}
	var err error
	if change.Labels, change.RemoveLabels, err = labelsChange(c.Labels); err != nil {
		return api.Disk{}, err
	}
	markTransfer(a.node.State(), d, c, &change)
	if c.ClearLoss && len(s.NeededBy(d)) > 0 {
		if err := a.salvage(ctx, d, c.Force); err != nil {
			return api.Disk{}, err
		}
		change.ClearLoss = false
	}
	change.IfNoGaps = change.ClearLoss && !c.Force
	before := a.node.State()
	if c.Size != nil && *c.Size < d.Size && c.Shrink && !c.Permanently {
		if err := a.api.trash.keepBeforeShrink(ctx, d, *c.Size); err != nil {
			return api.Disk{}, err
		}
	}
	d, err = a.node.UpdateDisk(meta.BindNames(ctx, d), name, change)
	if err := a.publish(ctx, err); err != nil {
		return api.Disk{}, err
	}
	a.api.trash.warnTrashed(ctx, before, d.ID)
	if disks.IsRestoring(name) && c.Name != nil { // this completes a restore
		a.warnOneCopy(ctx, d.Name)
	}
	if c.Size != nil || c.WriteBack != nil {
		for _, target := range access.TargetsOf(a.node.State(), d.ID) {
			a.admit.WarnUnusable(ctx, target, d.Name)
		}
	}
	if c.OffloadByMap != nil && *c.OffloadByMap {
		warnPlacedApart(ctx, a.node.State(), d)
	}
	if err := a.changeLayout(ctx, d, c); err != nil {
		return api.Disk{}, err
	}
	if c.WriteBack != nil {
		warnUncached(ctx, a.node.State(), d.ID)
	}
	a.log.Info("disk changed", "disk", name, "called", cmp.Or(change.Name, name))
	return a.diskNow(ctx, d)
}

// markTransfer extends the change of a temporary disk, if its transfer cannot trust the disk afterwards; see disks.TransferKey.
// Only a rename that names the received contents completes a restore.
func markTransfer(s *meta.State, d *disks.Disk, c api.DiskChange, update *cluster.DiskChange) {
	converts := c.Scheme != nil || c.Home != nil || c.Class != nil || c.SealedClass != nil || c.Flatten
	leavesRestore := disks.IsRestoring(d.Name) && c.Name != nil && !disks.IsRestoring(*c.Name)
	if leavesRestore && update.IfReceived == "" && s.Supports(change.DiskLabels) {
		update.Labels = append(update.Labels, disks.UnfinishedKey+"=restore")
	}
	switch {
	case !d.InTransfer():
	case c.Name != nil && !disks.IsTemporary(*c.Name):
		update.RemoveLabels = append(slices.Clip(update.RemoveLabels), disks.TransferKey)
	case c.Size != nil || c.ClearLoss || converts:
		update.Labels = append(update.Labels, disks.ChangedLabel)
	}
}

func (a diskService) DeleteDisk(ctx context.Context, name string, o api.DeleteDisk) error {
	before := a.node.State()
	d := before.Disk(name)
	if d == nil {
		return apierr.NoDisk(name)
	}
	if err := checkPermanent(ctx, before, o.Permanently); err != nil {
		return err
	}
	if err := checkNoExport(a.node.State(), d); err != nil && !o.Snapshots {
		return err
	}
	inUse := o.Force
	if !o.Force {
		mayReturn, err := a.admit.CheckReleased(ctx, d, access.HarmOfRemoval, access.Deletion)
		if err != nil {
			return err
		}
		inUse = mayReturn
	}
	if err := cmp.Or(a.cancelMove(ctx, d), a.admit.KeepSecrets(ctx, d)); err != nil {
		return err
	}
	err := a.node.DiscardDisk(meta.BindNames(ctx, d), name, inUse, o.Snapshots, o.Permanently)
	if err := a.commit(ctx, err, "disk deleted", "disk", name, "force", o.Force, "permanently", o.Permanently); err != nil {
		return err
	}
	a.api.trash.warnTrashed(ctx, before, d.ID)
	return a.admit.DropDefaultTarget(ctx, name)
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

// epochSizes returns the bytes that one copy of an epoch occupies. The epoch 0 stands for the whole family.
type epochSizes = func(placement.Family, placement.Epoch) uint64

// stored returns the sizes of the epochs of one family, or of all families if the last argument is 0.
func (a *core) stored(ctx context.Context, only placement.Family) epochSizes {
	return a.node.StoredAnywhere(only, func() (context.Context, context.CancelFunc) { return a.queryTimeout(ctx) })
}

// describeCopy returns the progress of a disk that is being copied from another one, or nil.
func describeCopy(s *meta.State, d *disks.Disk) *api.Copy {
	if d.Copy == nil {
		return nil
	}
	out := &api.Copy{Of: s.DiskByID(d.Copy.Of).Name, Percent: int(float64(d.Copy.At) * 100 / float64(d.Size)),
		Replaces: d.Copy.Replaces, Pass: int(d.Copy.Pass), Waits: d.Copy.Waits}
	if done, all := s.VerifiedLinks(d); done < all && d.Copy.Pass > 1 {
		out.Verifying, out.Percent, out.Verified = true, 100, int(100*done/all)
	}
	if x := s.Snapshot(d.Copy.Of, d.Copy.Snapshot); x != nil && !x.ForCopy() {
		out.Snapshot = x.Name
	}
	if at := d.Copy.Conversion; at != nil {
		if x := s.Snapshot(d.Copy.Of, at.Next); x != nil && !x.ForCopy() {
			out.Snapshot = x.Name
		}
	}
	return out
}

// createDisk creates a disk. If the new disk is a copy of a live disk, createDisk first takes a snapshot of
// the source. The copy therefore cannot contain anything that hosts write to the source after the copy was
// created.
func (a diskService) createDisk(ctx context.Context, spec cluster.DiskSpec) (made *disks.Disk, err error) {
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

// copiedTo returns the name of the disk to which d is being copied, or "".
func copiedTo(s *meta.State, d *disks.Disk) string {
	if x := s.CopyOf(d.ID); x != nil {
		return x.Name
	}
	return ""
}

// checkCopySpace returns an error if the nodes have no space for a copy of a disk or snapshot. The argument "to" has
// the scheme, the classes and the home of the copy.
func (a diskService) checkCopySpace(ctx context.Context, from string, to cluster.DiskSpec) error {
	disk, snapshot, _ := strings.Cut(from, "@")
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil {
		return apierr.NoDisk(disk)
	}
	if snapshot != "" && s.Snapshot(d.ID, snapshot) == nil {
		return apierr.NoSnapshot(disk, snapshot)
	}
	kind, err := placement.ParseScheme(to.Scheme)
	if err != nil {
		return nil // the cluster refuses an invalid scheme
	}
	free, err := a.freeSpace(ctx, s, kind, to)
	if err != nil {
		return err
	}
	fits := dataIn(free, kind, *to.Classes)
	if a.stored(ctx, d.Family)(d.Family, 0) <= fits { // the size is an upper bound, because it includes snapshots and clones
		return nil
	}
	if tooLarge, err := transfer.Exceeds(ctx, a.node, disk, snapshot, fits); !tooLarge {
		return err
	}
	return noSpaceForCopy(s, from, to, free)
}

// dataIn returns how many bytes of data a copy can store in the given free space. The data of a parity disk must fit
// before it is sealed, unless sealing moves it to another class: the copy then waits for sealing to make room.
func dataIn(free uint64, kind placement.Scheme, classes placement.Classes) uint64 {
	if k, m := kind.Shards(); k > 0 && classes.Tiered() {
		return free / uint64(k+m) * uint64(k)
	}
	return free / uint64(kind.Copies())
}

// warnPlacedApart warns if d cannot share data with other disks that copy by map, although they look alike.
func warnPlacedApart(ctx context.Context, s *meta.State, d *disks.Disk) {
	if s.Family(d.Family) == nil { // it has been deleted meanwhile
		return
	}
	g, apart := s.PlacementOf(d.Family), 0
	for _, other := range s.Disks() {
		if h := s.PlacementOf(other.Family); other.ByMap && h.ID != g.ID && h.Scheme == g.Scheme && h.Classes == g.Classes && h.Home == g.Home {
			apart++
		}
	}
	if apart > 0 {
		api.Warn(ctx, fmt.Sprintf("offloaded copies between disk %s and %s with this setting will copy the data, because they are on other links; "+
			"clones of one snapshot, and disks with the same home, share their links", d.Name, phrase.Count(apart, "other disk")))
	}
}

// freeSpace returns how many bytes are available for copying a disk, summed over the nodes that accept new
// data, in the class in which the data will end up. If the copy has a home, the space is limited by the fullest
// of the nodes that would hold it.
func (a diskService) freeSpace(ctx context.Context, s *meta.State, kind placement.Scheme, to cluster.DiskSpec) (free uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, copyingTimeout)
	defer cancel()
	space := cluster.ClassSpace(ctx, a.node, to.Classes.Shards)
	nodes := newDiskNodes(s, to.Classes.Shards, time.Now())
	if len(nodes) < kind.Width() { // the cluster refuses the copy, and its error has the real reason
		nodes = s.Destinations(time.Now())
	}
	for _, v := range nodes {
		free += usableSpace(space[v.ID])
	}
	if to.Home == 0 {
		return free, nil
	}
	holders, err := s.HomeHolders(kind.String(), *to.Classes, to.Home, time.Now())
	for _, id := range holders {
		if answer, ok := space[id]; ok {
			free = min(free, usableSpace(answer)*uint64(kind.Copies()))
		}
	}
	return free, apierr.From(err)
}
