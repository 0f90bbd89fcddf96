package appliance

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/placement"
)

// The limits of a join token.
const (
	defaultTokenLife = time.Hour
	longestTokenLife = 30 * 24 * time.Hour
	maxTokenUses     = 1000
)

// Quorum reports whether this node has recently heard from a majority. If not, its information
// about the cluster may be old.
func (a *appliance) Quorum() bool { return a.node.RaftStatus().Quorum }

// Settled waits a moment until a node that has just joined has heard what its cluster has
// agreed on. Changes are worked out from that; without, the cluster refuses them.
func (a *appliance) Settled(ctx context.Context) {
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

func (a *appliance) Nodes(context.Context) ([]api.Node, error) {
	s, agreed := a.node.State(), a.node.RaftStatus()
	conf, needed, versions := s.Conf(), health.NeededVoters(s), a.node.Versions()
	out := []api.Node{}
	for _, srv := range s.Nodes() {
		n := api.Node{Bricks: bricksOf(s, srv), Full: srv.Fullest(), Draining: srv.Draining, Maintenance: srv.Maintenance, Links: len(s.PartsOf(srv.ID)), Shards: len(s.PlacesOf(srv.ID)), Needed: slices.Contains(needed, srv.Name), ID: uint32(srv.ID), Name: srv.Name, Kind: srv.Kind.String(), Site: srv.Site, State: "up", Vote: "none", Leader: srv.ID == agreed.Leader,
			Self: srv.ID == a.node.Self(), Incarnation: srv.Incarnation, Release: srv.Release, Version: versions[srv.ID], Addresses: append([]string{}, srv.Addresses...), Portals: []string{}, Joined: srv.Joined}
		for _, p := range srv.Portals {
			if address, _, ok := parseAnnounced(p); ok {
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
func (a *appliance) isUp(srv *meta.Node, quorum bool) bool {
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
	return nil, notFound("node", typed, "petal node list")
}

func (a *appliance) RemoveNode(ctx context.Context, name string) error {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return err
	}
	if err := a.changed(ctx, a.node.RemoveNode(ctx, srv.Name)); err != nil {
		return err
	}
	a.log.Info("node removed", "name", srv.Name)
	return nil
}

func (a *appliance) ReportEnd(_ context.Context, name string, incarnation uint64) error {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return err
	}
	a.node.ReportDeath(srv.ID, incarnation)
	a.log.Info("a supervisor reports that a node's process has ended", "name", name, "incarnation", incarnation)
	return nil
}

func (a *appliance) CreateToken(ctx context.Context, t api.NewToken) (api.Token, error) {
	life, uses := time.Duration(t.Seconds)*time.Second, t.Uses
	if t.Seconds == 0 {
		life = defaultTokenLife
	}
	if uses == 0 {
		uses = 1
	}
	if t.Seconds < 0 || t.Seconds > int64(longestTokenLife/time.Second) || uses < 1 || uses > maxTokenUses {
		return api.Token{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("a token for %v and %d uses", life, uses), Advice: fmt.Sprintf("at most %v and %d uses", longestTokenLife, maxTokenUses)}
	}
	if a.conf.Cluster.Listen == "" {
		return api.Token{}, &api.Error{Kind: api.Invalid, Message: "this node has no address for other nodes", Advice: "set cluster.listen in petal.toml, run `petal cluster init`, and start it again"}
	}
	token, expires, err := a.node.CreateToken(ctx, life, uses)
	if err != nil {
		return api.Token{}, refusal(err)
	}
	a.log.Info("join token made", "expires", expires, "uses", uses)
	return api.Token{Token: token, Expires: expires, Uses: uses}, nil
}

// parseLink parses the text that LinkID.String returns.
func parseLink(s string) (placement.LinkID, bool) {
	gmap, position, ok := strings.Cut(s, ".")
	g, err1 := strconv.ParseUint(gmap, 10, 32)
	p, err2 := strconv.ParseUint(position, 10, 32)
	return placement.LinkID{GMap: uint32(g), Position: uint32(p)}, ok && err1 == nil && err2 == nil
}

func (a *appliance) ForceLink(ctx context.Context, name string, f api.ForceLink) error {
	s := a.node.State()
	id, ok := parseLink(name)
	members := s.LinkNodes(id)
	if !ok || members == nil {
		return notFound("link", name, "petal link list")
	}
	srv, err := nodeCalled(s, f.Node)
	if err != nil || !slices.Contains(members, srv.ID) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %q holds nothing of link %s", f.Node, name), Advice: "`petal link list` shows which nodes do"}
	}
	if !f.AcceptLoss {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("taking the copy of %s for the truth loses the writes that it has not seen", f.Node), Advice: "start the nodes that are in sync, or accept the loss"}
	}
	if err := a.changed(ctx, a.node.ForceLink(ctx, id, srv.ID, true, meta.CallerOf(ctx))); err != nil {
		return err
	}
	a.log.Warn("link forced", "link", name, "node", f.Node)
	return nil
}

func (a *appliance) Throttle(_ context.Context, rate int64) error {
	a.node.SetResyncRate(rate)
	a.log.Info("resync rate", "bytes_per_second", rate)
	return nil
}

func (a *appliance) Cut(_ context.Context, on bool) error {
	if a.cut == nil {
		return &api.Error{Kind: api.Invalid, Message: "this node has no connections to others that could be cut", Advice: "only nodes of a cluster that talk TLS have (not cluster.plain)"}
	}
	a.cut.set(on)
	a.log.Warn("connections to other nodes", "cut", on)
	return nil
}

// clusterStatus returns the state of the cluster as this node knows it.
func (a *appliance) clusterStatus(s *meta.State) api.Cluster {
	agreed := a.node.RaftStatus()
	out := api.Cluster{ID: uuid(s.ClusterID()), Name: s.Name(), Voters: []string{}, Quorum: agreed.Quorum, Lease: a.node.Leased(), CutOff: a.node.IsolatedFrom(),
		Alone: a.conf.Cluster.Listen == "", Plain: a.conf.Cluster.Listen != "" && a.conf.Cluster.Plain, Release: s.Release()}
	if agreed.Leader != 0 {
		out.Leader = s.NameOf(agreed.Leader)
	}
	for _, id := range s.Conf().Voters {
		out.Voters = append(out.Voters, s.NameOf(id))
	}
	for _, srv := range s.Nodes() {
		if out.Nodes++; srv.Down.IsZero() && srv.Incarnation > 0 && a.isUp(srv, agreed.Quorum) {
			out.Up++
		}
	}
	return out
}

// diskScheme returns the name of a disk's scheme, which says how many copies it has.
func diskScheme(s *meta.State, d *meta.Disk) string {
	if f := s.Family(d.Family); f != nil {
		if g := s.GMap(f.GMap); g != nil {
			return g.Scheme.String()
		}
	}
	return placement.Stripe.String()
}

// resync lists the copies that this node is resyncing.
func (a *appliance) resync() []api.Resync {
	out := []api.Resync{}
	for _, l := range a.node.Links() {
		if l.Missing == 0 && !l.Full {
			continue
		}
		r := api.Resync{Link: l.Link.String(), Left: l.Missing * placement.BlockSize, Copied: l.Copied * placement.BlockSize, Rate: float64(l.Rate), Unrecoverable: l.Unrecoverable * placement.BlockSize, Full: l.Full}
		if r.Rate > 0 {
			r.Seconds = float64(r.Left) / r.Rate
		}
		out = append(out, r)
	}
	return out
}

func (a *appliance) Events(_ context.Context, after uint64) ([]api.Event, error) {
	return health.Events(a.node.State(), after), nil
}

func (a *appliance) Links(context.Context) ([]api.Link, error) {
	return health.Links(a.node.State()), nil
}
