package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/snapshot"
)

// locks sets and describes the locks of snapshots. Package meta enforces them.
type locks struct{ *core }

func (a locks) Locks(ctx context.Context) (api.Locks, error) {
	s, stored, ids := a.node.State(), a.stored(ctx, 0), map[meta.ID]bool{}
	for _, x := range s.AllLockedSnapshots() {
		ids[x.Disk] = true
	}
	for _, x := range s.AutoLocks() {
		ids[x.Disk] = true
	}
	out := api.Locks{Limit: uint64(s.LockLimit() / time.Second), Disks: []api.DiskLocks{}}
	for id := range ids {
		out.Disks = append(out.Disks, describeLocks(s, s.DiskByID(id), stored, a.node.Now()))
	}
	slices.SortFunc(out.Disks, func(a, b api.DiskLocks) int { return strings.Compare(a.Disk, b.Disk) })
	return out, nil
}

func describeLocks(s *meta.State, d *disks.Disk, stored epochSizes, now time.Time) api.DiskLocks {
	locked := s.LockedSnapshots(d.ID)
	out := api.DiskLocks{Disk: d.Name, Snapshots: len(locked), Bytes: health.KeptBytes(s, locked, stored)}
	if len(locked) > 0 {
		out.Until = new(s.LocksEnd(d.ID, now))
	}
	if x := s.AutoLockOf(d.ID); x != nil {
		history := snapshot.DecodeHistory(x.History)
		latest := history.Latest(x.Examined)
		out.Auto = &api.AutoLock{For: uint64(x.For / time.Second), Learning: history.Learning(),
			Rewritten: float64(slices.Max(latest[:])) / 1000, Alarm: x.Alarm}
		out.Auto.Pending = health.Pending(s, s.AutoLockChange(d.ID), now)
	}
	return out
}

func (a locks) locksOf(ctx context.Context, disk string) (api.DiskLocks, error) {
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil {
		return api.DiskLocks{}, apierr.NoDisk(disk)
	}
	return describeLocks(s, d, a.stored(ctx, d.Family), a.node.Now()), nil
}

func (a locks) LockSnapshot(ctx context.Context, disk, name string, l api.Lock) (api.Snapshot, error) {
	err := a.node.Submit(ctx, &metapb.LockSnapshot{Disk: disk, Name: name, ForS: l.For, Charged: isCharged(ctx, a.node.State())})
	if err := a.commit(ctx, err, "snapshot locked", "disk", disk, "name", name, "seconds", l.For); err != nil {
		return api.Snapshot{}, err
	}
	return a.api.Snapshot(ctx, disk, name)
}

func (a locks) SetLockLimit(ctx context.Context, l api.Lock) error {
	return a.commit(ctx, a.node.Submit(ctx, &metapb.SetLockLimit{LimitS: l.For}), "limit of locks set", "seconds", l.For)
}

func (a locks) SetAutoLock(ctx context.Context, disk string, l api.Lock) (api.DiskLocks, error) {
	if err := checkMayAutoLock(ctx, a.node.State(), disk, l); err != nil {
		return api.DiskLocks{}, err
	}
	if s := a.node.State(); s.Disk(disk) != nil {
		if err := checkAutoLock(l.For, s.AutoLockOf(s.Disk(disk).ID)); err != nil {
			return api.DiskLocks{}, err
		}
	}
	err := a.node.Submit(ctx, &metapb.SetAutoLock{Disk: disk, ForS: l.For})
	if err := a.commit(ctx, err, "automatic lock set", "disk", disk, "seconds", l.For); err != nil {
		return api.DiskLocks{}, err
	}
	if s := a.node.State(); l.For > 0 && s.Disk(disk) != nil {
		if c, idle := health.IdleAutoLock(s, s.Disk(disk), a.node.Now()); idle {
			api.Warn(ctx, c.String())
		}
	}
	return a.locksOf(ctx, disk)
}

// isCharged reports whether the locks that the caller requests count against quotas.
func isCharged(ctx context.Context, s *meta.State) bool {
	return server.CallerOf(ctx).Narrow() && s.Supports(change.ChargedLocks)
}

