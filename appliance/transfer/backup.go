package transfer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/phrase"
)

// BackupJob is the name of the job that writes backups. The subject of each item is BackupSubject.
const BackupJob = "backup"

// BackupSubject returns the subject of a plan's job items.
func BackupSubject(x *meta.BackupPlan) string { return meta.UUID(x.ID) }

// backuper carries out the backup plans. It reads what to send from the cluster state, and package backup finds out
// from the store what has arrived, so any node can continue its work.
type backuper struct {
	node *cluster.Node
	log  *slog.Logger
	load func(context.Context) api.Load

	mu      sync.Mutex
	pruned  map[meta.ID]meta.ID   // for each plan, the cut after which this node has last deleted expired backups
	checked map[meta.ID]lockCheck // by plan
}

// BackupJobs returns the jobs that write backups, delete expired ones, and extend the locks of the last ones. They are
// separate so that the failure of one does not stop the others. The function load returns the I/O of all hosts in about
// the last second.
func BackupJobs(node *cluster.Node, log *slog.Logger, load func(context.Context) api.Load) []job.Job {
	b := &backuper{node: node, log: log, load: load}
	return []job.Job{
		{Name: BackupJob, Items: b.writeItems, Every: time.Second, Pause: 5 * time.Second, MaxPause: 10 * time.Minute,
			ReportAfter: job.Never}, // the plan records its failures
		{Name: "backup-retention", Items: b.pruneItems, Every: time.Second, Pause: time.Minute, MaxPause: time.Hour, ReportAfter: time.Minute},
		{Name: "backup-locks", Items: b.lockItems, Every: time.Second, Pause: time.Minute, MaxPause: 10 * time.Minute, ReportAfter: time.Minute},
	}
}

// backupItem returns an item for a plan. The plans of one store share a lane, so that they also share the store's
// bandwidth limit. A change of the settings interrupts the item, and the next attempt resumes with the new ones.
func backupItem(s *meta.State, x *meta.BackupPlan, work string) job.Item {
	return job.Item{Subject: BackupSubject(x), Lane: "backup/" + x.Store, Key: backupSettings(s, x),
		Name: fmt.Sprintf("%s of %s in store %s", work, phrase.Named("disk", health.DiskNames(s, x.Disks)), x.Store)}
}

// backupSettings returns the settings of a plan and its store as a comparable value. Each change of a store encrypts
// its secrets again, so they stand for all its settings.
func backupSettings(s *meta.State, x *meta.BackupPlan) string {
	return fmt.Sprintf("%x %d %d %t %x", x.Disks, x.Every, x.KeepFor, x.Lock, meta.BackupStoreNamed(s, x.Store).Secrets)
}

func (b *backuper) writeItems() (items []job.Item) {
	s := b.node.State()
	for _, x := range meta.BackupPlans(s) {
		item := backupItem(s, x, "the backup")
		item.Idle = cutsOf(s, x.Disks, x.Sending) == nil
		if cut := dueCut(s, x); cut != nil {
			item.Idle, item.Version = false, cut[0].Cut
		}
		item.Run = func(t *job.Task) error { return b.write(t, x.ID) }
		items = append(items, item)
	}
	return items
}

// dueCut returns the snapshots that a plan should back up next, or nil. These are the newest that were created for the
// plan. If the disks are replicas, they are the newest that have arrived, but only one cut in each interval.
func dueCut(s *meta.State, x *meta.BackupPlan) (cut []*meta.Snapshot) {
	if x.Follows(s) {
		cut = LatestCut(s, x.Disks)
		if sent := cutsOf(s, x.Disks, x.Sent); cut != nil && sent != nil && cut[0].Created.Truncate(x.Every).Equal(sent[0].Created.Truncate(x.Every)) {
			return nil
		}
	} else if own := s.Scheduled(x.Disks[0], x.Name); len(own) > 0 {
		cut = cutsOf(s, x.Disks, own[0].Cut)
	}
	if cut == nil || cut[0].Cut == x.Sent {
		return nil
	}
	return cut
}

// write backs up one cut, and records the outcome in the cluster state.
func (b *backuper) write(t *job.Task, plan meta.ID) error {
	ctx, s := t.Context(), b.node.State()
	x := meta.BackupPlanByID(s, plan)
	if x == nil {
		return job.ErrInterrupted
	}
	var result meta.BackupResult
	work := shipment{progress: x.Replicated, latest: dueCut(s, x), begun: cutsOf(s, x.Disks, x.Sending)}
	if kind := errorKind(t.LastError()); work.latest != nil && (kind == api.Internal || kind == api.Invalid) {
		work.begun = nil // the snapshot may be unreadable, and hosts may since have overwritten the damaged blocks
	}
	work.record = func(now meta.Replicated) error { return b.node.Submit(ctx, x.Note(now, result)) }
	work.send = func(cut []*meta.Snapshot) (err error) {
		attrs := []any{"disks", health.DiskNames(s, x.Disks), "snapshot", cut[0].Name, "store", x.Store}
		if result, err = b.writeCut(t, s, x, cut); err == nil {
			b.log.Info("backed up", append(attrs, "bytes", result.Bytes, "full", result.Full)...)
		} else if ctx.Err() == nil {
			b.log.Warn("not backed up; trying again", append(attrs, "error", err)...)
		}
		return err
	}
	return work.attempt(t)
}

