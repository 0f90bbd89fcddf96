package appliance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/placement"
)

func (a *appliance) Snapshots(_ context.Context, disk string) ([]api.Snapshot, error) {
	state := a.node.State()
	if disk == "" {
		all := make([]*meta.Snapshot, 0, state.SnapshotCount())
		for _, d := range state.Disks() {
			all = append(all, state.Snapshots(d.ID)...)
		}
		return a.describeSnapshots(state, all...), nil
	}
	d := state.Disk(disk)
	if d == nil {
		return nil, notFound("disk", disk, "petal disk list")
	}
	return a.describeSnapshots(state, state.Snapshots(d.ID)...), nil
}

func (a *appliance) Snapshot(_ context.Context, disk, name string) (api.Snapshot, error) {
	state := a.node.State()
	if d := state.Disk(disk); d != nil {
		if s := state.Snapshot(d.ID, name); s != nil {
			return a.describeSnapshots(state, s)[0], nil
		}
	}
	return api.Snapshot{}, notFound("snapshot", disk+"@"+name, "petal snapshot list")
}

// tree says which disks were made of which snapshots.
type tree struct {
	snapshots  map[epoch]string   // as DISK@NAME
	clones     map[epoch][]string // disks that begin there
	referenced func() map[meta.Source]uint64
	state      *meta.State
	bases      map[epoch]base // of the families that baseOf was asked about
}

// base is what an epoch node builds on.
type base struct {
	snapshot string // the nearest one among its ancestors, as DISK@NAME
	bytes    uint64 // stored at all its ancestors
}

// baseOf goes through a family once, however many of its snapshots are listed.
func (a *appliance) baseOf(t tree, at epoch) base {
	if _, known := t.bases[at]; !known {
		for _, x := range t.state.Family(at.family).Nodes { // parents come first
			var b base
			if up := (epoch{at.family, x.Parent}); x.Parent != 0 {
				b = base{cmp.Or(t.snapshots[up], t.bases[up].snapshot), t.bases[up].bytes + a.node.Stored(up.family, up.epoch)}
			}
			t.bases[epoch{at.family, x.ID}] = b
		}
	}
	return t.bases[at]
}

// epoch is an epoch node of any family.
type epoch struct {
	family placement.Family
	epoch  placement.Epoch
}

// treeOf returns the tree of all disks.
func treeOf(s *meta.State) tree { return treeAmong(s, s.Disks()) }

// treeAmong returns a tree that is right for the families in which no other disks have a part.
func treeAmong(s *meta.State, disks []*meta.Disk) tree {
	nodes := 0 // about
	for _, d := range disks {
		nodes += len(s.Family(d.Family).Nodes)
	}
	nodes = min(nodes, s.SnapshotCount()+len(disks)) // clones count the same ones
	t := tree{make(map[epoch]string, nodes), map[epoch][]string{}, sync.OnceValue(s.Referenced), s, make(map[epoch]base, nodes)}
	for _, d := range disks {
		for _, snap := range s.Snapshots(d.ID) {
			t.snapshots[epoch{snap.Family, snap.Epoch}] = d.Name + "@" + snap.Name
		}
	}
	for _, d := range disks {
		if from, ok := beginning(s, d); ok && t.origin(s, d) != "" {
			t.clones[from] = append(t.clones[from], d.Name)
		}
	}
	return t
}

// beginning returns where a clone has its first blocks from.
func beginning(s *meta.State, d *meta.Disk) (from epoch, ok bool) {
	nodes := s.Family(d.Family).Nodes
	at := slices.IndexFunc(nodes, func(x meta.Epoch) bool { return x.ID == d.FirstEpoch })
	if at < 0 || nodes[at].Parent == 0 {
		return from, false
	}
	return epoch{d.Family, nodes[at].Parent}, true
}

// origin is the snapshot of which a disk is a clone, as DISK@NAME; empty if it is none, or
// the snapshot is deleted, or is its own, as the first one of a disk that was received.
func (t tree) origin(s *meta.State, d *meta.Disk) string {
	from, _ := beginning(s, d)
	if name := t.snapshots[from]; !strings.HasPrefix(name, d.Name+"@") {
		return name
	}
	return ""
}

func (a *appliance) describeSnapshots(state *meta.State, list ...*meta.Snapshot) []api.Snapshot {
	out, families := make([]api.Snapshot, len(list)), make([]placement.Family, len(list))
	for i, s := range list {
		families[i] = s.Family
	}
	tree := treeAmong(state, a.families.disksIn(state, families...))
	for i, s := range list {
		out[i] = a.describeSnapshot(tree, state.DiskByID(s.Disk), s)
	}
	return out
}

func (a *appliance) describeSnapshot(t tree, d *meta.Disk, s *meta.Snapshot) api.Snapshot {
	out := api.Snapshot{Disk: d.Name, Name: s.Name, Size: s.Size, Own: a.node.Stored(s.Family, s.Epoch), Created: s.Created, Labels: map[string]string{}, Cut: uuid(s.Cut), Clones: t.clones[epoch{s.Family, s.Epoch}], Contents: contentsID(s)}
	on := a.baseOf(t, epoch{s.Family, s.Epoch})
	out.Parent, out.Shared = on.snapshot, on.bytes
	if out.Deleting = s.Ending; s.IsSource() { // nothing refers to others
		out.Referenced = t.referenced()[meta.Source{Disk: s.Disk, Snapshot: s.Name}]
	}
	if out.Clones == nil {
		out.Clones = []string{}
	}
	for _, l := range s.Labels {
		key, value, _ := strings.Cut(l, "=")
		out.Labels[key] = value
	}
	return out
}

