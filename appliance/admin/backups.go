package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/appliance/internal/lists"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// backups manages backup stores and plans.
type backups struct{ *core }

func (a backups) BackupStores(context.Context) ([]api.BackupStore, error) {
	out := []api.BackupStore{}
	for _, x := range a.node.State().BackupStores() {
		out = append(out, describeStore(x))
	}
	return out, nil
}

func describeStore(x *plans.BackupStore) api.BackupStore {
	out := api.BackupStore{Name: x.Name, URL: x.URL, Endpoint: x.Endpoint, Region: x.Region, Recipients: x.Recipients,
		Origin: x.Origin, Limit: x.Limit, Locks: x.Locks, Verify: x.Verify, LendKey: x.LendKey, SaveSettings: x.SaveSettings}
	if !x.KeyChecked.IsZero() {
		out.KeyChecked = &x.KeyChecked
	}
	return out
}

func (a backups) AddBackupStore(ctx context.Context, n api.NewBackupStore) (api.BackupStore, error) {
	if err := a.node.State().CheckNewBackupStore(n.Name); err != nil {
		return api.BackupStore{}, apierr.From(err)
	}
	x := plans.BackupStore{Name: n.Name, URL: n.URL, Endpoint: n.Endpoint, Region: n.Region}
	if x.Verify = x.IsDirectory(); a.node.State().Supports(change.StoreOptions) {
		x.Verify, x.SaveSettings = true, true
	} else if n.Verify == nil || n.SaveSettings == nil {
		api.Warn(ctx, fmt.Sprintf("a node still runs petal 0.3; after its upgrade, run `petal backup store set %s --verify --save-settings`", n.Name))
	}
	return a.setStore(ctx, nil, x, transfer.NewStoreSecrets(), api.BackupStoreChange{CA: n.CA, Recipients: n.Recipients, Secret: n.Secret, Limit: &n.Limit,
		Verify: n.Verify, LendKey: &n.LendKey, SaveSettings: n.SaveSettings})
}

func (a backups) ChangeBackupStore(ctx context.Context, name string, c api.BackupStoreChange) (api.BackupStore, error) {
	old := a.node.State().BackupStoreNamed(name)
	if old == nil {
		return api.BackupStore{}, apierr.From(plans.NoBackupStore(name))
	}
	secrets, err := transfer.SecretsOf(a.node, old)
	if err != nil {
		secrets = transfer.NewStoreSecrets()
		api.Warn(ctx, fmt.Sprintf("the signing key of store %s is lost, so its backups begin again with full ones; "+
			"the earlier backups, of origin %s, can be restored but do not expire", name, old.Origin))
	}
	return a.setStore(ctx, old, *old, secrets, c)
}

// setStore applies a change to x, checks the result, and stores it in place of old, which is nil for a new store.
func (a backups) setStore(ctx context.Context, old *plans.BackupStore, x plans.BackupStore, secrets transfer.StoreSecrets,
	c api.BackupStoreChange) (api.BackupStore, error) {
	s := a.node.State()
	if err := applyStoreChange(&x, &secrets, c); err != nil {
		return api.BackupStore{}, err
	}
	moves := old != nil && x.Place() != old.Place()
	// An option can be switched off even if the store is away, or refuses downloads.
	if secrets.StoreIn(a.node, &x); old == nil || x.Origin != old.Origin || !changesOnlyOptions(c) {
		if err := a.checkStore(ctx, old, &x, secrets, moves, c.Force); err != nil {
			return api.BackupStore{}, apierr.From(err)
		}
	}
	if len(c.HeldKeys) > 0 || s.Supports(change.StoreOptions) && (old == nil || len(lists.Without(old.Recipients, x.Recipients)) > 0) {
		x.KeyChecked = time.Now()
	}
	if old != nil && s.Supports(change.StoreOptions) && (moves || x.Verify != old.Verify || x.Origin != old.Origin) {
		x.ProofRound++
	}
	if err := a.commit(ctx, a.node.Submit(ctx, x.Command(old)), "backup store set", "name", x.Name, "url", x.URL); err != nil || old == nil {
		return describeStore(&x), err
	}
	if dropped := lists.Without(old.Recipients, x.Recipients); len(dropped) > 0 {
		api.Warn(ctx, fmt.Sprintf("new backups in store %s are no longer encrypted for %s; keep the private keys until the earlier backups have expired",
			x.Name, phrase.And(dropped)))
	}
	return describeStore(&x), nil
}

