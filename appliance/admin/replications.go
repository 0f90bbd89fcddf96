package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/appliance/internal/lists"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/placement"
)

// replications manages replication to other clusters, and fails disks over.
type replications struct{ *core }

func (a replications) Replications(context.Context) ([]api.Replication, error) {
	return health.Replications(a.node.State(), time.Now()), nil
}

// disksNamed looks up disks by name, and removes duplicates.
func (a *core) disksNamed(names []string) (out []*disks.Disk, err error) {
	for _, name := range names {
		d := a.node.State().Disk(name)
		if d == nil {
			return nil, apierr.NoDisk(name)
		}
		if !slices.Contains(out, d) {
			out = append(out, d)
		}
	}
	return out, nil
}

func (a replications) SetReplication(ctx context.Context, n api.NewReplication) (api.Replication, error) {
	if err := a.node.Sync(ctx); err != nil { // the replication may have just been changed through another node
		return api.Replication{}, apierr.From(err)
	}
	all, err := a.disksNamed(n.Disks)
	if err != nil {
		return api.Replication{}, err
	}
	before := a.node.State()
	var replaced []*plans.Replication
	for _, d := range all {
		if old := before.Replication(d.ID); old != nil && !slices.Contains(replaced, old) {
			replaced = append(replaced, old)
		}
	}
	if n.Token == "" && len(replaced) > 0 {
		if n.Token, err = a.node.ReplicationToken(replaced[0]); err != nil {
			return api.Replication{}, apierr.From(err)
		}
	}
	if n.Token == "" {
		return api.Replication{}, &api.Error{Kind: api.Invalid, Message: "an access token of the other cluster is required",
			Advice: "`petal auth token create replication --role replica` creates one there; pass its file with --remote-token-file"}
	}
	if _, err := api.ParseAccessToken(n.Token); err != nil {
		return api.Replication{}, err
	}
	x := plans.Replication{Names: n.Names, Every: time.Duration(n.Every) * time.Second, Keep: n.Keep, Scheme: n.Scheme, Limit: n.Limit}
	if x.Class, x.SealedClass, err = replicaClasses(n); err != nil {
		return api.Replication{}, err
	}
	for _, to := range n.To {
		x.To = append(x.To, api.WithPort(to, api.DefaultPort))
	}
	for _, d := range all {
		x.Disks = append(x.Disks, d.ID)
	}
	if len(x.Names) == 0 {
		x.Names = health.DiskNames(a.node.State(), x.Disks)
	}
	kept, counted := keptSoFar(ctx, before, &x, strings.TrimSpace(n.Token))
	if !counted && !n.DeleteNow {
		x.Uncounted = before.Supports(change.DelayedRetention)
		// Without a snapshot in common, no transfer reaches an existing replica.
		if slices.ContainsFunc(x.Disks, func(id meta.ID) bool { return len(before.Snapshots(id)) > 0 }) {
			api.Warn(ctx, "the other cluster does not answer, so existing replicas may hold more snapshots than the replication would keep")
			if x.Uncounted {
				api.Warn(ctx, "if they do, the shorter retention waits for 24 hours from its first answer")
			} else {
				kept = disks.MaxKeep
			}
		}
	}
	if wait, err := mustWait(ctx, before, n.DeleteNow, kept > x.Keep); err != nil {
		return api.Replication{}, err
	} else if wait && kept > x.Keep && x.Keep > 0 {
		x.Keep, x.NextKeep.To = kept, x.Keep
	}
	if err := a.publish(ctx, a.node.SetReplication(ctx, x, strings.TrimSpace(n.Token))); err != nil {
		return api.Replication{}, err
	}
	a.log.Info("replication set", "disks", n.Disks, "to", x.To)
	state := a.node.State()
	if now := state.Replication(x.Disks[0]); now != nil {
		for _, old := range replaced {
			a.reportChange(ctx, before, old, now)
		}
		if len(replaced) == 0 && kept > now.Keep {
			about := disks.AboutDisk(all[0])
			a.reportDropped(ctx, "snapshot.replication-reduced", about, "the replication of disk "+about.Name,
				"deletes "+surplusText(kept, now.Keep)+" with its next transfer")
		}
		if now.NextKeep.Waits() {
			api.Warn(ctx, fmt.Sprintf("the shorter retention waits until %s; then the other cluster deletes %s; %s",
				state.ExpectedEnd(now.NextKeep.Due, a.node.Now()).Local().Format(time.DateTime), surplusText(now.Keep, now.NextKeep.To), adviceNow))
		}
		if err := transfer.CheckReplication(ctx, a.node, now); err != nil {
			api.Warn(ctx, fmt.Sprintf("the replication is set up, but nothing can be sent yet: %v; %s", err, phrase.HintOf(err)))
		}
		return health.Replication(state, now, time.Now()), nil
	}
	return api.Replication{}, noReplication(n.Disks[0]) // removed concurrently
}

