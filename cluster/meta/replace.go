package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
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
	return "petal setup --token - --replace " + v.Name
}

// AdviceRetake is the advice for a node whose directory is lost or unusable.
const AdviceRetake = "run `petal node join --token TOKEN --replace NAME` with this node's name and a token from another node; " +
	"this recreates the node's directory and keeps the data on its bricks (on a standalone node, run `petal cluster recover` instead)"

// AdviceReplace describes how to replace a dead node.
func AdviceReplace(v *Node) string {
	return fmt.Sprintf("if %s is permanently lost, `%s` puts a new or reinstalled machine in its place", v.Name, ReplaceCommand(v))
}

// NodeToReplace returns the node that c replaces, or nil. If c repeats a request that has already renamed the node,
// the node is found under the name of the new machine.
func (s *State) NodeToReplace(c *metapb.ReplaceNode) *Node {
	if v := s.NodeByName(c.Name); v != nil {
		return v
	}
	if v := s.NodeByName(c.Machine.GetName()); v != nil && v.Awaited() {
		return v
	}
	return nil
}

// replaceNode gives a dead node's place to a new machine.
func (n *State) replaceNode(c *metapb.ReplaceNode) error {
	old, m := n.NodeToReplace(c), c.Machine
	if err := n.checkReplacement(c, old); err != nil {
		return err
	}
	if err := n.useToken(m, old.Awaited()); err != nil {
		return err
	}
	node := new(*old)
	if err := n.renameNode(node, m.Name); err != nil {
		return err
	}
	n.takeAddresses(old, m.Addresses)
	node.nextGeneration()
	node.Evicting, node.Draining, node.Maintenance = n.conf.Has(node.ID), false, false
	node.Site, node.Release, node.Addresses, node.Portals = m.Site, m.Release, slices.Clone(m.Addresses), slices.Clone(m.Portals)
	n.nodes[node.ID] = node
	n.trust.forget(node.ID)
	n.trust.know(node.ID, m.PublicKey)
	adopted, err := n.adoptBricks(node, c)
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
func (n *State) checkReplacement(c *metapb.ReplaceNode, old *Node) error {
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
		return refuse(ErrStale, thing, "it has just been started, or replaced by another machine", "check `petal node list`, then try again")
	case old.Kind != kindOf(m.Kind):
		return refuse(ErrInvalid, thing, fmt.Sprintf("it is a %s node, and the new machine is configured as a %s node", old.Kind, kindOf(m.Kind)),
			"use `"+ReplaceCommand(old)+"`")
	case c.Owner != 0 && c.Owner != uint32(old.ID):
		owner := placement.NodeID(c.Owner)
		advice := "that node was removed, so its data is out of date; use empty bricks and an empty directory"
		if v := n.nodes[owner]; v != nil {
			advice = fmt.Sprintf("use --replace %s, or give this machine either empty drives or the drives of %s", v.Name, old.Name)
		}
		return refuse(ErrInUse, "the data on this machine", fmt.Sprintf("it belongs to %s, and not to %s", n.NameOf(owner), old.Name), advice)
	}
	if err := checkNode(m.Name, m.Site, m.Addresses, m.Portals); err != nil {
		return err
	}
	if err := n.checkCompatible(thing, old.ID, m.Release, m.TimesPermille); err != nil {
		return err
	}
	// The recorded address of a node that is down may be out of date, so the new machine is allowed to use that
	// address.
	contested := slices.DeleteFunc(slices.Clone(m.Addresses), func(a string) bool {
		return slices.ContainsFunc(n.Nodes(), func(v *Node) bool { return !v.Down.IsZero() && slices.Contains(v.Addresses, a) })
	})
	if err := n.checkAddressesFree(old, contested); err != nil {
		return err
	}
	return n.checkBricksFollow(c, old)
}

// checkBricksFollow returns an error if the new machine's bricks have seen a log entry that the cluster state
// lacks. The Start command makes a more detailed check, but it comes too late to prevent the replacement.
func (n *State) checkBricksFollow(c *metapb.ReplaceNode, old *Node) error {
	lostBy := func(r Recovered) bool { return c.Reached > r.Index && c.Reached < r.Index+leapIndex }
	if c.Reached <= n.index && !slices.ContainsFunc(n.recovered, lostBy) {
		return nil
	}
	return refuse(ErrOld, "the cluster state",
		fmt.Sprintf("the bricks of %s have a newer version of it than the other nodes, and may also hold newer data", old.Name),
		"to keep the data of the other nodes, repeat the command with empty drives; to keep the data of these bricks instead, "+
			"stop the other nodes and run `petal cluster recover --replace NODES` on this machine")
}

// adoption pairs a brick of the node with the brick of the new machine that takes its place.
type adoption struct {
	old   Brick
	found *metapb.FoundBrick
}

// current reports whether the machine has the brick itself, and not an older copy of it or an empty one.
func (a adoption) current() bool {
	return ID(a.found.Id) == a.old.ID && a.found.Witnessed >= a.old.Confirmed
}