// changesOnlyOptions reports whether a request changes something, but nothing that determines whether the store works.
func changesOnlyOptions(c api.BackupStoreChange) bool {
	return (cmp.Or(c.Verify, c.LendKey, c.SaveSettings) != nil || len(c.HeldKeys) > 0) &&
		c.URL+c.Endpoint+c.Secret == "" && len(c.CA)+len(c.Recipients) == 0 && c.Region == nil && c.Limit == nil
}

// checkStore checks that x works and, if it moves and force is false, that it has the backups of old. It fills in x.Locks.
func (a backups) checkStore(ctx context.Context, old, x *plans.BackupStore, secrets transfer.StoreSecrets, moves, force bool) error {
	s := a.node.State()
	if old == nil || moves {
		if err := transfer.CheckApart(ctx, x, a.ownPaths()...); err != nil {
			return err
		}
	}
	if moves {
		err := s.CheckSupported(change.StoreOptions)
		if err == nil && !force {
			err = transfer.CheckMove(ctx, a.node, old, x, secrets)
		}
		if err != nil {
			return err
		}
	}
	if err := transfer.PrepareStore(ctx, a.node, x, secrets, old == nil || moves); err != nil {
		return err
	}
	if !moves {
		return nil
	}
	return checkMovedLocks(ctx, s, x)
}

// ownPaths returns the directories in which this node keeps its state and its data.
func (a backups) ownPaths() []string {
	paths := []string{a.conf.Node.Dir}
	for _, b := range a.process.Config().Bricks {
		paths = append(paths, b.Path)
		if b.JournalPath != "" {
			paths = append(paths, b.JournalPath)
		}
	}
	return paths
}

// applyStoreChange changes the settings of a store. It does no I/O.
func applyStoreChange(x *plans.BackupStore, secrets *transfer.StoreSecrets, c api.BackupStoreChange) error {
	if x.URL = cmp.Or(c.URL, x.URL); (backup.Config{URL: c.URL}).IsDirectory() {
		x.Endpoint, x.Region, x.CA, secrets.AccessKey, secrets.SecretKey = "", "", nil, "", ""
	}
	if c.Endpoint != "" && c.Endpoint != x.Endpoint { // the authority was chosen for the old server
		x.Endpoint, x.CA = c.Endpoint, nil
	}
	if c.Secret != "" {
		keys, err := backup.ParseCredentials([]byte(c.Secret))
		if err != nil {
			return apierr.From(err)
		}
		secrets.AccessKey, secrets.SecretKey = keys.AccessKey, keys.SecretKey
	}
	if len(c.CA) > 0 {
		x.CA = []byte(strings.Join(c.CA, "\n") + "\n")
	}
	if len(c.Recipients) > 0 {
		x.Recipients = c.Recipients
	}
	x.Region, x.Limit, x.Verify = *cmp.Or(c.Region, &x.Region), *cmp.Or(c.Limit, &x.Limit), *cmp.Or(c.Verify, &x.Verify)
	x.LendKey, x.SaveSettings = *cmp.Or(c.LendKey, &x.LendKey), *cmp.Or(c.SaveSettings, &x.SaveSettings)
	if len(c.HeldKeys) > 0 && len(lists.Without(x.Recipients, c.HeldKeys)) == len(x.Recipients) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the backups in store %s are not encrypted for this private key", x.Name),
			Advice: "find the right key; if it is lost, create a new one, and give its public key with --recipient, which begins new full backups"}
	}
	return nil
}

// checkMovedLocks checks that the plans and policies with locks can continue at the new address of their store.
func checkMovedLocks(ctx context.Context, s *meta.State, x *plans.BackupStore) error {
	locks := func(p *plans.Policy) bool { return p != nil && p.Backups.Store == x.Name && p.Backups.Lock }
	switch {
	case !slices.ContainsFunc(s.BackupPlans(), func(p *plans.BackupPlan) bool { return p.Store == x.Name && p.Lock }) &&
		!slices.ContainsFunc(s.Policies(), locks) && !slices.ContainsFunc(s.PendingPolicies(), func(p *plans.PendingPolicy) bool { return locks(p.To) }):
	case !x.Locks:
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%s cannot lock backups, but plans or policies of store %s do", x.Place(), x.Name),
			Advice: "use a bucket with S3 Object Lock, or first switch the locks off; `petal backup plan list` and `petal policy list` show them"}
	default:
		api.Warn(ctx, "copies of files do not have the locks of the originals; if the backups were copied, "+
			"run `petal backup now --full` for each plan with locks")
	}
	return nil
}

