package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/target"
)

// sessions lists and ends the sessions of initiators. It also offers the reports that the monitor gathers from all nodes.
type sessions struct {
	*core
	api.ActivityService
	api.RecordService
}

// Logins lists the initiators that are logged in to a target at any node. It warns about nodes that do not
// answer.
func (a sessions) Logins(ctx context.Context, name string) ([]api.Login, error) {
	t, err := a.api.Target(ctx, name)
	if err != nil {
		return nil, err
	}
	in, err := a.node.Sessions.Logins(ctx, t.Name)
	if err != nil {
		return nil, apierr.From(err)
	}
	out, s := []api.Login{}, a.node.State()
	for _, member := range s.Nodes() {
		for _, initiator := range in.At[member.ID] {
			out = append(out, api.Login{Initiator: initiator, Node: member.Name})
		}
	}
	if who := nodeList(s, in.Silent); who != "" {
		api.Warn(ctx, who+" did not answer, so the sessions there are not listed")
	}
	return out, nil
}

func (a sessions) KillSession(_ context.Context, id string) error {
	tsih, err := strconv.ParseUint(id, 10, 16)
	if err != nil || !a.server.KillSession(uint16(tsih)) {
		return apierr.NotFound("session", id, "petal host session list")
	}
	a.log.Info("session killed", "tsih", tsih)
	return nil
}

func (a sessions) Sessions(ctx context.Context) ([]api.Session, error) {
	return a.monitor.Sessions(ctx)
}

// These texts describe the consequences of --force. They appear in the hint of an error.
const (
	harmOfRemoval  = "hosts that use it then get I/O errors"
	harmOfRollback = "a host that has it mounted then damages its file system"
)

// absentHosts describes the hosts that have no session, but may return and resend their pending writes.
type absentHosts struct {
	lost        bool     // one has not logged out
	expectedAt  []string // the nodes that expect one back; see target.Server.ExpectedHosts
	unknownAt   []string // the nodes that are down, and so cannot tell
	failingOver bool     // one of those nodes has only just gone down, so its hosts may be about to log in at another
}

// warnUnknown warns if a node could not report its absent hosts. The argument says what to do about such a host.
func (h absentHosts) warnUnknown(ctx context.Context, advice string) {
	if len(h.unknownAt) > 0 {
		api.Warn(ctx, "the hosts of nodes that are down were not checked ("+phrase.And(h.unknownAt)+"); if such a host has not logged out, "+advice)
	}
}

const adviceAfterRemoval = "log it out before you export another disk under the target name that it knows, because it may resend its writes"

// mayReturn reports whether such a host is known. Assuming one at each node that is down would take LUN 0 from every recreated disk.
func (h absentHosts) mayReturn() bool { return h.lost || len(h.expectedAt) > 0 }

// checkUnused returns an error if initiators are logged in to certain targets, at any node. The last argument
// is a function that selects those targets. checkUnused calls it after the nodes have answered, with the
// cluster state of that moment. For the text of the error, the argument "thing" names the disk or target, and
// the argument "harm" describes the consequences of --force.
//
// The check does not block logins. An initiator that logs in afterwards is affected as if --force had been
// given, so it gets I/O errors. Where it would get other data instead, rollBack repeats the check.
func (a *core) checkUnused(ctx context.Context, thing, harm string, targets func(*meta.State) []string) (absent absentHosts, err error) {
	count, err := a.node.Sessions.Count(ctx)
	if err != nil {
		return absent, apierr.From(err)
	}
	s := a.node.State()
	list := targets(s)
	for _, member := range s.Nodes() {
		at, answered := count.At[member.ID]
		has := func(kind export.Absence) bool {
			return slices.ContainsFunc(list, func(name string) bool { return at[kind.Key(name)] > 0 })
		}
		absent.lost = absent.lost || has(export.Lost)
		if has(export.Expected) {
			absent.expectedAt = append(absent.expectedAt, member.Name)
		}
		if !answered && len(list) > 0 && member.Kind != layout.Witness && !member.Down.IsZero() {
			absent.unknownAt = append(absent.unknownAt, member.Name)
			absent.failingOver = count.DownFor < target.ReconnectWithin
		}
	}
	return absent, inUse(s.Nodes(), thing, harm, list, count)
}

