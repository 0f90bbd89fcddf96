package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
	"petal/target"
)

// These texts describe the consequences of --force. They appear in the hint of an error.
const (
	HarmOfRemoval  = "hosts that use it then get I/O errors"
	harmOfRollback = "a host that has it mounted then damages its file system"
	harmOfUnmap    = "if that host gets the disk again before it has restarted, it may damage the file system"
)

// Step is something that is done to a disk, and that a host without a session must not miss.
type Step int

// The steps differ in the absent hosts that they can ignore.
const (
	// Deletion ignores the hosts of a node that has been down for a while. The caller sets the LUNs aside, which keeps them out.
	Deletion Step = iota
	// exclusion takes a disk from a host, but leaves it in its target. It also ignores the hosts that are shut out, because the nodes go on knowing them.
	exclusion
	// unmapping takes a disk out of a target. It ignores the hosts of any node that is down.
	unmapping
	// Rewind is a rollback or a shrink. It ignores no host, because the disk may be given to that host again.
	Rewind
)

// absentHosts describes the hosts that have no session, but may return and resend their pending writes.
type absentHosts struct {
	lostAt      []string // the nodes that know a host that has not logged out
	admittedAt  []string // those of them that would admit it again
	shutOut     bool     // one of these hosts would not be admitted again
	expectedAt  []string // the nodes that expect one back; see target.Server.ExpectedHosts
	unknownAt   []string // the nodes that are down, and so cannot tell
	failingOver bool     // one of those nodes has only just gone down, so its hosts may be about to log in at another
	retrying    bool     // a host that is shut out is trying to resume its session
}

// mayReturn reports whether the LUNs of these hosts must not be given to other disks.
func (absent absentHosts) mayReturn() bool {
	return absent.retrying || len(absent.lostAt)+len(absent.expectedAt)+len(absent.unknownAt) > 0
}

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
	return absentFrom(s, list, count), inUse(s.Nodes(), thing, harm, list, count)
}

// absentFrom finds the absent hosts of some targets in the answers of the nodes.
func absentFrom(s *meta.State, targets []string, count cluster.SessionCount) (absent absentHosts) {
	for _, member := range s.Nodes() {
		at, answered := count.At[member.ID]
		hosts := func(kind export.Absence) (n int) {
			for _, name := range targets {
				n += at[kind.Key(name)]
			}
			return n
		}
		if hosts(export.Lost) > 0 {
			absent.lostAt = append(absent.lostAt, member.Name)
		}
		if hosts(export.Lost) > hosts(export.ShutOut) {
			absent.admittedAt = append(absent.admittedAt, member.Name)
		}
		if hosts(export.Expected) > 0 {
			absent.expectedAt = append(absent.expectedAt, member.Name)
		}
		absent.shutOut = absent.shutOut || hosts(export.ShutOut) > 0
		absent.retrying = absent.retrying || hosts(export.Retrying) > 0
		if !answered && len(targets) > 0 && isDown(member) {
			absent.unknownAt = append(absent.unknownAt, member.Name)
			absent.failingOver = count.DownFor < target.ReconnectWithin
		}
	}
	return absent
}

// CheckDiskUnused fails if an initiator is logged in to a target of the disk. harm describes the consequences of --force.
func (a Admission) CheckDiskUnused(ctx context.Context, d *disks.Disk, harm string) error {
	_, err := a.checkUnused(ctx, fmt.Sprintf("disk %q", d.Name), harm, func(s *meta.State) []string { return TargetsOf(s, d.ID) })
	return err
}

// CheckReleased fails if a host is logged in to the disk, or may still have it mounted. mayReturn reports that the disk's LUNs must be set aside.
func (a Admission) CheckReleased(ctx context.Context, d *disks.Disk, harm string, step Step) (mayReturn bool, _ error) {
	thing := fmt.Sprintf("disk %q", d.Name)
	absent, err := a.checkUnused(ctx, thing, harm, func(s *meta.State) []string { return TargetsOf(s, d.ID) })
	if s := a.node.State(); step == Rewind && !d.Replica && s.HasLUNSetAside(d.ID) { // it may have left its target while its host's node was down
		absent.unknownAt = downNodes(s)
	}
	return absent.mayReturn(), cmp.Or(err, absent.check(thing, harm, step))
}

// checkTargetReleased is CheckReleased for a step that takes disks out of a target.
func (a *core) checkTargetReleased(ctx context.Context, name string) (mayReturn bool, _ error) {
	thing := fmt.Sprintf("target %q", name)
	absent, err := a.checkUnused(ctx, thing, HarmOfRemoval, func(*meta.State) []string { return []string{name} })
	return absent.mayReturn(), cmp.Or(err, absent.check(thing, harmOfUnmap, unmapping))
}

func isDown(member *layout.Node) bool { return member.Kind != layout.Witness && !member.Down.IsZero() }

func downNodes(s *meta.State) (names []string) {
	for _, member := range s.Nodes() {
		if isDown(member) {
			names = append(names, member.Name)
		}
	}
	return names
}

// check returns an error if one of the hosts may have a disk mounted, and the step cannot ignore it.
func (absent absentHosts) check(thing, harm string, step Step) error {
	lostAt := absent.lostAt
	if step == exclusion {
		lostAt = absent.admittedAt
	}
	var why, advice string
	code := api.HostAbsent // the other two cases soon pass
	switch {
	case len(absent.expectedAt) > 0:
		code = api.HasSessions
		why = "in use by a host that has just lost its connection to " + phrase.And(absent.expectedAt) + ", or that finds the portals there closed"
		advice = "check `petal status`, and unmount the disk and log the host out first"
	case absent.failingOver && step != unmapping:
		code = api.NodeSilent
		why, advice = "a node has just gone down, and its hosts may be about to log in at another one", "try again"
	case len(lostAt) > 0:
		if absent.shutOut && step == unmapping {
			code = api.HostShutOut
		}
		why = "a host has left " + phrase.And(lostAt) + " without logging out, and may still have the disk mounted"
		advice = "reconnect that host and log it out; or make sure that it is switched off or has restarted"
	case len(absent.unknownAt) > 0 && step == Rewind:
		why = "a host may have it mounted through a node that is down (" + phrase.And(absent.unknownAt) + ")"
		advice = "bring that node back; or make sure that no host has the disk mounted"
	default:
		return nil
	}
	return &api.Error{Kind: api.InUse, Code: code, Message: thing + ": " + why,
		Advice: advice + "; --force skips this check: " + harm}
}

// CheckMayRollBack is CheckReleased for a rollback.
func (a Admission) CheckMayRollBack(ctx context.Context, d *disks.Disk) error {
	_, err := a.CheckReleased(ctx, d, harmOfRollback, Rewind)
	return err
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

// NodeList names some nodes in a sentence.
func NodeList(s *meta.State, ids []placement.NodeID) string {
	var names []string
	for _, id := range ids {
		names = append(names, s.NameOf(id))
	}
	return phrase.And(names)
}