func (a backups) RemoveBackupStore(ctx context.Context, name string) error {
	return a.commit(ctx, a.node.Submit(ctx, &metapb.RemoveBackupStore{Name: name}), "backup store removed", "name", name)
}

func (a backups) BackupPlans(ctx context.Context) ([]api.BackupPlan, error) {
	s, out := a.node.State(), []api.BackupPlan{}
	var percent map[string]int
	for _, x := range health.SortedBackupPlans(s) {
		b := health.BackupPlan(s, x, time.Now())
		if b.Sending != "" && percent == nil {
			percent = a.progress(ctx)
		}
		b.Percent = percent[transfer.BackupSubject(x)]
		out = append(out, b)
	}
	return out, nil
}

// progress asks the nodes how far their backups are, and returns the percentages by transfer.BackupSubject.
func (a backups) progress(ctx context.Context) map[string]int {
	percent := map[string]int{}
	list, _ := a.api.Jobs(ctx) // without an answer, the progress is unknown
	for _, j := range list.Jobs {
		for _, item := range j.Items {
			if j.Name == transfer.BackupJob {
				percent[item.Subject] = item.Percent
			}
		}
	}
	return percent
}

// backupPlanOf returns the plan of a disk for a store. The store may be empty if the disk has only one plan.
func backupPlanOf(s *meta.State, disk, store string) (*plans.BackupPlan, error) {
	d := s.Disk(disk)
	if d == nil {
		return nil, apierr.NoDisk(disk)
	}
	plans := slices.DeleteFunc(s.BackupPlansOf(d.ID), func(x *plans.BackupPlan) bool { return store != "" && x.Store != store })
	var stores []string
	for _, x := range plans {
		stores = append(stores, x.Store)
	}
	slices.Sort(stores)
	switch {
	case len(plans) == 1:
		return plans[0], nil
	case len(plans) > 1:
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is backed up to the stores %s", disk, phrase.And(stores)),
			Advice: "choose one with --store"}
	case store != "":
		store = " to store " + store
	}
	return nil, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q is not backed up%s", disk, store),
		Advice: "`petal backup plan list` lists the plans, and `petal backup plan set` creates one"}
}

func (a backups) DeleteBackupPlan(ctx context.Context, disk, store string) error {
	x, err := backupPlanOf(a.node.State(), disk, store)
	if err != nil {
		return err
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.RemoveBackupPlan{Id: x.ID[:]}), "backup plan deleted", "disk", disk, "store", x.Store)
}

// BackUpNow takes a snapshot as the plan's schedule would. The backup job then finds it.
func (a backups) BackUpNow(ctx context.Context, disk string, n api.BackupNow) (api.Snapshot, error) {
	s := a.node.State()
	x, err := backupPlanOf(s, disk, n.Store)
	if err != nil {
		return api.Snapshot{}, err
	}
	if s.PlanFollows(x) {
		return api.Snapshot{}, &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("the plan of disk %q backs up replicas, of which petal cannot create snapshots", disk),
			Advice:  "wait for the first snapshot that arrives in the next interval; `petal backup plan set --every` changes the interval"}
	}
	var labels []string
	if n.Full {
		labels = append(labels, plans.FullBackupLabel)
	}
	defer a.node.Jobs().Wake(transfer.BackupJob)
	return a.snapshotAsScheduled(ctx, s, x.Name, x.Disks, disk, labels...)
}

// snapshotAsScheduled takes snapshots of some disks, which then count as those of the named schedule. It returns the
// snapshot of the disk with the name "of".
func (a *core) snapshotAsScheduled(ctx context.Context, s *meta.State, schedule string, ids []meta.ID, of string, labels ...string) (api.Snapshot, error) {
	names := health.DiskNames(s, ids)
	name := timestampName(s, schedule+"-", names, time.Now())
	for _, id := range ids {
		ctx = meta.BindNames(ctx, s.DiskByID(id))
	}
	var cut []cluster.CutDisk
	for _, d := range names {
		cut = append(cut, cluster.CutDisk{Disk: d, Snapshot: name})
	}
	if _, err := a.cutDisks(ctx, cut, append(labels, disks.ScheduleLabel+schedule)); err != nil {
		return api.Snapshot{}, err
	}
	return a.api.Snapshot(ctx, of, name)
}
