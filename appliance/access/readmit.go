package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// checkNoneResumes refuses to admit the hosts of an access list to some targets if one of them has lost its access there without logging out.
// Unless that host has restarted, it would write from its caches to a disk that another host or a rollback may have changed. A node that
// does not answer is no obstacle, because a host with several paths is also known at others.
func (a *core) checkNoneResumes(ctx context.Context, list []string, targets []string) error {
	s := a.node.State()
	targets = slices.DeleteFunc(slices.Clone(targets), func(name string) bool { return admitsAll(s, s.Target(name), list) })
	if len(targets) == 0 || server.Forced(ctx) {
		return nil
	}
	count, err := a.node.Sessions.Count(ctx)
	if err != nil {
		return apierr.From(err)
	}
	anywhere := map[string]int{}
	for _, at := range count.At {
		maps.Copy(anywhere, at)
	}
	for _, kind := range []export.Absence{export.Retrying, export.ShutOut} { // programs that force past the second must learn of the first
		for _, target := range targets {
			if anywhere[kind.Key(target)] == 0 {
				continue
			}
			absent, err := a.node.Sessions.Logins(ctx, kind.Key(target))
			if err != nil {
				return apierr.From(err)
			}
			for _, name := range slices.Concat(slices.Collect(maps.Values(absent.At))...) {
				listed := len(list) == 0 || slices.Contains(s.Initiators(list...), name)
				if listed && !admitsAll(s, s.Target(target), []string{name}) {
					return errResumes(kind, target, name)
				}
			}
		}
	}
	return nil
}

// admitsAll reports whether the access list of t admits everybody whom another list admits. t may be nil.
func admitsAll(s *meta.State, t *exports.Target, list []string) bool {
	if t == nil || len(t.ACL) == 0 {
		return t != nil
	}
	return len(list) > 0 && containsAll(s.Initiators(t.ACL...), s.Initiators(list...))
}

// checkMayJoin is checkNoneResumes for initiators that are added to a group or a host.
func (a *core) checkMayJoin(ctx context.Context, group string, initiators []string) error {
	if len(initiators) == 0 {
		return nil
	}
	var targets []string
	for _, t := range a.node.State().TargetsNaming(group) {
		targets = append(targets, t.Name)
	}
	return a.checkNoneResumes(ctx, initiators, targets)
}

// checkMayReturn is checkNoneResumes for a change of a host.
func (a hosts) checkMayReturn(ctx context.Context, s *meta.State, cmd *metapb.ChangeHost) error {
	var targets []string
	for _, g := range cmd.Give {
		if mayBeMounted(s, s.Disk(g.Disk)) {
			targets = append(targets, g.Target)
		}
	}
	members := slices.Concat(s.Initiators(cmd.Name), cmd.Add)
	return cmp.Or(a.checkNoneResumes(ctx, members, targets), a.checkMayJoin(ctx, cmd.Name, cmd.Add))
}

// mayBeMounted reports whether a host may still have a device for a disk. An old session does not find any other disk, because the LUN
// that it knows has been set aside.
func mayBeMounted(s *meta.State, d *disks.Disk) bool {
	return len(s.Exports(d.ID)) > 0 || s.HasLUNSetAside(d.ID)
}

func errResumes(kind export.Absence, target, initiator string) error {
	who := fmt.Sprintf("target %q: %s", target, SomeNames([]string{initiator}))
	if kind == export.ShutOut {
		return &api.Error{Kind: api.InUse, Code: api.HostShutOut, Message: who + " has lost its access without logging out, and may write old data",
			Advice: "add --force if that host has restarted since, or if nothing has changed the disk"}
	}
	return &api.Error{Kind: api.InUse, Code: api.HostResumes,
		Message: who + " is trying to resume the session that it had before it lost access, and would write old data",
		Advice:  "restart that host, or unmount the disk there and log out; add --force only if nothing has changed the disk since"}
}
