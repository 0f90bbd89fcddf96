package transfer

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/query"
)

// BackupJob is the name of the job that writes backups. The subject of each item is BackupSubject.
const BackupJob = "backup"

// BackupSubject returns the subject of a plan's job items.
func BackupSubject(x *plans.BackupPlan) string { return meta.UUID(x.ID) }

// backuper carries out the backup plans. It reads what to send from the cluster state, and package backup finds out
// from the store what has arrived, so any node can continue its work.
type backuper struct {
	node *cluster.Node
	log  *slog.Logger
	own  assignment

	mu      sync.Mutex
	pruned  map[meta.ID]pruning     // by plan
	checked map[meta.ID]lockCheck   // by plan
	advised map[string]policyAdvice // by policy
}

// pruning identifies the state of a plan in which this node has last deleted its expired backups.
type pruning struct {
	sent  meta.ID
	keep  time.Duration
	sound uint64 // soundChains
}

// BackupJobs returns the jobs that write backups, check them, delete expired ones, and extend the locks of the last ones. They are
// separate so that the failure of one does not stop the others. Call it once for a node.
func BackupJobs(node *cluster.Node, log *slog.Logger) []job.Job {
	b := &backuper{node: node, log: log}
	query.DeclinedBackups.Answer(node.Queries(), b.own.declined)
	return []job.Job{
		{Name: BackupJob, Items: whileIdle(node.State, b.writeItems), Active: b.active,
			Every: time.Second, Pause: 5 * time.Second, MaxPause: 10 * time.Minute, ReportAfter: job.Never}, // the plan records its failures
		{Name: "backup-retention", Items: whileIdle(node.State, b.pruneItems), Active: b.active, Owns: b.owns,
			Every: time.Second, Pause: time.Minute, MaxPause: time.Hour, ReportAfter: time.Minute},
		{Name: "backup-expiry", Items: b.expiryItems, Every: 2 * time.Second, Pause: time.Minute, MaxPause: time.Hour, ReportAfter: time.Minute},
		b.proofJob(),
		{Name: "backup-locks", Items: whileIdle(node.State, b.lockItems),
			Every: time.Second, Pause: time.Minute, MaxPause: 10 * time.Minute, ReportAfter: time.Minute},
	}
}

// idleTime is the time for each item during which whileIdle repeats a list.
const idleTime = 5 * time.Millisecond

// whileIdle returns a function for Job.Items that repeats a list without work while the state stays the same, because it is
// expensive to list thousands of plans every second. Work that needs no change of the state then begins some seconds later.
func whileIdle(state func() *meta.State, list func() []job.Item) func() []job.Item {
	var items []job.Item
	var of *meta.State
	var until time.Time
	return func() []job.Item {
		if s := state(); s != of || !time.Now().Before(until) {
			items, of, until = list(), s, time.Time{}
			if !slices.ContainsFunc(items, func(x job.Item) bool { return !x.Idle }) {
				until = time.Now().Add(time.Duration(len(items)) * idleTime)
			}
		}
		return items
	}
}

// active reports whether this node has plans, or may have to take some over.
func (b *backuper) active() bool {
	v := viewOf(b.node)
	return v.leads() || len(b.own.plans(v)) > 0
}

// owns reports whether this node answers for the plan with the given subject. The first node does for those that are deleted.
func (b *backuper) owns(subject string) bool {
	var plan meta.ID
	id, _ := hex.DecodeString(strings.ReplaceAll(subject, "-", "")) // any other text names no plan
	copy(plan[:], id)
	v := viewOf(b.node)
	return b.own.has(v, plan) || v.leads() && v.BackupPlanByID(plan) == nil
}

// passOn returns job.ErrInterrupted if an attempt has failed and the first node is to repeat it. Otherwise it returns err.
func (b *backuper) passOn(ctx context.Context, plan meta.ID, err error) error {
	v := viewOf(b.node)
	x := v.BackupPlanByID(plan)
	if err == nil || ctx.Err() != nil || errors.Is(err, job.ErrInterrupted) || x == nil || !b.own.decline(v, x) {
		return err
	}
	b.log.Warn("leaving a backup plan to another node", "disks", health.DiskNames(v.State, x.Disks), "store", x.Store, "error", err)
	return job.ErrInterrupted
}

