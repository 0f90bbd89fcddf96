package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
)

// drainBrick has a brick's data move to others, or ends that.
func (n *State) drainBrick(c *metapb.DrainBrick) error {
	node, b, err := n.brickForChange(c.Node, c.Brick)
	if err != nil || b.Draining != c.Off {
		return err
	}
	if len(node.Further) == 0 && !c.Off {
		return refuse(ErrInvalid, brickThing(node, &b), "it is the only one of the node", fmt.Sprintf("`petal node drain %s` moves all data of a node", node.Name))
	}
	if c.Brick == 0 {
		node.FirstDraining = !c.Off
	} else {
		further, err := node.further(c.Brick)
		if err != nil {
			return err
		}
		further.Draining = !c.Off
	}
	n.nodes[node.ID] = node
	if c.Off {
		n.event("brick.drain-stopped", AboutBrick(node.ID, b.Number, b.Path), "drain of %s stopped: it accepts data again", brickThing(node, &b))
	} else {
		n.event("brick.drain-started", AboutBrick(node.ID, b.Number, b.Path), "drain of %s started: its data is moving to other bricks", brickThing(node, &b))
	}
	return nil
}

// removeBrick takes a further brick out of a server. Nothing may lie on it.
func (n *State) removeBrick(c *metapb.RemoveBrick) error {
	node, b, err := n.brickForChange(c.Node, c.Brick)
	if err != nil {
		return err
	}
	if c.Brick == 0 {
		return refuse(ErrInvalid, brickThing(node, &b), "it is the first one, with which the node starts", "drain it, stop the node, mount an empty disk in its place, and start with `petal serve --accept-loss-of "+b.Path+"`")
	}
	if links := n.PartsOn(node.ID, c.Brick); len(links) > 0 {
		return refuse(ErrInUse, brickThing(node, &b), fmt.Sprintf("it holds %d links of %s", len(links), n.disksText(links)),
			fmt.Sprintf("`petal brick drain %s %d --wait` moves them to others; then remove it", node.Name, c.Brick))
	}
	kept := slices.DeleteFunc(slices.Clone(node.Further), func(o Brick) bool { return o.Number == c.Brick })
	node.Further, node.Numbered = kept, max(node.Numbered, c.Brick)
	n.nodes[node.ID] = node
	n.event("brick.removed", AboutBrick(node.ID, b.Number, b.Path), "removed %s", brickThing(node, &b))
	return nil
}

// brickForChange returns a copy of a server, and of one of its bricks.
func (n *State) brickForChange(name string, number uint32) (*Node, Brick, error) {
	node, err := n.namedNodeForChange(name)
	if err != nil {
		return nil, Brick{}, err
	}
	if !node.has(number) {
		return nil, Brick{}, refuse(ErrNotFound, fmt.Sprintf("brick %d of node %s", number, name), "", "see `petal brick list`")
	}
	return node, node.Brick(number), nil
}

// brickThing names a brick for people.
func brickThing(node *Node, b *Brick) string {
	if b.Path == "" {
		return fmt.Sprintf("brick %d of node %s", b.Number, node.Name)
	}
	return fmt.Sprintf("brick %s of node %s", b.Path, node.Name)
}
