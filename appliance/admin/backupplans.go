package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/snapshot"
)

// forecastTimeout limits how long a change of a retention asks a store or another cluster what it would delete.
const forecastTimeout = 10 * time.Second

// SetBackupPlan replaces the plans that the disks have for the store, and reports whatever that takes away.
func (a backups) SetBackupPlan(ctx context.Context, n api.NewBackupPlan) (api.BackupPlan, error) {
	if err := checkDeleteNow(ctx, n.DeleteNow); err != nil {
		return api.BackupPlan{}, err
	}
	disks, err := a.disksNamed(n.Disks)
	if err != nil {
		return api.BackupPlan{}, err
	}
	x := &plans.BackupPlan{Schedule: &plans.Schedule{Every: time.Duration(n.Every) * time.Second}, Store: n.Store,
		KeepFor: time.Duration(n.Keep) * time.Second, Lock: n.Lock}
	rand.Read(x.ID[:])
	if err := setTimeOfDay(x.Schedule, n.At, n.Zone); err != nil {
		return api.BackupPlan{}, err
	}
	for _, d := range disks {
		x.Disks = append(x.Disks, d.ID)
	}
	s, cmd := a.node.State(), x.Command()
	var old []*plans.BackupPlan
	for _, id := range x.Disks {
		old = append(old, s.BackupPlansOf(id)...)
	}
	if err := checkBackupKeep("--", x, old...); err != nil {
		return api.BackupPlan{}, err
	}
	change := a.comparePlans(ctx, s, x)
	if cmd.Expiry, err = change.expiryRule(s, n.DeleteNow); err != nil {
		return api.BackupPlan{}, err
	}
	if err := a.commit(ctx, a.node.Submit(ctx, cmd), "backup plan set", "disks", n.Disks, "store", n.Store); err != nil {
		return api.BackupPlan{}, err
	}
	a.node.Jobs().Wake(snapshot.ScheduleJob) // for the first backup
	s = a.node.State()
	if x, err = backupPlanOf(s, disks[0].Name, n.Store); err != nil {
		return api.BackupPlan{}, err
	}
	out := health.BackupPlan(s, x, time.Now())
	if code, text := change.report(out); text != "" {
		subject := fmt.Sprintf("the backups of %s in store %s", phrase.Named("disk", out.Disks), out.Store)
		a.reportDropped(context.WithoutCancel(ctx), code, s.AboutPlan(x), subject, text) // the caller must not be able to skip the event
	}
	return out, nil
}

// planChange is what a new plan takes away from the disks.
type planChange struct {
	dropped []string      // weakened settings, as phrases
	longest time.Duration // the longest retention that it shortens; 0 if it shortens none

	// These fields concern the disks whose backups expire earlier than before. That includes those that have no plan,
	// because their earlier backups do not expire at all.
	stored   int             // number of their backups
	expired  []backup.Backup // those that are already older than the new retention
	unlisted error           // why the store could not be listed
}

// comparePlans compares x with the plans that it replaces.
func (a backups) comparePlans(ctx context.Context, s *meta.State, x *plans.BackupPlan) (c planChange) {
	var affected []meta.ID
	for _, id := range x.Disks {
		all := s.BackupPlansOf(id)
		at := slices.IndexFunc(all, func(old *plans.BackupPlan) bool { return old.Store == x.Store })
		if at < 0 {
			affected = append(affected, id)
			continue
		}
		if old := all[at]; x.KeepFor < old.KeepFor {
			affected, c.longest = append(affected, id), max(c.longest, old.KeepFor)
		}
		for _, text := range droppedSettings(all[at], x) {
			if !slices.Contains(c.dropped, text) {
				c.dropped = append(c.dropped, text)
			}
		}
	}
	if len(affected) > 0 && s.BackupStoreNamed(x.Store) != nil {
		ctx, cancel := context.WithTimeout(ctx, forecastTimeout)
		defer cancel()
		c.stored, c.expired, c.unlisted = transfer.Expiring(ctx, a.node, s, x, affected)
	}
	return c
}

