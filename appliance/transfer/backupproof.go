package transfer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

const (
	// sliceTime is how long an attempt reads before it records its bookmark, and lets other plans have their turn.
	sliceTime = 2 * time.Minute
	// firstSearch is the time after its start at which a node lists the stores, so that a node that keeps restarting does not.
	firstSearch = 10 * time.Minute
)

// prover checks the backups in the stores regularly, and records its progress in the cluster state. A plan's backups are checked
// by the node that writes them. The first node checks those of disks that are deleted or have no plan.
type prover struct {
	*backuper
	started time.Time

	searching sync.Mutex
	searched  map[string]time.Time // by the origin of a store: when this node has last looked for disks without a record
}

// proofJob returns the job backup-verify.
func (b *backuper) proofJob() job.Job {
	p := &prover{backuper: b, started: time.Now(), searched: map[string]time.Time{}}
	// The backups report a store that is away, so this job reports only what lasts.
	return job.Job{Name: "backup-verify", Items: whileIdle(b.node.State, p.items), Active: b.active, Owns: b.owns,
		Every: 2 * time.Second, Pause: 10 * time.Second, MaxPause: 10 * time.Minute, ReportAfter: 30 * time.Minute}
}

func (p *prover) items() (items []job.Item) {
	v := viewOf(p.node)
	s := v.State
	if !s.Supports(change.StoreOptions) {
		return nil
	}
	for _, x := range p.own.plans(v) {
		item := backupItem(s, x, "the check of the backups")
		schedule(&item, s, x.Store, x.Disks, lastResult(x), v.now)
		item.Run = func(t *job.Task) error {
			err := p.prove(t.Context(), meter(t), x.Store, x.ID, x.Disks)
			if kind := errorKind(err); kind == api.Unreachable || kind == api.NotFound {
				return p.passOn(t.Context(), x.ID, err)
			}
			return err
		}
		items = append(items, item)
	}
	if v.leads() {
		for _, store := range s.BackupStores() {
			items = append(items, p.unplannedItem(s, store, v.now))
		}
	}
	return items
}

// unplannedItem returns the item for the backups in a store whose disks have no plan for it.
func (p *prover) unplannedItem(s *meta.State, store *plans.BackupStore, now time.Time) job.Item {
	item := job.Item{Subject: "store/" + store.Name, Key: string(store.Secrets), Name: "the check of the backups without a plan in store " + store.Name}
	exempt := plannedDisks(s, store.Name)
	for _, x := range s.ExpiringBackups() {
		if x.Store == store.Name && x.Announced { // a check would miss the backups that the cluster is about to delete
			exempt[x.Disk] = true
		}
	}
	var ids []meta.ID
	for x := range s.ProofsIn(store.Name) {
		if !exempt[x.Disk] {
			ids = append(ids, x.Disk)
		}
	}
	schedule(&item, s, store.Name, ids, time.Time{}, now)
	p.searching.Lock()
	search := now.Sub(p.started) >= firstSearch && now.Sub(p.searched[store.Origin]) >= backup.PassInterval
	p.searching.Unlock()
	item.Idle = item.Idle && !search
	item.Run = func(t *job.Task) error {
		if search {
			return p.search(t.Context(), store)
		}
		return p.prove(t.Context(), meter(t), store.Name, meta.ID{}, ids)
	}
	return item
}

func plannedDisks(s *meta.State, store string) map[meta.ID]bool {
	planned := map[meta.ID]bool{}
	for _, x := range s.BackupPlans() {
		if x.Store == store {
			for _, id := range x.Disks {
				planned[id] = true
			}
		}
	}
	return planned
}

// lastResult returns when a plan began to fail, or else when it completed its last backup. Both call for a check, because the cause of
// a failure may be an unreadable manifest, which only a finding lets the plan pass.
func lastResult(x *plans.BackupPlan) time.Time { return cmp.Or(x.Since, x.SentAt) }

// schedule says whether an item has work for some disks, and how urgent that is. New backups go before the passes.
func schedule(item *job.Item, s *meta.State, store string, ids []meta.ID, last, now time.Time) {
	item.Lane, item.Idle, item.Version = "backup-verify/"+store, true, last
	for _, id := range ids {
		x := s.ProofOf(store, id)
		fresh, old := proofWork(s, x, last, now)
		if item.Idle = item.Idle && !fresh && !old; fresh {
			item.Priority = 1
		}
		if due := x.PassBegan.Add(backup.PassInterval); x.Old.Sequence != 0 && (item.Due.IsZero() || due.Before(item.Due)) {
			item.Due = due
		}
	}
}

