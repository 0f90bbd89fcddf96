package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/snapshot"
)

// policies manages policies. The cluster state keeps their members, schedules and plans up to date.
type policies struct{ *core }

func (a policies) Policies(context.Context) ([]api.Policy, error) {
	return health.Policies(a.node.State(), a.node.Now()), nil
}

// SetPolicy creates or replaces a policy, and reports what that takes away.
func (a policies) SetPolicy(ctx context.Context, n api.NewPolicy) (api.Policy, error) {
	if err := checkDeleteNow(ctx, n.DeleteNow); err != nil {
		return api.Policy{}, err
	}
	if err := a.node.Sync(ctx); err != nil { // the policy may have just been changed through another node
		return api.Policy{}, apierr.From(err)
	}
	before := a.node.State()
	old := cmp.Or(before.Policy(n.Name), &plans.Policy{})
	p, err := policyFrom(n, old)
	if err != nil {
		return api.Policy{}, err
	}
	if err := cmp.Or(checkSnapshotLock(&p.Snapshots, &old.Snapshots), checkBackupKeep("--backup-", p.Plan(), old.Plan())); err != nil {
		return api.Policy{}, err
	}
	cmd := p.Command()
	cmd.Now = n.DeleteNow
	for _, name := range n.Add {
		d := before.Disk(name)
		if d == nil {
			return api.Policy{}, apierr.NoDisk(name)
		}
		cmd.Add = append(cmd.Add, d.ID[:])
	}
	if err := a.commit(ctx, a.node.Submit(ctx, cmd), "policy set", "name", n.Name); err != nil {
		return api.Policy{}, err
	}
	a.node.Jobs().Wake(snapshot.ScheduleJob)
	out, err := a.describe(ctx, n.Name)
	if err != nil {
		return out, err
	}
	a.reportChange(ctx, before, p, n.DeleteNow)
	if len(out.OtherPlan) > 0 {
		api.Warn(ctx, fmt.Sprintf("a manual plan or another policy backs up %s to store %s instead; `petal backup plan delete DISK` hands a manual plan over",
			phrase.Named("disk", out.OtherPlan), out.Store))
	}
	return out, nil
}

// reportChange tells what the request for the settings p has taken away from the state before, and what it deletes.
func (a policies) reportChange(ctx context.Context, before *meta.State, p *plans.Policy, now bool) {
	s, old := a.node.State(), before.Policy(p.Name)
	was, pending := before.PendingPolicyOf(p.Name), s.PendingPolicyOf(p.Name)
	if old != nil && pending == nil { // the caller must not be able to skip the event
		a.reportDropped(context.WithoutCancel(ctx), "policy.reduced", plans.AboutPolicy(p.Name), "policy "+p.Name+" will now", old.Reductions(p)...)
	}
	if was != nil && pending != was && (pending != nil || !now) {
		api.Warn(ctx, fmt.Sprintf("this command cancels the earlier pending change of policy %s, which was going to %s", p.Name, before.PendingPolicyText(was)))
	}
	var paused []string
	var members []meta.ID
	for _, m := range s.Members() {
		if m.Policy == p.Name && !m.Paused.IsZero() {
			paused = append(paused, s.DiskByID(m.Disk).Name)
		}
		if then := before.Member(m.Disk, p.Name); m.Policy == p.Name && then != nil && s.DiskByID(m.Disk).Trash == nil {
			members = append(members, m.Disk)
		}
	}
	if slices.Sort(paused); len(paused) > 0 {
		api.Warn(ctx, fmt.Sprintf("policy %s has earlier snapshots of %s, and within %s begins to delete those that it does not keep; %s",
			p.Name, phrase.Named("disk", paused), phrase.Duration(disks.WeakeningDelay), adviceNow))
	}
	if old != nil {
		a.warnOfDeletions(ctx, before, old, p, members)
	}
}

// warnOfDeletions tells which snapshots and backups of some members the change from old to p lets expire.
func (a policies) warnOfDeletions(ctx context.Context, s *meta.State, old, p *plans.Policy, members []meta.ID) {
	if old.TakesSnapshots() && p.TakesSnapshots() && (old.Snapshots.Keep != p.Snapshots.Keep || old.Snapshots.Zone != p.Snapshots.Zone) {
		if doomed := doomedBy(s, old.Schedule(members), p.Schedule(members)); len(doomed) > 0 {
			api.Warn(ctx, fmt.Sprintf("of its present snapshots, policy %s will delete %s", p.Name, snapshotNames(s, doomed)))
		}
	}
	if p.Backups.Store != old.Backups.Store || p.Backups.KeepFor >= old.Backups.KeepFor {
		return
	}
	limited, cancel := context.WithTimeout(ctx, forecastTimeout)
	defer cancel()
	var c planChange
	members = slices.DeleteFunc(members, func(id meta.ID) bool { return s.Member(id, p.Name).Backups.Store == "" })
	if c.stored, c.expired, c.unlisted = transfer.Expiring(limited, a.node, s, p.Plan(), members); c.forecast() != "" {
		api.Warn(ctx, fmt.Sprintf("policy %s will keep its backups for %s%s", p.Name, phrase.Duration(p.Backups.KeepFor), c.forecast()))
	}
}