func (a *core) checkDiskUnused(ctx context.Context, d *disks.Disk, harm string) (absentHosts, error) {
	return a.checkUnused(ctx, fmt.Sprintf("disk %q", d.Name), harm, func(s *meta.State) []string {
		return exportingTargets(s, d.ID)
	})
}

// checkAbandoned is checkDiskUnused before a rollback. It waits for hosts that have just lost their connection or their node, and fails if one returns.
func (a *core) checkAbandoned(ctx context.Context, d *disks.Disk) error {
	var end time.Time // set after the first check, which lasts until a node that has just died is down
	for {
		overdue := !end.IsZero() && time.Now().After(end)
		absent, err := a.checkDiskUnused(ctx, d, harmOfRollback)
		if err != nil {
			return err
		}
		// The wait is overdue if a host has come and gone between two checks, if its portals are closed, or if another node has gone down.
		if err := absent.checkNoneExpected(d); err == nil || overdue {
			return err
		}
		end = cmp.Or(end, time.Now().Add(target.ReconnectWithin+time.Second))
		select {
		case <-time.After(target.ReconnectWithin / 60):
		case <-ctx.Done():
			return apierr.From(ctx.Err())
		}
	}
}

// checkNoneExpected returns an error if a host of disk d is expected back, or may be on its way to another node.
func (h absentHosts) checkNoneExpected(d *disks.Disk) error {
	switch {
	case h.failingOver:
		return &api.Error{Kind: api.InUse, Code: api.NodeSilent,
			Message: fmt.Sprintf("disk %q: a node has just gone down, and its hosts may be about to log in at another one", d.Name),
			Advice:  "try again, or use --force: " + harmOfRollback}
	case len(h.expectedAt) == 0:
		return nil
	}
	return &api.Error{Kind: api.InUse, Code: api.HasSessions,
		Message: fmt.Sprintf("disk %q: in use by a host that has just lost its connection to %s, or that finds the portals there closed",
			d.Name, phrase.And(h.expectedAt)),
		Advice: "check `petal status`, and unmount the disk and log the host out first, or use --force: " + harmOfRollback}
}

// inUse returns an error if the targets have sessions, or if a node has not answered.
func inUse(members []*layout.Node, thing, harm string, targets []string, count cluster.SessionCount) error {
	if len(targets) == 0 {
		return nil
	}
	total := 0
	var at, nodes, silent []string
	for _, member := range members {
		n := 0
		for _, t := range targets {
			n += count.At[member.ID][t]
		}
		if total += n; n > 0 {
			at, nodes = append(at, fmt.Sprintf("%d at %s", n, member.Name)), append(nodes, member.Name)
		}
		if slices.Contains(count.Silent, member.ID) {
			silent = append(silent, member.Name)
		}
	}
	if total == 0 && len(silent) == 0 {
		return nil
	}
	var what, advice []string
	code := api.NodeSilent
	if total > 0 {
		code = api.HasSessions
		used, list := "in use by "+phrase.Count(total, "session"), "`petal host session list` shows them"
		if len(members) > 1 {
			used, list = used+", "+strings.Join(at, ", "), "`petal host session list` on "+phrase.And(nodes)+" shows them"
		}
		what, advice = append(what, used), append(advice, "log the initiators out first ("+list+")")
	}
	if len(silent) > 0 {
		who := phrase.And(silent)
		what, advice = append(what, "it may be in use at "+who+", which did not answer"), append(advice, "check "+who+" with `petal node list`")
	}
	return &api.Error{Kind: api.InUse, Code: code, Message: thing + ": " + strings.Join(what, "; and "),
		Advice: strings.Join(advice, ", and ") + ", or use --force: " + harm}
}
