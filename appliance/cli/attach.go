package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/attach"
	"petal/appliance/config"
)

var attachCommand = spec{
	name: "attach", usage: "make disks block devices of this Linux host", args: "[DISK...]",
	description: `Logs in with open-iscsi, waits for the multipath device, and links /dev/disk/petal/DISK to it.
Run it as root. On a host that is not a node, give --node and the host's access token, from
"petal auth token create NAME --host HOST".

On a node, or with an operator's token: if the disk has no target, or one that admits no host,
this host gets access until "petal detach".
A disk that other hosts use, or that is reserved for them, is refused without --shared.

The command can be repeated, and then adds missing paths. If the API does not answer, it uses
what the host remembers about the disk.

  petal attach data --node 192.0.2.11 --persistent
  petal attach data --grow
  petal attach --list`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "persistent", Usage: "attach the disks at every boot; --persistent=false ends that"},
		&cli.BoolFlag{Name: "grow", Usage: "enlarge the devices after \"petal disk resize\""},
		&cli.BoolFlag{Name: "shared", Usage: "other hosts may use the disks at the same time"},
		&cli.BoolFlag{Name: "no-grant", Usage: "never change access rules; fail if they do not admit this host"},
		&cli.BoolFlag{Name: "read-only", Usage: "fail unless the disks are read-only in the cluster"},
		&cli.IntFlag{Name: "paths", Usage: "log in at up to `N` portals", DefaultText: fmt.Sprint(attach.DefaultPaths)},
		&cli.StringFlag{Name: "secret-file", Usage: "read the CHAP secret from `FILE`, or from standard input with -",
			DefaultText: "that of \"petal host add\", else the one that open-iscsi has"},
		&cli.StringFlag{Name: "mutual-secret-file", Usage: "read the target's secret for mutual CHAP from `FILE`"},
		&cli.StringFlag{Name: "user", Usage: "CHAP user `NAME`", DefaultText: "the target's account for this host"},
		&cli.BoolFlag{Name: "list", Usage: "list the disks that this host has attached or remembers"},
		&cli.BoolFlag{Name: "restore", Usage: "attach the persistent disks and add missing paths, as petal-attach.service does"},
		attachTimeout()),
	run: runAttach,
}

