package web

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/phrase"
)

// rhythm describes when something is repeated, as in "every 24h, from 02:00 Europe/Berlin".
func rhythm(every uint64, at, zone string) string {
	return listed("every "+period(every), textIf(at+zone != "", "from "+cmp.Or(at, "00:00")+" "+cmp.Or(zone, "UTC")))
}

func rhythmColumn[T any](every func(T) uint64, describe func(T) string) column[T] {
	return numberColumn("When", every, period).called("every_seconds").unaligned().showing(func(row T) []piece { return plain(describe(row)) })
}

// transfer is the progress of a replication or of a backup plan.
type transfer struct {
	late, done           bool // done: at least one snapshot has arrived
	sending, error, hint string
	defect               string // data that is missing although the transfer has succeeded
}

func replicationProgress(r api.Replication) transfer {
	return transfer{r.Late, r.Made != nil, r.Sending, r.Error, r.Hint, ""}
}

func planProgress(p api.BackupPlan) transfer {
	return transfer{p.Late, p.Made != nil, textIf(p.Sending != "", fmt.Sprintf("%s, %d\u00a0%%", p.Sending, p.Percent)), p.Error, p.Hint,
		listed(p.Loss, p.Damage)}
}

func (t transfer) state() piece {
	switch {
	case t.late:
		return badge(warning, "late")
	case t.error != "":
		return badge(bad, "failing")
	case t.defect != "":
		return badge(bad, "data missing")
	case t.sending != "":
		return badge(neutral, "sending")
	case !t.done:
		return badge(neutral, "waiting")
	}
	return badge(good, "ok")
}

func transferColumn[T any](of func(T) transfer) column[T] {
	return textColumn("State", func(row T) string { return of(row).state().Text }).styled("state").showing(func(row T) []piece {
		t := of(row)
		return []piece{t.state(), hint(t.sending), trouble(t.error), trouble(t.defect), hint(t.hint)}
	})
}

// firstOf returns the disk by which the API identifies a replication or a plan.
func firstOf(disks []string) string { return strings.Join(first(disks, 1), "") }

func keptBy(k api.Keep) string {
	kept := func(n int, kind string) string { return textIf(n > 0, fmt.Sprint(n, " ", kind)) }
	return listed(kept(k.Last, "latest"), kept(k.Hourly, "hourly"), kept(k.Daily, "daily"), kept(k.Weekly, "weekly"), kept(k.Monthly, "monthly"))
}

func pendingPiece(p *api.PendingLock) piece {
	if p == nil {
		return piece{}
	}
	return hint("At " + when(p.At) + ": " + p.Change)
}

var scheduleTable = table[api.Schedule]{
	name: "schedules", subject: "schedule", empty: "There are no schedules, so only policies take snapshots automatically.",
	rows: func(v *view) []api.Schedule { return ask(v, v.client().Schedules) },
	columns: []column[api.Schedule]{
		textColumn("Schedule", func(s api.Schedule) string { return s.Name }).adding(func(s api.Schedule) []piece {
			return []piece{pieceIf(s.Lock > 0, tag("locks for "+period(s.Lock))), pendingPiece(s.Pending), trouble(s.Error)}
		}),
		namesColumn("Disks", func(s api.Schedule) []string { return s.Disks }).linked("disk"),
		rhythmColumn(func(s api.Schedule) uint64 { return s.Every }, func(s api.Schedule) string { return rhythm(s.Every, s.At, s.Zone) }),
		textColumn("Keeps", func(s api.Schedule) string { return keptBy(s.Keep) }),
		timeColumn("Last snapshot", func(s api.Schedule) time.Time { return orZero(s.Last) }),
	},
	each: func(s api.Schedule) []button {
		return []button{formButton("Change", "set-schedule", "name", s.Name), formButton("Delete", "delete-schedule", "schedule", s.Name)}
	},
	several: []button{formButton("Delete", "delete-schedule")},
}

func schedulesPage(v *view) page {
	return listPage("Schedules", "A schedule takes snapshots of its disks at the same moment, and deletes the old ones.", scheduleTable.list(v),
		formButton("Create a schedule", "set-schedule"))
}

