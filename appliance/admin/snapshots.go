package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// snapshots creates, deletes and describes snapshots, and rolls disks back.
type snapshots struct{ *core }

func (a snapshots) Snapshots(ctx context.Context, disk string) ([]api.Snapshot, error) {
	state := a.node.State()
	if disk == "" {
		return a.listSnapshots(ctx, state, func(d *disks.Disk) []*disks.Snapshot { return state.Snapshots(d.ID) })
	}
	d := state.Disk(disk)
	if d == nil {
		return nil, apierr.NoDisk(disk)
	}
	return a.describeSnapshots(ctx, state, state.Snapshots(d.ID)...), nil
}

func (a snapshots) FindSnapshots(ctx context.Context, q api.SnapshotSearch) ([]api.Snapshot, error) {
	state := a.node.State()
	if q == (api.SnapshotSearch{}) {
		return nil, &api.Error{Kind: api.Invalid, Message: "the request has neither the parameter `name` nor the parameter `cut`",
			Advice: "give at least one of them"}
	}
	var cut meta.ID
	id, err := hex.DecodeString(strings.ReplaceAll(q.Cut, "-", ""))
	if q.Cut != "" && (err != nil || len(id) != len(cut)) {
		return nil, &api.Error{Kind: api.Invalid, Message: "the parameter `cut` is not a UUID", Advice: "use the value of the field `cut` of a snapshot"}
	}
	copy(cut[:], id)
	return a.listSnapshots(ctx, state, func(d *disks.Disk) []*disks.Snapshot {
		found := []*disks.Snapshot{state.Snapshot(d.ID, q.Name)}
		if q.Name == "" {
			found = state.Snapshots(d.ID)
		}
		return slices.DeleteFunc(found, func(x *disks.Snapshot) bool { return x == nil || q.Cut != "" && x.Cut != cut })
	})
}

// maxListed is the maximum number of snapshots in a list that covers several disks. It keeps the response
// below the size that clients accept. It is a variable so that tests can lower it.
var maxListed = 150_000

// listSnapshots describes the snapshots that pick returns for each disk, in the order of the disks' names.
func (a snapshots) listSnapshots(ctx context.Context, state *meta.State, pick func(*disks.Disk) []*disks.Snapshot) ([]api.Snapshot, error) {
	var all []*disks.Snapshot
	for _, d := range state.Disks() {
		if all = append(all, pick(d)...); len(all) > maxListed {
			return nil, &api.Error{Kind: api.Invalid, Advice: "list the snapshots of one disk: `petal snapshot list DISK`",
				Message: fmt.Sprintf("the cluster has %d snapshots, and one list can hold at most %d", state.SnapshotCount(), maxListed)}
		}
	}
	return a.describeSnapshots(ctx, state, all...), nil
}

func (a snapshots) Snapshot(ctx context.Context, disk, name string) (api.Snapshot, error) {
	state := a.node.State()
	if d := state.Disk(disk); d != nil {
		if s := state.Snapshot(d.ID, name); s != nil {
			return a.describeSnapshots(ctx, state, s)[0], nil
		}
	}
	return api.Snapshot{}, apierr.NoSnapshot(disk, name)
}

func (a snapshots) describeSnapshots(ctx context.Context, state *meta.State, list ...*disks.Snapshot) []api.Snapshot {
	var only placement.Family
	if len(list) > 0 && !slices.ContainsFunc(list, func(s *disks.Snapshot) bool { return s.Family != list[0].Family }) {
		only = list[0].Family
	}
	out, tree := make([]api.Snapshot, len(list)), newTree(state, a.stored(ctx, only), len(list))
	states := health.NewDisks(state, a.hasQuorum())
	for i, s := range list {
		out[i] = a.describeSnapshot(tree, state.DiskByID(s.Disk), s)
		out[i].Scheme, out[i].Health = state.PlacementOf(s.Family).Scheme.String(), states.OfSnapshot(s)
	}
	return out
}

