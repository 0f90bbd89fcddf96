package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/placement"
)

// RestoreJob is the name of the job that restores backups. The subject of each item is the name of the new disk.
const RestoreJob = "restore"

const (
	restoresAtOnce = 4                // from one store, on one node; as many again may be failing
	keyGrace       = 10 * time.Second // for which a node waits for another one to pass the key on
	restorePause   = 5 * time.Second  // before the attempt that follows a failure
	recoveredAfter = 10 * time.Second // of progress, until an earlier failure no longer counts
)

// RestoreService holds the operations that the job needs.
type RestoreService interface {
	Destination
	ChangeHost(ctx context.Context, name string, c api.HostChange) (api.Host, error)
}

// Restorer carries out the restores of the cluster state. A restore stays with its node while that is up. A node whose attempt
// fails passes the restore to the next one, which may be able to reach the store. Restorer is safe for concurrent use.
type Restorer struct {
	node    *cluster.Node
	log     *slog.Logger
	service RestoreService
	keys    *lentKeys

	mu     sync.Mutex
	failed map[string]time.Time // by name: when an attempt at a restore has last failed on this node
}

// NewRestorer returns the Restorer of a node. Call it once.
func NewRestorer(node *cluster.Node, log *slog.Logger, service RestoreService) *Restorer {
	return &Restorer{node: node, log: log, service: service, keys: newLentKeys(node), failed: map[string]time.Time{}}
}

// Job returns the job, which every node must run, because it also makes the node forget keys.
func (r *Restorer) Job() job.Job {
	active := func() bool {
		return r.keys.any() || slices.ContainsFunc(r.node.State().Restores(), func(x *plans.Restore) bool { return x.Phase != plans.RestoreDone })
	}
	return job.Job{Name: RestoreJob, Items: r.items, Active: active, Every: time.Second, Pause: time.Second, MaxPause: time.Second,
		ReportAfter: job.Never} // the restore records its failures
}

// Lend hands over the key for a restore that has just been recorded. It returns when the data nodes that answer have the key.
func (r *Restorer) Lend(ctx context.Context, key backup.Key) {
	r.keys.lend(ctx, key)
	r.node.Jobs().Wake(RestoreJob)
}

// FirstNode returns the node that should begin a restore. A store with a bandwidth limit has a single reader, which can enforce it.
func (r *Restorer) FirstNode(store *plans.BackupStore, x *plans.Restore, home placement.NodeID) placement.NodeID {
	if workers := r.node.Workers(); store.Limit != 0 && len(workers) > 0 {
		return workers[0]
	}
	return RestoringNode(&plans.Restore{Name: x.Name, RestoreStatus: plans.RestoreStatus{Node: home}}, r.node.Workers())
}

// RestoringNode returns the node that works on a restore, or 0 if there are no workers.
func RestoringNode(x *plans.Restore, workers []placement.NodeID) placement.NodeID {
	if slices.Contains(workers, x.Node) {
		return x.Node
	}
	return job.Assign(x.Name, workers)
}

// isBeingRestored reports whether a restore may still read a backup of a disk.
func isBeingRestored(s *meta.State, store string, disk meta.ID) bool {
	id := meta.UUID(disk)
	return slices.ContainsFunc(s.Restores(), func(x *plans.Restore) bool { return x.Store == store && x.SourceID == id && x.Unfinished() })
}

// inTurn returns the restores, oldest first. Those that are failing come last, in the order of their last failures, so that each gets
// its next attempt.
func (r *Restorer) inTurn(s *meta.State) []*plans.Restore {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.failed, func(name string, _ time.Time) bool { return s.RestoreOf(name) == nil })
	failed := func(x *plans.Restore) time.Time {
		if x.Error == "" {
			return time.Time{}
		}
		return r.failed[x.Name]
	}
	return slices.SortedStableFunc(slices.Values(s.Restores()), func(a, b *plans.Restore) int { return failed(a).Compare(failed(b)) })
}