// matchBricks matches the bricks that the new machine has found with the bricks that the state lists for the node.
// Each empty brick of the machine replaces one listed brick that was not found. The second result holds the listed
// bricks that were neither found nor replaced.
func matchBricks(node *Node, c *metapb.ReplaceNode) (pairs []adoption, missing []Brick, err error) {
	missing = slices.DeleteFunc(node.AllBricks(), func(b Brick) bool { return b.ID == ID{} })
	pair := func(at int, f *metapb.FoundBrick) {
		pairs = append(pairs, adoption{missing[at], f})
		missing = slices.Delete(missing, at, at+1)
	}
	var unused []*metapb.FoundBrick
	for i, f := range c.Bricks {
		id, err := idOf(f.Id, "brick id")
		if err != nil {
			return nil, nil, err
		}
		at := slices.IndexFunc(missing, func(b Brick) bool { return b.ID == id })
		switch {
		case len(f.Path) > maxPath:
			return nil, nil, refuse(ErrInvalid, "brick", fmt.Sprintf("its path is too long (%d bytes)", len(f.Path)), "")
		case slices.ContainsFunc(c.Bricks[:i], func(o *metapb.FoundBrick) bool { return slices.Equal(o.Id, f.Id) }):
			return nil, nil, refuse(ErrInUse, "brick "+f.Path, "it is a copy of another brick of this machine", "leave out the older of the two")
		case at < 0 && f.HoldsData:
			return nil, nil, refuse(ErrOld, "brick "+f.Path,
				fmt.Sprintf("its data is out of date, because node %s has continued without this brick", node.Name),
				"leave the brick out, or use an empty drive in its place; do not erase the brick while you may still need its data")
		case at < 0:
			unused = append(unused, f)
		default:
			pair(at, f)
		}
	}
	for _, f := range unused[:min(len(unused), len(missing))] {
		pair(max(0, slices.IndexFunc(missing, func(b Brick) bool { return b.Path == f.Path })), f)
	}
	return pairs, missing, nil
}

// ForecastReplacement returns what the command c would give up if it were applied to s.
func (s *State) ForecastReplacement(c *metapb.ReplaceNode) Forecast {
	node := s.NodeToReplace(c)
	if node == nil || !c.AcceptLoss {
		return nil
	}
	pairs, missing, err := matchBricks(node, c)
	if err != nil || len(pairs) == 0 {
		return nil
	}
	return s.forecastBricks(node, slices.Concat(replacedBricks(pairs), missing))
}

// replacedBricks returns the bricks whose successors are empty or out of date.
func replacedBricks(pairs []adoption) (replaced []Brick) {
	for _, a := range pairs {
		if !a.current() {
			replaced = append(replaced, a.old)
		}
	}
	return replaced
}

// forecastBricks is ForecastLoss for some bricks of one node.
func (s *State) forecastBricks(node *Node, bricks []Brick) Forecast {
	return s.ForecastLoss(mapAll(bricks, func(b Brick) placement.Brick { return placement.Brick{Server: node.ID, Number: b.Number} }))
}

// adoptBricks gives the node the bricks of the new machine, and returns how many of them are up to date. A brick
// for which the machine has no successor stays in the state as absent, so that its drive can still be mounted
// later. If the command accepts a loss and some data depends on such bricks, they are given up instead.
func (n *State) adoptBricks(node *Node, c *metapb.ReplaceNode) (adopted int, err error) {
	pairs, missing, err := matchBricks(node, c)
	if err != nil {
		return 0, err
	}
	replaced := replacedBricks(pairs)
	if !c.AcceptLoss && !n.forecastBricks(node, replaced).Lossless() {
		lacked := slices.Concat(replaced, missing)
		return 0, onlyCopyError(node, lacked, n.forecastBricks(node, lacked))
	}
	for _, a := range pairs {
		if err := n.putBrick(node, a); err != nil {
			return 0, err
		}
	}
	if c.AcceptLoss && len(pairs) > 0 && !n.forecastBricks(node, missing).Lossless() {
		for _, b := range missing {
			heir := max(0, slices.IndexFunc(pairs, func(a adoption) bool { return a.old.Class == b.Class }))
			n.passOnBrick(node, b.Number, pairs[heir].old.Number)
		}
	}
	return len(pairs) - len(replaced), nil
}

// putBrick carries out an adoption. It invalidates the data of the node's brick unless the new machine has the
// current version of that brick.
func (n *State) putBrick(node *Node, a adoption) error {
	b := a.old
	if !a.current() {
		if ID(a.found.Id) != b.ID {
			n.emptyBrick(placement.Brick{Server: node.ID, Number: b.Number})
		} else if err := n.blankBrick(node, b.Number, setBack, true); err != nil {
			return err
		}
		b.Confirmed, b.Full, b.Draining, b.Encrypted = 0, 0, false, false
	}
	b.ID, b.Path = ID(a.found.Id), a.found.Path
	node.SetBrick(b)
	node.BricksFollow = true // so that the machine may list its bricks in any order
	return nil
}

func onlyCopyError(node *Node, lacked []Brick, lost Forecast) error {
	names := mapAll(lacked, func(b Brick) string { return brickThing(node, &b) })
	return refuse(ErrOld, "", fmt.Sprintf("the only current copy of some data is on %s, and this machine does not have it, or has an "+
		"older copy of it; this would be lost: %s", phrase.Or(names), lost),
		"attach the original drive and repeat the command; if that drive is permanently lost, add --accept-loss, "+
			"or first run `petal cluster accept-loss` on a node that is up")
}

// endEvictions clears Node.Evicting of the nodes that have left raft.
func (n *State) endEvictions() {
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
