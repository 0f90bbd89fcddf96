package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/times"
	"petal/journal/vfs"
)

// NodeOptions converts a configuration for package cluster.
func NodeOptions(conf *config.Config, log *slog.Logger) cluster.Options {
	k := conf.Cluster
	opt := cluster.Options{Dir: conf.Node.Dir, Name: conf.Node.Name, CacheBytes: conf.Cache, AcceptLoss: conf.AcceptLoss, Log: log, Times: Times(conf.Time),
		Site: k.Site, Peers: k.Peers, Listen: k.Listen, Advertise: k.Address(), Plain: k.Plain, Witness: k.Witness, Portals: export.Announce(conf.Portals),
		CertificateLife: k.CertificateLife, ResyncRate: k.ResyncRate, ColdAfter: k.ColdAfter}
	for _, b := range conf.Bricks {
		o := BrickOptions(b, log)
		o.AcceptLoss = slices.Contains(conf.AcceptLossOf, b.Path)
		opt.Bricks = append(opt.Bricks, o)
	}
	return opt
}

func BrickOptions(b config.Brick, log *slog.Logger) cluster.BrickOptions {
	warnVolatile(b.Path, log)
	return cluster.BrickOptions{Path: b.Path, Journal: b.Journal, Capacity: b.Capacity}
}

// ExplainOpen adds a hint to the common errors of opening a node's directories.
func ExplainOpen(err error) error {
	var path *fs.PathError
	switch {
	case errors.Is(err, cluster.ErrNoCluster):
		return config.WithHint(err, "`petal cluster init` makes it the first node of a cluster, `petal node join --token TOKEN` a further one, `petal witness --token TOKEN` one that only votes; without [cluster] in petal.toml it runs alone")
	case errors.Is(err, vfs.ErrLocked):
		return config.WithHint(err, "a petal runs there: stop it first (`systemctl stop petal`), or use directories that are free")
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return config.WithHint(err, "make room on that file system, or give the brick a smaller journal (brick.journal)")
	case errors.Is(err, syscall.EROFS):
		return config.WithHint(err, "if the service may not write there, `petal config check`, run as root, says what to change; otherwise see `dmesg` for errors of that disk")
	case errors.As(err, &path) && path.Op == "mkdir" && errors.Is(err, fs.ErrPermission):
		return config.WithHint(err, fmt.Sprintf("as root, with the user that runs petal: `install -d -o petal -g petal -m 700 %s`", path.Path))
	case errors.Is(err, fs.ErrPermission):
		return config.WithHint(err, "the user that runs petal needs to own the directory and all in it: as root, `chown -R petal: DIR` (under systemd, see `petal config check`, too)")
	}
	return err
}

// warnVolatile logs a warning if a brick's directory, which need not exist yet, is in memory.
func warnVolatile(dir string, log *slog.Logger) {
	var st unix.Statfs_t
	for at := dir; unix.Statfs(at, &st) != nil; at = filepath.Dir(at) {
		if at == filepath.Dir(at) {
			return
		}
	}
	if st.Type == unix.TMPFS_MAGIC || st.Type == unix.RAMFS_MAGIC {
		log.Warn("the brick is in memory: a restart of the machine loses all its data", "brick", dir)
	}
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

// defaultHostTimeout is export.HostTimeout for the default times, and the default of many initiators.
const defaultHostTimeout = 5 * time.Second

// TimeoutNote describes the initiator settings that a configuration's times require, or returns "".
func TimeoutNote(c config.Time) string {
	d := export.HostTimeout(Times(c))
	if d <= defaultHostTimeout {
		return ""
	}
	return fmt.Sprintf("with these times initiators must keep commands for %v after a path is lost: open-iscsi's replacement_timeout and multipathd's fast_io_fail_tmo (5 s unless set) must be no less", d)
}

// fields returns the intervals in the order of config.TimeNames.
func fields(t *times.Times) [len(config.TimeNames)]*time.Duration {
	return [...]*time.Duration{&t.Lease, &t.Renewal, &t.Guard, &t.Collect, &t.Tick, &t.Heartbeat, &t.Election, &t.Admission, &t.Command, &t.Complain, &t.Barrier, &t.Replace}
}

// CheckConfig checks that the times satisfy the relations that the protocol needs, which package config does
// not know. It also fills in the defaults of conf.Time. Errors name file.
func CheckConfig(conf *config.Config, file string) error {
	source := config.Source{File: file, Lines: conf.Source.Lines}
	t := Times(conf.Time)
	if err := t.Check(); err != nil {
		return config.Errors{source.Blame("time", "", err.Error(), "leave out the keys of [time] but for scale, which multiplies all of them and breaks no relation")}
	}
	whole := Times(config.Time{Intervals: conf.Time.Intervals})
	for i, field := range fields(&whole) {
		conf.Time.Intervals[i] = *field
	}
	return nil
}