func (a *appliance) CreateSnapshots(ctx context.Context, n api.NewSnapshots) ([]api.Snapshot, error) {
	state := a.node.State()
	name := n.Name
	if name == "" {
		name = snapshotNow(state, "", n.Disks, time.Now())
	}
	var disks []cluster.CutDisk
	for _, d := range slices.Compact(slices.Sorted(slices.Values(n.Disks))) {
		disks = append(disks, cluster.CutDisk{Disk: d, Snapshot: name})
	}
	var labels []string
	for key, value := range n.Labels {
		if meta.IsAutomatic(key+"=") || key+"=" == receivedLabel { // they decide which snapshots are deleted, and what a stream builds on
			return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("label %q: petal sets that one itself", key), Advice: "choose another key"}
		}
		labels = append(labels, key+"="+value)
	}
	state, err := a.cutDisks(ctx, disks, labels)
	if err != nil {
		return nil, err
	}
	a.log.Info("snapshots made", "disks", n.Disks, "name", name)
	var made []*meta.Snapshot
	for _, x := range disks {
		d := state.Disk(x.Disk)
		made = append(made, state.Snapshot(d.ID, name))
		if left := snapshotsLeft(state, d); left < fewSnapshots {
			api.Warn(ctx, fmt.Sprintf("disk %s and its clones can have %s: delete old ones", d.Name, plural(left, "more snapshot")))
		}
	}
	return a.describeSnapshots(state, made...), nil
}

// fewSnapshots is when people are told that a disk will have no more soon.
const fewSnapshots = meta.MaxEpochs / 16

// snapshotsLeft is how many snapshots and clones a disk and its clones can still have together.
func snapshotsLeft(s *meta.State, d *meta.Disk) int {
	return s.SnapshotsLeft(s.Family(d.Family))
}

// snapshotNow is the name of snapshots that are to have none: a prefix, the time, and a number if one of
// the disks has a snapshot of that second.
func snapshotNow(s *meta.State, prefix string, disks []string, now time.Time) string {
	second := prefix + now.UTC().Format(time.RFC3339)
	name := second
	for i := 2; slices.ContainsFunc(disks, func(disk string) bool {
		d := s.Disk(disk)
		return d != nil && s.Snapshot(d.ID, name) != nil
	}); i++ {
		name = fmt.Sprintf("%s-%d", second, i)
	}
	return name
}

// cutPatience is how long a cut is tried again that nodes were too slow for, or that another
// one of the same disk was in the way of.
const cutPatience = 5 * time.Second

// cutDisks makes a cut that lasts when it returns.
func (a *appliance) cutDisks(ctx context.Context, disks []cluster.CutDisk, labels []string) (*meta.State, error) {
	for end := time.Now().Add(cutPatience); ; {
		state, err := a.node.Snapshot(ctx, disks, labels)
		passing := errors.Is(err, cluster.ErrBarrier) || errors.Is(err, meta.ErrStale) || errors.Is(err, meta.ErrNotYet)
		if !passing || time.Now().After(end) {
			return state, a.changed(ctx, err)
		}
		select {
		case <-time.After(cutPatience / 100):
		case <-ctx.Done():
			return nil, refusal(ctx.Err())
		}
	}
}

func (a *appliance) DeleteSnapshot(ctx context.Context, disk, name string) error {
	if err := a.changed(ctx, a.node.DeleteSnapshot(ctx, disk, name)); err != nil {
		return err
	}
	a.log.Info("snapshot deleted", "disk", disk, "name", name)
	return nil
}

func (a *appliance) RollBack(ctx context.Context, disk string, r api.Rollback) (api.Disk, error) {
	state := a.node.State()
	d := state.Disk(disk)
	if d == nil {
		return api.Disk{}, notFound("disk", disk, "petal disk list")
	}
	if err := state.CheckCut(d, r.KeepAs, r.Snapshot); err != nil {
		return api.Disk{}, refusal(err)
	}
	if !r.Force {
		if _, err := a.checkDiskUnused(ctx, d); err != nil {
			var used *api.Error
			if errors.As(err, &used) {
				used.Advice = strings.Replace(used.Advice, forceHarms, "a host that has it mounted then damages its file system", 1)
			}
			return api.Disk{}, err
		}
	}
	if _, err := a.cutDisks(ctx, []cluster.CutDisk{{Disk: disk, Snapshot: r.KeepAs, BackTo: r.Snapshot}}, nil); err != nil {
		return api.Disk{}, err
	}
	a.log.Info("disk rolled back", "disk", disk, "snapshot", r.Snapshot, "kept as", r.KeepAs, "force", r.Force)
	return a.Disk(ctx, disk)
}
