package appliance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/volume"
	"petal/placement"
)

var _ api.Service = (*appliance)(nil)

// refusal converts an error of the node into an error of the API.
func refusal(err error) error {
	var known *api.Error
	if err == nil || errors.As(err, &known) {
		return err
	}
	out := &api.Error{Kind: api.Internal, Message: err.Error(), Advice: meta.HintOf(err)}
	var kind meta.Kind
	switch {
	case errors.As(err, &kind):
		out.Kind = kindOf[kind]
	case errors.Is(err, syscall.ENOSPC):
		out.Kind, out.Advice = api.NoSpace, "delete or unmap something, or give the brick more capacity"
	case errors.Is(err, meta.ErrSeal):
		out.Advice = "set the secret again: with `petal target chap` for a target, or with `petal replicate set --to-token-file` for a replication"
	case errors.Is(err, cluster.ErrBarrier):
		out.Kind, out.Advice = api.Unavailable, "nothing has changed: try again; `petal cluster status` shows which nodes are slow or down"
	case volume.Unavailable(err), errors.Is(err, volume.ErrClosed):
		out.Kind, out.Advice = api.Unavailable, "try again, or ask another node; `petal cluster status` shows which nodes are down"
		out.Message, _, _ = strings.Cut(out.Message, "\n") // requests that fail together give the same reason
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		out.Kind, out.Advice = api.Unavailable, "try again"
	}
	if out.Kind == "" {
		out.Kind = api.Internal
	}
	if out.Advice == "" {
		out.Advice = "the node's log says more"
	}
	return out
}

var kindOf = map[meta.Kind]api.Kind{
	meta.ErrExists: api.Exists, meta.ErrNotFound: api.NotFound, meta.ErrInvalid: api.Invalid, meta.ErrInUse: api.InUse, meta.ErrStale: api.Unavailable,
	meta.ErrNoQuorum: api.Unavailable, meta.ErrSlow: api.Unavailable, meta.ErrNotYet: api.Unavailable, meta.ErrOld: api.Invalid,
}

// changed ends a request that changed the state. On return, all nodes serve the new state to
// hosts. A warning names the nodes that have not confirmed that in time.
func (a *appliance) changed(ctx context.Context, err error) error {
	s := a.node.State()
	a.exports.apply(s)
	if err != nil {
		return refusal(err)
	}
	silent, err := a.node.AwaitServed(ctx, s.Index())
	if err != nil {
		return refusal(err)
	}
	if who := names(s, silent); who != "" {
		api.Warn(ctx, fmt.Sprintf("done, but %s did not say in time that hosts find it there too: until then logins there may be put off; see `petal node list`", who))
	}
	return nil
}

// upToDate makes the target serve at least everything that any node had agreed on before the
// call.
func (a *appliance) upToDate(ctx context.Context) error {
	err := a.node.Sync(ctx)
	if err == nil {
		a.exports.apply(a.node.State())
	}
	return err
}

// names lists servers for people.
func names(s *meta.State, who []placement.NodeID) string {
	var out []string
	for _, id := range who {
		out = append(out, s.NameOf(id))
	}
	return strings.Join(out, " and ")
}

func notFound(what, name, list string) error {
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("%s %q: not found", what, name), Advice: fmt.Sprintf("`%s` shows those there are", list)}
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// cutOffMark begins the entries of sessionsOf that count the hosts which a target has lost
// without a logout. No target's name begins with it, so older nodes ignore these entries.
const cutOffMark = "!"

// sessionsOf counts the sessions of each target at this node. Discovery sessions are counted
// under the empty name.
func (a *appliance) sessionsOf() map[string]int {
	count := map[string]int{}
	for _, s := range a.server.Sessions() {
		count[s.Target]++
	}
	for name, hosts := range a.server.LostHosts() {
		if len(count) < cluster.MaxSessionTargets {
			count[cutOffMark+name] = hosts
		}
	}
	return count
}

// loginsTo lists the initiators that are logged in to a target at this node. Each occurs once.
func (a *appliance) loginsTo(name string) (out []string) {
	for _, s := range a.server.Sessions() {
		if s.Target == name && !slices.Contains(out, s.Initiator) {
			out = append(out, s.Initiator)
		}
	}
	slices.Sort(out)
	return out
}
