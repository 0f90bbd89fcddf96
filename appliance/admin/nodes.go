package admin

import (
	"context"
	"encoding/json"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// nodes describes and removes the members of the cluster.
type nodes struct{ *core }

// Quorum reports whether this node has recently heard from a majority. If not, its information
// about the cluster may be old.
func (a nodes) Quorum() bool { return a.hasQuorum() }

// Settled waits a moment until a node that has just joined has heard what its cluster has
// agreed on. Changes are worked out from that; without, the cluster refuses them.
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

// firstStateLimit is more than the start of a node takes that has just joined.
const firstStateLimit = 10 * time.Second

func (a nodes) Nodes(context.Context) ([]api.Node, error) {
	s, agreed := a.node.State(), a.node.RaftStatus()
	conf, needed, versions := s.Conf(), health.NeededVoters(s), a.node.Versions()
	out := []api.Node{}
	for _, srv := range s.Nodes() {
		n := api.Node{Bricks: bricksOf(s, srv), Full: srv.Fullest(), Draining: srv.Draining, Maintenance: srv.Maintenance, Links: len(s.PartsOf(srv.ID)), Shards: len(s.PlacesOf(srv.ID)), Needed: slices.Contains(needed, srv.Name), ID: uint32(srv.ID), Name: srv.Name, Kind: srv.Kind.String(), Site: srv.Site, State: "up", Vote: "none", Leader: srv.ID == agreed.Leader,
			Self: srv.ID == a.node.Self(), Incarnation: srv.Incarnation, Release: srv.Release, Version: versions[srv.ID], Addresses: append([]string{}, srv.Addresses...), Portals: []string{}, Joined: srv.Joined}
		for _, p := range srv.Portals {
			if address, _, ok := export.ParseAnnounced(p); ok {
				n.Portals = append(n.Portals, address)
			}
		}
		switch {
		case srv.Leaving:
			n.State = "leaving"
		case srv.Incarnation == 0:
			n.State = "new"
		case !srv.Down.IsZero():
			n.State, n.Since = "down", &srv.Down
		case !a.isUp(srv, agreed.Quorum):
			n.State = "unheard"
		default:
			n.Silent = a.node.Silent(srv.ID)
		}
		switch {
		case conf.Voter(srv.ID):
			n.Vote = "voter"
		case conf.Learner(srv.ID):
			n.Vote = "learner"
		}
		out = append(out, n)
	}
	return out, nil
}

func bricksOf(s *meta.State, srv *meta.Node) []api.NodeBrick {
	out := []api.NodeBrick{}
	for _, b := range srv.AllBricks() {
		x := api.NodeBrick{Number: b.Number, Path: b.Path, State: "ok", Total: b.Capacity, Full: b.Full, Links: len(s.PartsOn(srv.ID, b.Number)), Shards: len(s.PlacesOn(srv.ID, b.Number)), Draining: b.Draining}
		switch {
		case !b.Failed.IsZero():
			x.State, x.Since = "failed", &b.Failed
		case srv.Absent(b.Number):
			x.State = "missing"
		}
		out = append(out, x)
	}
	return out
}

// isUp reports whether a node is up, as far as this one can know. Without a majority the agreed
// state is old and does not say who is up.
func (a *core) isUp(srv *meta.Node, quorum bool) bool {
	return quorum || srv.ID == a.node.Self() || a.node.Connected(srv.ID)
}

// nodeCalled finds a member by its name. If no member has that name, it takes the text as a
// member's number.
func nodeCalled(s *meta.State, typed string) (*meta.Node, error) {
	if srv := s.NodeByName(typed); srv != nil {
		return srv, nil
	}
	if id, err := strconv.ParseUint(typed, 10, 32); err == nil {
		if srv := s.Node(placement.NodeID(id)); srv != nil {
			return srv, nil
		}
	}
	return nil, apierr.NotFound("node", typed, "petal node list")
}

func (a nodes) RemoveNode(ctx context.Context, name string) error {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return err
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.Leave{Name: srv.Name}), "node removed", "name", srv.Name)
}

func (a nodes) ReportEnd(_ context.Context, name string, incarnation uint64) error {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return err
	}
	a.node.ReportDeath(srv.ID, incarnation)
	a.log.Info("a supervisor reports that a node's process has ended", "name", name, "incarnation", incarnation)
	return nil
}

func (a nodes) Events(_ context.Context, after uint64) ([]api.Event, error) {
	return health.Events(a.node.State(), after), nil
}

// MaintainNode says that a node will be off for a while, or that this time is over.
func (a nodes) MaintainNode(ctx context.Context, name string, on bool) (api.Maintenance, error) {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return api.Maintenance{}, err
	}
	if err := a.changed(ctx, a.node.Submit(ctx, &metapb.Maintain{Name: srv.Name, Off: !on})); err != nil {
		return api.Maintenance{}, err
	}
	a.log.Info("maintenance", "node", srv.Name, "on", on)
	s := a.node.State()
	return api.Maintenance{Node: srv.Name, On: on, Stops: health.StopsWithout(s, srv), Needed: slices.Contains(health.NeededVoters(s), srv.Name)}, nil
}

func (a nodes) Sync(ctx context.Context) error { return apierr.From(a.node.Sync(ctx)) }

// control acts on this node's process.
type control struct{ *core }

func (a control) Reload(ctx context.Context) error { return a.process.Reload(ctx) }

func (a control) Cut(_ context.Context, on bool) error {
	if a.process.Partition == nil {
		return &api.Error{Kind: api.Invalid, Message: "this node has no connections to others that could be cut",
			Advice: "only nodes of a cluster that talk TLS have (not cluster.plain)"}
	}
	a.process.Partition(on)
	a.log.Warn("connections to other nodes", "cut", on)
	return nil
}

// Diagnostics returns the node's configuration, its recent log and what its program is made of.
func (a control) Diagnostics(context.Context) (api.Diagnostics, error) {
	conf, err := json.Marshal(a.process.Config())
	out := api.Diagnostics{Config: conf, Log: a.process.RecentLog(), Build: "petal " + a.process.Version + "\n"}
	if build, ok := debug.ReadBuildInfo(); ok {
		out.Build += build.String()
	}
	return out, err
}