func (a snapshots) describeSnapshot(t tree, d *disks.Disk, s *disks.Snapshot) api.Snapshot {
	out := api.Snapshot{Disk: d.Name, Name: s.Name, Size: s.Size, Own: t.stored(s.Family, s.Epoch), Created: s.Created,
		Labels: map[string]string{}, Cut: meta.UUID(s.Cut), Clones: clonesOf(t.state, s), Contents: transfer.ContentsID(s)}
	f := t.state.Family(s.Family)
	on := t.including(f, f.Epoch(s.Epoch).Parent)
	out.Parent, out.Shared = on.snapshot, on.bytes
	// Cache the result for the child of s, which usually comes next in a list.
	t.upTo[epoch{s.Family, s.Epoch}] = base{out.String(), on.bytes + out.Own}
	if out.Deleting = s.Ending; s.IsSource() { // references can point only to a source
		out.Referenced = t.referenced()[disks.Source{Disk: s.Disk, Snapshot: s.Name}]
	}
	if !s.Arrived.IsZero() {
		out.Arrived = &s.Arrived
	}
	if _, ok := t.state.SenderOf(d); ok && !s.Expires.IsZero() {
		out.Expires = new(t.state.ExpectedEnd(s.Expires, time.Now()))
	}
	if s.Locked() {
		out.LockedUntil = new(t.state.ExpectedEnd(s.Lock, a.node.Now()))
	}
	maps.Copy(out.Labels, transfer.LabelsOf(s.Labels))
	return out
}

func (a snapshots) CreateSnapshots(ctx context.Context, n api.NewSnapshots) ([]api.Snapshot, error) {
	state := a.node.State()
	name := n.Name
	if name == "" {
		name = timestampName(state, "", n.Disks, time.Now())
	}
	var cuts []cluster.CutDisk
	for _, d := range slices.Compact(slices.Sorted(slices.Values(n.Disks))) {
		cuts = append(cuts, cluster.CutDisk{Disk: d, Snapshot: name})
	}
	var labels []string
	for key, value := range n.Labels {
		if disks.IsAutomatic(key+"=") || key+"=" == disks.ReceivedLabel { // these labels control retention and incremental streams
			return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("label %q: this key is reserved for petal", key), Advice: "choose another key"}
		}
		labels = append(labels, key+"="+value)
	}
	state, err := a.cutDisks(ctx, cuts, labels)
	if err != nil {
		return nil, err
	}
	a.log.Info("snapshots created", "disks", n.Disks, "name", name)
	var made []*disks.Snapshot
	for _, x := range cuts {
		d := state.Disk(x.Disk)
		if d == nil || state.Snapshot(d.ID, name) == nil {
			return nil, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %s was deleted or renamed while its snapshot was created", x.Disk),
				Advice: "check with `petal snapshot list` which snapshots exist"}
		}
		made = append(made, state.Snapshot(d.ID, name))
		if left := state.SnapshotsLeft(d); left < fewSnapshots {
			api.Warn(ctx, fmt.Sprintf("disk %s has room for only %s: delete old snapshots", d.Name, phrase.Count(left, "more snapshot")))
		}
	}
	return a.describeSnapshots(ctx, state, made...), nil
}

// fewSnapshots is the threshold for a warning: the administrator is warned when a disk has room for fewer
// snapshots than this.
const fewSnapshots = disks.MaxSnapshots / 16

// timestampName returns a default name for snapshots: the prefix, the time, and a number if one of the disks
// already has a snapshot of that name.
func timestampName(s *meta.State, prefix string, disks []string, now time.Time) string {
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

func (a snapshots) DeleteSnapshot(ctx context.Context, disk, name string) error {
	if err := checkMayDeleteSnapshot(ctx, a.node.State(), disk, name); err != nil {
		return err
	}
	if meant := server.IfVersion(ctx); meant != "" {
		s := a.node.State()
		d := s.Disk(disk)
		if d == nil {
			return apierr.NoDisk(disk)
		}
		x := s.Snapshot(d.ID, name)
		if x == nil {
			return apierr.NoSnapshot(disk, name)
		}
		if transfer.ContentsID(x) != meant {
			return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("snapshot %s@%s does not have the contents that the request states", disk, name),
				Advice: "another snapshot has taken its name; list the snapshots again"}
		}
		ctx = meta.BindSnapshot(ctx, d, x)
	}
	return a.commit(ctx, a.node.Snapshots().Delete(ctx, disk, name), "snapshot deleted", "disk", disk, "name", name)
}

