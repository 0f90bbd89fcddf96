package web

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
)

var restoreTable = table[api.BackupRestore]{
	name: "restores", subject: "restore", empty: "No disk has been restored in the last week. To restore one, begin at its store.",
	rows: func(v *view) []api.BackupRestore { return reversed(ask(v, v.client().Restores().List)) },
	columns: []column[api.BackupRestore]{
		textColumn("New disk", func(r api.BackupRestore) string { return r.Name }).adding(func(r api.BackupRestore) []piece {
			return []piece{hint(textIf(r.Host != "", "for host "+r.Host))}
		}),
		textColumn("Backup", func(r api.BackupRestore) string { return r.Backup }).adding(func(r api.BackupRestore) []piece {
			return []piece{hint("of " + when(r.Taken) + ", in store " + r.Store)}
		}),
		timeColumn("Started", func(r api.BackupRestore) time.Time { return r.Started }),
		textColumn("State", func(r api.BackupRestore) string { return restoreState(r).Text }).styled("state").showing(func(r api.BackupRestore) []piece {
			progress := listed(fmt.Sprintf("%d\u00a0%% on %s", r.Percent, r.Node), textIf(r.Seconds > 0, span(r.Seconds)+" left"))
			return []piece{restoreState(r), hint(textIf(r.State == api.RestoreRunning, progress)), trouble(r.Error), trouble(r.Loss), hint(r.Hint)}
		}),
	},
	each: func(r api.BackupRestore) []button {
		cancel := formButton("Cancel", "cancel-restore", "restore", r.Name)
		switch r.State {
		case api.RestoreDone:
			return []button{{Label: "Open the disk", URL: diskLink(r.Name)}}
		case api.RestoreCancelling:
			return nil
		case api.RestoreNeedsKey, api.RestoreFailed:
			return []button{formButton("Resume", "restore-backup", "store", r.Store, "backup", r.Backup, "name", r.Name, "origin", r.Origin), cancel}
		}
		return []button{cancel}
	},
}

func restoreState(r api.BackupRestore) piece {
	switch {
	case r.State == api.RestoreNeedsKey:
		return badge(warning, "needs the key")
	case r.State == api.RestoreDone && r.Loss != "":
		return badge(bad, "data missing")
	case r.State == api.RestoreDone:
		return badge(good, "done")
	case r.State == api.RestoreFailed:
		return badge(bad, "failed")
	case r.Error != "":
		return badge(warning, "trying again")
	}
	return badge(neutral, r.State)
}

// storePage lists the disks that have backups in a store, or the backups of the disk whose ID is in the parameter disk. It is
// not refreshed, because reading a store takes time, and may cost money.
func storePage(v *view) page {
	name := v.param("name")
	store, found := find(storeTable.rows(v), func(s api.BackupStore) bool { return s.Name == name })
	if !found && len(v.loadErrors) == 0 {
		return refused("Not found", notFound("store", name))
	}
	client, warnings := v.client(), factsOf(v, "Warnings")
	client.OnWarning = func(text string) { warnings.show("Damaged", []piece{trouble(text)}) }
	list, ok := answerOf(v, func(ctx context.Context) ([]api.StoredBackup, error) {
		return client.Restores().Backups(ctx, name, api.BackupSearch{Disk: v.param("disk"), Origin: v.param("origin")})
	})
	about := "Choose a disk, and then the time to which you want to go back. A restore creates a new disk, and changes no existing one."
	var buttons []button
	if !store.LendKey {
		about += " This store does not allow lending the private key to the nodes, so only `petal backup restore` can restore from it."
		buttons = append(buttons, formButton("Change the store", "change-backup-store", "store", name))
	}
	b := backupList{store: store, disks: map[string]api.Disk{}, taken: map[string]bool{}}
	for _, d := range ask(v, v.client().Disks) { // not the cached list, because no refresh would correct it
		b.disks[d.ID], b.taken[d.Name] = d, true
	}
	title, t := "Backups in store "+name, b.disksTable()
	if v.param("disk") == "" {
		slices.SortStableFunc(list, func(x, y api.StoredBackup) int { return strings.Compare(x.Disk, y.Disk) })
	} else if list = reversed(list); len(list) > 0 {
		title, t = "Backups of "+b.nameOf(list[0])+" in store "+name, b.backupsTable(list[0])
	}
	t.empty = pick(ok, "The store has no such backups.", "The store cannot be read.")
	var cards []card
	if len(warnings.Rows) > 0 {
		cards = append(cards, warnings)
	}
	p := cardsPage(title, about, append(cards, t.of(v, list)), buttons...)
	p.static = true
	return p
}