// proofWork reports whether a disk may have backups that have never been checked, and whether a slice of its pass is due. last is the
// lastResult of the disk's plan, and zero if there is none.
func proofWork(s *meta.State, x *plans.Proof, last, now time.Time) (fresh, old bool) {
	return !x.Seen.Equal(last) || x.Round != s.BackupStoreNamed(x.Store).ProofRound, backup.PassDue(x.Resume, now)
}

// search adds a record for each disk that has a signed backup in a store, such as one that lost its plan before there were records.
func (p *prover) search(ctx context.Context, x *plans.BackupStore) error {
	store, _, err := OpenStore(p.node, x)
	if err != nil {
		return err
	}
	defer store.Close()
	all, err := store.Disks(ctx, x.Origin)
	if err != nil {
		return err
	}
	planned := plannedDisks(p.node.State(), x.Name)
	for _, d := range all {
		id, invalid := ParseDiskID(d.DiskID)
		record := p.node.State().ProofOf(x.Name, id)
		if invalid != nil || planned[id] || !record.Resume.IsZero() {
			continue
		}
		c, err := store.List(ctx, backup.Filter{Origin: d.Origin, DiskID: d.DiskID})
		if err == nil && len(c.Backups) == 0 { // anybody with the credentials can invent disks
			continue
		} else if err != nil && store.Ping(ctx) != nil {
			return err
		}
		if err := p.node.Submit(ctx, record.Command()); err != nil {
			return err
		}
	}
	p.searching.Lock()
	defer p.searching.Unlock()
	p.searched[x.Origin] = time.Now()
	return nil
}

// meter returns a function that reports the arguments of backup.ProofOptions.Read as the progress of a task.
func meter(t *job.Task) func(bytes, done, total uint64) {
	return func(bytes, done, total uint64) {
		t.Progress(min(done, total), total)
		t.Processed(int(bytes))
	}
}

// prove checks a slice of the backups of some disks. The ID of their plan is zero if they have none. A failure does not
// keep the other disks from being checked, unless the store is away.
func (p *prover) prove(ctx context.Context, progress func(bytes, done, total uint64), store string, plan meta.ID, ids []meta.ID) (failed error) {
	s, end := p.node.State(), time.Now().Add(sliceTime)
	x, to := cmp.Or(s.BackupPlanByID(plan), &plans.BackupPlan{}), s.BackupStoreNamed(store)
	if to == nil || x.ID != plan {
		return job.ErrInterrupted
	}
	opened, secrets, err := OpenStore(p.node, to)
	if err != nil {
		return err
	}
	defer opened.Close()
	w := &backup.Writer{Store: opened, Secret: secrets.Signing, Policy: backup.Policy{Keep: x.KeepFor}}
	o := backup.ProofOptions{Quick: !to.Verify, Read: func(bytes, done, total uint64) bool {
		if !to.Verify {
			bytes = 0 // nothing was downloaded
		}
		progress(bytes, done, total)
		return time.Now().Before(end)
	}}
	for _, id := range ids {
		old := s.ProofOf(store, id)
		fresh, due := proofWork(s, old, lastResult(x), time.Now())
		if !fresh && !due || !time.Now().Before(end) {
			continue
		}
		proof := proofFrom(old, to.ProofRound)
		o.NewOnly = fresh // the pass has a lower priority
		result, err := w.Prove(ctx, meta.UUID(id), &proof, o)
		if ctx.Err() != nil {
			return job.ErrInterrupted
		}
		now := recordOf(old, to.ProofRound, x, proof, result)
		if result == nil && now.Stuck.IsZero() && x.Failed != "" && !due && old.Round == to.ProofRound { // the plan reports this outage
			now.Seen, err = lastResult(x), nil
		}
		failed = cmp.Or(failed, err, p.record(ctx, old, now, result, plan))
		if result == nil && opened.Ping(ctx) != nil {
			break
		}
	}
	return failed
}

// record stores a record if it has changed. It removes that of a disk that has neither backups nor a plan.
func (p *prover) record(ctx context.Context, old, now *plans.Proof, result *backup.Proven, plan meta.ID) error {
	cmd := now.Command()
	cmd.Remove = result != nil && result.Backups == 0 && len(now.Damage) == 0 && plan == meta.ID{}
	if reflect.DeepEqual(old, now) && !cmd.Remove {
		return nil
	}
	for _, d := range now.Damage {
		if !slices.ContainsFunc(old.Damage, func(known plans.Damage) bool { return known.ID == d.ID }) {
			p.log.Warn("damaged backup found", "store", now.Store, "problem", d.Text)
		}
	}
	if err := p.node.Submit(ctx, cmd); !errors.Is(err, change.ErrNotFound) {
		return err
	}
	return job.ErrInterrupted // the store has been removed
}

