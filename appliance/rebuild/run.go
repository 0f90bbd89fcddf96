package rebuild

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
)

const (
	restorers = 4 // groups that are restored at the same time
	attempts  = 6 // at a step, while the cluster is unavailable; the pauses add up to a minute
)

// run is the state of Plan.Run.
type run struct {
	*Plan
	node      *api.Client
	badGroups map[string]error // the groups of initiators that do not have their saved members

	mu         sync.Mutex // guards protection and Report.Failures
	protection protection
}

func (p *Plan) newRun() *run {
	return &run{Plan: p, node: p.config.Node, badGroups: map[string]error{}, protection: protection{whole: names{}, ids: map[string]string{}}}
}

// Run carries out a plan that Check has accepted, once, and records the results in its Report. It continues after the failure of
// a disk or a setting. It returns an error, and stops, if ctx ends, the new cluster stays unreachable, or the old one returns.
func (p *Plan) Run(ctx context.Context) error {
	r := p.newRun()
	if p.Drill {
		return r.restoreAll(ctx, p.groups)
	}
	if err := p.markSuccession(ctx); err != nil {
		r.failed("the mark that alarms the old cluster if it returns", err)
	}
	if err := r.restoreAccess(ctx); err != nil {
		return err
	}
	if err := r.prepareProtection(ctx); err != nil {
		return err
	}
	// Policies are set as early as possible, so that they cover the disks that are in use while others still arrive. A disk that
	// has a plan of its own must get that first.
	planned := func(g *group) bool { return slices.ContainsFunc(g.members, r.hasOwnPlan) }
	first := slices.DeleteFunc(slices.Clone(p.groups), func(g *group) bool { return !planned(g) })
	if err := r.restoreAll(ctx, first); err != nil {
		return err
	}
	r.protect(ctx, nil)
	r.setPolicies(ctx)
	if err := r.restoreAll(ctx, slices.DeleteFunc(slices.Clone(p.groups), planned)); err != nil {
		return err
	}
	r.setPolicies(ctx)
	return ctx.Err()
}

// failed records that a setting could not be restored.
func (r *run) failed(what string, err error) {
	if text := line("%s: %s", what, withHint(err)); !slices.Contains(r.Failures, text) {
		r.Failures = append(r.Failures, text)
	}
}

