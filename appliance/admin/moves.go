package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/control"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/cluster/query"
	"petal/placement"
)

// moves drains nodes and bricks, and rebalances data.
type moves struct{ *core }

// copyingTimeout is how long other nodes may take to report their progress and their space.
const copyingTimeout = time.Second

// Moves lists the data that has yet to move, and the progress of each node.
func (a moves) Moves(ctx context.Context) (api.Moves, error) {
	ctx, cancel := context.WithTimeout(ctx, copyingTimeout)
	defer cancel()
	copying := a.node.Copying(ctx)
	s := a.node.State()
	out := api.Moves{Rebalance: s.Rebalances(), Rebalancing: s.Rebalancing(), Moves: sumMoves(s, control.Moves(s, time.Now()), copying),
		Copying: []api.Copying{}}
	for _, id := range slices.Sorted(maps.Keys(copying)) {
		if c := copying[id]; c.Links > 0 || c.Full {
			out.Copying = append(out.Copying, describeCopying(s.NameOf(id), c))
		}
	}
	return out, nil
}

func describeCopying(node string, c query.CopyProgress) api.Copying {
	out := api.Copying{Node: node, Links: int(c.Links), Left: c.Left, Copied: c.Copied, Rate: float64(c.Rate), Unrecoverable: c.Unrecoverable, Full: c.Full}
	if c.Rate > 0 {
		out.Seconds = float64(c.Left) / float64(c.Rate)
	}
	return out
}

// sumMoves groups moves by source and destination.
func sumMoves(s *meta.State, all []control.Move, copying map[placement.NodeID]query.CopyProgress) []api.Move {
	type way struct{ from, to placement.Brick } // from one node to another, or between two bricks of a node
	perLink := map[placement.NodeID]uint64{}
	for id, c := range copying {
		if n := len(s.LinksOf(id)) + len(s.PlacesOf(id)); n > 0 {
			perLink[id] = (c.Used + c.Left) / uint64(n)
		}
	}
	sums := map[way]*api.Move{}
	for _, m := range all {
		w := way{m.From, m.To}
		if m.From.Server != m.To.Server {
			w.from.Number, w.to.Number = 0, 0
		}
		if sums[w] == nil {
			sums[w] = describeRoute(s, w.from, w.to)
		}
		if sums[w].Links++; m.Shards {
			sums[w].Shards++
		}
		sums[w].Bytes += linkSize(s.LinkInfo(m.Link), perLink)
	}
	out := []api.Move{}
	for _, w := range slices.SortedFunc(maps.Keys(sums), func(a, b way) int {
		return cmp.Or(placement.CompareBricks(a.from, b.from), placement.CompareBricks(a.to, b.to))
	}) {
		out = append(out, *sums[w])
	}
	return out
}

// linkSize estimates the bytes in a link. The map perLink holds the average size of a link on each node.
// Among the nodes that have a complete copy of the link, linkSize uses the one with the smallest average. The
// reason is that the average of a nearly drained node is too high: it includes data that the node is still
// deleting.
func linkSize(l layout.Link, perLink map[placement.NodeID]uint64) (least uint64) {
	for m, member := range l.Members() {
		if size := perLink[member]; (l.InSync &^ l.Filling).Has(m) && size > 0 && (least == 0 || size < least) {
			least = size
		}
	}
	return least
}

func describeRoute(s *meta.State, from, to placement.Brick) *api.Move {
	m := &api.Move{To: s.NameOf(to.Server)}
	if from.Server != 0 {
		m.From = s.NameOf(from.Server)
	}
	if member := s.Node(to.Server); member != nil && from.Server == to.Server {
		m.FromBrick, m.ToBrick = member.Brick(from.Number).Path, member.Brick(to.Number).Path
	}
	return m
}

