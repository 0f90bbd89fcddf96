package layout

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/placement"
)

// A new disk must be wholly usable, so it gets no link whose only copies are on drives that are out of service.

// isOut reports whether a brick has failed or its node is down. Unlike Serves, it ignores a brick that is just being opened.
// A lone node is up if it applies a command, even if the controller has not recorded that yet.
func (s *Layout) isOut(b placement.Brick) bool {
	v := s.nodes[b.Server]
	return v == nil || !v.Down.IsZero() && len(s.nodes) > 1 || !v.Brick(b.Number).Failed.IsZero()
}

// OutFor returns the sorted bricks without which some of the selected links of a placement cannot serve. It returns nil until
// all nodes have change.UsableDisks.
func (s *Layout) OutFor(g *placement.GMap, selected func(position uint32) bool) (out []placement.Brick) {
	if !s.Supports(change.UsableDisks) {
		return nil
	}
	for _, id := range s.LinksIn(g.ID) {
		var current []placement.Brick
		for m, at := range s.LinkBricks(id) {
			if s.Link(id).InSync.Has(placement.Member(m)) {
				current = append(current, at)
			}
		}
		if !slices.ContainsFunc(current, func(at placement.Brick) bool { return !s.isOut(at) }) && selected(id.Position) {
			out = append(out, current...)
		}
	}
	return SortedBricks(out)
}

// inService reports whether all links of a placement can serve.
func (s *Layout) inService(g *placement.GMap) bool {
	return len(s.OutFor(g, func(uint32) bool { return true })) == 0
}

// avoidOutages returns the nodes for the copies of a new placement. It leaves out those without a drive of the class in service,
// if they could hold all copies of a link and enough others remain.
func (s *Layout) avoidOutages(nodes []*Node, kind placement.Scheme, class placement.Class) []*Node {
	working := slices.DeleteFunc(slices.Clone(nodes), func(v *Node) bool {
		return !slices.ContainsFunc(v.BricksIn(class), func(b Brick) bool { return !s.isOut(placement.Brick{Server: v.ID, Number: b.Number}) })
	})
	if !s.Supports(change.UsableDisks) || len(nodes)-len(working) < kind.Copies() || len(working) < kind.Width() {
		return nodes
	}
	return working
}
