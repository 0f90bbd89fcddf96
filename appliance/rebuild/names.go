package rebuild

import (
	"context"
	"maps"
	"slices"
	"time"

	"petal/appliance/backup"
)

// LiveNames is what a running cluster knows of the disks in a store. It is zero if no cluster has answered.
type LiveNames struct {
	ClusterID string
	Names     backup.Names
	Origins   []string // of its stores
}

// Apply gives a catalog the present names of the disks, so that it can resolve the name disk. The running cluster knows best, but
// backups of another origin also need the last settings that were saved before a time, which may be zero. Those take keys.
// Apply passes to warn that it has only the names in the backups.
func (live LiveNames) Apply(ctx context.Context, store *backup.Store, catalog *backup.Catalog, disk string, before time.Time,
	keys backup.Keys, warn func(string)) {
	related := catalog.UseNames(live.Names, live.Origins...)
	list := catalog.Of(disk)
	if len(list) == 0 {
		list = catalog.Backups
	}
	list = slices.DeleteFunc(slices.Clone(list), func(b backup.Backup) bool { return slices.Contains(live.Origins, b.Origin) })
	if disk == "" || keys == nil || len(list) == 0 {
		return
	}
	origin := list[0].Origin
	if slices.ContainsFunc(list, func(b backup.Backup) bool { return b.Origin != origin }) {
		return // the catalog does not choose between origins
	}
	settings, err := lastSettings(ctx, store, origin, before, keys)
	if err != nil {
		if live.Names[disk] != "" && list[0].DiskID != disk { // nothing shows that the backups are another cluster's
			catalog.UseNames(live.Names, origin)
		} else if live.Names.NameOf(list[0].DiskID) == "" {
			warn("the store has no readable settings of the cluster, so a disk that was renamed after its last backup has its former name")
		}
		return
	}
	names := backup.Names{}
	for _, d := range settings.Disks {
		names[d.Name] = d.ID
	}
	if related || settings.ClusterID == live.ClusterID {
		present := map[string]bool{}
		for _, id := range live.Names {
			present[id] = true
		}
		maps.DeleteFunc(names, func(_, id string) bool { return present[id] })
		maps.Copy(names, live.Names)
	}
	catalog.UseNames(names, origin)
}

func lastSettings(ctx context.Context, store *backup.Store, origin string, before time.Time, keys backup.Keys) (*Settings, error) {
	saved, err := store.LastSettings(ctx, origin, before)
	if err != nil {
		return nil, err
	}
	text, err := saved.Open(keys)
	if err != nil {
		return nil, err
	}
	return ParseSettings(text)
}
