package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/appliance/internal/lists"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/snapshot"
)

// schedules manages the schedules of snapshots.
type schedules struct{ *core }

func (a schedules) Schedules(context.Context) ([]api.Schedule, error) {
	state, out := a.node.State(), []api.Schedule{}
	for _, x := range state.Schedules() {
		out = append(out, describeSchedule(state, x, a.process.Started))
	}
	return out, nil
}

func describeSchedule(s *meta.State, x *plans.Schedule, started time.Time) api.Schedule {
	out := api.Schedule{Name: x.Name, Disks: health.DiskNames(s, x.Disks), Every: uint64(x.Every / time.Second), Zone: x.Zone, Keep: api.Keep(x.Keep)}
	out.At = health.TimeOfDay(x)
	out.Lock, out.Pending = uint64(x.Lock/time.Second), health.Pending(s, s.ScheduleChange(x.Name), time.Now())
	if last := s.LastScheduled(x); !last.IsZero() {
		out.Last = &last
	}
	out.Error = health.ScheduleProblem(s, x, started, time.Now())
	return out
}

// setTimeOfDay checks the time of day and the zone that a request gives for a schedule, and stores them in x.
func setTimeOfDay(x *plans.Schedule, at, zone string) error {
	if _, err := snapshot.LoadZone(zone); err != nil {
		return &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: phrase.HintOf(err)}
	}
	if x.Zone = zone; at == "" {
		return nil
	}
	t, err := time.Parse(timeOfDay, strings.Replace(at, "24:00", "00:00", 1))
	if err != nil {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%q is not a time of day", at), Advice: "write it like 02:00 or 23:30"}
	}
	if day := 24 * time.Hour; x.Every > 0 && x.Every%day != 0 && day%x.Every != 0 {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("with this interval, the snapshots would not be created at %s every day", at),
			Advice: "use whole days, or an interval that divides a day evenly, such as 6h"}
	}
	x.At = time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	return nil
}

// SetSchedule creates or replaces a schedule. It reports what a replacement drops, and delays a shorter retention.
func (a schedules) SetSchedule(ctx context.Context, in api.Schedule) (api.Schedule, error) {
	if err := a.node.Sync(ctx); err != nil { // the schedule may have just been changed through another node
		return api.Schedule{}, apierr.From(err)
	}
	before := a.node.State()
	x := &plans.Schedule{Name: in.Name, Every: time.Duration(in.Every) * time.Second, Keep: plans.Keep(in.Keep)}
	x.Lock = time.Duration(min(in.Lock, math.MaxUint32)) * time.Second
	x.Charged = x.Lock > 0 && isCharged(ctx, before)
	if err := setTimeOfDay(x, in.At, in.Zone); err != nil {
		return api.Schedule{}, err
	}
	disks, err := a.disksNamed(in.Disks)
	if err != nil {
		return api.Schedule{}, err
	}
	for _, d := range disks {
		x.Disks = append(x.Disks, d.ID)
	}
	old := before.NamedSchedule(x.Name)
	if err := checkSnapshotLock(x, old); err != nil {
		return api.Schedule{}, err
	}
	doomed := doomedBy(before, old, x)
	wait, err := mustWait(ctx, before, in.DeleteNow, len(doomed) > 0)
	if err != nil {
		return api.Schedule{}, err
	}
	cmd := x.Command()
	cmd.Shortens = wait && (len(doomed) > 0 || old != nil && old.Keep.Longer(x.Keep) != x.Keep)
	if cmd.Shortens && !before.WeakensLocks(old, x) { // only the retention waits
		err = a.setMeanwhile(ctx, before, old, *x)
	}
	if err == nil {
		err = a.node.Submit(ctx, cmd)
	}
	if err := a.commit(ctx, err, "schedule set", "name", in.Name, "disks", in.Disks, "every", x.Every); err != nil {
		return api.Schedule{}, err
	}
	state := a.node.State()
	a.reportChange(ctx, before, state, x.Name, doomed)
	return describeSchedule(state, cmp.Or(state.NamedSchedule(x.Name), x), a.process.Started), nil
}

