package appliance

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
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
	conf, needed, versions := s.Conf(), pivotal(viewVotes(s)), a.node.Versions()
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

func (a *appliance) Links(context.Context) ([]api.Link, error) {
	s := a.node.State()
	out := []api.Link{}
	for _, g := range s.GMaps() {
		disks := []string{}
		for _, d := range s.Disks() {
			if f := s.Family(d.Family); f != nil && f.GMap == g.ID {
				disks = append(disks, d.Name)
			}
		}
		for _, v := range viewLinks(s, g.ID) {
			out = append(out, describeLink(s, v, disks))
		}
	}
	return out, nil
}

func describeLink(s *meta.State, v linkView, disks []string) api.Link {
	l := s.LinkInfo(v.id)
	out := api.Link{ID: v.id.String(), Nodes: []string{}, InSync: []string{}, Version: l.Ver, State: healthOf([]linkView{v}).State, Disks: disks, Percent: percent(v.buckets)}
	add := func(names *[]string, name string) {
		if !slices.Contains(*names, name) { // a node may have the link on two bricks
			*names = append(*names, name)
		}
	}
	for i, m := range v.members {
		add(&out.Nodes, m.name)
		if m.inSync {
			add(&out.InSync, m.name)
		}
		if m.filling {
			add(&out.Filling, m.name)
		}
		if placement.Member(i) == l.Head {
			out.Head = m.name
		}
	}
	for _, p := range v.shards.places {
		out.Shards = append(out.Shards, api.ShardPlace{Node: p.name, To: p.to, Lacks: p.filling, Away: !p.up()})
	}
	if out.State != "healthy" && !l.Degraded.IsZero() {
		out.Since = &l.Degraded
	}
	return out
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

// clusterProblems lists the problems that an operator should look at, except those of disks.
func clusterProblems(s *meta.State, c api.Cluster, replace time.Duration) (out []string) {
	if !c.Quorum {
		out = append(out, "no quorum: this node hears from no majority of the voters "+voterAddresses(s)+"; start those that are down, or mend the network between them; "+
			"if they have other addresses now, name these in cluster.peers; if most of them are lost for good, see `petal cluster recover --help`")
	}
	switch {
	case c.Lease:
	case len(s.Nodes()) == 1:
		out = append(out, "no lease: this node, which is alone, serves no disks until its own disk answers in time; see what else uses it, and the kernel's log")
	default:
		out = append(out, "no lease: this node serves no disks until the cluster gives it one")
	}
	if len(c.CutOff) > 0 {
		who := strings.Join(c.CutOff, " and ")
		out = append(out, fmt.Sprintf("this node does not reach %s, which another node does: its portals are closed until then; mend the network between this node and %s", who, who))
	}
	out = slices.Concat(out, lossProblems(s), spaceProblems(s), backgroundProblems(s), drainProblems(s))
	if len(s.Nodes()) == 2 {
		out = append(out, fmt.Sprintf("two nodes and no third vote: the loss of %s stops both; add a witness (`petal witness`) or a third node", strings.Join(c.Voters, " or of ")))
	} else if p := voteProblem(viewVotes(s), replace, spareVoters(s)); p != "" && c.Quorum {
		out = append(out, p)
	}
	return out
}

// drainProblems lists the nodes and bricks whose drain can't end.
func drainProblems(s *meta.State) (out []string) {
	for _, srv := range s.Nodes() {
		for _, b := range srv.AllBricks() {
			if !b.Draining || srv.Draining || len(s.PartsOn(srv.ID, b.Number)) == 0 {
				continue
			}
			if why := stuck(s, srv, b.Number, time.Now()); why != "" {
				out = append(out, fmt.Sprintf("the drain of brick %s of %s can't end: %s; give the node one more disk (`petal brick add`), let another node join, or end the drain (`petal brick drain %s %d --off`)", b.Path, srv.Name, why, srv.Name, b.Number))
			}
		}
		if !srv.Draining || len(s.PartsOf(srv.ID)) == 0 {
			continue
		}
		if why := tooFew(s, srv, homesWithout(s, srv, time.Now())); why != "" {
			out = append(out, fmt.Sprintf("the drain of %s can't end: %s; let another node join, start one that is down, or end the drain (`petal node drain %s --off`)", srv.Name, why, srv.Name))
		}
	}
	return out
}

// spaceProblems lists the nodes whose bricks are nearly full. Every node gives the same answer.
func spaceProblems(s *meta.State) (out []string) {
	for _, srv := range s.Nodes() {
		for _, b := range srv.AllBricks() {
			if b.Full == 0 {
				continue
			}
			which := "the brick"
			if len(srv.Further) > 0 {
				which = "brick " + b.Path
			}
			out = append(out, fmt.Sprintf("%s of %s is more than %d %% full: when it is full, writes to new places of the disks that have a part there fail at all nodes (%s); delete or unmap what is not needed, or give the brick more space",
				which, srv.Name, b.Full, s.DisksOn(srv.ID)))
		}
	}
	return out
}

// unwell lists the disks that are not healthy.
func unwell(s *meta.State, quorum bool) []api.Unwell {
	out, health := []api.Unwell{}, healthsIn(s, quorum)
	for _, d := range s.Disks() {
		if h := health.of(d); h.State != "healthy" {
			out = append(out, api.Unwell{Disk: d.Name, Health: h})
		}
	}
	return out
}

// healths judges disks and snapshots by one agreed state. All that lie in the same places are as
// well as each other, but for what they have lost, so each placement is looked at once.
type healths struct {
	s      *meta.State
	quorum bool
	seen   map[uint32]api.Health // by gmap
}

func healthsIn(s *meta.State, quorum bool) healths {
	return healths{s, quorum, map[uint32]api.Health{}}
}

func (j healths) of(d *meta.Disk) api.Health { return withLoss(j.placed(j.gmapOf(d.Family)), j.s, d) }

// earlier judges those of a disk's snapshots that lie elsewhere than the disk, once for each
// placement. They are from before a change of its scheme.
func (j healths) earlier(d *meta.Disk, snapshots []*meta.Snapshot) (out []api.Health) {
	gmaps := []uint32{j.gmapOf(d.Family)}
	for _, x := range snapshots {
		if gmap := j.gmapOf(x.Family); !slices.Contains(gmaps, gmap) {
			gmaps, out = append(gmaps, gmap), append(out, j.placed(gmap))
		}
	}
	return out
}

func (j healths) gmapOf(family placement.Family) uint32 {
	if f := j.s.Family(family); f != nil {
		return f.GMap
	}
	return 0
}

func (j healths) placed(gmap uint32) api.Health {
	h, ok := j.seen[gmap]
	if !ok {
		h = healthOf(viewLinks(j.s, gmap))
		h.Risks = withVotes(h.Risks, viewVotes(j.s))
		h = knownHealth(h, j.quorum)
		j.seen[gmap] = h
	}
	return h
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

// resyncProblems lists problems that resyncing can't solve by itself.
func resyncProblems(list []api.Resync) (out []string) {
	var lost uint64
	var of, full []string
	for _, r := range list {
		if r.Unrecoverable > 0 {
			lost, of = lost+r.Unrecoverable, append(of, r.Link)
		}
		if r.Full {
			full = append(full, r.Link)
		}
	}
	if lost > 0 {
		out = append(out, fmt.Sprintf("%s: %s of the disks there are lost, no node has them any more: reading them is an I/O error (MEDIUM ERROR); write them anew, or restore them from a backup", someLinks(of), config.FormatSize(lost)))
	}
	if len(full) > 0 {
		out = append(out, fmt.Sprintf("%s: this node can't catch up, its brick is full: make room there; it goes on by itself", someLinks(full)))
	}
	return out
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
