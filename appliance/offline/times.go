package offline

import (
	"fmt"
	"time"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster/times"
)

// Times returns the intervals that a configuration specifies. Those that it leaves out have their
// defaults. All are multiplied by the configuration's scale.
func Times(c config.Time) times.Times {
	t := times.Default()
	for i, field := range fields(&t) {
		if d := c.Intervals[i]; d != 0 {
			*field = d
		}
	}
	if c.Scale != 0 {
		t = t.Scale(c.Scale)
	}
	return t
}

// usualPatience is HostPatience for the default times.
const usualPatience = 5 * time.Second

// TimeoutNote says which setting initiators need because of a configuration's times. It is empty
// if they need none.
func TimeoutNote(c config.Time) string {
	d := export.HostTimeout(Times(c))
	if d <= usualPatience {
		return ""
	}
	return fmt.Sprintf("with these times initiators must keep commands for %v after a path is lost: open-iscsi's replacement_timeout and multipathd's fast_io_fail_tmo (5 s unless set) must be no less", d)
}

// fields returns the intervals in the order of config.TimeNames.
func fields(t *times.Times) [len(config.TimeNames)]*time.Duration {
	return [...]*time.Duration{&t.Lease, &t.Renewal, &t.Guard, &t.Collect, &t.Tick, &t.Heartbeat, &t.Election, &t.Admission, &t.Command, &t.Complain, &t.Barrier, &t.Replace}
}

// CheckConfig makes the checks that package config can't make because it does not know the
// cluster: that the times have the relations that the protocol needs. It also sets conf.Time to
// the times that apply. file is the name for errors.
func CheckConfig(conf *config.Config, file string) error {
	said := config.Source{File: file, Lines: conf.Source.Lines}
	t := Times(conf.Time)
	if err := t.Check(); err != nil {
		return config.Errors{said.Blame("time", "", err.Error(), "leave out the keys of [time] but for scale, which multiplies all of them and breaks no relation")}
	}
	whole := Times(config.Time{Intervals: conf.Time.Intervals})
	for i, field := range fields(&whole) {
		conf.Time.Intervals[i] = *field
	}
	return nil
}
