package rebuild

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/phrase"
	"petal/target/initiator"
	"petal/target/iscsi"
)

// Two disks with one WWID corrupt data, because a host's multipath driver takes them for two paths to one disk. The guards
// in this file find an old cluster that still runs. They cannot prove that it is gone, so the administrator must confirm that.

const (
	probeName    = "iqn.2026-11.petal:cluster-restore." // begins the name of the initiator
	probeTimeout = 5 * time.Second                      // for all logins at one portal
	maxProbes    = 16                                   // targets that are tried at one portal
	probers      = 64                                   // portals that are tried at the same time
	recheckAfter = time.Minute

	silence = 2 * backup.SettingsEvery // a cluster that runs, and reaches its store, saves its settings within this time
)

// errAlive is wrapped by the errors that say that the old cluster still runs.
var errAlive = errors.New("the old cluster is still running")

type aliveError struct{ sign string }

func (e aliveError) Error() string { return errAlive.Error() + ": " + line("%s", e.sign) }
func (e aliveError) Unwrap() error { return errAlive }
func (e aliveError) Hint() string {
	return "two disks with the same WWID would corrupt each other's data; switch all its nodes off, or rehearse with --drill"
}

// oldCluster looks for signs of life of the cluster that is being restored. It is safe for concurrent use.
type oldCluster struct {
	store     *backup.Store
	node      *api.Client // of the new cluster
	origin    string
	lastSaved time.Time // when the store had last received settings, as the plan was made
	portals   []string  // those that the new cluster does not have

	mu      sync.Mutex
	checked time.Time
}

