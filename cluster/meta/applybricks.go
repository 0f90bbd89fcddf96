package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
)

// drainBrick has a brick's data move to others, or ends that.
func (n *State) drainBrick(c *metapb.DrainBrick) error {
	srv, b, err := n.brickForChange(c.Node, c.Brick)
	if err != nil || b.Draining != c.Off {
		return err
	}
	if len(srv.Further) == 0 && !c.Off {
		return refuse(ErrInvalid, brickThing(srv, &b), "it is the only one of the node", fmt.Sprintf("`petal node drain %s` moves all data of a node", srv.Name))
	}
	if c.Brick == 0 {
		srv.FirstDraining = !c.Off
	} else {
		further, err := srv.further(c.Brick)
		if err != nil {
			return err
		}
		further.Draining = !c.Off
	}
	n.nodes[srv.ID] = srv
	if c.Off {
		n.event("brick.drain-stopped", AboutBrick(srv.ID, b.Number, b.Path), "drain of %s stopped: it accepts data again", brickThing(srv, &b))
	} else {
		n.event("brick.drain-started", AboutBrick(srv.ID, b.Number, b.Path), "drain of %s started: its data is moving to other bricks", brickThing(srv, &b))
	}
	return nil
}

// removeBrick takes a further brick out of a server. Nothing may lie on it.
func (n *State) removeBrick(c *metapb.RemoveBrick) error {
	srv, b, err := n.brickForChange(c.Node, c.Brick)
	if err != nil {
		return err
	}
	if c.Brick == 0 {
		return refuse(ErrInvalid, brickThing(srv, &b), "it is the first one, with which the node starts", "drain it, stop the node, mount an empty disk in its place, and start with `petal serve --accept-loss-of "+b.Path+"`")
	}
	if links := n.PartsOn(srv.ID, c.Brick); len(links) > 0 {
		return refuse(ErrInUse, brickThing(srv, &b), fmt.Sprintf("it holds %d links of %s", len(links), n.disksText(links)),
			fmt.Sprintf("`petal brick drain %s %d --wait` moves them to others; then remove it", srv.Name, c.Brick))
	}
	kept := slices.DeleteFunc(slices.Clone(srv.Further), func(o Brick) bool { return o.Number == c.Brick })
	srv.Further, srv.Numbered = kept, max(srv.Numbered, c.Brick)
	n.nodes[srv.ID] = srv
	n.event("brick.removed", AboutBrick(srv.ID, b.Number, b.Path), "removed %s", brickThing(srv, &b))
	return nil
}

// brickForChange returns a copy of a server, and of one of its bricks.
func (n *State) brickForChange(name string, number uint32) (*Node, Brick, error) {
	srv, err := n.namedNodeForChange(name)
	if err != nil {
		return nil, Brick{}, err
	}
	if !srv.has(number) {
		return nil, Brick{}, refuse(ErrNotFound, fmt.Sprintf("brick %d of node %s", number, name), "", "see `petal brick list`")
	}
	return srv, srv.Brick(number), nil
}

// brickThing names a brick for people.
func brickThing(srv *Node, b *Brick) string {
	if b.Path == "" {
		return fmt.Sprintf("brick %d of node %s", b.Number, srv.Name)
	}
	return fmt.Sprintf("brick %s of node %s", b.Path, srv.Name)
}