// backupItem returns an item for a plan. A node's plans for one store share a lane, so that they also share the store's
// bandwidth limit. A change of the settings interrupts the item, and the next attempt resumes with the new ones.
func backupItem(s *meta.State, x *plans.BackupPlan, work string) job.Item {
	return job.Item{Subject: BackupSubject(x), Lane: "backup/" + x.Store, Key: backupSettings(s, x),
		Name: fmt.Sprintf("%s of %s in store %s", work, phrase.Named("disk", health.DiskNames(s, x.Disks)), x.Store)}
}

// backupSettings returns the settings of a plan and its store as a comparable value. Each change of a store encrypts
// its secrets again, so they stand for all its settings.
func backupSettings(s *meta.State, x *plans.BackupPlan) string {
	return fmt.Sprintf("%x %d %d %t %x", x.Disks, x.Every, x.KeepFor, x.Lock, s.BackupStoreNamed(x.Store).Secrets)
}

func (b *backuper) writeItems() (items []job.Item) {
	v := viewOf(b.node)
	s := v.State
	if v.leads() && len(v.workers) > 1 && len(s.BackupPlans()) > 0 {
		b.own.askOthers(b.node.Queries())
	}
	for _, x := range b.own.plans(v) {
		item := backupItem(s, x, "the backup")
		item.Idle, item.Due = begunCut(s, x) == nil, health.BackupDue(s, x)
		if cut := dueCut(s, x); cut != nil {
			item.Idle, item.Version = false, cut[0].Cut
		}
		item.Run = func(t *job.Task) error { return b.write(t, x.ID) }
		items = append(items, item)
	}
	return items
}

// dueCut returns the snapshots that a plan should back up next, or nil. These are the newest that were created for the
// plan. If the disks are replicas, they are the newest that have arrived, but only one cut in each interval. If there is no new cut,
// it is the last one if its backup is damaged.
func dueCut(s *meta.State, x *plans.BackupPlan) (cut []*disks.Snapshot) {
	if s.PlanFollows(x) {
		cut = LatestCut(s, x.Disks)
		if sent := cutsOf(s, x.Disks, x.Sent); cut != nil && sent != nil && cut[0].Created.Truncate(x.Every).Equal(sent[0].Created.Truncate(x.Every)) {
			cut = nil
		}
	} else if own := s.NewestScheduled(x.Disks[0], x.Name); own != nil {
		cut = cutsOf(s, x.Disks, own.Cut)
	}
	if cut == nil || cut[0].Cut == x.Sent {
		return cutToRedo(s, x)
	}
	return cut
}

// begunCut returns the snapshots of the backup that is under way, or nil. The plan of a policy completes it without the disks that
// have joined since. Otherwise a guest that often gets a new disk might never complete a long backup.
func begunCut(s *meta.State, x *plans.BackupPlan) []*disks.Snapshot {
	ids := x.Disks
	if x.Policy != "" && x.Sending != (meta.ID{}) {
		ids = slices.DeleteFunc(slices.Clone(ids), func(id meta.ID) bool { return s.SnapshotOfCut(id, x.Sending) == nil })
	}
	return cutsOf(s, ids, x.Sending)
}

// write backs up one cut, and records the outcome in the cluster state.
func (b *backuper) write(t *job.Task, plan meta.ID) error {
	ctx, s := t.Context(), b.node.State()
	x := s.BackupPlanByID(plan)
	if x == nil {
		return job.ErrInterrupted
	}
	var result plans.BackupResult
	work := shipment{progress: x.Replicated, latest: dueCut(s, x), begun: begunCut(s, x)}
	if kind := errorKind(t.LastError()); work.latest != nil && (kind == api.Internal || kind == api.Invalid) {
		work.begun = nil // the snapshot may be unreadable, and hosts may since have overwritten the damaged blocks
	}
	work.record = func(now plans.Replicated) error { return b.node.Submit(ctx, x.Note(now, result)) }
	work.send = func(cut []*disks.Snapshot) (err error) {
		attrs := []any{"disks", health.DiskNames(s, x.Disks), "snapshot", cut[0].Name, "store", x.Store}
		if result, err = b.writeCut(t, s, x, cut); err == nil {
			b.log.Info("backed up", append(attrs, "bytes", result.Bytes, "full", result.Full)...)
			if result.Loss != "" {
				b.log.Warn("the backup lacks data", append(attrs, "loss", result.Loss)...)
			}
			if !b.node.State().Supports(change.TravellingLoss) {
				result.Loss = ""
			}
		} else if err = b.passOn(ctx, plan, b.makeRoom(ctx, plan, err)); err != job.ErrInterrupted && ctx.Err() == nil {
			b.log.Warn("not backed up; trying again", append(attrs, "error", err)...)
		}
		return err
	}
	return work.attempt(t)
}