// checkMayAutoLock refuses to turn on or lengthen an automatic lock for a narrow token, if a quota covers the disk. The
// token could raise an alarm by overwriting the disk, which locks all its snapshots regardless of the quota.
func checkMayAutoLock(ctx context.Context, s *meta.State, disk string, l api.Lock) error {
	d := s.Disk(disk)
	limits := func(t logins.Access) bool {
		return t.Quota != 0 && t.Role != logins.ReplicaRole && strings.HasPrefix(disk, t.Prefix) && !t.Expired(time.Now())
	}
	if d == nil || !server.CallerOf(ctx).Narrow() || !slices.ContainsFunc(s.Access(), limits) ||
		l.For <= uint64(cmp.Or(s.AutoLockOf(d.ID), &plans.AutoLock{}).For/time.Second) {
		return nil
	}
	return &api.Error{Kind: api.Forbidden, Advice: "use a token without a prefix, or a schedule with --lock",
		Message: fmt.Sprintf("disk %q has a quota, so this token cannot set an automatic lock, which may lock any amount of space", disk)}
}

func (a locks) DismissAlarm(ctx context.Context, disk string, in api.DismissAlarm) (api.DiskLocks, error) {
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil {
		return api.DiskLocks{}, apierr.NoDisk(disk)
	}
	x := s.AutoLockOf(d.ID)
	if x == nil {
		return api.DiskLocks{}, apierr.NotFound("automatic lock of disk", disk, "petal snapshot lock list")
	}
	cmd := &metapb.RecordRewrites{Disk: d.ID[:], Revision: x.Revision, History: x.History, Dismiss: true}
	if in.Forget {
		cmd.History = snapshot.DecodeHistory(x.History).Forget().Encode()
	}
	if err := a.commit(ctx, a.node.Submit(ctx, cmd), "alarm dismissed", "disk", disk, "forget", in.Forget); err != nil {
		return api.DiskLocks{}, err
	}
	return a.locksOf(ctx, disk)
}

// warnPending warns the caller if a change of the named schedule has not taken effect yet.
func warnPending(ctx context.Context, s *meta.State, name string, now time.Time) {
	x := health.Pending(s, s.ScheduleChange(name), now)
	if x == nil {
		return
	}
	at := x.At.Local().Format(time.DateTime)
	if s.WeakensLocks(s.NamedSchedule(name), s.PendingScheduleOf(name).To) {
		api.Warn(ctx, fmt.Sprintf("schedule %s locks its snapshots, so it stays unchanged until %s; then %s", name, at, x.Change))
	} else {
		api.Warn(ctx, fmt.Sprintf("the shorter retention of schedule %s waits until %s; then %s; %s", name, at, x.Change, adviceNow))
	}
}

const adviceNow = "to apply it immediately, repeat the command with --delete-now as root on a node"

// checkMayLoseData refuses a request to give up data if it comes with a token and the cluster is waiting for data of a
// locked snapshot. A stolen token could otherwise destroy the snapshot while a node restarts. The request is allowed on
// the admin socket, because it is the only way to bring the disks back into service after a real loss.
func checkMayLoseData(ctx context.Context, s *meta.State) error {
	if server.CallerOf(ctx).Role != api.Admin { // the admin socket has a separate role
		return nil
	}
	awaited := map[uint32]bool{}
	for _, id := range s.Links() {
		awaited[id.GMap] = awaited[id.GMap] || len(s.AwaitedBy(id)) > 0
	}
	for _, k := range s.Needed() {
		awaited[k.Link.GMap] = true
	}
	var disks []string
	for _, x := range s.AllLockedSnapshots() {
		if awaited[s.Family(x.Family).GMap] {
			disks = append(disks, s.DiskByID(x.Disk).Name)
		}
	}
	if disks = slices.Compact(disks); len(disks) == 0 {
		return nil
	}
	return &api.Error{Kind: api.Forbidden, Message: "an access token cannot give up data that locked snapshots of " + phrase.Named("disk", disks) + " may need",
		Advice: "bring the missing nodes or drives back; if they are permanently lost, run this command as root on a node"}
}

// checkMayAddNode refuses a request for a join token if it comes with an access token and the cluster uses locks. A node
// that joins is fully trusted, so a stolen token could otherwise move the locked snapshots to the thief's machines.
func checkMayAddNode(ctx context.Context, s *meta.State) error {
	locking := func(x *plans.Schedule) bool { return x.Lock > 0 }
	usesLocks := len(s.AllLockedSnapshots())+len(s.AutoLocks()) > 0 || slices.ContainsFunc(s.Schedules(), locking) ||
		slices.ContainsFunc(s.Policies(), func(p *plans.Policy) bool { return locking(&p.Snapshots) })
	if server.CallerOf(ctx).Role != api.Admin || !usesLocks { // the admin socket has a separate role
		return nil
	}
	return &api.Error{Kind: api.Forbidden, Advice: "run `petal cluster token` as root on a node",
		Message: "an access token cannot create a join token while the cluster uses locks, because a new node could destroy locked snapshots"}
}