func (r *Restorer) items() (items []job.Item) {
	r.keys.tend()
	type queue struct {
		store   string
		failing bool // restores that keep failing must not block the others
	}
	s, workers, running := r.node.State(), r.node.Workers(), map[queue]int{}
	for _, x := range r.inTurn(s) {
		if RestoringNode(x, workers) != r.node.Self() || !x.WantsKey() && x.Phase != plans.RestoreCancelling {
			continue
		}
		item := job.Item{Subject: x.Name, Lane: "restore/" + x.Name, Name: fmt.Sprintf("the restore of disk %s from %s in store %s", x.Name, x.From(), x.Store)}
		key, lent := r.keys.get(x.Recipient)
		var work func(*restoring) error
		var version any
		switch store := s.BackupStoreNamed(x.Store); {
		case x.Phase == plans.RestoreCancelling:
			work, version = (*restoring).cleanUp, "cancel"
		case store == nil:
			work, version = (*restoring).abandon, "abandon"
		case !lent || !store.LendKey:
			if work, version = (*restoring).askForKey, "key"; x.Phase == plans.RestoreNeedsKey {
				item.PausedUntil = "the private key is lent again"
			}
		case x.Phase == plans.RestoreNeedsKey: // it has been lent again, perhaps for another restore
			work, version = func(a *restoring) error { return a.note(plans.RestoreStatus{}) }, "lent"
		case running[queue{x.Store, x.Error != ""}] == restoresAtOnce:
			continue
		default:
			running[queue{x.Store, x.Error != ""}]++
			work = func(a *restoring) error { return a.restore(store, key) }
			version = string(store.Secrets) // each change of a store encrypts them again
		}
		item.Key = [2]any{x.Run, version}
		item.Run = func(t *job.Task) error { return (&restoring{r, t, x}).attempt(work) }
		items = append(items, item)
	}
	return items
}

// restoring is one attempt of the job.
type restoring struct {
	*Restorer
	t *job.Task
	x *plans.Restore // as it was listed
}

// hopeless wraps an error that further attempts would only repeat.
type hopeless struct{ error }

func (e hopeless) Unwrap() error { return e.error }

// attempt makes this node the restore's node, calls work, and records its failure.
func (a *restoring) attempt(work func(*restoring) error) error {
	x := a.node.State().RestoreOf(a.x.Name)
	if x == nil || x.Run != a.x.Run || x.Phase != a.x.Phase || RestoringNode(x, a.node.Workers()) != a.node.Self() {
		return job.ErrInterrupted
	}
	if mine := x.RestoreStatus; mine.Node != a.node.Self() {
		mine.Node = a.node.Self()
		if err := a.node.Submit(a.t.Context(), x.Note(mine)); err != nil {
			return err
		}
	}
	if x.Error != "" {
		if err := a.t.Sleep(restorePause); err != nil {
			return err
		}
	}
	err := work(a)
	if err == nil || a.t.Context().Err() != nil || errors.Is(err, job.ErrInterrupted) {
		return err
	}
	a.log.Warn("an attempt to restore a disk has failed", "disk", x.Name, "backup", x.From(), "store", x.Store, "error", err)
	a.mu.Lock()
	a.failed[x.Name] = time.Now()
	a.mu.Unlock()
	if damage, ok := errors.AsType[*backup.Damage](err); ok {
		if err := checkAgain(a.t.Context(), a.node, x.Store, damage.Backup); err != nil {
			return err
		}
	}
	return cmp.Or(a.note(a.statusAfter(err)), err)
}

// statusAfter returns the status after a failed attempt.
func (a *restoring) statusAfter(err error) plans.RestoreStatus {
	now := plans.RestoreStatus{Phase: plans.RestoreActive, Error: api.OneLine(err.Error()), Advice: phrase.HintOf(err)}
	_, damaged := errors.AsType[*backup.Damage](err)
	switch kind := errorKind(err); {
	case a.x.Phase == plans.RestoreCancelling:
		now.Phase = plans.RestoreCancelling
	case damaged:
		now.Phase, now.Loss = plans.RestoreFailed, "files of the backup are damaged"
	case kind == api.Exists || kind == api.Invalid || kind == api.NoSpace || errors.As(err, new(hopeless)):
		now.Phase = plans.RestoreFailed
	}
	if workers := a.node.Workers(); len(workers) > 0 {
		now.Node = workers[(slices.Index(workers, a.node.Self())+1)%len(workers)]
	}
	return now
}

// note records a status, whose node is this one unless it names another. It fails if the restore has been resumed, cancelled
// or taken over in the meantime.
func (a *restoring) note(now plans.RestoreStatus) error {
	self := a.node.Self()
	now.Node = cmp.Or(now.Node, self)
	mine := plans.Restore{Name: a.x.Name, Run: a.x.Run, RestoreStatus: plans.RestoreStatus{Node: self}}
	return a.node.Submit(a.t.Context(), mine.Note(now))
}

func (a *restoring) askForKey() error {
	if err := a.t.Sleep(keyGrace); err != nil {
		return err
	}
	return a.note(plans.RestoreStatus{Phase: plans.RestoreNeedsKey})
}

