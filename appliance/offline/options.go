package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/mounts"
	"petal/cluster/times"
	"petal/journal/vfs"
)

// NodeOptions converts a configuration for package cluster. ActAsOwner must have succeeded.
func NodeOptions(conf *config.Config, log *slog.Logger) cluster.Options {
	k := conf.Cluster
	opt := cluster.Options{Dir: conf.Node.Dir, Name: conf.Node.Name, CacheBytes: conf.Cache, AcceptLoss: conf.AcceptLoss, Log: log, Times: Times(conf.Time),
		Site: k.Site, Peers: k.Peers, Listen: k.Listen, Advertise: k.Address(), Plain: k.Plain, Witness: k.Witness, Portals: export.Announce(conf.Portals),
		CertificateLife: k.CertificateLife, ResyncRate: k.ResyncRate, ColdAfter: k.ColdAfter, InitialTrash: &k.InitialTrash}
	opt.Credential, _ = nodeCredential() // ActAsOwner has reported any error
	for _, b := range conf.Bricks {
		o := BrickOptions(b)
		o.AcceptLoss = slices.Contains(conf.AcceptLossOf, b.Path)
		opt.Bricks = append(opt.Bricks, o)
	}
	return opt
}

// BrickOptions converts the configuration of a brick.
func BrickOptions(b config.Brick) cluster.BrickOptions {
	if b.JournalPath != "" {
		b.JournalPath = filepath.Clean(b.JournalPath)
	}
	o := cluster.BrickOptions{Path: b.Path, Journal: b.Journal, JournalPath: b.JournalPath, Capacity: b.Capacity, Class: b.Class}
	if b.JournalPath != "" {
		o.CheckJournalPath = func() error { return cmp.Or(mounts.Check(b.JournalPath), mounts.CheckDurable(b.JournalPath)) }
	}
	return o
}

// ExplainOpen adds a hint to the common errors of opening a node's directories.
func ExplainOpen(err error) error {
	var path *fs.PathError
	switch {
	case errors.Is(err, cluster.ErrNoCluster):
		return config.WithHint(err, "run `petal cluster init` to create a cluster, `petal node join --token TOKEN` to join one, "+
			"or `petal node witness --token TOKEN` to join only as a voter; to run alone, remove [cluster] from petal.toml")
	case errors.Is(err, cluster.ErrTwin): // systemd must not retry, because a start would succeed whenever the other machine pauses
		return config.Errors{{File: "configuration", Problem: err.Error(), Advice: "run `systemctl disable petal` on this machine; " +
			"to make it another node, wait until all disks are healthy, empty its petal directory and its own drives, and let it join"}}
	case errors.Is(err, vfs.ErrLocked):
		return config.WithHint(err, "another petal process uses this directory: stop it first (`systemctl stop petal`), or use other directories")
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return config.WithHint(err, "free space on that file system, or give the brick a smaller journal (brick.journal)")
	case errors.Is(err, syscall.EROFS):
		return config.WithHint(err, "run `petal node config check` as root to see whether the service may write there; "+
			"otherwise check `dmesg` for errors of that drive")
	case errors.As(err, &path) && path.Op == "mkdir" && errors.Is(err, fs.ErrPermission):
		return config.WithHint(err,
			fmt.Sprintf("create the directory for the user that runs petal: as root, run `install -d -o petal -g petal -m 700 %s`", path.Path))
	case errors.Is(err, fs.ErrPermission):
		return config.WithHint(err, "the user that runs petal must own the directory and its contents: "+
			"as root, run `chown -R petal: DIR` (under systemd, see `petal node config check`, too)")
	}
	return err
}

// Times returns the intervals of a configuration, with defaults filled in and the scale applied.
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

// defaultHostTimeout is the result of times.Times.HostTimeout for the default times. Many initiators wait
// this long by default.
const defaultHostTimeout = 5 * time.Second

// TimeoutNote describes the initiator settings that a configuration's times require, or returns "".
func TimeoutNote(c config.Time) string {
	d := Times(c).HostTimeout()
	if d <= defaultHostTimeout {
		return ""
	}
	return fmt.Sprintf("with these [time] settings, a host that loses a path must wait %v before it retries on another path: "+
		"set open-iscsi's replacement_timeout and multipathd's fast_io_fail_tmo (5 s by default) to at least that; "+
		"if the cluster has a different time scale, use the time that `petal status --cluster` shows", d)
}

// fields returns the intervals in the order of config.TimeNames.
func fields(t *times.Times) [len(config.TimeNames)]*time.Duration {
	return [...]*time.Duration{&t.Lease, &t.Renewal, &t.Guard, &t.Collect, &t.Tick, &t.Heartbeat, &t.Election, &t.Admission,
		&t.Command, &t.Complain, &t.Barrier, &t.Replace}
}

// CheckConfig checks that the configured times satisfy the relations that the protocol needs. Package config
// cannot check that, because it does not know the relations. CheckConfig also fills in the defaults of
// conf.Time. The argument file is the name to use in errors.
func CheckConfig(conf *config.Config, file string) error {
	source := config.Source{File: file, Lines: conf.Source.Lines}
	t := Times(conf.Time)
	if err := t.Check(); err != nil {
		return config.Errors{source.Blame("time", "", err.Error(),
			"remove all keys of [time] except scale, which multiplies all times and keeps them consistent")}
	}
	whole := Times(config.Time{Intervals: conf.Time.Intervals})
	for i, field := range fields(&whole) {
		conf.Time.Intervals[i] = *field
	}
	return nil
}