func (a snapshots) RollBack(ctx context.Context, disk string, r api.Rollback) (api.Disk, error) {
	state := a.node.State()
	d := state.Disk(disk)
	if d == nil {
		return api.Disk{}, apierr.NoDisk(disk)
	}
	if err := checkPermanent(ctx, state, r.Permanently); err != nil {
		return api.Disk{}, err
	}
	ctx = meta.BindNames(ctx, d)
	x := state.Snapshot(d.ID, r.Snapshot)
	if x != nil { // another one may take its name while the hosts are checked
		ctx = meta.BindSnapshot(ctx, d, x)
	}
	err := state.CheckCut(d, r.KeepAs, r.Snapshot)
	if errors.Is(err, change.ErrInUse) && moveOf(state, d) != nil { // the move gives way, but only if nothing else refuses the rollback
		err = state.CheckCut(d, r.KeepAs, "")
	}
	if err != nil {
		return api.Disk{}, apierr.From(err)
	}
	if !r.Force {
		if err := a.admit.CheckMayRollBack(ctx, d); err != nil {
			return api.Disk{}, err
		}
	}
	if err := a.cancelMove(ctx, d); err != nil {
		return api.Disk{}, err
	}
	if d.InTransfer() {
		if _, err := a.node.UpdateDisk(ctx, disk, cluster.DiskChange{Labels: []string{disks.ChangedLabel}}); err != nil {
			return api.Disk{}, apierr.From(err)
		}
	}
	if err := a.rollBack(ctx, d, cluster.CutDisk{Disk: disk, Snapshot: r.KeepAs, BackTo: r.Snapshot, Permanently: r.Permanently}, r.Force); err != nil {
		return api.Disk{}, err
	}
	a.log.Info("disk rolled back", "disk", disk, "snapshot", r.Snapshot, "kept as", r.KeepAs, "force", r.Force)
	if x != nil && health.NewDisks(state, true).OfSnapshot(x) == api.SnapshotLost {
		api.Warn(ctx, fmt.Sprintf("snapshot %s@%s has lost data, which the disk now lacks too; `petal status` describes the loss", disk, x.Name))
	}
	a.api.trash.warnTrashed(ctx, state, d.ID)
	return a.api.diskNow(ctx, d)
}

// The purposes of temporary snapshots. A snapshot's name begins with its purpose.
const (
	forCopy   = "copy"
	forExport = "export"
)

// cleanupTimeout is how long a request waits for the deletion of its temporary snapshot.
const cleanupTimeout = 3 * time.Second

// withSnapshot takes a temporary snapshot of a disk and passes its name to the callback. Afterwards it
// deletes the snapshot, unless the callback has started a copy that reads the snapshot. If the deletion fails
// or this node crashes, the cluster deletes the snapshot later.
func (a *core) withSnapshot(ctx context.Context, disk, purpose string, use func(snapshot string) error) error {
	x := a.node.Snapshots().Reserve(purpose)
	defer x.Release()
	ctx = meta.BindNames(ctx, a.node.State().Disk(disk))
	if _, err := a.cutDisks(ctx, []cluster.CutDisk{{Disk: disk, Snapshot: x.Name}}, []string{x.Label}); err != nil {
		return err
	}
	err := use(x.Name)
	if purpose != forCopy || err != nil {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = a.node.Snapshots().Delete(cleanup, disk, x.Name) // the cluster tries again
	}
	return err
}

// checkNoExport refuses to delete a disk that `petal disk export` is reading.
func checkNoExport(s *meta.State, d *disks.Disk) error {
	for _, x := range s.Snapshots(d.ID) {
		if _, temporary := x.Owner(); temporary && strings.HasPrefix(x.Name, forExport) {
			return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is being written to an image", d.Name),
				Advice: "wait until `petal disk export` has finished, or add --snapshots to delete the disk anyway; the export then fails"}
		}
	}
	return nil
}