func (a moves) DrainNode(ctx context.Context, name string, on bool) error {
	s := a.node.State()
	member, err := findNode(s, name)
	if err != nil {
		return err
	}
	if on && !member.Draining {
		if err := a.checkDrain(ctx, s, member); err != nil {
			return err
		}
	}
	if on {
		warnOfSnapshots(ctx, s, member)
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.Drain{Name: member.Name, Off: !on}), "drain", "node", member.Name, "on", on)
}

func (a moves) Rebalance(ctx context.Context, on bool) error {
	return a.commit(ctx, a.node.Submit(ctx, &metapb.Rebalance{Off: !on}), "rebalance", "on", on)
}

func (a moves) RebalanceNow(ctx context.Context) error {
	return a.commit(ctx, a.node.Submit(ctx, &metapb.Rebalance{Now: true}), "rebalance now")
}

// checkDrain returns an error if the other nodes are too few or too small to take a node's data.
func (a moves) checkDrain(ctx context.Context, s *meta.State, member *layout.Node) error {
	if why, class := health.DrainObstacle(s, member, time.Now()); why != "" {
		advice := "add a node (`petal cluster token`), start a node that is down, " +
			"or give these disks a scheme that needs fewer nodes (`petal disk set NAME --scheme`)"
		if s.InClass(class) != "" {
			advice = fmt.Sprintf("give a node without class %s a drive (`%s`), ", class, health.BrickAddCommand(s, class)) + advice + orLeaveClass(s)
		}
		if !member.Down.IsZero() {
			advice = layout.AdviceReplace(member) + ", and no drain is needed; otherwise " + advice
		}
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("node %q cannot be drained: %s", member.Name, why), Advice: advice}
	}
	ctx, cancel := context.WithTimeout(ctx, copyingTimeout)
	defer cancel()
	for _, class := range s.Classes() {
		others := health.DestinationsWithout(s, member, class, time.Now())
		if why := spaceObstacle(member, others, cluster.ClassSpace(ctx, a.node, class)); why != "" && len(others) > 0 {
			return &api.Error{Kind: api.NoSpace,
				Message: fmt.Sprintf("node %q cannot be drained: %s%s", member.Name, why, s.OnClasses(placement.OneClass(class))),
				Advice:  "add space to the other nodes, add a node (`petal cluster token`), or delete or discard unneeded data" + orEmptyTrash(s)}
		}
	}
	return nil
}

// spaceObstacle returns a message if the other nodes lack the space for a node's data. It returns "" if they
// have enough, or if some node has not reported its space.
func spaceObstacle(member *layout.Node, destinations []*layout.Node, space map[placement.NodeID]query.CopyProgress) string {
	own, known := space[member.ID]
	var free uint64
	var names []string
	for _, h := range destinations {
		names = append(names, h.Name)
		c, ok := space[h.ID]
		known = known && ok
		free += usableSpace(c)
	}
	if !known || own.Used <= free {
		return ""
	}
	return fmt.Sprintf("it holds %s, but only %s is free on %s", phrase.Size(own.Used), phrase.Size(free), phrase.Some(names))
}

// usableSpace returns how many bytes may be copied to a node. The last 5 % of its bricks are kept free.
func usableSpace(c query.CopyProgress) uint64 { return c.Available - min(c.Available, c.Total/20) }

func (a moves) DrainBrick(ctx context.Context, node string, brick uint32, on bool) error {
	s := a.node.State()
	member, err := findNode(s, node)
	if err != nil {
		return err
	}
	if why, class := health.BrickDrainObstacle(s, member, brick, time.Now()); on && why != "" {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("brick %d of node %q cannot be drained: %s", brick, member.Name, why),
			Advice: "first add a drive to the node (`" + health.BrickAddCommand(s, class) + "`), or add a node (`petal cluster token`)" + orLeaveClass(s)}
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.DrainBrick{Node: member.Name, Brick: brick, Off: !on}), "drain", "node",
		member.Name, "brick", brick, "on", on)
}

