package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// restores reads the stores of the cluster (stored.go), and manages the restores that its nodes run.
type restores struct {
	*core
	readers  *storeReaders
	restorer *transfer.Restorer
}

func newRestores(k *core) restores {
	return restores{k, &storeReaders{lists: make(chan struct{}, listsAtOnce), open: map[string]storeReader{}}, transfer.NewRestorer(k.node, k.log, k.api)}
}

// RestoreJob returns the job that carries out the restores.
func (a restores) RestoreJob() job.Job { return a.restorer.Job() }

func (a restores) ListRestores(ctx context.Context) ([]api.BackupRestore, error) {
	s, out, running := a.node.State(), []api.BackupRestore{}, map[string]api.JobItem{}
	all := s.Restores()
	if slices.ContainsFunc(all, func(x *plans.Restore) bool { return x.Phase == plans.RestoreActive }) {
		list, _ := a.api.Jobs(ctx) // without an answer, the progress is unknown
		for _, j := range list.Jobs {
			for _, item := range j.Items {
				if j.Name == transfer.RestoreJob && item.State != string(job.Paused) {
					running[item.Subject] = item
				}
			}
		}
	}
	for _, x := range all {
		if x.Phase == plans.RestoreDone && time.Since(x.Since) > plans.RestoreHistory {
			continue
		}
		r := health.Restore(s, x)
		if item, ok := running[x.Name]; ok && r.State == api.RestoreWaiting {
			if r.Percent, r.Seconds = item.Percent, item.Seconds; x.Error == "" {
				r.State = api.RestoreRunning
			}
		}
		out = append(out, r)
	}
	return out, nil
}

func (a restores) CancelRestore(ctx context.Context, name string) error {
	if a.node.State().RestoreOf(name) == nil { // a refused command would be in the log, with whatever was pasted as the name
		if err := a.node.Sync(ctx); err != nil || a.node.State().RestoreOf(name) == nil {
			return apierr.From(cmp.Or(err, plans.NoRestore(name)))
		}
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.CancelRestore{Name: name}), "restore cancelled", "disk", name)
}

// StartRestore checks all that it can before it records the restore, because nobody may be watching when the job fails.
func (a restores) StartRestore(ctx context.Context, n api.NewRestore) (api.BackupRestore, error) {
	transfer.ForbidCoreDumps()
	if err := cmp.Or(a.node.Sync(ctx), a.node.State().CheckSupported(change.RestoreJobs), disks.CheckDiskName(n.Name)); err != nil {
		return api.BackupRestore{}, apierr.From(err)
	}
	store, err := a.reader(n.Store)
	if err != nil {
		return api.BackupRestore{}, err
	}
	if err := a.checkLending(store.of); err != nil {
		return api.BackupRestore{}, err
	}
	if old := a.node.State().RestoreOf(n.Name); old != nil && old.Unfinished() && old.From() == n.Backup {
		n.Backup = old.SourceID + "@" + old.Backup // in a large store, the name may lead to another disk by now
	}
	b, key, err := chooseBackup(ctx, a.node.State(), store, n)
	if err != nil {
		return api.BackupRestore{}, storeError(err)
	}
	s := a.node.State()
	if err := checkCreatorMayRestore(ctx, s, n, b); err != nil {
		return api.BackupRestore{}, err
	}
	x := &plans.Restore{Name: n.Name, Store: n.Store, Origin: b.Origin, SourceID: b.DiskID, Source: b.Disk, Backup: b.ID, Cut: b.Cut, Taken: b.Created,
		Salvage: n.Salvage}
	var original *api.RestoredDisk
	if !n.DefaultSettings {
		if original, err = originalOf(ctx, s, store, b, key); err != nil {
			return api.BackupRestore{}, storeError(err)
		}
	}
	home, err := a.setDisk(ctx, s, x, n.RestoredDisk, original, b)
	if err != nil {
		return api.BackupRestore{}, err
	}
	if n.Host != "" {
		host, err := access.FindHost(s, n.Host)
		if err != nil {
			return api.BackupRestore{}, err
		}
		x.Host = host.Name
	}
	if err := a.admit.CheckHost(ctx, x.Host); err != nil {
		return api.BackupRestore{}, err
	}
	x.Run, x.Recipient = a.node.NewID(), key.String()
	x.RestoreStatus = plans.RestoreStatus{Node: a.restorer.FirstNode(store.of, x, home)}
	if err := a.node.Submit(ctx, x.Command()); err != nil {
		return api.BackupRestore{}, apierr.From(err)
	}
	a.restorer.Lend(context.WithoutCancel(ctx), key)
	a.log.Info("restore started", "disk", x.Name, "backup", x.From(), "store", x.Store)
	s = a.node.State()
	return health.Restore(s, cmp.Or(s.RestoreOf(x.Name), x)), a.publish(ctx, nil)
}

