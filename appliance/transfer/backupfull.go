package transfer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// makeRoom handles the error of a plan's backup. If the store is full, it deletes the expired backups, which the job of the
// retention does only after a success. It then returns job.ErrInterrupted, so that the backup is repeated at once. If nothing
// has expired, it returns the error with the command that frees space.
func (b *backuper) makeRoom(ctx context.Context, plan meta.ID, full error) error {
	s := b.node.State()
	x := s.BackupPlanByID(plan)
	if !api.IsKind(full, api.NoSpace) || x == nil {
		return full
	}
	w, err := openWriter(b.node, s, x)
	if err != nil {
		return full
	}
	defer w.Store.Close()
	w.Stalled = true
	var freed backup.Pruned
	if b.mayPrune(s, x) {
		freed, err = pruneAll(ctx, w, s, x)
	}
	if freed.Backups > 0 {
		b.log.Info("expired backups deleted", "disks", health.DiskNames(s, x.Disks), "store", x.Store, "backups", freed.Backups, "bytes", freed.Bytes)
		return job.ErrInterrupted
	}
	advice := "free some space in the store, or give it more"
	switch {
	case err != nil:
		advice += "; expired backups cannot be deleted: " + err.Error()
	case freed.Locked > 0:
		advice += nothingToDelete
	case x.Policy != "":
		advice += b.adviseOnPolicy(ctx, s, x)
	default:
		advice += adviseOnPlan(ctx, w, s, x)
	}
	return &api.Error{Kind: api.NoSpace, Message: full.Error(), Advice: advice}
}

// Parts of the hint for a full store.
const (
	nothingToDelete = "; this plan may delete none of its backups, but a shorter --keep for other plans can make room"
	cannotAdvise    = "; a shorter retention may make room, but the backups cannot be listed: "
	howToDelete     = ", or delete the oldest backups: as root on a node, run `petal %s %s --delete-now`, " +
		"and %s will keep backups only that long until you change it"
)

// pruneAll deletes the expired backups of a plan. A disk that fails does not stop the others.
func pruneAll(ctx context.Context, w *backup.Writer, s *meta.State, x *plans.BackupPlan) (freed backup.Pruned, failed error) {
	cuts, err := sparedCuts(ctx, w, s, x)
	if err != nil {
		return freed, err
	}
	for _, id := range x.Disks {
		gone, err := w.Prune(ctx, meta.UUID(id), cuts...)
		freed.Backups, freed.Locked, freed.Bytes = freed.Backups+gone.Backups, freed.Locked+gone.Locked, freed.Bytes+gone.Bytes
		failed = cmp.Or(failed, err)
	}
	return freed, failed
}

// sparedCuts adds the cuts that are being restored to keptCuts.
func sparedCuts(ctx context.Context, w *backup.Writer, s *meta.State, x *plans.BackupPlan) ([]string, error) {
	cuts, err := keptCuts(ctx, w, s, x)
	return append(cuts, s.RestoringCuts(x.Store)...), err
}

// adviseOnPlan returns the end of the hint for a manual plan. The time in it ignores the plan's own, which may be a short one
// that somebody has just set, and that is not in effect yet.
func adviseOnPlan(ctx context.Context, w *backup.Writer, s *meta.State, x *plans.BackupPlan) string {
	switch keep, err := keepToFree(ctx, w, s, []*plans.BackupPlan{x}); {
	case err != nil:
		return cannotAdvise + err.Error()
	case keep == 0:
		return nothingToDelete
	default:
		command := fmt.Sprintf("backup plan set %s --store %s", strings.Join(health.DiskNames(s, x.Disks), ","), x.Store)
		return fmt.Sprintf(howToDelete, command, keepOptions("--", keep, x.Every), "the plan")
	}
}

// policyAdvice is a result of adviseOnPolicy. It takes a few requests for each member, so the plans of a policy share it for a while.
type policyAdvice struct {
	text     string
	settings plans.BackupSettings
	made     time.Time
}

const (
	adviceLifetime = 30 * time.Minute
	adviceTimeout  = 5 * time.Minute
)

// adviseOnPolicy returns the end of the hint for a plan of a policy. The command applies to all members, so all of them decide its time.
func (b *backuper) adviseOnPolicy(ctx context.Context, s *meta.State, x *plans.BackupPlan) string {
	settings := s.Policy(x.Policy).Backups
	b.mu.Lock()
	maps.DeleteFunc(b.advised, func(_ string, a policyAdvice) bool { return time.Since(a.made) > adviceLifetime })
	known := b.advised[x.Policy]
	b.mu.Unlock()
	if known.settings == settings {
		return known.text
	}
	text := b.examinePolicy(ctx, s, x)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.advised == nil {
		b.advised = map[string]policyAdvice{}
	}
	if ctx.Err() == nil {
		b.advised[x.Policy] = policyAdvice{text, settings, time.Now()}
	}
	return text
}

func (b *backuper) examinePolicy(ctx context.Context, s *meta.State, x *plans.BackupPlan) string {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	list := slices.DeleteFunc(s.BackupPlans(), func(other *plans.BackupPlan) bool { return other.Policy != x.Policy })
	all := *x
	all.Schedule = &plans.Schedule{Every: x.Every}
	for _, other := range list {
		all.Disks = append(all.Disks, other.Disks...)
	}
	w, err := openWriter(b.node, s, &all)
	if err != nil {
		return cannotAdvise + err.Error()
	}
	defer w.Store.Close()
	w.Stalled = true
	switch keep, err := keepToFree(ctx, w, s, list); {
	case err != nil:
		return cannotAdvise + err.Error()
	case keep == 0:
		return fmt.Sprintf("; policy %s may delete none of its backups, but a shorter retention for other plans can make room", x.Policy)
	case keep >= x.KeepFor:
		return fmt.Sprintf("; other disks of policy %s have expired backups, which their next backup deletes", x.Policy)
	default:
		return fmt.Sprintf(howToDelete, "policy set "+x.Policy, keepOptions("--backup-", keep, x.Every), "the policy's "+phrase.Count(len(all.Disks), "disk"))
	}
}

// keepToFree returns the longest round retention time with which one of some plans would delete a chain, or 0 if none would.
func keepToFree(ctx context.Context, w *backup.Writer, s *meta.State, list []*plans.BackupPlan) (time.Duration, error) {
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(8)
	keep := make([]time.Duration, len(list))
	for i, x := range list {
		if x.Sent == (meta.ID{}) { // a plan deletes nothing before its first backup
			continue
		}
		group.Go(func() error {
			cuts, err := sparedCuts(inner, w, s, x)
			if err != nil {
				return err
			}
			for _, id := range x.Disks {
				if longest, ok, err := w.KeepToFree(inner, meta.UUID(id), cuts...); err != nil {
					return err
				} else if ok {
					keep[i] = max(keep[i], roundKeep(longest))
				}
			}
			return nil
		})
	}
	err := group.Wait()
	return slices.Max(keep), err
}

// keepOptions returns the options that set a retention time. It may not be shorter than the interval, so they may shorten that too.
func keepOptions(prefix string, keep, every time.Duration) string {
	options := prefix + "keep " + phrase.Duration(keep)
	if keep < every {
		options += " " + prefix + "every " + phrase.Duration(keep)
	}
	return options
}

// roundKeep rounds a retention time down to days, hours or minutes, but not below the shortest that a plan allows.
func roundKeep(keep time.Duration) time.Duration {
	for _, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute} {
		if keep >= unit {
			return keep.Truncate(unit)
		}
	}
	return plans.MinEvery
}
