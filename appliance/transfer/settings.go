package transfer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petal/appliance/backup"
	"petal/appliance/rebuild"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

// SettingsSource describes the cluster for a later restore. Its methods are safe for concurrent use.
type SettingsSource interface {
	// SavedSettings returns the settings in a state. The same settings always give the same result.
	SavedSettings(*meta.State) (*rebuild.Settings, error)
	// MeasureDisks fills in how much data the disks hold, which changes all the time.
	MeasureDisks(context.Context, *meta.State, *rebuild.Settings)
}

// The settings are saved within settingsDelay after a change. A cluster that changes all the time saves them settingsBurst
// times, and then once in settingsPace, because each file stays for weeks. A name that has changed its meaning does not wait for that,
// because a restore without the cluster would take the wrong disk.
const (
	settingsDelay = 3 * time.Second
	settingsBurst = 20
	settingsPace  = 5 * time.Minute
)

// settingsSaver saves the cluster's settings in its stores. It remembers what it has saved only in memory, so a node that takes
// over the job saves them again.
type settingsSaver struct {
	node   *cluster.Node
	log    *slog.Logger
	source SettingsSource

	mu     sync.Mutex
	stores map[string]savedIn // by origin
}

// savedIn is what this node has last done in a store.
type savedIn struct {
	state           *meta.State // the last one whose settings the store is known to have; nil if there is none
	sum             [sha256.Size]byte
	compared, saved time.Time
	pruned          time.Time
	pace            *rate.Limiter
}

// due reports whether the settings of s may have changed, and must be compared with the saved ones now.
func (last savedIn) due(s *meta.State) bool {
	if last.state == nil {
		return true
	}
	if last.state == s || time.Since(last.compared) < settingsDelay {
		return false
	}
	return last.pace.Tokens() >= 1 || last.misnames(s)
}

// misnames reports whether a saved disk has another name in s, or its name belongs to another disk.
func (last savedIn) misnames(s *meta.State) bool {
	return slices.ContainsFunc(last.state.Disks(), func(saved *disks.Disk) bool {
		if holder := s.Disk(saved.Name); holder != nil {
			return holder.ID != saved.ID
		}
		d := s.DiskByID(saved.ID)
		return d != nil && d.Trash == nil
	})
}

// SettingsJobs returns the job that saves the cluster's settings, and the one that reports what follows from restoring them.
func SettingsJobs(node *cluster.Node, log *slog.Logger, source SettingsSource) []job.Job {
	x := &settingsSaver{node: node, log: log, source: source}
	return []job.Job{
		{Name: "backup-settings", Items: x.items, Every: time.Second, Pause: 5 * time.Second, MaxPause: time.Minute, ReportAfter: time.Minute},
		successionJob(node),
	}
}

// storesWithSettings returns the stores that receive the settings.
func storesWithSettings(s *meta.State) (stores []*plans.BackupStore) {
	for _, x := range s.BackupStores() {
		if x.SaveSettings && s.Supports(change.SavedSettings) {
			stores = append(stores, x)
		}
	}
	return stores
}

func (x *settingsSaver) items() (items []job.Item) {
	s := x.node.State()
	x.mu.Lock()
	defer x.mu.Unlock()
	before := x.stores
	x.stores = map[string]savedIn{}
	for _, store := range storesWithSettings(s) {
		last := before[store.Origin]
		if last.pace == nil {
			last.pace = rate.NewLimiter(rate.Every(settingsPace), settingsBurst)
		}
		x.stores[store.Origin] = last
		items = append(items, job.Item{Subject: store.Name, Name: "the copy of the cluster's settings in store " + store.Name,
			Version: string(store.Secrets), Idle: !last.due(s) && !hourAfter(last.saved) && !hourAfter(last.pruned),
			Run: func(t *job.Task) error { return x.run(t.Context(), store.Name, last) }})
	}
	return items
}

func hourAfter(t time.Time) bool { return time.Since(t) >= backup.SettingsEvery }

// run saves the settings if they have changed or are an hour old, and deletes expired ones once an hour.
func (x *settingsSaver) run(ctx context.Context, name string, last savedIn) error {
	s := x.node.State()
	store := s.BackupStoreNamed(name)
	if store == nil || !store.SaveSettings {
		return job.ErrInterrupted
	}
	x.mu.Lock()
	last = cmp.Or(x.stores[store.Origin], last) // the list may be older than the last attempt
	x.mu.Unlock()
	defer func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.stores[store.Origin] = last
	}()
	settings, err := x.source.SavedSettings(s)
	if err != nil {
		return err
	}
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	if sum := sha256.Sum256(text); sum != last.sum || hourAfter(last.saved) {
		x.source.MeasureDisks(ctx, s, settings)
		if err := x.save(ctx, s, store, settings); err != nil {
			return explainDirectory(ctx, store, err)
		}
		last.pace.Allow()
		last.sum, last.saved = sum, time.Now()
		x.log.Debug("settings saved", "store", name, "index", s.Index())
	}
	last.state, last.compared = s, time.Now()
	if !hourAfter(last.pruned) {
		return nil
	}
	if err := x.with(store, func(w *backup.Writer) error { return w.PruneSettings(ctx) }); err != nil {
		return fmt.Errorf("the settings are saved, but expired ones cannot be deleted: %w", err)
	}
	last.pruned = time.Now()
	return nil
}

// save stores the settings for as long as a backup of this moment can exist, and locks them for as long as it can be locked.
func (x *settingsSaver) save(ctx context.Context, s *meta.State, store *plans.BackupStore, settings *rebuild.Settings) error {
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	var keep, lock time.Duration
	for _, plan := range s.BackupPlans() {
		if plan.Store != store.Name {
			continue
		}
		reach := backup.Policy{Keep: plan.KeepFor}.Reach()
		if keep = max(keep, reach); plan.Lock {
			lock = max(lock, reach)
		}
	}
	return x.with(store, func(w *backup.Writer) error {
		return w.SaveSettings(ctx, text, cmp.Or(keep, rebuild.DefaultPolicy.Reach()), lock)
	})
}

func (x *settingsSaver) with(to *plans.BackupStore, use func(*backup.Writer) error) error {
	store, secrets, err := OpenStore(x.node, to)
	if err != nil {
		return err
	}
	defer store.Close()
	return use(&backup.Writer{Store: store, Secret: secrets.Signing, Recipients: to.Recipients})
}