// writeCut backs up the snapshots of a cut, one after the other. Those that an earlier attempt has completed cost nothing.
func (b *backuper) writeCut(t *job.Task, s *meta.State, x *plans.BackupPlan, cut []*disks.Snapshot) (result plans.BackupResult, err error) {
	ctx := t.Context()
	w, err := openWriter(b.node, s, x)
	if err != nil {
		return result, err
	}
	defer w.Store.Close()
	var names, losses []string
	for _, snapshot := range cut {
		names = append(names, s.DiskByID(snapshot.Disk).Name)
	}
	for i, snapshot := range cut {
		source := b.source(ctx, x, snapshot, progressOf(t, cut, i))
		source.With = slices.Delete(slices.Clone(names), i, i+1)
		made, err := w.Write(ctx, source)
		if err != nil {
			return result, explainDirectory(ctx, s.BackupStoreNamed(x.Store), err)
		}
		result.Bytes, result.Full = result.Bytes+made.Bytes, result.Full || made.Parent == ""
		if made.HasLoss() {
			losses = append(losses, fmt.Sprintf("%s: %s", made, made.Loss))
		}
	}
	result.Loss = strings.Join(losses, "; ")
	return result, nil
}

// source presents a snapshot to package backup. The function reading is called before each read of the snapshot.
func (b *backuper) source(ctx context.Context, x *plans.BackupPlan, snapshot *disks.Snapshot, reading progressFunc) backup.Source {
	send := func(ctx context.Context, since string, from uint64, to io.Writer) error {
		base := backupBase(b.node.State(), x, snapshot, since)
		if base == nil && since != "" {
			return apierr.From(fmt.Errorf("the base of snapshot %s: %w", snapshot.Name, change.ErrStale))
		}
		return sendSince(ctx, b.node, BackupJob, snapshot, base, from, false, to, reading)
	}
	damaged := func(problem string) error {
		s := b.node.State()
		plan, d := s.BackupPlanByID(x.ID), s.DiskByID(snapshot.Disk)
		if plan == nil || d == nil {
			return job.ErrInterrupted
		}
		text := fmt.Sprintf("the backup of %s@%s has found damage in store %s: %s", d.Name, snapshot.Name, x.Store, problem)
		b.log.Warn(text)
		_, err := b.node.Propose(ctx, change.Note(plans.BackupChainBroken, s.AboutPlan(plan), text))
		return err
	}
	s := b.node.State()
	source := backup.Source{DiskID: meta.UUID(snapshot.Disk), Contents: ContentsID(snapshot), Send: send, Damaged: damaged,
		Unsound:    unsoundChains(s, x.Store, snapshot.Disk),
		Unreadable: mayBeUnreadable(s, snapshot), HasBase: func(contents string) bool { return backupBase(b.node.State(), x, snapshot, contents) != nil }}
	source.Settings = settingsToBackUp(s, snapshot.Disk)
	if sent := s.LastBackup(x, snapshot.Disk); sent != nil {
		source.Previous, source.AfterLoss = ContentsID(sent), followsLoss(s, sent, snapshot)
	}
	return source
}

// backupBase returns the ancestor of a snapshot that has the given contents. It returns nil if there is none, or if a
// full backup has been requested since.
func backupBase(s *meta.State, x *plans.BackupPlan, of *disks.Snapshot, contents string) *disks.Snapshot {
	if of = health.SnapshotOfCut(s, of.Disk, of.Cut); of == nil { // a conversion or a merge may have moved it
		return nil
	}
	for _, base := range snapshotsUpTo(s, of.Disk, of.Family, of.Epoch) {
		if base != of && ContentsID(base) == contents {
			return base
		}
		if s.AwaitsFull(x, base) {
			break
		}
	}
	return nil
}