func (a restores) checkLending(store *plans.BackupStore) error {
	const instead = "`petal backup restore` restores without lending the key"
	switch {
	case !store.LendKey:
		return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("store %s does not allow lending the private key to the nodes", store.Name),
			Advice: fmt.Sprintf("an admin can allow that with `petal backup store set %s --lend-key`; until then, %s", store.Name, instead)}
	case a.conf.Cluster.Plain:
		return &api.Error{Kind: api.Forbidden, Message: "the nodes would send each other the private key without TLS, because cluster.plain is set",
			Advice: fmt.Sprintf("after `petal backup store set %s --lend-key=false`, %s", store.Name, instead)}
	}
	return nil
}

// chooseBackup returns the backup that a request names, and its key.
func chooseBackup(ctx context.Context, s *meta.State, store storeReader, n api.NewRestore) (b backup.Backup, key backup.Key, _ error) {
	keys, err := backup.FindKeys(n.SecretKey)
	if err != nil {
		return b, key, err
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	disk, _, _ := strings.Cut(n.Backup, "@")
	filter := backup.Filter{Origin: backup.OriginFilter(n.Origin, store.of.Origin), Before: *cmp.Or(n.Before, new(time.Time))}
	var identities backup.Keys
	for _, key := range keys {
		identities = append(identities, key.Keys()...)
	}
	catalog, err := store.listDisk(ctx, s, filter, cmp.Or(disk, "?"), identities)
	if err != nil {
		return b, key, err
	}
	warn := func(text string) { api.Warn(ctx, text) }
	if b, err = catalog.Choose(n.Backup, *cmp.Or(n.Until, new(time.Time)), warn); err != nil {
		if n.Origin == "" && api.IsKind(err, api.NotFound) {
			err = &api.Error{Kind: api.NotFound, Message: err.Error(), Advice: backup.OtherOrigins(n.Store)}
		}
		return b, key, err
	}
	if b.Origin != store.of.Origin {
		warn("restoring " + b.Describe())
	}
	for _, text := range catalog.Caveats(b) {
		warn(text)
	}
	key, err = store.KeyFor(ctx, b, keys, store.of.Recipients)
	return b, key, err
}

// originalOf returns the settings of the disk that was backed up, or nil. If the backup lacks them, the disk may still exist.
func originalOf(ctx context.Context, s *meta.State, store storeReader, b backup.Backup, key backup.Key) (*api.RestoredDisk, error) {
	reading, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if settings, err := store.DiskSettings(reading, b, key.Keys()); settings != nil || err != nil {
		return settings, err
	}
	if id, err := transfer.ParseDiskID(b.DiskID); err == nil && s.DiskByID(id) != nil {
		return new(transfer.SettingsOf(s, s.DiskByID(id))), nil
	}
	api.Warn(ctx, transfer.NoSettings)
	return nil, nil
}

// setDisk fills in the new disk of a restore, and returns its home. A restore that is resumed keeps its settings.
func (a restores) setDisk(ctx context.Context, s *meta.State, x *plans.Restore, d api.RestoredDisk, original *api.RestoredDisk, b backup.Backup,
) (home placement.NodeID, err error) {
	old := s.RestoreOf(x.Name)
	resumes := old != nil && old.Unfinished() && old.Backup == x.Backup
	if named := s.Disk(x.Name); named != nil && (!resumes || named.ID != old.Disk) {
		return 0, transfer.NameTaken(x.Name)
	}
	salvage := x.Salvage || resumes && old.Salvage
	temporary := cmp.Or(s.Disk(transfer.TemporaryDisk(x.Name, x.Backup, salvage)), s.Disk(transfer.TemporaryDisk(x.Name, x.Backup, false)), s.Disk(x.Name))
	if resumes {
		if !reflect.DeepEqual(d, api.RestoredDisk{Name: d.Name}) {
			api.Warn(ctx, "the restore is resumed with the settings that it began with")
		}
		store := x.Store
		*x = *old
		if x.Store, x.Salvage = store, salvage; temporary != nil {
			x.Disk = temporary.ID
		} else if holder := s.DiskByID(x.Disk); holder != nil && holder.Trash != nil { // somebody has deleted the temporary disk
			return 0, transfer.CheckDiskID(s, x.Name, x.Disk)
		}
		return old.Node, nil
	}
	switch {
	case d.ID != "":
		if x.Disk, err = transfer.ParseDiskID(d.ID); err != nil {
			return 0, err
		}
	case temporary != nil: // a command has begun the restore
		x.Disk = temporary.ID
	default:
		x.Disk = a.node.NewID()
	}
	if err := transfer.CheckDiskID(s, cmp.Or(temporary, &disks.Disk{}).Name, x.Disk); err != nil {
		return 0, err
	}
	d, like := transfer.Inherit(d, original)
	asked := stream.Layout{Scheme: d.Scheme, Class: d.Class, SealedClass: d.SealedClass, Home: d.Home}
	return a.setSettings(ctx, s, x, d, a.api.diskService.inheritLayout(ctx, x.Name, asked, like), b)
}

// setSettings copies the settings and the layout of a new disk to x, and checks them by creating such a disk in a copy of the state.
func (a restores) setSettings(ctx context.Context, s *meta.State, x *plans.Restore, d api.RestoredDisk, l stream.Layout, b backup.Backup,
) (home placement.NodeID, err error) {
	x.Scheme, x.Class, x.SealedClass, x.Home = l.Scheme, l.Class, l.SealedClass, l.Home
	x.WriteBack, x.ReadOnly, x.ByMap = d.WriteBack, d.ReadOnly, d.OffloadByMap
	if x.Labels, err = storedLabels(d.Labels); err != nil {
		return 0, err
	}
	if text := strings.Join(x.Labels, " "); api.Excerpt(text, math.MaxInt) != text || disks.IsPart(x.Name) || disks.IsRestoring(x.Name) {
		return 0, &api.Error{Kind: api.Invalid, Message: "the name is reserved for temporary disks, or a label contains a secret", Advice: "choose another"}
	}
	trial, spec, err := a.api.diskService.tryLayout(ctx, l, &metapb.CreateDisk{Name: x.Name, Size: b.Size, Labels: x.Labels})
	if err != nil {
		return 0, err
	}
	limits := cmp.Or(d.Limits, &api.Limits{})
	update := meta.Command(&metapb.UpdateDisk{Name: x.Name,
		Limits: limitsChange(&api.LimitsChange{IOPS: &limits.IOPS, Bandwidth: &limits.Bandwidth, Burst: &limits.Burst})})
	update.UnixMs = time.Now().UnixMilli()
	if trial, err = trial.Apply(update); err != nil {
		return 0, apierr.From(err)
	}
	x.Limits = trial.Disk(x.Name).Limits
	kind := trial.PlacementOf(trial.Disk(x.Name).Family).Scheme
	warnAboutScheme(ctx, s, x.Name, kind)
	for range s.DisksWithPrefix(disks.RestoringPrefix(x.Name)) { // a command has begun the restore, so some of the data has its space
		return spec.Home, nil
	}
	return spec.Home, a.checkRoom(ctx, transfer.Demand{Disk: x.Name, Bytes: b.Bytes, Scheme: kind, Classes: *spec.Classes})
}
