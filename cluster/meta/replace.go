package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A replacement puts another machine in the place of a dead node. The node keeps its number, so its links, its
// bricks and the target ports that hosts know all stay valid. The new machine has neither the raft log nor the
// votes of the old one, so raft must treat the two as different members:
//
//	ReplaceNode --> Evicting --> removed from raft --> added as a learner --> starts --> may become a voter
//	(new Generation)  |
//	                  the node's commands are refused, and its votes are not counted
//
// Every message between nodes carries the sender's generation, which lets the other nodes refuse the old machine
// permanently.

// Awaited reports whether a new machine has taken the node's place but has not started yet.
func (v *Node) Awaited() bool { return v.Generation != 0 && v.Incarnation == v.Generation }

// nextGeneration makes the cluster refuse the node's present machine. v must be a modifiable copy.
func (v *Node) nextGeneration() {
	v.Incarnation++
	v.Generation = v.Incarnation
}

// ReplaceCommand returns the command with which a new machine takes the place of a node, for use in advice.
func ReplaceCommand(v *Node) string {
	if v.Kind == Witness {
		return "petal witness --token TOKEN --replace " + v.Name
	}
	return "petal setup --token TOKEN --replace " + v.Name
}

// AdviceRetake is the advice for a node whose directory is lost or unusable.
const AdviceRetake = "`petal node join --token TOKEN --replace NAME`, with this node's name and a token from another node, " +
	"recreates its directory and keeps the data on its bricks; on a node that is alone, `petal cluster recover` does that"

// AdviceReplace describes how to replace a dead node.
func AdviceReplace(v *Node) string {
	return fmt.Sprintf("if %s is permanently lost, `%s` puts a new or reinstalled machine in its place", v.Name, ReplaceCommand(v))
}

// NodeToReplace returns the node that c replaces, or nil. A repeated request finds the node under its new name.
func NodeToReplace(s *State, c *metapb.ReplaceNode) *Node {
	if v := s.NodeByName(c.Name); v != nil {
		return v
	}
	if v := s.NodeByName(c.Machine.GetName()); v != nil && v.Awaited() {
		return v
	}
	return nil
}

// replaceNode gives a dead node's place to a new machine.
func replaceNode(n *State, c *metapb.ReplaceNode) error {
	old, m := NodeToReplace(n, c), c.Machine
	if err := checkReplacement(n, c, old); err != nil {
		return err
	}
	if err := n.useToken(m, old.Awaited()); err != nil {
		return err
	}
	node := new(*old)
	if err := n.renameNode(node, m.Name); err != nil {
		return err
	}
	node.nextGeneration()
	node.Evicting, node.Draining, node.Maintenance = n.conf.Has(node.ID), false, false
	node.Site, node.Release, node.Addresses, node.Portals = m.Site, m.Release, slices.Clone(m.Addresses), slices.Clone(m.Portals)
	n.nodes[node.ID] = node
	n.trust.forget(node.ID)
	n.trust.know(node.ID, m.PublicKey)
	adopted, err := adoptBricks(n, node, c)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("a new machine at %s has taken the place of node %s", strings.Join(node.Addresses, ", "), old.Name)
	if node.Kind == Data {
		text += fmt.Sprintf(", with %d of its %d bricks", adopted, len(node.AllBricks()))
	}
	n.event("member.replaced", AboutNode(node.ID), "%s", text)
	return nil
}

// checkReplacement refuses a machine that cannot take the place of old, which may be nil.
func checkReplacement(n *State, c *metapb.ReplaceNode, old *Node) error {
	thing, m := namedNodeThing(c.Name), c.Machine
	switch {
	case m.GetName() == "" || len(m.PublicKey) > maxPublicKey || len(c.Bricks) > maxBricks+1:
		return refuse(ErrInvalid, thing, "the description of the new machine is malformed", "")
	case old == nil:
		return refuse(ErrNotFound, thing, "it is not a member of the cluster",
			"`petal node list` shows the members; if the node was removed, join without --replace, with empty bricks")
	case old.Leaving:
		return refuse(ErrInvalid, thing, "it is being removed", "join without --replace, with empty bricks")
	case uint32(old.ID) != c.Dead || old.Incarnation != c.DeadIncarnation:
		return refuse(ErrStale, thing, "it has been started or replaced", "check `petal node list`, then try again")
	case old.Kind != kindOf(m.Kind):
		return refuse(ErrInvalid, thing, fmt.Sprintf("it is a %s node, and the new machine is configured as a %s node", old.Kind, kindOf(m.Kind)),
			"use `"+ReplaceCommand(old)+"`")
	case c.Owner != 0 && c.Owner != uint32(old.ID):
		owner := placement.NodeID(c.Owner)
		advice := "that node was removed, so its data is out of date; use empty bricks and an empty directory"
		if v := n.nodes[owner]; v != nil {
			advice = fmt.Sprintf("use --replace %s, or give this machine the drives of %s or empty ones", v.Name, old.Name)
		}
		return refuse(ErrInUse, "the data on this machine", fmt.Sprintf("it belongs to %s, and not to %s", n.NameOf(owner), old.Name), advice)
	}
	if err := checkNode(m.Name, m.Site, m.Addresses, m.Portals); err != nil {
		return err
	}
	if err := n.checkCompatible(thing, old.ID, m.Release, m.TimesPermille); err != nil {
		return err
	}
	if err := n.checkAddressesFree(old, m.Addresses); err != nil {
		return err
	}
	return checkBricksFollow(n, c, old)
}