// keptSoFar returns how many snapshots the replicas of x have been keeping. If x begins to send to some of them, they may
// remain from a deleted replication, so keptSoFar asks the other cluster. If that does not answer, counted is false.
func keptSoFar(ctx context.Context, s *meta.State, x *plans.Replication, token string) (kept int, counted bool) {
	var begins bool
	for i, id := range x.Disks {
		old := s.Replication(id)
		if old == nil {
			begins = true
			continue
		}
		kept = max(kept, old.Keep)
		begins = begins || old.Uncounted || !slices.Equal(old.To, x.To) || i >= len(x.Names) || old.Names[slices.Index(old.Disks, id)] != x.Names[i]
	}
	if !begins {
		return kept, true
	}
	ctx, cancel := context.WithTimeout(ctx, forecastTimeout)
	defer cancel()
	held, err := transfer.HeldSnapshots(ctx, x, token)
	return max(kept, min(held, disks.MaxKeep)), err == nil
}

func surplusText(old, keep int) string {
	return fmt.Sprintf("all but the newest %d of up to %d snapshots of each replica", keep, old)
}

// reportChange reports what the replication x lacks of the replication old, which it has replaced.
func (a replications) reportChange(ctx context.Context, before *meta.State, old, x *plans.Replication) {
	var losses []string
	add := func(lost bool, format string, args ...any) {
		if lost {
			losses = append(losses, fmt.Sprintf(format, args...))
		}
	}
	addresses, replicas := lists.Without(old.To, x.To), lists.Without(old.Names, x.Names)
	add(len(addresses) > 0, "no longer sends to %s", phrase.Some(addresses))
	add(len(replicas) > 0, "no longer updates %s", phrase.Named("replica", replicas))
	add(old.Every > 0 && x.Every == 0, "no longer creates a snapshot every %s", phrase.Duration(old.Every))
	add(old.Every > 0 && x.Every > old.Every, "runs every %s instead of every %s", phrase.Duration(x.Every), phrase.Duration(old.Every))
	add(x.Keep < old.Keep, "deletes %s with its next transfer", surplusText(old.Keep, x.Keep))
	add(old.Limit != 0 && x.Limit == 0, "no longer has a bandwidth limit")
	add(old.Scheme != "" && x.Scheme == "", "no longer asks for the scheme %s", old.Scheme)
	add(old.Class != "" && x.Class == "", "no longer asks for the class %s", old.Class)
	add(old.SealedClass != "" && x.SealedClass == "", "no longer asks for the sealed class %s", old.SealedClass)
	add(old.NextKeep.Waits() && !x.NextKeep.Waits() && x.Keep >= old.Keep, "is no longer going to keep only %d snapshots", old.NextKeep.To)
	about := disks.AboutDisk(before.DiskByID(old.Disks[0]))
	a.reportDropped(ctx, "snapshot.replication-reduced", about, "the replication of disk "+about.Name, losses...)
}

// replicaClasses returns the canonical names of the classes in a request. Only the other cluster knows whether they exist.
func replicaClasses(n api.NewReplication) (class, sealed string, _ error) {
	for _, name := range []*string{&n.Class, &n.SealedClass} {
		if *name == "" {
			continue
		}
		c, err := placement.ParseClass(*name)
		if err != nil {
			return "", "", &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: "run `petal drive class list` in the other cluster"}
		}
		*name = c.String()
	}
	if n.SealedClass != "" && n.SealedClass != n.Class && !strings.HasPrefix(n.Scheme, api.AnyParity) {
		return "", "", &api.Error{Kind: api.Invalid, Message: "only a replica with parity can have a sealed class, because other disks are never sealed",
			Advice: "add --scheme parity, or omit --sealed-class"}
	}
	return n.Class, n.SealedClass, nil
}

func noReplication(disk string) error {
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q is not replicated", disk), Advice: "`petal replicate list` lists the replicated disks"}
}

func (a replications) replicationOf(disk string) (*plans.Replication, error) {
	found, err := a.disksNamed([]string{disk})
	if err != nil {
		return nil, err
	}
	if x := a.node.State().Replication(found[0].ID); x != nil {
		return x, nil
	}
	return nil, noReplication(disk)
}

