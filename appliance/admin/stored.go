package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/backup"
	"petal/appliance/rebuild"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// storeTimeout limits the time that a request waits for the list of a store's backups.
const storeTimeout = 4 * time.Minute

// listsAtOnce limits the concurrent requests for lists of backups, each of which can take 64 MiB.
const listsAtOnce = 2

// storeReaders keeps one open store for each name, so that the requests of a command share its connections.
type storeReaders struct {
	lists chan struct{} // has an element for each list that is being read

	mu   sync.Mutex
	open map[string]storeReader
}

type storeReader struct {
	*backup.Store
	of *plans.BackupStore // the state replaces the record when it changes
}

// reader returns a store, which the caller must not close.
func (a restores) reader(name string) (storeReader, error) {
	s, cache := a.node.State(), a.readers
	cache.mu.Lock()
	defer cache.mu.Unlock()
	for other, r := range cache.open {
		if s.BackupStoreNamed(other) != r.of {
			r.Close()
			delete(cache.open, other)
		}
	}
	x := s.BackupStoreNamed(name)
	if x == nil { // not NotFound, for which a reader would wait
		return storeReader{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the cluster has no backup store %q", name),
			Advice: "`petal backup store list` lists the stores; name any other by its URL or its absolute path"}
	}
	if _, ok := cache.open[name]; !ok {
		store, _, err := transfer.OpenStore(a.node, x)
		if err != nil {
			return storeReader{}, apierr.From(err)
		}
		cache.open[name] = storeReader{store, x}
	}
	return cache.open[name], nil
}

// storeError converts an error of a store. The kind Unreachable would tell the client that the node is away.
func storeError(err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.Unreachable {
		return &api.Error{Kind: api.Unavailable, Message: e.Message, Advice: e.Advice}
	}
	return apierr.From(err)
}

func (a restores) StoredFiles(ctx context.Context, store, prefix string, each func(api.StoredFile) error) error {
	r, err := a.reader(store)
	if err != nil {
		return err
	}
	empty := true
	err = r.RelayList(ctx, prefix, func(f api.StoredFile) error { empty = false; return each(f) })
	if err == nil && empty {
		err = r.CheckMounted(ctx)
	}
	return storeError(err)
}

func (a restores) ReadStoredFile(ctx context.Context, store string, f api.StoredFile, to io.Writer) error {
	r, err := a.reader(store)
	if err != nil {
		return err
	}
	return storeError(r.RelayFile(ctx, f, to))
}

func (a restores) StoredBackups(ctx context.Context, store string, q api.BackupSearch) ([]api.StoredBackup, error) {
	r, err := a.reader(store)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	select {
	case a.readers.lists <- struct{}{}:
		defer func() { <-a.readers.lists }()
	case <-ctx.Done():
		return nil, &api.Error{Kind: api.Unavailable, Message: "this node is busy with other lists of backups", Advice: "try again, or use another node"}
	}
	out := []api.StoredBackup{}
	if q.Disk == "" {
		newest, ignored, err := r.Newest(ctx, q.Origin)
		warnIgnored(ctx, ignored)
		for _, b := range newest {
			out = append(out, describeBackup(b.Backup, b.Backups))
		}
		if err == nil {
			err = r.CheckMounted(ctx)
		}
		return out, storeError(err)
	}
	catalog, err := r.listDisk(ctx, a.node.State(), backup.Filter{Origin: q.Origin}, q.Disk, nil)
	if err != nil {
		return nil, storeError(err)
	}
	if err := catalog.CheckName(q.Disk); err != nil {
		api.Warn(ctx, err.Error())
	}
	for _, b := range catalog.Of(q.Disk) {
		out = append(out, describeBackup(b, 0))
	}
	return out, nil
}

// listDisk is ListDisk for a request, with the names of the disks in s. It reports all reasons why the catalog may lack backups.
// The keys may be nil.
func (r storeReader) listDisk(ctx context.Context, s *meta.State, f backup.Filter, disk string, keys backup.Keys) (*backup.Catalog, error) {
	names := backup.Names{}
	for _, d := range s.Disks() {
		names[d.Name] = meta.UUID(d.ID)
	}
	catalog, err := r.ListDisk(ctx, f, disk, names[disk])
	if err != nil {
		return nil, err
	}
	live := rebuild.LiveNames{ClusterID: meta.UUID(s.ClusterID()), Names: names, Origins: []string{r.of.Origin}}
	live.Apply(ctx, r.Store, catalog, disk, f.Before, keys, func(text string) { api.Warn(ctx, text) })
	warnIgnored(ctx, catalog.Ignored)
	if err := catalog.CheckDescribed(disk); err != nil {
		api.Warn(ctx, err.Error()+"; "+phrase.HintOf(err))
	}
	return catalog, r.CheckMounted(ctx)
}

func warnIgnored(ctx context.Context, ignored map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(ignored)) {
		api.Warn(ctx, fmt.Sprintf("a backup is left out, and may be the newest one: ignoring %s: %s", key, ignored[key]))
	}
}

func describeBackup(b backup.Backup, backups int) api.StoredBackup {
	out := api.StoredBackup{ID: b.ID, Origin: b.Origin, DiskID: b.DiskID, Disk: b.Disk, Snapshot: b.Snapshot, Taken: b.Created,
		Size: b.Size, Bytes: b.Bytes, Full: b.Parent == "", Broken: b.Broken, Archived: b.Archived, Backups: backups}
	if b.HasLoss() {
		out.Loss = b.Loss.String()
	}
	return out
}
