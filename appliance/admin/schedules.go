package admin

import (
	"context"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// schedules manages snapshot schedules.
type schedules struct{ *core }

func (a schedules) Schedules(context.Context) ([]api.Schedule, error) {
	state, out := a.node.State(), []api.Schedule{}
	for _, x := range state.Schedules() {
		out = append(out, describeSchedule(state, x, a.process.Started))
	}
	return out, nil
}

func describeSchedule(s *meta.State, x *meta.Schedule, started time.Time) api.Schedule {
	out := api.Schedule{Name: x.Name, Disks: health.DiskNames(s, x.Disks), Every: uint64(x.Every / time.Second), Keep: api.Keep(x.Keep)}
	if last := s.LastScheduled(x); !last.IsZero() {
		out.Last = &last
	}
	out.Error = health.ScheduleProblem(s, x, started, time.Now())
	return out
}

func (a schedules) SetSchedule(ctx context.Context, in api.Schedule) (api.Schedule, error) {
	state := a.node.State()
	x := &meta.Schedule{Name: in.Name, Every: time.Duration(in.Every) * time.Second, Keep: meta.Keep(in.Keep)}
	for _, name := range in.Disks {
		d := state.Disk(name)
		if d == nil {
			return api.Schedule{}, apierr.NoDisk(name)
		}
		x.Disks = append(x.Disks, d.ID)
	}
	_, err := a.node.Propose(ctx, meta.Command(x.Command()))
	if err := a.publish(ctx, err); err != nil {
		return api.Schedule{}, err
	}
	a.log.Info("schedule set", "name", in.Name, "disks", in.Disks, "every", x.Every)
	return describeSchedule(a.node.State(), x, a.process.Started), nil
}

func (a schedules) DeleteSchedule(ctx context.Context, name string) error {
	_, err := a.node.Propose(ctx, meta.Command(&metapb.RemoveSchedule{Name: name}))
	return a.commit(ctx, err, "schedule deleted", "name", name)
}