// checkAgain starts the checks of a disk's backups again, because a reader has found one damaged. The checks then report the damage,
// and end its chain. It does nothing for the backup of another cluster.
func checkAgain(ctx context.Context, node *cluster.Node, store string, b backup.Backup) error {
	s := node.State()
	id, err := ParseDiskID(b.DiskID)
	if x := s.BackupStoreNamed(store); err != nil || x == nil || x.Origin != b.Origin {
		return nil
	}
	x := *s.ProofOf(store, id)
	x.New, x.LastID, x.Old, x.Resume, x.Seen = plans.Bookmark{}, "", plans.Bookmark{}, time.Time{}, time.Now()
	return node.Submit(ctx, x.Command())
}

// proofFrom converts a record. In a new round, only the findings remain, and the time of an unreadable file.
func proofFrom(x *plans.Proof, round uint64) (p backup.Proof) {
	if x.Round == round {
		p = backup.Proof{New: backup.Bookmark(x.New), LastID: x.LastID, Old: backup.Bookmark(x.Old),
			PassBegan: x.PassBegan, PassEnded: x.PassEnded, Resume: x.Resume}
	}
	p.Findings, p.Stuck, p.StuckAt = findingsOf(x), x.Stuck, backup.Bookmark(x.StuckAt)
	return p
}

func findingsOf(x *plans.Proof) (list []backup.Finding) {
	for _, d := range x.Damage {
		list = append(list, backup.Finding(d))
	}
	return list
}

// recordOf returns the record that follows old after a call of Prove. The plan x is as it was before that call, or zero.
func recordOf(old *plans.Proof, round uint64, x *plans.BackupPlan, p backup.Proof, result *backup.Proven) *plans.Proof {
	now := new(*old)
	if now.Stuck, now.StuckAt = p.Stuck, plans.Bookmark(p.StuckAt); result == nil {
		return now
	}
	now.Round, now.New, now.LastID, now.Old = round, plans.Bookmark(p.New), p.LastID, plans.Bookmark(p.Old)
	now.PassBegan, now.PassEnded, now.Resume, now.Damage = p.PassBegan, p.PassEnded, p.Resume, nil
	for _, f := range p.Findings {
		now.Damage = append(now.Damage, plans.Damage(f))
	}
	now.SoundCut, _ = ParseDiskID(result.Sound.Cut) // a cut's ID has the same form; the result is zero if there is no sound backup
	if now.SoundChain, now.SoundAt = result.Sound.Chain, (time.Time{}); result.SoundChecked {
		now.SoundAt = result.Sound.Created
	}
	switch {
	case !result.Current && now.Seen.Equal(lastResult(x)):
		now.Seen = time.Now() // any other time will do
	case result.Current:
		now.Seen = lastResult(x)
		// A cut is repeated only once, because a store that damages everything would otherwise be filled with full backups.
		if len(now.Damage) == 0 || now.SoundCut == x.Sent {
			now.Redo, now.RedoAfter = meta.ID{}, time.Time{}
		} else if now.Redo != x.Sent && x.Sending == (meta.ID{}) {
			now.Redo, now.RedoAfter = x.Sent, x.SentAt
		}
	}
	return now
}

// cutToRedo returns the last cut of a plan if the backup of one of its disks is damaged, and otherwise nil. A disk that has joined
// the plan since may have a later backup, which that cut must not follow.
func cutToRedo(s *meta.State, x *plans.BackupPlan) []*disks.Snapshot {
	for _, id := range x.Disks {
		if p := s.ProofOf(x.Store, id); p.Redo != (meta.ID{}) && p.Redo == x.Sent && p.RedoAfter.Equal(x.SentAt) &&
			!slices.ContainsFunc(x.Disks, func(id meta.ID) bool { return s.BackupsIn(x, id).Last != x.Sent }) {
			return cutsOf(s, x.Disks, x.Sent)
		}
	}
	return nil
}

// unsoundChains returns the chains of a disk in which damage has been found.
func unsoundChains(s *meta.State, store string, disk meta.ID) (chains []uint64) {
	for _, d := range s.ProofOf(store, disk).Damage {
		chains = append(chains, d.Chain)
	}
	return chains
}

// soundCuts returns the moments of the newest backups that are known to be restorable, for the disks of a plan. A later chain may
// yet turn out to be damaged, so these must stay.
func soundCuts(s *meta.State, x *plans.BackupPlan) []string {
	cuts := map[string]bool{}
	for _, id := range x.Disks {
		if cut := s.ProofOf(x.Store, id).SoundCut; cut != (meta.ID{}) {
			cuts[meta.UUID(cut)] = true
		}
	}
	return slices.Collect(maps.Keys(cuts))
}

// soundChains returns a number that changes when the soundCuts of a plan move to other chains.
func soundChains(s *meta.State, x *plans.BackupPlan) (sum uint64) {
	for _, id := range x.Disks {
		sum = 31*sum + s.ProofOf(x.Store, id).SoundChain
	}
	return sum
}