// policyFrom converts a request, and fills in the defaults. If the request ends the snapshots or the backups of the policy old, their
// other settings end too.
func policyFrom(n api.NewPolicy, old *plans.Policy) (*plans.Policy, error) {
	seconds := func(count uint64) time.Duration { return time.Duration(count) * time.Second }
	p := &plans.Policy{Name: n.Name, Selector: plans.Selector{Match: n.Match, Except: n.Except, Labels: n.Labels},
		Snapshots: plans.Schedule{Every: seconds(n.Every), Keep: plans.Keep(n.Keep), Lock: seconds(n.Lock)},
		Backups:   plans.BackupSettings{Store: n.Store, Every: seconds(n.BackupEvery), KeepFor: seconds(n.BackupKeep), Lock: n.BackupLock}}
	if x := &p.Snapshots; p.TakesSnapshots() {
		x.Every = cmp.Or(x.Every, time.Hour)
	} else if old.TakesSnapshots() {
		*x = plans.Schedule{}
	}
	if b := &p.Backups; b.Store != "" {
		b.Every = cmp.Or(b.Every, 24*time.Hour)
		b.KeepFor = cmp.Or(b.KeepFor, max(30*24*time.Hour, b.Every))
	} else if old.Backups.Store != "" {
		*b = plans.BackupSettings{}
	}
	if n.At == "00:00" { // the default, which permits any interval
		n.At = ""
	}
	return p, cmp.Or(setTimeOfDay(&p.Snapshots, n.At, n.Zone), setTimeOfDay(&plans.Schedule{Every: p.Backups.Every}, n.At, n.Zone))
}

// describe returns a policy that the request has changed, and warns if a change is pending.
func (a policies) describe(ctx context.Context, name string) (api.Policy, error) {
	all := health.Policies(a.node.State(), a.node.Now())
	at := slices.IndexFunc(all, func(p api.Policy) bool { return p.Name == name })
	if at < 0 {
		return api.Policy{}, apierr.From(plans.NoPolicy(name))
	}
	if x := all[at].Pending; x != nil {
		api.Warn(ctx, fmt.Sprintf("policy %s stays unchanged until %s; then %s; to cancel that, run `petal policy set %[1]s`",
			name, x.At.Local().Format(time.DateTime), x.Change))
	}
	return all[at], nil
}

func (a policies) DeletePolicy(ctx context.Context, name string) error {
	err := a.commit(ctx, a.node.Submit(ctx, &metapb.RemovePolicy{Name: name}), "policy deleted", "name", name)
	if err == nil {
		_, _ = a.describe(ctx, name) // it warns if the policy still exists
	}
	return err
}

func (a policies) ReleaseDisks(ctx context.Context, policy string, r api.PolicyRelease) (api.Policy, error) {
	s, cmd := a.node.State(), &metapb.ReleaseDisks{Policy: policy}
	if s.Policy(policy) == nil {
		return api.Policy{}, apierr.From(plans.NoPolicy(policy))
	}
	deleted := map[string][][]byte{} // by name and by ID
	for _, x := range s.ExpiringBackups() {
		if x.Policy == policy {
			deleted[x.Name], deleted[meta.UUID(x.Disk)] = append(deleted[x.Name], x.Disk[:]), [][]byte{x.Disk[:]}
		}
	}
	for _, name := range r.Disks {
		switch d := s.DiskOrEntry(name); {
		case d != nil && deleted[name] != nil:
			return api.Policy{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("both a disk and a deleted member have the name %q", name),
				Advice: "name the deleted one by the ID that `petal policy show " + policy + "` prints; to release the other, rename it first"}
		case d != nil:
			cmd.Disks = append(cmd.Disks, d.ID[:])
		case deleted[name] == nil:
			return api.Policy{}, apierr.NoDisk(name)
		default:
			cmd.Disks = append(cmd.Disks, deleted[name]...)
		}
	}
	if err := a.commit(ctx, a.node.Submit(ctx, cmd), "disks released", "policy", policy, "disks", r.Disks); err != nil {
		return api.Policy{}, err
	}
	return a.describe(ctx, policy)
}

// describeProtection fills in the policies and the backups of a disk.
func describeProtection(s *meta.State, id meta.ID, out *api.Disk) {
	for _, m := range s.MembersOf(id) {
		out.Policies = append(out.Policies, m.Policy)
	}
	out.PolicySnapshots = len(s.PolicySnapshots(id))
	for _, x := range s.BackupPlansOf(id) {
		out.BackedUpTo = append(out.BackedUpTo, x.Store)
		if last := s.LastBackup(x, id); last != nil && (out.LastBackup == nil || last.Created.After(*out.LastBackup)) {
			out.LastBackup = &last.Created
		}
	}
	slices.Sort(out.BackedUpTo)
	out.Pending = health.PendingOfDisk(s, id, time.Now())
}

// checkMayDeleteSnapshot refuses to let a narrow token delete a snapshot that a policy keeps.
func checkMayDeleteSnapshot(ctx context.Context, s *meta.State, disk, name string) error {
	d := s.Disk(disk)
	if d == nil || !server.CallerOf(ctx).Narrow() || !s.KeptByPolicy(s.Snapshot(d.ID, name)) {
		return nil
	}
	return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("snapshot %s@%s belongs to a policy, so this token cannot delete it", disk, name),
		Advice: "the policy deletes it when it expires; to delete it earlier, use a token without a prefix"}
}