var replicationTable = table[api.Replication]{
	name: "replications", subject: "disk", empty: "No disk is replicated to another cluster.",
	rows: func(v *view) []api.Replication { return read(v, &v.d.lists.replications) },
	key:  func(r api.Replication) string { return firstOf(r.Disks) },
	columns: []column[api.Replication]{
		namesColumn("Disks", func(r api.Replication) []string { return r.Disks }).linked("disk"),
		namesColumn("To", func(r api.Replication) []string { return r.To }).adding(func(r api.Replication) []piece {
			return []piece{hint("as " + phrase.Some(r.Names)), pendingPiece(r.Pending)}
		}),
		rhythmColumn(func(r api.Replication) uint64 { return r.Every }, func(r api.Replication) string {
			return pick(r.Every > 0, rhythm(r.Every, "", ""), "after each snapshot") + ", keeps " + phrase.Number(r.Keep)
		}),
		timeColumn("Replicated up to", func(r api.Replication) time.Time { return orZero(r.Made) }),
		transferColumn(replicationProgress),
	},
	each: func(r api.Replication) []button {
		disk := firstOf(r.Disks)
		return []button{formButton("Send now", "replicate-now", "disk", disk), formButton("Change", "set-replication", repeated("disk", r.Disks)...),
			formButton("End", "delete-replication", "disk", disk)}
	},
	several: []button{formButton("Send now", "replicate-now"), formButton("End", "delete-replication")},
}

var replicaTable = table[api.Disk]{
	name: "replicas", subject: "disk", empty: "This cluster holds no replicas of other clusters' disks.",
	rows: func(v *view) []api.Disk {
		return where(read(v, &v.d.lists.disks), func(d api.Disk) bool { return d.Replica })
	},
	columns: []column[api.Disk]{
		textColumn("Replica", func(d api.Disk) string { return d.Name }).linked("disk"),
		stateColumn("Health", func(d api.Disk) string { return health.Word(d.Health) }),
		textColumn("Sender's token", func(d api.Disk) string { return d.Sender }).called("sender"),
		sizeColumn("Size", func(d api.Disk) uint64 { return d.Size }),
		countColumn("Snapshots", func(d api.Disk) int { return d.Snapshots }),
	},
	each:    func(d api.Disk) []button { return []button{formButton("Take over", "take-over", "disk", d.Name)} },
	several: []button{formButton("Take over", "take-over")},
}

func replicationsPage(v *view) page {
	return cardsPage("Replication", "A replication sends snapshots to another petal cluster, which can take the disks over.", []card{
		replicationTable.list(v).titled("To other clusters"),
		replicaTable.list(v).titled("From other clusters", formButton("Turn disks into replicas", "yield-disks")),
	}, formButton("Replicate disks", "set-replication"))
}

var planTable = table[api.BackupPlan]{
	name: "plans", subject: "disk", empty: "No disk is backed up. Add a store, and then a plan.",
	rows: func(v *view) []api.BackupPlan { return ask(v, v.client().BackupPlans) },
	columns: []column[api.BackupPlan]{
		namesColumn("Disks", func(p api.BackupPlan) []string { return p.Disks }).linked("disk"),
		textColumn("Store", func(p api.BackupPlan) string { return p.Store }).styled("word"),
		rhythmColumn(func(p api.BackupPlan) uint64 { return p.Every }, func(p api.BackupPlan) string {
			return listed(rhythm(p.Every, p.At, p.Zone), pick(p.Lock, "locked for ", "kept for ")+period(p.Keep),
				textIf(p.ExpiryPaused != nil, "none is deleted before "+orZero(p.ExpiryPaused).Local().Format(time.DateTime)))
		}),
		timeColumn("Latest backup", func(p api.BackupPlan) time.Time { return orZero(p.Made) }).adding(func(p api.BackupPlan) []piece {
			return []piece{pieceIf(p.Made != nil, hint(pick(p.Full, "full, ", "incremental, ")+size(p.Bytes))),
				pieceIf(p.ReadBack && p.Verified != nil, hint("read back up to "+when(orZero(p.Verified)))),
				pieceIf(len(p.Damaged) > 0, trouble(phrase.Some(p.Damaged)))}
		}),
		transferColumn(planProgress),
	},
	each: func(p api.BackupPlan) []button {
		disk := firstOf(p.Disks)
		now := formButton("Back up now", "back-up-now", "disk", disk, "store", p.Store)
		if p.Policy != "" {
			return []button{now, formButton("Change the policy", "set-policy", "name", p.Policy)}
		}
		return []button{now,
			formButton("Change", "set-backup-plan", append(repeated("disk", p.Disks), "store", p.Store)...),
			formButton("Delete", "delete-backup-plan", "disk", disk, "store", p.Store)}
	},
}