// retry repeats a step while the cluster is unavailable, as during the restart of a node.
func retry(ctx context.Context, step func() error) error {
	for n := 1; ; n++ {
		err := step()
		if n == attempts || !api.IsKind(err, api.Unavailable) && !api.IsKind(err, api.Unreachable) {
			return err
		}
		select {
		case <-time.After(time.Second << n):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// isFatal reports whether further steps are pointless or dangerous after an error.
func isFatal(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || errors.Is(err, errAlive) || api.IsKind(err, api.Unreachable))
}

func (r *run) send(ctx context.Context, a api.SavedAccess) error {
	return retry(ctx, func() error { return r.node.RestoreAccess(ctx, a) })
}

// restoreAccess recreates what does not depend on a disk. A target that has LUNs is created with the first of them.
func (r *run) restoreAccess(ctx context.Context) error {
	if account := r.settings.Discovery; account != nil {
		if err := r.send(ctx, api.SavedAccess{Discovery: account}); err != nil {
			return err // strangers could list the targets
		}
	}
	for _, g := range r.settings.Groups {
		if err := r.send(ctx, api.SavedAccess{Group: &g}); isFatal(ctx, err) {
			return err
		} else if err != nil {
			r.badGroups[g.Name] = err
			r.failed("group "+g.Name, err)
		}
	}
	for _, t := range r.settings.Targets {
		if len(t.LUNs) > 0 {
			continue
		}
		if err := r.restoreTarget(ctx, t); isFatal(ctx, err) {
			return err
		} else if err != nil {
			r.failed("target "+t.Name, err)
		}
	}
	return nil
}

func (r *run) restoreTarget(ctx context.Context, t api.SavedTarget) error {
	if err := r.checkGroups(t.SavedRules, t.LUNs); err != nil {
		return err
	}
	return r.send(ctx, api.SavedAccess{Target: &t})
}

// checkGroups returns the error of a group that some rules name, if there is one. Such a group may admit further hosts.
func (r *run) checkGroups(rules api.SavedRules, luns []api.LUN) error {
	named := slices.Clone(rules.Initiators)
	for _, u := range rules.Accounts {
		named = append(named, u.For)
	}
	for _, l := range luns {
		named = append(named, l.Initiators...)
	}
	for _, name := range named {
		if err := r.badGroups[name]; err != nil {
			return err
		}
	}
	return nil
}

func (r *run) restoreAll(ctx context.Context, groups []*group) error {
	tasks, running := errgroup.WithContext(ctx)
	tasks.SetLimit(restorers)
	for _, g := range groups {
		tasks.Go(func() error { return r.restoreGroup(running, g) })
	}
	return tasks.Wait()
}

// restoreGroup restores all disks of a group, and then exports them. It returns only fatal errors.
func (r *run) restoreGroup(ctx context.Context, g *group) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	refusedBefore := r.checkWhole(g)
	err := r.advance(ctx, g, Planned, Held, Failed, func(m *member) error {
		if m.bytes == 0 {
			return nil
		}
		return retry(ctx, func() error {
			loss, err := r.config.Restore(ctx, m.backup, m.as)
			if m.noteLoss(loss); err == nil {
				r.config.Arrived(m.Name)
			}
			return err
		})
	})
	if err == nil && r.checkWhole(g) == nil {
		err = r.giveNames(ctx, g)
	}
	if err != nil {
		return err
	}
	if err := r.checkWhole(g); err != nil {
		if refusedBefore != nil { // the plan has said so
			return nil
		}
		return r.advance(ctx, g, Held, Held, Held, func(*member) error { return err })
	}
	if err := r.advance(ctx, g, Held, Restored, Held, func(m *member) error { return r.finish(ctx, g, m) }); err != nil || r.Drill {
		return err
	}
	r.protect(ctx, g)
	return nil
}

// giveNames renames the disks of a whole group. A policy may take a disk over at that moment, and would then refuse the disk's own
// plan for good. If there are policies, those plans are therefore set first.
func (r *run) giveNames(ctx context.Context, g *group) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := &r.protection
	for _, m := range g.members {
		if m.State == Held {
			x.whole[m.Name], x.ids[m.as.Name] = m.as.Name, m.as.ID
		}
	}
	if len(r.here.policies) > 0 && !r.Drill {
		r.setPlans(ctx, g)
	}
	return r.advance(ctx, g, Held, Held, Failed, func(m *member) error {
		err := retry(ctx, func() error {
			if d, err := r.node.Disk(ctx, m.Name); err == nil && d.ID == m.as.ID { // an earlier attempt has renamed it
				return nil
			}
			ctx := api.IfVersion(api.BindDisk(ctx, m.as.Name, m.as.ID), m.backup.Contents)
			return only(r.node.ChangeDisk(ctx, m.as.Name, api.DiskChange{Name: &m.Name}))
		})
		if err == nil {
			x.rename(m.Name)
		}
		return err
	})
}

// advance performs a step for each disk of a group that is in the state "from". It returns only fatal errors.
func (r *run) advance(ctx context.Context, g *group, from, to, failed State, step func(*member) error) error {
	for _, m := range g.members {
		if m.State != from {
			continue
		}
		switch err := step(m); {
		case isFatal(ctx, err):
			return err
		case err != nil:
			m.fail(failed, err)
		default:
			m.State = to
		}
	}
	return nil
}

// finish exports a disk whose group is whole, and then deletes its marker.
func (r *run) finish(ctx context.Context, g *group, m *member) error {
	ctx = api.BindDisk(ctx, m.Name, m.as.ID)
	if m.saved.Size > m.backup.Size { // it was enlarged after the backup
		if err := retry(ctx, func() error { return r.grow(ctx, m) }); err != nil {
			return err
		}
	}
	if !r.Drill {
		if err := r.export(ctx, g, m); err != nil {
			return err
		}
	}
	return retry(ctx, func() error {
		if err := r.node.DeleteSnapshot(ctx, m.Name, Marker); !api.IsKind(err, api.NotFound) {
			return err
		}
		return nil
	})
}

func (r *run) grow(ctx context.Context, m *member) error {
	d, err := r.node.Disk(ctx, m.Name)
	if err == nil && d.Size < m.saved.Size {
		_, err = r.node.ChangeDisk(ctx, m.Name, api.DiskChange{Size: &m.saved.Size})
	}
	return err
}

func (r *run) export(ctx context.Context, g *group, m *member) error {
	if rules := m.saved.Rules; rules != nil {
		if err := r.checkGroups(rules.SavedRules, nil); err != nil {
			return err
		}
		return r.send(ctx, api.SavedAccess{Disk: rules})
	}
	for _, t := range r.exports[m.Name] {
		if err := r.old.recheck(ctx, r.targetsOf(g)); err != nil {
			return err
		}
		if err := r.restoreTarget(ctx, t); err != nil {
			return err
		}
	}
	return nil
}
