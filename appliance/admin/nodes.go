package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// nodes describes and removes the members of the cluster.
type nodes struct{ *core }

// Quorum reports whether this node has recently heard from a majority. If not, its state may be outdated.
func (a nodes) Quorum() bool { return a.hasQuorum() }

// Settled waits briefly until a node that has just joined has received the cluster state. The cluster would
// refuse changes that were computed from an empty state.
func (a nodes) Settled(ctx context.Context) {
	if a.node.State().ClusterID() != (meta.ID{}) {
		return
	}
	select {
	case <-a.node.Ready():
	case <-time.After(firstStateLimit):
	case <-ctx.Done():
	}
}

// firstStateLimit exceeds the time that a newly joined node needs to start.
const firstStateLimit = 10 * time.Second

func (a nodes) Nodes(context.Context) ([]api.Node, error) {
	s, agreed := a.node.State(), a.node.RaftStatus()
	conf, needed, versions := s.Conf(), health.NeededVoters(s), a.node.Versions()
	out, kept := []api.Node{}, s.KeptBricks(s.Needed())
	for _, member := range s.Nodes() {
		n := api.Node{Bricks: bricksOf(s, member), Full: member.Fullest(), Draining: member.Draining, SetAside: s.SetAside(member.ID),
			Maintenance: member.Maintenance, Links: len(partsToDrain(s, member)), Shards: len(s.PlacesOf(member.ID)),
			Needed: slices.Contains(needed, member.Name), ID: uint32(member.ID), Name: member.Name,
			Kind: member.Kind.String(), Site: member.Site, State: "up", Vote: "none", Leader: member.ID == agreed.Leader,
			Self: member.ID == a.node.Self(), Incarnation: member.Incarnation, Release: member.Release,
			Version: versions[member.ID], Addresses: append([]string{}, member.Addresses...), Portals: []string{}, Joined: member.Joined}
		n.OlderCopies = slices.ContainsFunc(kept, func(b placement.Brick) bool { return b.Server == member.ID })
		n.Portals = append(n.Portals, export.Addresses(member)...)
		switch {
		case member.Leaving:
			n.State = api.NodeLeaving
		case member.Incarnation == 0:
			n.State = api.NodeNew
		case !member.Down.IsZero():
			n.State, n.Since = api.NodeDown, &member.Down
		case !a.isUp(member, agreed.Quorum):
			n.State = api.NodeUnheard
		default:
			n.Silent = a.node.Silent(member.ID)
		}
		switch {
		case conf.Voter(member.ID):
			n.Vote = "voter"
		case conf.Learner(member.ID):
			n.Vote = "learner"
		}
		out = append(out, n)
	}
	return out, nil
}

func bricksOf(s *meta.State, member *layout.Node) []api.NodeBrick {
	out := []api.NodeBrick{}
	for _, b := range member.AllBricks() {
		x := api.NodeBrick{Number: b.Number, Path: b.Path, State: "ok", Total: b.Capacity, Full: b.Full,
			Links: len(s.PartsOn(member.ID, b.Number)), Shards: len(s.PlacesOn(member.ID, b.Number)), Draining: b.Draining,
			Encrypted: b.Encrypted, Locked: b.Locked, Class: string(b.Class),
			Misplaced: len(s.Misplaced(placement.Brick{Server: member.ID, Number: b.Number}))}
		if b.ID != (meta.ID{}) {
			x.ID = fmt.Sprintf("%x", b.ID[:])
		}
		switch {
		case b.Locked:
			x.State = "missing"
		case !b.Failed.IsZero():
			x.State, x.Since = "failed", &b.Failed
		case member.Absent(b.Number):
			x.State = "missing"
		}
		out = append(out, x)
	}
	return out
}

// isUp reports whether this node can trust the cluster state's claim that a member is up. Without a quorum
// the state may be outdated, so this node must have an open connection to the member.
func (a *core) isUp(member *layout.Node, quorum bool) bool {
	return quorum || member.ID == a.node.Self() || a.node.Connected(member.ID)
}

// findNode finds a node by its name or, failing that, by its number.
func findNode(s *meta.State, typed string) (*layout.Node, error) {
	if member := s.NodeByName(typed); member != nil {
		return member, nil
	}
	if id, err := strconv.ParseUint(typed, 10, 32); err == nil {
		if member := s.Node(placement.NodeID(id)); member != nil {
			return member, nil
		}
	}
	return nil, apierr.NotFound("node", typed, "petal node list")
}

func (a nodes) RemoveNode(ctx context.Context, name string) error {
	member, err := findNode(a.node.State(), name)
	if err != nil {
		return err
	}
	if err := a.checkDispensable(ctx, func(b placement.Brick) bool { return b.Server == member.ID }); err != nil {
		return err
	}
	if err := a.commit(ctx, a.node.Submit(ctx, &metapb.Leave{Name: member.Name}), "node removed", "name", member.Name); err != nil {
		return explainRemoval(a.node.State(), member, err)
	}
	s := a.node.State()
	older := func(v *layout.Node) bool { return v.ID != member.ID && !change.LastingTokens.In(v.Release) }
	if len(s.Access()) > 0 && slices.ContainsFunc(s.Nodes(), older) {
		api.Warn(ctx, "some nodes do not run petal 0.3 yet, so removing the node revokes all access tokens: create them again with `petal auth token create`")
	}
	return nil
}

func (a nodes) ReportEnd(_ context.Context, name string, incarnation uint64) error {
	member, err := findNode(a.node.State(), name)
	if err != nil {
		return err
	}
	a.node.ReportDeath(member.ID, incarnation)
	a.log.Info("a supervisor reported that a node's process has exited", "name", name, "incarnation", incarnation)
	return nil
}

func (a nodes) Events(_ context.Context, after uint64) ([]api.Event, error) {
	return health.Events(a.node.State(), after), nil
}

func (a nodes) MaintainNode(ctx context.Context, name string, on bool) (api.Maintenance, error) {
	member, err := findNode(a.node.State(), name)
	if err != nil {
		return api.Maintenance{}, err
	}
	if err := a.publish(ctx, a.node.Submit(ctx, &metapb.Maintain{Name: member.Name, Off: !on})); err != nil {
		return api.Maintenance{}, err
	}
	a.log.Info("maintenance", "node", member.Name, "on", on)
	m := health.OfMaintenance(a.node.State(), member)
	m.On = on
	return m, nil
}

func (a nodes) Sync(ctx context.Context) error { return apierr.From(a.node.Sync(ctx)) }

// controlService acts on this node's process.
type controlService struct{ *core }

func (a controlService) Reload(ctx context.Context) error { return a.process.Reload(ctx) }

func (a controlService) Cut(_ context.Context, on bool) error {
	if a.process.Partition == nil {
		return &api.Error{Kind: api.Invalid, Message: "this node cannot simulate a network partition",
			Advice: "use a cluster whose nodes communicate with TLS, that is, without cluster.plain"}
	}
	a.process.Partition(on)
	a.log.Warn("simulated network partition", "cut", on)
	return nil
}

// Diagnostics returns the node's configuration, recent log and build information.
func (a controlService) Diagnostics(context.Context) (api.Diagnostics, error) {
	conf, err := json.Marshal(a.process.Config())
	out := api.Diagnostics{Config: conf, Log: a.process.RecentLog(), Build: "petal " + a.process.Version + "\n"}
	if build, ok := debug.ReadBuildInfo(); ok {
		out.Build += build.String()
	}
	return out, err
}