var storeTable = table[api.BackupStore]{
	name: "stores", subject: "store", empty: "There are no stores. A store is an S3 bucket, or a directory that all nodes share.",
	rows: func(v *view) []api.BackupStore { return ask(v, v.client().BackupStores) },
	columns: []column[api.BackupStore]{
		textColumn("Store", func(s api.BackupStore) string { return s.Name }).styled("word").adding(func(s api.BackupStore) []piece {
			return []piece{pieceIf(s.Locks, tag("can lock")), pieceIf(s.Limit > 0, tag("at most "+byteRate(float64(s.Limit)))),
				pieceIf(s.Verify, tag("read back")), pieceIf(s.SaveSettings, tag("has the settings")), pieceIf(s.LendKey, tag("key may be lent"))}
		}),
		textColumn("URL", func(s api.BackupStore) string { return s.URL }).adding(func(s api.BackupStore) []piece {
			return []piece{hint(listed(s.Endpoint, s.Region))}
		}),
		namesColumn("Encrypted for", func(s api.BackupStore) []string { return s.Recipients }),
		textColumn("Signed by", func(s api.BackupStore) string { return s.Origin }),
	},
	each: func(s api.BackupStore) []button {
		return []button{{Label: "Restore a disk", URL: link("store", "name", s.Name)},
			formButton("Change", "change-backup-store", "store", s.Name), formButton("Remove", "remove-backup-store", "store", s.Name)}
	},
	several: []button{formButton("Remove", "remove-backup-store")},
}

func backupsPage(v *view) page {
	const about = "A plan writes encrypted backups of its disks to a store. To restore a disk, begin at its store. You need the private key."
	plans := planTable.rows(v)
	list := planTable
	// A selection names plans by a disk, which is ambiguous if the disk is backed up to several stores.
	if len(where(plans, func(p api.BackupPlan) bool { return p.Store != plans[0].Store })) == 0 {
		list.several = []button{formButton("Back up now", "back-up-now"), formButton("Delete", "delete-backup-plan")}
	}
	list.key = func(p api.BackupPlan) string { return firstOf(p.Disks) + textIf(list.several == nil, " to "+p.Store) }
	return cardsPage("Backups", about, []card{list.of(v, plans).titled("Plans"), storeTable.list(v).titled("Stores"), restoreTable.list(v).titled("Restores")},
		formButton("Back up disks", "set-backup-plan"), formButton("Add a store", "add-backup-store"), formButton("Get files", "serve-backup"))
}

var lockTable = table[api.DiskLocks]{
	name: "locked disks", subject: "disk", empty: "No snapshot is locked, and no disk has an automatic lock.",
	columns: []column[api.DiskLocks]{
		textColumn("Disk", func(l api.DiskLocks) string { return l.Disk }).linked("disk"),
		countColumn("Locked snapshots", func(l api.DiskLocks) int { return l.Snapshots }),
		sizeColumn("Data", func(l api.DiskLocks) uint64 { return l.Bytes }),
		timeColumn("Until", func(l api.DiskLocks) time.Time { return orZero(l.Until) }),
		textColumn("Automatic lock", func(l api.DiskLocks) string { return autoLockOf(l.Auto) }).styled("state").adding(func(l api.DiskLocks) []piece {
			auto := orZero(l.Auto)
			return []piece{pieceIf(auto.Alarm != "", badge(bad, "alarm")), trouble(auto.Alarm), pendingPiece(auto.Pending)}
		}),
	},
	each: func(l api.DiskLocks) []button {
		buttons := []button{formButton("Automatic lock", "set-auto-lock", "disk", l.Disk)}
		if orZero(l.Auto).Alarm != "" {
			buttons = append(buttons, formButton("Dismiss the alarm", "dismiss-alarm", "disk", l.Disk))
		}
		return buttons
	},
	several: []button{formButton("Automatic lock", "set-auto-lock")},
}

func autoLockOf(a *api.AutoLock) string {
	if a == nil {
		return "off"
	}
	return listed("for "+period(a.For), textIf(a.Learning, "still learning"), fmt.Sprintf("%.0f\u00a0%% overwritten in a day", 100*a.Rewritten))
}

func locksPage(v *view) page {
	locks, ok := answerOf(v, v.d.lists.locks.get)
	settings := factsOf(v, "Settings").add("Longest lock", textIf(ok, period(locks.Limit)), formButton("Change", "set-lock-limit"))
	return cardsPage("Locks", "Nobody can delete a locked snapshot until its lock ends. An automatic lock locks a disk's snapshots "+
		"when hosts overwrite much more than usual, as ransomware does.", []card{lockTable.of(v, locks.Disks), settings},
		formButton("Lock a snapshot", "lock-snapshot"), formButton("Set an automatic lock", "set-auto-lock"))
}
