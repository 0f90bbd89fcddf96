package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// trash lists, restores and deletes the entries of the trash.
type trash struct{ *core }

func (a trash) Trash(ctx context.Context) (api.Trash, error) {
	s := a.node.State()
	settings := s.TrashSettings()
	out := api.Trash{Keep: uint64(settings.Keep / time.Second), GaveWay: s.TrashGaveWay()}
	if settings.Next.Waits() {
		out.Next = &api.PendingKeep{Keep: uint64(settings.Next.To / time.Second), From: s.ExpectedEnd(settings.Next.Due, a.node.Now())}
	}
	for d, size := range a.sizes(ctx, s) {
		out.Entries, out.Used = out.Entries+1, out.Used+size
		if s.HasLocks(d.ID) {
			out.Locked += size
		}
	}
	return out, nil
}

// sizes returns the bytes of data that each entry holds. Data that several entries share counts for the one that is
// removed last.
func (a trash) sizes(ctx context.Context, s *meta.State) map[*disks.Disk]uint64 {
	var removable, others []*disks.Disk
	for _, d := range s.Trash() {
		if s.Removable(d) {
			removable = append(removable, d)
		} else {
			others = append(others, d)
		}
	}
	all, out := append(removable, others...), map[*disks.Disk]uint64{}
	for i, size := range s.TrashSizes(all, a.stored(ctx, 0)) {
		out[all[i]] = size
	}
	return out
}

func (a trash) SetTrash(ctx context.Context, c api.TrashChange) (api.Trash, error) {
	if err := a.commit(ctx, a.node.Submit(ctx, &metapb.SetTrash{KeepS: c.Keep}), "trash set", "keep_seconds", c.Keep); err != nil {
		return api.Trash{}, err
	}
	return a.Trash(ctx)
}

func (a trash) TrashEntries(ctx context.Context) ([]api.TrashEntry, error) {
	s, now, out := a.node.State(), a.node.Now(), []api.TrashEntry{}
	sizes, states := a.sizes(ctx, s), health.NewDisks(s, a.hasQuorum())
	for _, d := range s.Trash() {
		h := states.Of(d)
		out = append(out, api.TrashEntry{Name: d.Name, Disk: d.FormerName(), ID: meta.UUID(d.ID), Cause: string(d.Trash.Cause), Size: d.Size, Used: sizes[d],
			Snapshots: len(slices.DeleteFunc(s.Snapshots(d.ID), (*disks.Snapshot).Internal)), Health: h.State, DataLost: h.DataLost,
			Since: d.Trash.Since, Expires: expiryOf(s, d, now), Locked: s.HasLocks(d.ID), Deleting: d.Trash.Ending})
	}
	return out, nil
}

// expiryOf returns when an entry is expected to leave the trash.
func expiryOf(s *meta.State, d *disks.Disk, now time.Time) time.Time {
	return slices.MaxFunc([]time.Time{s.ExpectedEnd(d.Trash.Expires, now), s.LocksEnd(d.ID, now)}, time.Time.Compare)
}

func (a trash) RestoreTrash(ctx context.Context, entry string, r api.Restore) (api.Restored, error) {
	if err := a.node.Sync(ctx); err != nil { // the disk may have just been restricted through another node
		return api.Restored{}, apierr.From(err)
	}
	s := a.node.State()
	d, err := s.FindInTrash(entry)
	if err != nil {
		return api.Restored{}, apierr.From(err)
	}
	out := api.Restored{Disk: cmp.Or(r.As, d.FormerName())}
	if to := s.RestoreTarget(d); to != nil && r.As == "" {
		out.Snapshot = s.UnusedSnapshotName("before-"+string(d.Trash.Cause), to.ID)
	}
	if out.Snapshot != "" && r.Host != "" {
		return api.Restored{}, &api.Error{Kind: api.Invalid, Advice: "add --as NEW to restore it as a separate disk",
			Message: fmt.Sprintf("%s would become a snapshot of disk %s, which a host cannot get", d.Name, out.Disk)}
	}
	if err := a.admit.Check(ctx, &access.Request{Host: r.Host, NoExport: r.NoExport}, d); err != nil {
		return api.Restored{}, err
	}
	cmd := &metapb.RestoreTrash{Entry: uint64(d.Trash.Number), Name: out.Disk, Snapshot: out.Snapshot}
	if out.Snapshot == "" && d.Trash.Cause != disks.ByDeletion {
		if _, err = s.Apply(meta.Command(cmd)); err == nil { // a refused restore must leave the rules as they are
			err = a.updateRules(ctx, s, d, r.Host)
		}
		if err != nil {
			return api.Restored{}, apierr.From(err)
		}
	}
	err = a.node.Submit(ctx, cmd)
	if err := a.commit(ctx, err, "trash entry restored", "entry", d.Name, "disk", out.Disk, "snapshot", out.Snapshot); err != nil {
		return api.Restored{}, err
	}
	if out.Snapshot == "" {
		a.warnOneCopy(ctx, out.Disk)
	}
	restored := &disks.Disk{ID: d.ID, Name: out.Disk}
	if r.Host == "" && !r.NoExport {
		err = a.admit.GiveBack(ctx, s, restored)
	} else {
		err = a.admit.GiveToHost(ctx, r.Host, restored)
	}
	if x := a.node.State().Replication(d.ID); x != nil {
		a.admit.UpdateReplicas(ctx, x)
	}
	for _, x := range a.node.State().Exports(d.ID) {
		out.Exports = append(out.Exports, api.Export(x))
	}
	return out, err
}

