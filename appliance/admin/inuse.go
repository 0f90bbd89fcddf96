package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/meta"
)

// forceHarms says what --force does to hosts that use the thing.
const forceHarms = "who uses it gets I/O errors"

// checkUnused returns an error if initiators are logged in to the thing at any node. targets
// returns the targets that lead to the thing. It is called with the state that is agreed on when
// the nodes have answered. An initiator that logs in after the check loses the thing as if it had
// been removed with force: it is told, and gets I/O errors. cutOff says that a host has lost its
// session without logging out. Such a host may come back with writes that it still holds.
func (a *core) checkUnused(ctx context.Context, thing string, targets func(*meta.State) []string) (cutOff bool, err error) {
	count, err := a.node.CountSessions(ctx)
	if err != nil {
		return false, apierr.From(err)
	}
	s := a.node.State()
	list := targets(s)
	for _, at := range count.At {
		cutOff = cutOff || slices.ContainsFunc(list, func(name string) bool { return at[export.LostHostsPrefix+name] > 0 })
	}
	return cutOff, inUse(s.Nodes(), thing, list, count)
}

// checkDiskUnused is checkUnused for a disk.
func (a *core) checkDiskUnused(ctx context.Context, d *meta.Disk) (cutOff bool, err error) {
	return a.checkUnused(ctx, fmt.Sprintf("disk %q", d.Name), func(s *meta.State) []string { return exportingTargets(s, d.ID) })
}

// inUse returns the error for a thing that is in use, or may be.
func inUse(servers []*meta.Node, thing string, targets []string, count cluster.SessionCount) error {
	if len(targets) == 0 {
		return nil
	}
	total := 0
	var at, nodes, silent []string
	for _, srv := range servers {
		n := 0
		for _, t := range targets {
			n += count.At[srv.ID][t]
		}
		if total += n; n > 0 {
			at, nodes = append(at, fmt.Sprintf("%d at %s", n, srv.Name)), append(nodes, srv.Name)
		}
		if slices.Contains(count.Silent, srv.ID) {
			silent = append(silent, srv.Name)
		}
	}
	if total == 0 && len(silent) == 0 {
		return nil
	}
	var what, advice []string
	if total > 0 {
		used, list := "in use by "+plural(total, "session"), "`petal session list` shows them"
		if len(servers) > 1 {
			used, list = used+", "+strings.Join(at, ", "), "`petal session list` on "+strings.Join(nodes, " and ")+" shows them"
		}
		what, advice = append(what, used), append(advice, "log the initiators out first ("+list+")")
	}
	if len(silent) > 0 {
		who := strings.Join(silent, " and ")
		what, advice = append(what, "it may be in use at "+who+", of which there is no answer"), append(advice, "see with `petal node list` what is wrong with "+who)
	}
	return &api.Error{Kind: api.InUse, Message: thing + ": " + strings.Join(what, "; and "),
		Advice: strings.Join(advice, ", and ") + ", or use --force: " + forceHarms}
}