// writeCut backs up the snapshots of a cut, one after the other. Those that an earlier attempt has completed cost nothing.
func (b *backuper) writeCut(t *job.Task, s *meta.State, x *meta.BackupPlan, cut []*meta.Snapshot) (result meta.BackupResult, err error) {
	ctx := t.Context()
	w, err := openWriter(b.node, s, x)
	if err != nil {
		return result, err
	}
	defer w.Store.Close()
	pace, stop := startPacer(ctx, b.load)
	defer stop()
	names := health.DiskNames(s, x.Disks)
	for i, snapshot := range cut {
		progress := progressOf(t, cut, i)
		source := b.source(x, snapshot, func(offset uint64) {
			progress(offset)
			pace.wait(ctx)
		})
		source.With = slices.Delete(slices.Clone(names), i, i+1)
		made, err := w.Write(ctx, source)
		if err != nil {
			return result, explainDirectory(meta.BackupStoreNamed(s, x.Store), err)
		}
		result.Bytes, result.Full = result.Bytes+made.Bytes, result.Full || made.Parent == ""
	}
	return result, nil
}

// source presents a snapshot to package backup. The function reading is called before each read of the snapshot.
func (b *backuper) source(x *meta.BackupPlan, snapshot *meta.Snapshot, reading func(offset uint64)) backup.Source {
	send := func(ctx context.Context, since string, from uint64, to io.Writer) error {
		s := b.node.State()
		d, now := s.DiskByID(snapshot.Disk), health.SnapshotOfCut(s, snapshot.Disk, snapshot.Cut)
		base := backupBase(s, x, snapshot, since)
		if d == nil || now == nil || base == nil && since != "" {
			return apierr.From(fmt.Errorf("snapshot %s or its base: %w", snapshot.Name, meta.ErrStale))
		}
		of := api.Contents{Snapshot: now.Name}
		if base != nil {
			of.Since = base.Name
		}
		return Send(ctx, b.node, d.Name, of, from, false, to, reading)
	}
	return backup.Source{DiskID: meta.UUID(snapshot.Disk), Contents: ContentsID(snapshot), Send: send,
		HasBase: func(contents string) bool { return backupBase(b.node.State(), x, snapshot, contents) != nil }}
}

// backupBase returns the ancestor of a snapshot that has the given contents. It returns nil if there is none, or if a
// full backup has been requested since.
func backupBase(s *meta.State, x *meta.BackupPlan, of *meta.Snapshot, contents string) *meta.Snapshot {
	if of = health.SnapshotOfCut(s, of.Disk, of.Cut); of == nil { // a conversion or a merge may have moved it
		return nil
	}
	for _, base := range snapshotsUpTo(s, of.Disk, of.Family, of.Epoch) {
		if base != of && ContentsID(base) == contents {
			return base
		}
		if x.AwaitsFull(s, base) {
			break
		}
	}
	return nil
}

// pruneItems lists work for each plan that has completed a backup since this node last deleted its expired backups.
// Nothing is therefore deleted while backups fail.
func (b *backuper) pruneItems() (items []job.Item) {
	s := b.node.State()
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.pruned
	b.pruned = map[meta.ID]meta.ID{}
	for _, x := range meta.BackupPlans(s) {
		b.pruned[x.ID] = before[x.ID]
		item := backupItem(s, x, "the deletion of expired backups")
		item.Idle, item.Version = before[x.ID] == x.Sent, x.Sent
		item.Run = func(t *job.Task) error { return b.prune(t.Context(), x.ID) }
		items = append(items, item)
	}
	return items
}

func (b *backuper) prune(ctx context.Context, plan meta.ID) error {
	s := b.node.State()
	x := meta.BackupPlanByID(s, plan)
	if x == nil {
		return job.ErrInterrupted
	}
	w, err := openWriter(b.node, s, x)
	if err != nil {
		return err
	}
	defer w.Store.Close()
	for _, id := range x.Disks {
		gone, err := w.Prune(ctx, meta.UUID(id))
		if err != nil {
			return err
		}
		if gone.Backups > 0 {
			b.log.Info("expired backups deleted", "disk", s.DiskByID(id).Name, "store", x.Store, "backups", gone.Backups, "bytes", gone.Bytes)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pruned[x.ID] = x.Sent
	return nil
}

// openWriter returns the writer of a plan's backups. The caller must close its store.
func openWriter(node *cluster.Node, s *meta.State, x *meta.BackupPlan) (*backup.Writer, error) {
	to := meta.BackupStoreNamed(s, x.Store)
	secrets, err := SecretsOf(node, to)
	if err != nil {
		return nil, err
	}
	store, err := backup.Open(storeConfig(to, secrets))
	if err != nil {
		return nil, err
	}
	return &backup.Writer{Store: store, Secret: secrets.Signing, Recipients: to.Recipients,
		Policy: backup.Policy{Keep: x.KeepFor, Every: x.Every, Lock: x.Lock}}, nil
}