func (a replications) DeleteReplication(ctx context.Context, disk string) error {
	x, err := a.replicationOf(disk)
	if err != nil {
		return err
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.RemoveReplication{Disk: x.Disks[0][:]}), "replication deleted", "disk", disk)
}

// ReplicateNow takes a snapshot as the replication's schedule would. The replicating node then sends it.
func (a replications) ReplicateNow(ctx context.Context, disk string) (api.Snapshot, error) {
	x, err := a.replicationOf(disk)
	if err != nil {
		return api.Snapshot{}, err
	}
	return a.snapshotAsScheduled(ctx, a.node.State(), plans.ReplicationSchedule, x.Disks, disk)
}

// Yield turns disks into replicas atomically.
func (a replications) Yield(ctx context.Context, y api.Yield) (out api.Switched, err error) {
	all, err := a.disksNamed(y.Disks)
	if err != nil {
		return out, err
	}
	ctx = meta.BindNames(ctx, all...)
	name := timestampName(a.node.State(), "yielded-", y.Disks, time.Now())
	var cut []cluster.CutDisk
	for _, d := range all {
		if d.Replica {
			return out, apierr.From(disks.RefuseReplica(d))
		}
		if !y.Force {
			if err := a.admit.CheckDiskUnused(ctx, d, access.HarmOfRemoval); err != nil {
				return out, err
			}
		}
		cut = append(cut, cluster.CutDisk{Disk: d.Name, Snapshot: name, Replica: cluster.Yield})
	}
	if _, err := a.cutDisks(ctx, cut, nil); err != nil {
		return out, err
	}
	a.log.Info("disks have yielded", "disks", y.Disks, "snapshot", name)
	for _, d := range all {
		if err := a.admit.DropDefaultTarget(ctx, d.Name); err != nil {
			return out, err
		}
	}
	return a.describeSwitch(ctx, all, name)
}

func (a replications) describeSwitch(ctx context.Context, disks []*disks.Disk, snapshot string) (api.Switched, error) {
	out := api.Switched{Snapshot: snapshot}
	for _, d := range disks {
		now, err := a.api.diskNow(ctx, d)
		if err != nil {
			return out, err
		}
		out.Disks = append(out.Disks, now)
	}
	return out, nil
}

// TakeOver turns replicas into ordinary disks atomically, and then exports them. If an earlier call has
// already taken the disks over but did not export them, TakeOver only exports them.
func (a replications) TakeOver(ctx context.Context, t api.Takeover) (out api.Switched, err error) {
	request := access.Request{Host: t.Host, Initiators: t.Initiators, Open: t.Open, NoExport: t.NoExport}
	if err := cmp.Or(a.admit.Check(ctx, &request), apierr.From(a.node.Sync(ctx))); err != nil {
		return out, err
	}
	all, err := a.disksNamed(t.Disks)
	if err != nil {
		return out, err
	}
	ctx = meta.BindNames(ctx, all...)
	s := a.node.State()
	again := !t.NoExport && !slices.ContainsFunc(all, func(d *disks.Disk) bool { return !transfer.AwaitsExport(s, d) })
	var ids []meta.ID
	for _, d := range all {
		if !d.Replica && !again {
			return out, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is not a replica: hosts can already use it", d.Name),
				Advice: access.AdviceGive(d.Name)}
		}
		ids = append(ids, d.ID)
	}
	latest := transfer.LatestCut(s, ids)
	if latest == nil {
		return out, &api.Error{Kind: api.Invalid, Message: "these disks have no snapshots from the same moment: " + strings.Join(t.Disks, ", "),
			Advice: "`petal snapshot list` shows their snapshots; if the disks are unrelated, take them over one at a time"}
	}
	if !again {
		var cut []cluster.CutDisk
		for i, d := range all {
			ctx = meta.BindSnapshot(ctx, d, latest[i]) // a stream that is arriving may take its name
			cut = append(cut, cluster.CutDisk{Disk: d.Name, BackTo: latest[i].Name, Replica: cluster.TakeOver})
		}
		if _, err := a.cutDisks(ctx, cut, nil); err != nil {
			return out, err
		}
		a.log.Info("disks taken over", "disks", t.Disks, "snapshot", latest[0].Name)
	}
	for _, d := range all { // the takeover has happened, so continue after an error
		a.warnOneCopy(ctx, d.Name)
		err = cmp.Or(err, a.receiver.DropParts(ctx, d.Name, ""), a.admit.GiveTakenOver(ctx, d, request))
	}
	if err != nil {
		return out, err
	}
	return a.describeSwitch(ctx, all, latest[0].Name)
}