// targetsOf returns the targets through which the disks of some groups are to be exported.
func (p *Plan) targetsOf(groups ...*group) (names []string) {
	for _, g := range groups {
		for _, m := range g.members {
			for _, t := range p.exports[m.Name] {
				names = append(names, t.Name)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// checkDestination returns an error if the new cluster is not new. It leaves no plan, whose notes would be about disks in use.
func (p *Plan) checkDestination(origins map[string]time.Time) error {
	const hint = "run the command against a new cluster, also for a drill; `petal backup restore` restores single disks"
	hasDisk := func(d Disk) bool { _, ok := p.here.byID[d.ID]; return ok }
	switch {
	case p.settings.ClusterID == p.here.status.ClusterID:
		return refuse(api.Invalid, hint, "this is the cluster that has saved the settings")
	case p.Drill && (slices.ContainsFunc(p.settings.Disks, hasDisk) || slices.ContainsFunc(slices.Collect(maps.Keys(origins)), p.here.hasOrigin)):
		return refuse(api.Invalid, hint, "this is not a spare cluster: it has some of the saved disks, or saves its own settings in this store")
	}
	return nil
}

// Check returns an error if the plan must not run, because the old cluster shows a sign of life.
func (p *Plan) Check(ctx context.Context) error {
	if p.Drill {
		return nil
	}
	if err := p.old.check(ctx, p.targetsOf(p.groups...)); err != nil {
		return err
	}
	lead, err := p.config.Store.Lead(ctx)
	if err != nil && p.config.OffSince.IsZero() {
		return refuse(api.Invalid, confirmOff, "the old cluster may still be running: the store's clock cannot confirm the age of its last upload: %v", err)
	}
	return p.checkLastUpload(time.Now(), lead)
}

const confirmOff = "two disks with the same WWID would corrupt each other's data; " +
	"check that all its nodes are off, and give --off-since with the time since which they are"

// checkLastUpload returns an error if the last upload suggests that the old cluster runs, unless Config.OffSince accounts for it.
// This is the only sign of a node whose address the new cluster has taken over. The confirmation is a time, so that a command
// that is repeated unchanged does not confirm a later upload.
//
// The store's clock is ahead of now by lead. The upload counts as recent if the store, this machine or the old cluster dates it so.
func (p *Plan) checkLastUpload(now time.Time, lead time.Duration) error {
	const slack = time.Minute // a smaller difference is an error of the measurement
	if lead.Abs() < slack {
		lead = 0
	}
	last, off := p.LastUpload.Add(-lead).Truncate(time.Second), p.config.OffSince
	recent := func(t time.Time) bool { return now.Sub(t) < silence }
	var when string
	switch {
	case !off.IsZero() && !last.After(off):
		return nil
	case !off.IsZero() && last.Sub(now) > silence: // the date is wrong, and no confirmation could cover it
		return nil
	case !off.IsZero():
		when = "after the time of --off-since"
	case slices.ContainsFunc(p.marks, func(x backup.Succession) bool { return p.LastUpload.After(x.Stored) }):
		when = "after this restore began"
	case recent(last):
		when = "less than " + phrase.Duration(silence) + " ago"
	case recent(p.LastUpload) || recent(p.Saved):
		when = "but another clock shows less than " + phrase.Duration(silence) + " since then"
	default:
		return nil
	}
	return refuse(api.Invalid, confirmOff, "the old cluster may still be running: its last upload was at %s, %s", last.Local().Format(time.RFC3339), when)
}

// recheck is like check, but trusts a recent result of its own. A restore can take days, in which the old nodes may return.
func (o *oldCluster) recheck(ctx context.Context, targets []string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.checked) < recheckAfter {
		return nil
	}
	err := o.check(ctx, targets)
	if err == nil {
		o.checked = time.Now()
	}
	return err
}

// check returns an error that wraps errAlive if an old portal knows one of the targets, or the origin has saved settings again.
func (o *oldCluster) check(ctx context.Context, targets []string) error {
	var probes errgroup.Group
	probes.SetLimit(probers)
	for _, portal := range o.portals {
		probes.Go(func() error { return o.probe(ctx, portal, targets[:min(len(targets), maxProbes)]) })
	}
	if err := cmp.Or(probes.Wait(), ctx.Err()); err != nil {
		return err
	}
	last, err := o.store.SettingsOrigins(ctx, o.origin)
	if last[o.origin].After(o.lastSaved) {
		return aliveError{"it has saved its settings again at " + localTime(last[o.origin])}
	}
	return err
}

// probe tries to log in to the targets at a portal, without credentials. Petal tells even a stranger whether a target exists.
func (o *oldCluster) probe(ctx context.Context, portal string, targets []string) error {
	name := probeName + strings.ToLower(rand.Text())
	logins, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, target := range targets {
		conn, err := initiator.Connect(logins, portal)
		if err != nil {
			return nil
		}
		_, err = conn.Login(logins, target, initiator.Options{Name: name})
		conn.Close()
		if refusal, answered := errors.AsType[*initiator.LoginError](err); err != nil && (!answered || refusal.Status == iscsi.LoginNotFound) {
			continue
		}
		// The address may lead to the new cluster, although that announces another one.
		seen, err := o.node.Hosts().Attempts(ctx)
		if err != nil || slices.ContainsFunc(seen, func(x api.LoginAttempt) bool { return x.Initiator == name }) {
			return err
		}
		return aliveError{"portal " + portal + " answers for target " + target}
	}
	return nil
}

// checkSuccessors warns if the origin has already been restored in another cluster. It refuses to continue a restore without the
// limit Config.Before that an earlier run had, because the later settings and backups may be those of an intruder.
func (p *Plan) checkSuccessors(all []backup.Succession) error {
	var limit time.Time
	for _, x := range all {
		switch {
		case x.Origin != p.Origin:
		case x.Cluster == p.here.status.ClusterID:
			if p.marks = append(p.marks, x); !x.Before.IsZero() && (limit.IsZero() || x.Before.Before(limit)) {
				limit = x.Before
			}
		default:
			p.warn("cluster %s has restored this origin at %s, so it has the same WWIDs and must be off too; "+
				"if hosts have used it, restore its origin instead", x.Cluster, localTime(x.Stored))
		}
	}
	switch earlier := "an earlier run had --before " + limit.Local().Format(time.RFC3339); {
	case limit.IsZero():
	case p.config.Before.IsZero():
		return refuse(api.Invalid, "give that again; if you trust what the store has received since, give --before with the present time", "%s", earlier)
	case p.config.Before.Unix() > limit.Unix():
		p.warn("%s; this one also uses the settings and the backups that the store has received since", earlier)
	}
	return nil
}

// markSuccession tells an old cluster that returns, and any later restore, that this cluster has its disks.
func (p *Plan) markSuccession(ctx context.Context) error {
	before := p.config.Before
	if slices.ContainsFunc(p.marks, func(x backup.Succession) bool {
		return before.IsZero() || !x.Before.IsZero() && !x.Before.After(before)
	}) {
		return nil
	}
	var longest backup.Policy
	for _, x := range p.settings.Plans {
		if x.Store == p.store.Name {
			longest.Keep = max(longest.Keep, time.Duration(min(x.Keep, maxKeepSeconds))*time.Second)
		}
	}
	return p.config.Store.AddSuccession(ctx, backup.Succession{Origin: p.Origin, Cluster: p.here.status.ClusterID, Before: before,
		Expires: time.Now().Add(cmp.Or(longest, DefaultPolicy).Reach())})
}

const maxKeepSeconds = 1 << 30

// DefaultPolicy stands in for the plans of a store that has none.
var DefaultPolicy = backup.Policy{Keep: 30 * 24 * time.Hour}