func (a moves) RemoveBrick(ctx context.Context, node string, brick uint32) error {
	member, err := findNode(a.node.State(), node)
	if err != nil {
		return err
	}
	if err := a.checkDispensable(ctx, func(b placement.Brick) bool { return b.Server == member.ID && b.Number == brick }); err != nil {
		return err
	}
	_, err = a.node.Propose(ctx, a.node.State().RemoveBrickCommand(member, brick))
	return a.commit(ctx, err, "brick removed", "node", member.Name, "brick", brick)
}

func (a moves) ReplaceBrick(ctx context.Context, r api.BrickReplacement) (out api.BrickReplaced, err error) {
	if err := a.checkMayReplace(ctx, r); err != nil {
		return out, err
	}
	out.Finished, err = job.Wait(ctx, func(done func(bool, error)) {
		a.node.ReplaceBrick(cluster.BrickReplacement{Old: r.Old, New: r.New, AcceptLoss: r.AcceptLoss, Check: r.Check, Caller: change.CallerOf(ctx)}, done)
	})
	if err != nil || out.Finished {
		return out, a.commit(ctx, err, "brick replaced", "path", r.Old)
	}
	s := a.node.State()
	if self := s.Node(a.node.Self()); self != nil {
		b, _ := self.BrickAt(r.Old)
		left := s.PartsOn(self.ID, b.Number)
		out.Links, out.Down = len(left), downNodes(s, left)
	}
	return out, nil
}

// checkMayReplace refuses a replacement that would give up a copy of lost data unasked, or data of a locked snapshot for a token.
func (a moves) checkMayReplace(ctx context.Context, r api.BrickReplacement) error {
	s := a.node.State()
	if r.AcceptLoss {
		return checkMayLoseData(ctx, s)
	}
	return a.checkDispensable(ctx, func(b placement.Brick) bool {
		return b.Server == a.node.Self() && s.Node(b.Server).Brick(b.Number).Path == r.Old
	})
}

// downNodes returns the names of the nodes that are down and hold a copy or shards of any of the links.
func downNodes(s *meta.State, links []placement.LinkID) (names []string) {
	for _, v := range s.Nodes() {
		if !v.Down.IsZero() && slices.ContainsFunc(s.PartsOf(v.ID), func(id placement.LinkID) bool { return slices.Contains(links, id) }) {
			names = append(names, v.Name)
		}
	}
	return names
}

// links lists links, forces a link to use one of its copies, and throttles resyncs.
type links struct{ *core }

func (a links) Links(context.Context) ([]api.Link, error) {
	return health.Links(a.node.State()), nil
}

func parseLink(s string) (placement.LinkID, bool) {
	gmap, position, ok := strings.Cut(s, ".")
	g, err1 := strconv.ParseUint(gmap, 10, 32)
	p, err2 := strconv.ParseUint(position, 10, 32)
	return placement.LinkID{GMap: uint32(g), Position: uint32(p)}, ok && err1 == nil && err2 == nil
}

func (a links) ForceLink(ctx context.Context, name string, f api.ForceLink) error {
	s := a.node.State()
	id, ok := parseLink(name)
	members := s.LinkNodes(id)
	if !ok || members == nil {
		return apierr.NotFound("link", name, "petal cluster link list")
	}
	member, err := findNode(s, f.Node)
	if err != nil || !slices.Contains(members, member.ID) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %q has no copy of link %s", f.Node, name),
			Advice: "`petal cluster link list` shows which nodes have a copy"}
	}
	if !f.AcceptLoss {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("if you force the copy on %s into service, the writes that it has missed are lost", f.Node),
			Advice: "start the nodes that have a current copy, or accept the loss"}
	}
	if err := checkMayLoseData(ctx, s); err != nil {
		return err
	}
	if err := a.publish(ctx, a.node.ForceLink(ctx, id, member.ID, true, change.CallerOf(ctx))); err != nil {
		return err
	}
	a.log.Warn("link forced", "link", name, "node", f.Node)
	return nil
}

func (a links) Throttle(_ context.Context, rate int64) error {
	a.node.SetResyncRate(rate)
	a.log.Info("resync rate", "bytes_per_second", rate)
	return nil
}