func droppedSettings(old, x *plans.BackupPlan) (out []string) {
	if x.KeepFor < old.KeepFor {
		out = append(out, fmt.Sprintf("kept for %s instead of %s", phrase.Duration(x.KeepFor), phrase.Duration(old.KeepFor)))
	}
	if x.Every > old.Every {
		out = append(out, fmt.Sprintf("made every %s instead of every %s", phrase.Duration(x.Every), phrase.Duration(old.Every)))
	}
	if old.Lock && !x.Lock {
		out = append(out, "no longer locked")
	}
	if old.At != 0 && x.At == 0 || old.Zone != "" && x.Zone == "" {
		out = append(out, fmt.Sprintf("no longer made at %s %s", health.TimeOfDay(old.Schedule), cmp.Or(old.Zone, "UTC")))
	}
	return out
}

// deletes reports whether the change certainly lets backups expire earlier.
func (c planChange) deletes() bool { return c.longest > 0 || len(c.expired) > 0 }

// expiryRule returns how the change affects the deletion of backups. confirmed is api.NewBackupPlan.DeleteNow.
func (c planChange) expiryRule(s *meta.State, confirmed bool) (metapb.ExpiryRule, error) {
	switch supported := s.Supports(change.ExpiryPauses); {
	case !supported && c.deletes() && !confirmed:
		return 0, &api.Error{Kind: api.Invalid,
			Message: "this plan would delete backups earlier than before, and nodes older than petal 0.4 cannot delay that" + c.forecast(),
			Advice:  "give a longer --keep, upgrade all nodes, or confirm the deletion on a node with --delete-now"}
	case !supported:
		return metapb.ExpiryRule_EXPIRY_UNCHANGED, nil
	case confirmed:
		return metapb.ExpiryRule_RESUME_EXPIRY, nil
	case c.stored > 0 || c.unlisted != nil:
		return metapb.ExpiryRule_PAUSE_EXPIRY, nil
	}
	return metapb.ExpiryRule_PAUSE_IF_SHORTER, nil
}

// forecast says which backups the change makes due for deletion. The result is empty or begins with a semicolon.
func (c planChange) forecast() string {
	switch {
	case c.unlisted != nil:
		return "; the store cannot be listed, so it is unknown which backups expire"
	case len(c.expired) > 0:
		byTime := func(a, b backup.Backup) int { return a.Created.Compare(b.Created) }
		first, last := slices.MinFunc(c.expired, byTime).Created.Local(), slices.MaxFunc(c.expired, byTime).Created.Local()
		return fmt.Sprintf("; %d of %s, taken from %s to %s, will be deleted unless their chains must stay", len(c.expired),
			phrase.Count(c.stored, "existing backup"), first.Format(time.DateTime), last.Format(time.DateTime))
	case c.stored > 0:
		return fmt.Sprintf("; this also applies to %s, of which none is that old yet", phrase.Count(c.stored, "existing backup"))
	}
	return ""
}

// report returns the event for the change, given the resulting plan. The text continues a sentence about the plan's
// backups, and is empty if nothing is taken away.
func (c planChange) report(plan api.BackupPlan) (change.EventCode, string) {
	settings := c.dropped
	if c.longest == 0 && c.forecast() != "" {
		settings = append(settings, "kept for "+phrase.Duration(time.Duration(plan.Keep)*time.Second))
	}
	if len(settings) == 0 {
		return "", ""
	}
	var text strings.Builder
	fmt.Fprintf(&text, "are now %s%s", phrase.And(settings), c.forecast())
	if plan.ExpiryPaused != nil {
		fmt.Fprintf(&text, "; nothing is deleted before %s", plan.ExpiryPaused.Local().Format(time.DateTime))
	}
	if c.longest > 0 {
		fmt.Fprintf(&text, "; to undo this, run `petal backup plan set` with --keep %s", phrase.Duration(c.longest))
	}
	if c.deletes() {
		return change.BackupWeakened, text.String()
	}
	return "backup.plan-changed", text.String()
}
