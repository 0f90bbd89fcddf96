package cluster

import (
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/query"
	"petal/placement"
)

// classNews returns the class that the configuration names for a brick, or "" if the cluster state has already seen
// that name or cannot store it yet.
func (c *configuredBrick) classNews(s *meta.State, self placement.NodeID, number uint32) string {
	if node := s.Node(self); node != nil && c.Class != node.Brick(number).ConfiguredClass && s.Supports(change.DriveClasses) {
		return c.Class
	}
	return ""
}

// ClassSpace returns the space that each node has in a class. It leaves out the nodes that do not answer before ctx
// ends. Only the fields Used, Available and Total of the results are meaningful. Available and Total leave out the
// bricks that offer no space. Used includes them, because their data needs space elsewhere in the class.
func ClassSpace(ctx context.Context, n *Node, class placement.Class) map[placement.NodeID]query.CopyProgress {
	if !n.State().Supports(change.DriveClasses) { // all bricks are in one class
		return n.Copying(ctx)
	}
	all := query.ClassSpace.AskAll(ctx, n.queries, class.String())
	all[n.self] = n.ownClassSpace(class.String())
	return all
}

// ownClassSpace returns this node's answer to query.ClassSpace.
func (n *Node) ownClassSpace(class string) (c query.CopyProgress) {
	node := n.State().Node(n.self)
	for _, b := range n.Status().Bricks {
		if node == nil || node.Brick(b.Number).Class.String() != class {
			continue
		}
		if c.Used += b.Used; node.Brick(b.Number).OffersSpace() {
			c.Available, c.Total = c.Available+b.Available, c.Total+b.Total
		}
	}
	return c
}