// pruneItems lists work for each plan that has completed a backup, or changed its retention time, since this node last
// deleted its expired backups. Nothing is deleted while the expiry is paused, or before a new plan has completed a backup.
func (b *backuper) pruneItems() (items []job.Item) {
	v := viewOf(b.node)
	s, own := v.State, b.own.plans(v)
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.pruned
	b.pruned = map[meta.ID]pruning{}
	for _, x := range own {
		b.pruned[x.ID] = before[x.ID]
		item := backupItem(s, x, "the deletion of expired backups")
		item.Idle, item.Version = before[x.ID] == pruning{x.Sent, x.KeepFor, soundChains(s, x)} || !b.mayPrune(s, x), x.Sent
		item.Run = func(t *job.Task) error { return b.passOn(t.Context(), x.ID, b.prune(t.Context(), x.ID)) }
		items = append(items, item)
	}
	return items
}

func (b *backuper) mayPrune(s *meta.State, x *plans.BackupPlan) bool {
	return x.Sent != (meta.ID{}) && s.Passed(x.ExpiryPaused, b.node.Now())
}

// keptCuts returns the moments whose backups must stay for all disks of a plan: the last one that is complete, the last
// ones that are known to be restorable, and the last ones from before a disk has lost data.
func keptCuts(ctx context.Context, w *backup.Writer, s *meta.State, x *plans.BackupPlan) ([]string, error) {
	cuts := append(soundCuts(s, x), meta.UUID(x.Sent))
	if len(x.Disks) == 1 {
		return cuts, nil
	}
	for _, id := range x.Disks {
		whole, err := w.WholeCuts(ctx, meta.UUID(id))
		if err != nil {
			return nil, err
		}
		cuts = append(cuts, whole...)
	}
	return cuts, nil
}

func (b *backuper) prune(ctx context.Context, plan meta.ID) error {
	s := b.node.State()
	x := s.BackupPlanByID(plan)
	if x == nil || !b.mayPrune(s, x) {
		return job.ErrInterrupted
	}
	w, err := openWriter(b.node, s, x)
	if err != nil {
		return err
	}
	defer w.Store.Close()
	cuts, err := keptCuts(ctx, w, s, x)
	if err != nil {
		return err
	}
	var kept error
	for _, id := range x.Disks {
		gone, err := w.Prune(ctx, meta.UUID(id), append(b.node.State().RestoringCuts(x.Store), cuts...)...)
		if err != nil {
			return err
		}
		kept = cmp.Or(kept, gone.Kept)
		if gone.Backups > 0 {
			b.log.Info("expired backups deleted", "disk", s.DiskByID(id).Name, "store", x.Store, "backups", gone.Backups, "bytes", gone.Bytes)
		}
	}
	if kept != nil {
		return kept
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pruned[x.ID] = pruning{x.Sent, x.KeepFor, soundChains(s, x)}
	return nil
}

// Expiring counts the backups that a store has of the given disks, and returns those that are older than the plan x
// keeps them. The plan need not exist yet, but its store must.
func Expiring(ctx context.Context, node *cluster.Node, s *meta.State, x *plans.BackupPlan, disks []meta.ID) (stored int, expired []backup.Backup, _ error) {
	w, err := openWriter(node, s, x)
	if err != nil {
		return 0, nil, err
	}
	defer w.Store.Close()
	for _, id := range disks {
		all, some, err := w.Expiring(ctx, meta.UUID(id))
		if err != nil {
			return 0, nil, err
		}
		stored, expired = stored+len(all), append(expired, some...)
	}
	return stored, expired, nil
}

// openWriter returns the writer of a plan's backups. The caller must close its store.
func openWriter(node *cluster.Node, s *meta.State, x *plans.BackupPlan) (*backup.Writer, error) {
	to := s.BackupStoreNamed(x.Store)
	secrets, err := SecretsOf(node, to)
	if err != nil {
		return nil, err
	}
	store, err := backup.Open(storeConfig(to, secrets))
	if err != nil {
		return nil, err
	}
	expireFrom := map[string]time.Time{}
	for _, id := range x.Disks {
		expireFrom[meta.UUID(id)] = s.BackupsIn(x, id).ExpireFrom()
	}
	findings := func(diskID string) []backup.Finding {
		id, _ := ParseDiskID(diskID)
		return findingsOf(s.ProofOf(x.Store, id))
	}
	return &backup.Writer{Store: store, Secret: secrets.Signing, Recipients: to.Recipients, ExpireFrom: expireFrom, KnownDamage: findings,
		Policy: backup.Policy{Keep: x.KeepFor, Every: x.Every, Lock: x.Lock}, Stopwatch: backup.ReadStopwatch}, nil
}