// updateRules applies a disk's present access rules to the entry with its earlier contents, because a host may have lost the disk since.
// If that leaves nobody, the request must name a host.
func (a trash) updateRules(ctx context.Context, s *meta.State, entry *disks.Disk, host string) error {
	source := s.DiskByID(entry.Trash.Of)
	if source == nil || !a.mayUseDisk(ctx, source.FormerName()) {
		api.Warn(ctx, fmt.Sprintf("%s has the access rules from the time of the %s; check them before you map the disk", entry.Name, entry.Trash.Cause))
		return nil
	}
	if len(s.Guards(source.ID)) == 0 {
		return nil
	}
	earlier, _, err := a.node.Targets.GuardOf(s, entry)
	if earlier = cmp.Or(earlier, &grant.Rules{}); err != nil || earlier.Closed { // such rules name no host that could be out of date
		return nil
	}
	if present, _, err := a.node.Targets.GuardOf(s, source); err == nil {
		if both := cluster.Narrowed(s, present, earlier); both != nil {
			return a.node.Targets.StoreGuard(ctx, entry.ID, both)
		}
	}
	if host != "" { // drop the former hosts now, because the request may end before the new one gets the disk
		earlier.Initiators, earlier.Accounts, earlier.Closed = nil, nil, true
		return a.node.Targets.StoreGuard(ctx, entry.ID, earlier)
	}
	return &api.Error{Kind: api.Invalid, Advice: "name the host that is to get it, with `petal disk trash restore " + entry.Name + " --as NEW --host HOST`",
		Message: fmt.Sprintf("no host that could use %s is known to have access to disk %s today", entry.Name, source.FormerName())}
}

func (a trash) EmptyTrash(ctx context.Context, entry string) (api.Emptied, error) {
	s := a.node.State()
	var entries []*disks.Disk
	var locked []string
	if entry == "" {
		for _, d := range s.Trash() {
			if s.HasLocks(d.ID) {
				locked = append(locked, d.Name)
			} else {
				entries = append(entries, d)
			}
		}
	} else if d, err := s.FindInTrash(entry); err != nil {
		return api.Emptied{}, apierr.From(err)
	} else {
		entries = append(entries, d)
	}
	out := api.Emptied{Deleted: []string{}}
	for _, d := range entries {
		out.Deleted = append(out.Deleted, d.Name)
	}
	err := a.node.Submit(ctx, disks.EmptyTrash(metapb.EmptyTrash_REQUESTED, entries))
	if err := a.commit(ctx, err, "trash emptied", "entries", len(entries)); err != nil {
		return api.Emptied{}, err
	}
	if len(locked) > 0 {
		api.Warn(ctx, fmt.Sprintf("%s %s in the trash until the locks of %s snapshots end", phrase.Some(locked),
			phrase.Pick(len(locked), "stays", "stay"), phrase.Pick(len(locked), "its", "their")))
	}
	return out, nil
}

// orEmptyTrash returns the end of a hint about a lack of space, or "" if the trash has nothing to give up.
func orEmptyTrash(s *meta.State) string {
	if !slices.ContainsFunc(s.Trash(), s.Removable) {
		return ""
	}
	return "; deleted disks keep their space until they expire, or an admin runs `petal disk trash empty`"
}

// checkPermanent refuses a request to bypass the trash, unless it has come through the admin socket. A token could otherwise do at
// once what turning the trash off allows only after disks.WeakeningDelay.
func checkPermanent(ctx context.Context, s *meta.State, permanently bool) error {
	switch {
	case !permanently:
		return nil
	case !server.OnSocket(ctx):
		return &api.Error{Kind: api.Forbidden, Message: "the trash can be bypassed only on a node itself",
			Advice: "omit --permanently, or run the command as root on a node"}
	}
	return apierr.From(s.CheckSupported(change.TrashRules))
}

// keepBeforeShrink puts the present contents of a disk into the trash if the trash is on. It skips a shrink that
// the cluster is going to refuse.
func (a trash) keepBeforeShrink(ctx context.Context, d *disks.Disk, size uint64) error {
	s := a.node.State()
	replaced := s.CopyOf(d.ID) != nil && s.CopyOf(d.ID).Copy.Replaces
	if s.TrashSettings().Keep == 0 || disks.CheckSize(size, d.BlockSize) != nil || d.Replica || d.Copy != nil || replaced {
		return nil
	}
	_, err := a.cutDisks(meta.BindNames(ctx, d), []cluster.CutDisk{{Disk: d.Name, BeforeShrink: true}}, nil)
	return err
}

// warnTrashed reports to the caller what has gone into the trash for a disk since the given state.
func (a trash) warnTrashed(ctx context.Context, before *meta.State, disk meta.ID) {
	s := a.node.State()
	s.DisksSince(&before.Catalog, func(then, d *disks.Disk) {
		if d == nil || d.Trash == nil || then != nil && then.Trash != nil || d.ID != disk && d.Trash.Of != disk {
			return
		}
		what := "disk " + d.FormerName() + " is"
		if d.Trash.Cause != disks.ByDeletion {
			what = "the earlier contents of disk " + d.FormerName() + " are"
		}
		text := fmt.Sprintf("%s in the trash until %s (`petal disk trash restore %s`)", what, expiryOf(s, d, a.node.Now()).Format(time.RFC3339), d.Name)
		if cluster.Fullest(s)[s.PlacementOf(d.Family).ID] > 0 && !s.HasLocks(d.ID) {
			text += fmt.Sprintf("; space is short, and it keeps its space until then, unless an admin runs `petal disk trash empty %s`", d.Name)
		}
		api.Warn(ctx, text)
	})
}