var detachCommand = spec{
	name: "detach", usage: "remove attached disks from this Linux host", args: "[DISK...]",
	description: `Removes the device, its paths, sessions and records, and the access that "petal attach" granted.
It refuses a device that is in use, and names the users. A disk that is not attached is no error.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "remember", Usage: "keep the access, the CHAP secret and the disk's address, for an attach without the API"},
		&cli.BoolFlag{Name: "shutdown", Usage: "detach all disks, but keep the persistent ones for the next boot"},
		attachTimeout()),
	run: runDetach,
}

func attachTimeout() cli.Flag { return durationFlag("timeout", "give up after `TIME`", 2*time.Minute) }

const (
	maxPaths = 32
	// attachAtOnce limits the disks that are worked on concurrently, each of which runs programs and opens files.
	attachAtOnce = 32
	// attachGrace is how long after --timeout a disk may take to report what it was waiting for.
	attachGrace = 500 * time.Millisecond
)

func runAttach(c *call) error {
	m := c.machine()
	names, err := c.attachNames(m, "list", "restore")
	switch {
	case err != nil:
		return err
	case c.Bool("list"):
		list, err := m.List()
		return show(c, list, err, showAttached)
	case c.Bool("restore"):
		return c.eachDisk(names, func(io.Writer, []attach.Status) {}, func(ctx context.Context, name string) (attach.Status, bool, error) {
			s, err := m.Restore(ctx, name)
			return s, s.Attached, err
		})
	}
	o, err := c.attachOptions()
	if err != nil {
		return err
	}
	if c.Bool("persistent") {
		if err := attach.CheckBoot(); err != nil {
			return err
		}
	}
	return c.eachDisk(names, showAttached, func(ctx context.Context, name string) (attach.Status, bool, error) {
		s, err := m.Attach(ctx, name, o)
		return s, true, err
	})
}

func (c *call) attachOptions() (o attach.Options, err error) {
	o = attach.Options{Shared: c.Bool("shared"), NoGrant: c.Bool("no-grant"), ReadOnly: c.Bool("read-only"), Grow: c.Bool("grow"), Paths: c.Int("paths")}
	if c.IsSet("persistent") {
		o.Persistent = new(c.Bool("persistent"))
	}
	if c.IsSet("paths") {
		err = c.inRange("paths", 1, maxPaths)
	}
	o.Account.User = c.String("user")
	if err == nil && c.IsSet("secret-file") {
		o.Account.Secret, err = c.readSecret("secret-file", cmp.Or(o.Account.User, "this host"), false)
	}
	if err == nil && c.IsSet("mutual-secret-file") {
		if !c.IsSet("secret-file") {
			return o, c.misuse("--mutual-secret-file needs --secret-file", "give the secrets of both the host and the target")
		}
		o.Account.MutualSecret, err = c.readSecret("mutual-secret-file", "the target", false)
	}
	return o, err
}

func runDetach(c *call) error {
	m, keep := c.machine(), attach.KeepNothing
	names, err := c.attachNames(m, "shutdown")
	if err != nil {
		return err
	}
	if c.Bool("shutdown") {
		keep = attach.KeepAll
	} else if c.Bool("remember") {
		keep = attach.KeepNote
	}
	return c.eachDisk(names, func(io.Writer, []attach.Status) {}, func(ctx context.Context, name string) (attach.Status, bool, error) {
		s, found, err := m.Detach(ctx, name, keep)
		if err == nil && !found {
			c.sayCoded(noteNotAttached, "petal: disk "+name+" is not attached")
		}
		return s, found, err
	})
}

// machine returns the local host. Its warnings may come from several goroutines.
func (c *call) machine() *attach.Machine {
	c.err = &lockedWriter{w: c.err}
	return &attach.Machine{Node: c.node(), Warn: func(text string) { c.say("petal: %s", text) }}
}

type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

// attachNames returns the disks that the arguments name, by name or by link. With one of the given flags, it returns
// all disks that the host knows.
func (c *call) attachNames(m *attach.Machine, ofAll ...string) (names []string, _ error) {
	at := slices.IndexFunc(ofAll, c.Bool)
	switch {
	case at < 0 && c.NArg() == 0:
		return nil, c.misuse("DISK is missing", "usage: "+c.Command.HelpName+" DISK...; `petal attach --list` shows the disks of this host")
	case at >= 0 && c.NArg() > 0:
		return nil, c.misuse("--"+ofAll[at]+" applies to all disks", "omit the names")
	case at >= 0:
		return m.Names()
	}
	for _, arg := range c.Args().Slice() {
		if name := strings.TrimPrefix(arg, "/dev/disk/petal/"); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// eachDisk works on the disks concurrently, and prints the results for which work returns true. It returns the error of
// the first disk that has failed, and prints those of the others. It does not wait for work beyond --timeout, because
// a system call may hang for as long as multipath queues I/O.
func (c *call) eachDisk(names []string, human func(io.Writer, []attach.Status), work func(context.Context, string) (attach.Status, bool, error)) error {
	if c.Duration("timeout") <= 0 {
		return c.misuse("--timeout must be more than 0", "write a time such as 30s")
	}
	type result struct {
		status attach.Status
		listed bool
		err    error
	}
	ctx, cancel := c.within(c.Duration("timeout"))
	defer cancel()
	late, turns := make(chan struct{}), make(chan struct{}, attachAtOnce)
	context.AfterFunc(ctx, func() { time.AfterFunc(attachGrace, func() { close(late) }) })
	results := make([]chan result, len(names))
	for i, name := range names {
		results[i] = make(chan result, 1)
		go func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			r := result{err: ctx.Err()}
			if r.err == nil {
				r.status, r.listed, r.err = work(ctx, name)
			}
			results[i] <- r
		}()
	}
	var first error
	done := []attach.Status{}
	for i, name := range names {
		r := result{err: context.Canceled}
		select {
		case r = <-results[i]:
		case <-late:
			if len(results[i]) > 0 {
				r = <-results[i]
			}
		}
		if errors.Is(r.err, context.Canceled) || errors.Is(r.err, context.DeadlineExceeded) {
			r.err = config.WithHint(errors.New("the command has timed out or was interrupted"), "repeat it, or run `petal detach "+name+"`")
		}
		if r.err != nil && !strings.Contains(r.err.Error(), `"`+name+`"`) {
			r.err = fmt.Errorf("disk %s: %w", name, r.err)
		}
		switch {
		case r.err != nil && first != nil:
			c.say("petal: %v", r.err)
		case r.err != nil:
			first = r.err
		case r.listed:
			done = append(done, r.status)
		}
	}
	if first != nil && len(done) == 0 {
		return first
	}
	return cmp.Or(show(c, done, nil, human), first)
}

func showAttached(w io.Writer, list []attach.Status) {
	var rows [][]string
	for _, s := range list {
		device, bytes := "not attached", "-"
		if s.Attached {
			device, bytes = s.Device, size(uint64(s.Size))
		}
		rows = append(rows, []string{s.Disk, device, bytes, fmt.Sprint(s.Paths), yesNo(s.ReadOnly), yesNo(s.Persistent)})
	}
	columns(w, []string{"disk", "device", ">size", ">paths", "read-only", "persistent"}, rows)
}