// checkBricksFollow returns an error if the new machine's bricks have seen a log entry that the cluster state
// lacks. The Start command makes a more detailed check, but it comes too late to prevent the replacement.
func checkBricksFollow(n *State, c *metapb.ReplaceNode, old *Node) error {
	lostBy := func(r Recovered) bool { return c.Reached > r.Index && c.Reached < r.Index+leapIndex }
	if c.Reached <= n.index && !slices.ContainsFunc(n.recovered, lostBy) {
		return nil
	}
	return refuse(ErrOld, "the cluster state", fmt.Sprintf("the bricks of %s have seen changes that the other nodes lack, and may hold later writes", old.Name),
		"to keep the data of the other nodes, repeat the command with empty drives; to keep the data of these bricks instead, "+
			"stop the other nodes and run `petal cluster recover --replace NODES` on this machine")
}

// adoptBricks matches the bricks that the new machine has found with the bricks that the state lists for the
// node. It returns how many of them are up to date. Each empty brick of the machine replaces one listed brick
// that was not found. If further bricks were not found, they stay in the state as absent, so that their
// drives can still be mounted later.
func adoptBricks(n *State, node *Node, c *metapb.ReplaceNode) (adopted int, err error) {
	missing := slices.DeleteFunc(node.AllBricks(), func(b Brick) bool { return b.ID == ID{} })
	var unused []*metapb.FoundBrick
	for i, f := range c.Bricks {
		id, err := idOf(f.Id, "brick id")
		if err != nil {
			return 0, err
		}
		at := slices.IndexFunc(missing, func(b Brick) bool { return b.ID == id })
		switch {
		case len(f.Path) > maxPath:
			return 0, refuse(ErrInvalid, "brick", fmt.Sprintf("its path has %d bytes", len(f.Path)), "")
		case slices.ContainsFunc(c.Bricks[:i], func(o *metapb.FoundBrick) bool { return slices.Equal(o.Id, f.Id) }):
			return 0, refuse(ErrInUse, "brick "+f.Path, "it is a copy of another brick of this machine", "leave out the older of the two")
		case at < 0 && f.HoldsData:
			return 0, refuse(ErrOld, "brick "+f.Path, fmt.Sprintf("it holds data of %s, but the node has continued without it", node.Name),
				"leave it out, or use an empty drive in its place; keep it for as long as its data may be needed")
		case at < 0:
			unused = append(unused, f)
			continue
		case f.Witnessed >= missing[at].Confirmed:
			adopted++
		}
		if err := putBrick(n, node, missing[at], f, c.AcceptLoss); err != nil {
			return 0, err
		}
		missing = slices.Delete(missing, at, at+1)
	}
	for _, f := range unused[:min(len(unused), len(missing))] {
		at := max(0, slices.IndexFunc(missing, func(b Brick) bool { return b.Path == f.Path }))
		if err := putBrick(n, node, missing[at], f, c.AcceptLoss); err != nil {
			return 0, err
		}
		missing = slices.Delete(missing, at, at+1)
	}
	return adopted, nil
}

// putBrick puts f in the place of the node's brick b. It invalidates the data of b if f is a different brick, or an
// older copy of b.
func putBrick(n *State, node *Node, b Brick, f *metapb.FoundBrick, acceptLoss bool) error {
	if other := ID(f.Id) != b.ID; other || f.Witnessed < b.Confirmed {
		at := placement.Brick{Server: node.ID, Number: b.Number}
		switch lost := ForecastLoss(n, []placement.Brick{at}); {
		case !lost.Lossless() && !acceptLoss:
			return onlyCopyError(brickThing(node, &b), other, lost)
		case other:
			emptyBrick(n, at)
		default:
			if err := n.blankBrick(node, b.Number, setBack, true); err != nil {
				return err
			}
		}
		b.Confirmed, b.Full, b.Draining = 0, 0, false
	}
	b.ID, b.Path = ID(f.Id), f.Path
	node.setBrick(b)
	node.BricksFollow = true // so that the machine may list its bricks in any order
	return nil
}

func onlyCopyError(brick string, missing bool, lost Forecast) error {
	why := "this machine has an older copy of it"
	if missing {
		why = "this machine does not have it"
	}
	return refuse(ErrOld, "", fmt.Sprintf("%s has the only current copy of some data, and %s; this would be lost: %s", brick, why, lost),
		"attach the original drive and repeat the command; if that drive is permanently lost, add --accept-loss, "+
			"or first run `petal cluster accept-loss` on a node that is up")
}

// endEvictions clears Node.Evicting of the nodes that have left raft.
func endEvictions(n *State) {
	for _, v := range n.Nodes() {
		if v.Evicting && !n.conf.Has(v.ID) {
			node := new(*v)
			node.Evicting = false
			n.nodes[v.ID] = node
		}
	}
}

// forget deletes the public key of a node whose machine is being replaced. The new machine receives the
// cluster key when it joins. The old machine still knows the cluster key, so AuthorityDue becomes true, and
// the leader then replaces that key.
func (t *trust) forget(id placement.NodeID) {
	t.keys = cloneMap(t.keys)
	delete(t.keys, id)
	t.knew = slices.DeleteFunc(slices.Clone(t.knew), func(o placement.NodeID) bool { return o == id })
	t.knew = append(t.knew, id)
}