// backupList holds what the tables of a store's page need to know about the cluster.
type backupList struct {
	store api.BackupStore
	disks map[string]api.Disk // by ID
	taken map[string]bool     // their names
}

// nameOf names the disk of a backup so that it is not taken for another disk that has its earlier name now.
func (l backupList) nameOf(b api.StoredBackup) string {
	if d, exists := l.disks[b.DiskID]; exists {
		return d.Name
	}
	return pick(l.taken[b.Disk], "another disk named "+b.Disk, b.Disk)
}

func (l backupList) disksTable() table[api.StoredBackup] {
	return table[api.StoredBackup]{
		name: "disks with backups",
		columns: []column[api.StoredBackup]{
			textColumn("Disk", func(b api.StoredBackup) string { return b.Disk }).adding(func(b api.StoredBackup) []piece {
				d, exists := l.disks[b.DiskID]
				return []piece{pieceIf(!exists && b.Origin == l.store.Origin, tag("deleted")),
					pieceIf(exists && d.Name != b.Disk, tag("now "+d.Name)), l.origin(b)}
			}),
			sizeColumn("Size", func(b api.StoredBackup) uint64 { return b.Size }),
			countColumn("Backups", func(b api.StoredBackup) int { return b.Backups }),
			timeColumn("Newest", func(b api.StoredBackup) time.Time { return b.Taken }),
		},
		each: func(b api.StoredBackup) []button {
			return []button{{Label: "Choose a time", URL: link("store", "name", l.store.Name, "disk", b.DiskID, "origin", b.Origin)}}
		},
	}
}

func (l backupList) backupsTable(newest api.StoredBackup) table[api.StoredBackup] {
	name := cmp.Or(l.disks[newest.DiskID].Name, newest.Disk)
	if l.taken[name] {
		name = name[:min(len(name), 54)] + "-restored"
	}
	return table[api.StoredBackup]{
		name: "backups", key: func(b api.StoredBackup) string { return b.ID[:min(len(b.ID), 12)] },
		columns: []column[api.StoredBackup]{
			timeColumn("Taken", func(b api.StoredBackup) time.Time { return b.Taken }),
			textColumn("Snapshot", func(b api.StoredBackup) string { return b.Disk + "@" + b.Snapshot }).adding(func(b api.StoredBackup) []piece {
				return []piece{l.origin(b), trouble(b.Loss), trouble(textIf(b.Broken, "an earlier backup of its chain is missing")),
					trouble(textIf(b.Archived, "in an archive"))}
			}),
			textColumn("Kind", func(b api.StoredBackup) string { return pick(b.Full, "full", "incremental") }),
			sizeColumn("Stored", func(b api.StoredBackup) uint64 { return b.Bytes }),
		},
		each: func(b api.StoredBackup) []button {
			pairs := []any{"store", l.store.Name, "backup", b.DiskID + "@" + b.ID[:min(len(b.ID), 12)], "name", name}
			if b.Origin != l.store.Origin {
				pairs = append(pairs, "origin", b.Origin)
			}
			return []button{formButton("Restore", "restore-backup", pairs...), formButton("Get files", "serve-backup", pairs[:4]...)}
		},
	}
}

// origin marks a backup that the cluster has not signed. Anybody who can write to the store can add one.
func (l backupList) origin(b api.StoredBackup) piece {
	return pieceIf(b.Origin != l.store.Origin, badge(warning, "other origin "+b.Origin))
}