// doomedBy returns the snapshots that the settings x would delete now, and the settings old would not. old may be nil.
func doomedBy(s *meta.State, old, x *plans.Schedule) []*disks.Snapshot {
	expired := map[*disks.Snapshot]bool{}
	if old != nil {
		for _, snap := range snapshot.Prunable(s, old) {
			expired[snap] = true
		}
	}
	return slices.DeleteFunc(snapshot.Prunable(s, x), func(snap *disks.Snapshot) bool { return expired[snap] })
}

// setMeanwhile sets the schedule x with a retention that keeps the existing snapshots during the delay. old may be nil.
func (a schedules) setMeanwhile(ctx context.Context, s *meta.State, old *plans.Schedule, x plans.Schedule) error {
	if total := x.Keep.Total(); total == 0 || total > disks.MaxKeep || x.Every < plans.MinEvery {
		return nil // the cluster refuses the request
	}
	if old != nil {
		if x.Keep = old.Keep.Longer(x.Keep); x.Keep.Total() > disks.MaxKeep {
			x.Keep = old.Keep
		}
	}
	if len(doomedBy(s, old, &x)) > 0 { // another zone, or snapshots from an earlier schedule of this name
		most := 0
		for _, id := range x.Disks {
			most = max(most, len(s.Scheduled(id, x.Name)))
		}
		x.Keep.Last = min(most+int(disks.WeakeningDelay/x.Every)+2, disks.MaxKeep)
		if x.Keep.Total() > disks.MaxKeep {
			x.Keep = plans.Keep{Last: x.Keep.Last}
		}
	}
	if old != nil && proto.Equal(old.Command(), x.Command()) { // repeating a request does not restart its delay
		return nil
	}
	return a.node.Submit(ctx, x.Command())
}

// reportChange reports what a change of the named schedule has dropped, what is pending, and which snapshots it deletes.
func (a schedules) reportChange(ctx context.Context, before, after *meta.State, name string, doomed []*disks.Snapshot) {
	old, x, pending := before.NamedSchedule(name), after.NamedSchedule(name), after.PendingScheduleOf(name)
	var losses []string
	if old != nil && x != nil {
		if gone := lists.Without(old.Disks, x.Disks); len(gone) > 0 {
			losses = append(losses, "no longer includes "+phrase.Named("disk", health.DiskNames(before, gone)))
		}
		if x.Every > old.Every {
			losses = append(losses, fmt.Sprintf("runs every %s instead of every %s", phrase.Duration(x.Every), phrase.Duration(old.Every)))
		}
		if x.At == 0 && old.At != 0 || x.Zone == "" && old.Zone != "" {
			losses = append(losses, fmt.Sprintf("no longer runs at %s %s", health.TimeOfDay(old), cmp.Or(old.Zone, "UTC")))
		}
		if old.Keep.Longer(x.Keep) != x.Keep {
			losses = append(losses, fmt.Sprintf("keeps %v instead of %v", x.Keep, old.Keep))
		}
	}
	if len(doomed) > 0 && pending == nil {
		losses = append(losses, "deletes "+snapshotNames(before, doomed)+" now")
	}
	a.reportDropped(ctx, "snapshot.schedule-reduced", change.AboutName("schedule", name), "schedule "+name, losses...)
	warnPending(ctx, after, name, a.node.Now())
	if len(doomed) > 0 && pending != nil {
		api.Warn(ctx, fmt.Sprintf("of its present snapshots, schedule %s will then delete %s", name, snapshotNames(before, doomed)))
	}
	if was := before.PendingScheduleOf(name); was != nil && pending == nil {
		api.Warn(ctx, fmt.Sprintf("schedule %s no longer has a pending change; it was going to %s", name, before.PendingWeakening(was)))
	}
}

// snapshotNames counts snapshots, and names some of them.
func snapshotNames(s *meta.State, list []*disks.Snapshot) string {
	names := make([]string, len(list))
	for i, x := range list {
		names[i] = s.DiskByID(x.Disk).Name + "@" + x.Name
	}
	return fmt.Sprintf("%s (%s)", phrase.Count(len(list), "snapshot"), phrase.Some(names))
}

func (a schedules) DeleteSchedule(ctx context.Context, name string) error {
	_, err := a.node.Propose(ctx, meta.Command(&metapb.RemoveSchedule{Name: name}))
	if err == nil {
		warnPending(ctx, a.node.State(), name, a.node.Now())
	}
	return a.commit(ctx, err, "schedule deleted", "name", name)
}
