package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/backup"
	"petal/appliance/rebuild"
)

// clusterNames returns the present names of the cluster's disks, and the origins of its backups. It asks only if the command
// needs a node anyway, and names a disk.
func clusterNames(ctx context.Context, c *call) (names backup.Names, origins []string, _ error) {
	named, createsDisk := isStoreName(c.arg(0)), c.arg(2) != ""
	if c.arg(1) == "" || !named && !createsDisk {
		return nil, nil, nil
	}
	disks, err := c.client().Disks(ctx)
	if err != nil && named {
		return nil, nil, err
	}
	names = backup.Names{}
	for _, d := range disks {
		names[d.Name] = d.ID
	}
	stores, _ := c.client().BackupStores(ctx) // a token with a prefix may not list them
	for _, x := range stores {
		origins = append(origins, x.Origin)
	}
	return names, origins, nil
}

// useSavedNames gives a catalog the names from the settings that its cluster has saved last. Without readable settings, the names
// in the backups must suffice, and it says so.
func useSavedNames(ctx context.Context, c *call, store *backup.Store, catalog *backup.Catalog, disk string, before time.Time) {
	list := catalog.Of(disk)
	if len(list) == 0 {
		list = catalog.Backups
	}
	keys, _ := identityOf(c) // the command has checked them
	if keys == nil || len(list) == 0 || slices.ContainsFunc(list, func(b backup.Backup) bool { return b.Origin != list[0].Origin }) {
		return
	}
	names, err := savedNames(ctx, store, list[0].Origin, before, keys)
	if err != nil {
		c.say("petal: the store has no readable settings of the cluster, so a disk that was renamed after its last backup has its former name")
		return
	}
	catalog.UseNames(names, list[0].Origin)
}

func savedNames(ctx context.Context, store *backup.Store, origin string, before time.Time, keys backup.Keys) (backup.Names, error) {
	saved, err := store.LastSettings(ctx, origin, before)
	if err != nil {
		return nil, err
	}
	text, err := saved.Open(keys)
	if err != nil {
		return nil, err
	}
	settings, err := rebuild.ParseSettings(text)
	if err != nil {
		return nil, err
	}
	names := backup.Names{}
	for _, d := range settings.Disks {
		names[d.Name] = d.ID
	}
	return names, nil
}

// describeChoice says which backup a command has chosen, and of which disk.
func describeChoice(b backup.Backup) string {
	return fmt.Sprintf("%s, the snapshot %s of %s, of the disk with the ID %s, which was then named %s",
		b, b.Snapshot, b.Created.Local().Format(time.DateTime), b.DiskID, b.Disk)
}