func (a *restoring) abandon() error {
	return hopeless{&api.Error{Kind: api.NotFound, Message: fmt.Sprintf("store %s was removed", a.x.Store), Advice: "add the store again"}}
}

// cleanUp deletes the temporary disks of a cancelled restore, and then its record.
func (a *restoring) cleanUp() error {
	s := a.node.State()
	if x := s.RestoreOf(a.x.Name); x == nil || x.Run != a.x.Run { // the disks belong to a later restore
		return job.ErrInterrupted
	}
	for _, salvage := range []bool{false, true} {
		temporary := TemporaryDisk(a.x.Name, a.x.Backup, salvage)
		for _, d := range slices.Backward(s.Disks()) {
			if d.Name != temporary && !isPartOf(d, temporary) {
				continue
			}
			if err := unlessNotFound(a.service.DeleteDisk(meta.BindNames(a.t.Context(), d), d.Name, api.DeleteDisk{Snapshots: true})); err != nil {
				return err
			}
		}
	}
	return a.note(plans.RestoreStatus{Phase: plans.RestoreCancelled})
}

// restore creates the disk, gives it to the host, and records the result.
func (a *restoring) restore(from *plans.BackupStore, key backup.Key) error {
	ctx, x := a.t.Context(), a.x
	store, _, err := OpenStore(a.node, from)
	if err != nil {
		return err
	}
	defer store.Close()
	store.WaitWhenAway(a.storeIsAway)
	chain, err := a.openChain(store, key)
	if err != nil {
		return err
	}
	progress := newRestoreProgress(a, chain)
	r := &Restore{Chain: chain, Salvage: x.Salvage, Disk: restoredDisk(x), Progress: progress.add, Skipped: progress.skip}
	complete := a.completeDisk(r.snapshotOf(r.last()))
	if complete != nil {
		r.Disk.Name = complete.Name
	}
	if _, err := r.Run(ctx, a.service); err != nil {
		return err
	}
	// Only the attempt that completes the disk gives it away. Later, an administrator may have chosen another host.
	notGiven := errors.New("the restore was interrupted at its end")
	if x.Host != "" && complete == nil {
		_, notGiven = a.service.ChangeHost(meta.BindNames(ctx, &disks.Disk{Name: x.Name, ID: x.Disk}), x.Host,
			api.HostChange{AddDisks: []string{x.Name}, RequireCHAP: []string{x.Name}})
	}
	loss, err := r.Loss(ctx, func(offset uint64) { a.t.Progress(offset, r.last().Size) })
	if err != nil {
		return fmt.Errorf("the disk is restored, but it is unknown whether it has lost blocks: %w", err)
	}
	done := plans.RestoreStatus{Phase: plans.RestoreDone}
	done.Error, done.Advice = describeAccess(a.node.State(), x, notGiven)
	done.Loss, done.Lost = describeLoss(loss, r.Lost())
	a.log.Info("disk restored", "disk", x.Name, "backup", x.From(), "store", x.Store, "loss", done.Loss)
	return a.note(done)
}

// completeDisk returns the disk if an earlier attempt has completed it, or nil. Under another name, only the last snapshot tells
// it from a temporary disk that somebody has renamed.
func (a *restoring) completeDisk(lastSnapshot string) *disks.Disk {
	s := a.node.State()
	d := s.DiskByID(a.x.Disk)
	if d == nil || d.Trash != nil || disks.IsRestoring(d.Name) || disks.IsPart(d.Name) ||
		d.Name != a.x.Name && !slices.ContainsFunc(s.Snapshots(d.ID), func(x *disks.Snapshot) bool { return x.Name == lastSnapshot }) {
		return nil
	}
	return d
}

// describeAccess says how the access to a restored disk differs from the requested one, in which only the host can use it, with
// CHAP. It says nothing about a disk that an administrator has given to others instead.
func describeAccess(s *meta.State, x *plans.Restore, notGiven error) (text, advice string) {
	d := s.DiskByID(x.Disk)
	if x.Host == "" || d == nil {
		return "", ""
	}
	for _, l := range s.LUNsOfHost(x.Host) {
		if l.Disk != d.ID {
			continue
		}
		var faults []string
		if !l.Target.NeedsCHAP() {
			faults = append(faults, fmt.Sprintf("host %s has the disk without CHAP, because other initiators use its target without it", x.Host))
		}
		if others, anyone := l.Target.UsersOf(l.LUN, s.HostNamed(x.Host)); anyone || len(others) > 0 {
			faults = append(faults, "other initiators can also use the disk")
		}
		if len(faults) == 0 {
			return "", ""
		}
		return strings.Join(faults, "; "), fmt.Sprintf("check the rules with `petal target show %s`", l.Target.Name)
	}
	if notGiven == nil || len(s.Exports(d.ID)) > 0 {
		return "", ""
	}
	return fmt.Sprintf("host %s does not have the disk: %v", x.Host, notGiven),
		strings.TrimPrefix(fmt.Sprintf("%s; then run `petal host set %s --add-disk %s`", phrase.HintOf(notGiven), x.Host, d.Name), "; then ")
}

// storeIsAway records that the attempt waits for the store, or no longer does. The next report repeats a note that has failed.
func (a *restoring) storeIsAway(err error) {
	var now plans.RestoreStatus
	if err != nil {
		now.Error, now.Advice = api.OneLine(err.Error()), phrase.HintOf(err)
	}
	a.note(now)
}

func (a *restoring) openChain(store *backup.Store, key backup.Key) (*backup.Chain, error) {
	ctx, x := a.t.Context(), a.x
	catalog, err := store.List(ctx, backup.Filter{Origin: x.Origin, DiskID: x.SourceID})
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(catalog.Backups, func(b backup.Backup) bool { return b.ID == x.Backup })
	if archived := slices.IndexFunc(catalog.Undescribed, func(b backup.Backup) bool { return b.ID == x.Backup }); archived >= 0 {
		return nil, catalog.Undescribed[archived].NeedsArchive()
	}
	if at < 0 {
		missing := &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("store %s no longer has a readable backup %s", x.Store, x.From()),
			Advice: fmt.Sprintf("`petal backup list %s %s` shows the others", x.Store, x.Source)}
		if catalog.IsUnreadable(x.Backup) { // perhaps only for this node
			return nil, missing
		}
		return nil, cmp.Or(store.CheckMounted(ctx), error(hopeless{missing}))
	}
	return store.OpenChain(ctx, catalog, catalog.Backups[at], backup.ChainOptions{Keys: key.Keys(), Salvage: x.Salvage,
		Damaged: func(d *backup.Damage) {
			a.log.Warn("a restore continues without a damaged file", "disk", x.Name, "error", d)
		}})
}

func restoredDisk(x *plans.Restore) api.RestoredDisk {
	return api.RestoredDisk{Name: x.Name, ID: meta.UUID(x.Disk), Scheme: x.Scheme, Class: x.Class, SealedClass: x.SealedClass, Home: x.Home,
		Labels: LabelsOf(x.Labels), Limits: LimitsOf(x.Limits), WriteBack: x.WriteBack, ReadOnly: x.ReadOnly, OffloadByMap: x.ByMap}
}

// describeLoss describes what a restored disk lacks, and returns the ranges to record. If there are too many, the last one
// covers all the remaining ones.
func describeLoss(loss backup.Loss, lost []api.Range) (text string, ranges []plans.LostRange) {
	if len(lost) == 0 {
		return loss.String(), nil
	}
	total := uint64(0)
	for _, r := range lost {
		if total += r.Length; len(ranges) < plans.MaxLostRanges {
			ranges = append(ranges, plans.LostRange{Offset: r.Offset, Length: r.Length})
		} else {
			last := &ranges[len(ranges)-1]
			last.Length = r.Offset + r.Length - last.Offset
		}
	}
	text = fmt.Sprintf("damaged files of the backup have cost %s in %s", phrase.Size(total), phrase.Count(len(lost), "range"))
	return strings.TrimSuffix(text+"; "+loss.String(), "; "), ranges
}

// restoreProgress reports the progress of an attempt. It also clears the error of an earlier one, once this one has worked for a while.
type restoreProgress struct {
	a           *restoring
	done, total uint64 // bytes in the store
	since       time.Time
}

func newRestoreProgress(a *restoring, chain *backup.Chain) *restoreProgress {
	p := &restoreProgress{a: a, since: time.Now()}
	for _, b := range chain.Backups {
		p.total += b.Bytes
	}
	return p
}

func (p *restoreProgress) skip(bytes uint64) { p.done += bytes }

func (p *restoreProgress) add(bytes uint64) {
	p.done += bytes
	p.a.t.Progress(min(p.done, p.total), p.total)
	p.a.t.Processed(int(bytes))
	if x := p.a.node.State().RestoreOf(p.a.x.Name); x != nil && x.Error != "" && time.Since(p.since) > recoveredAfter {
		p.since = time.Now()
		p.a.note(plans.RestoreStatus{})
	}
}
