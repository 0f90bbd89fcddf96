package meta

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Brick is one of a server's disks, with a journal and a map of its own.
type Brick struct {
	Number    uint32 // among the server's, never given twice while it has links; 0: the first
	ID        ID
	Path      string    // of its directory; empty: the server has not said (the first)
	Confirmed uint64    // the latest incarnation of the server that it bears witness of (R14)
	Failed    time.Time // since when the server's process has served nothing of it, since it has failed; zero: it has not
	Full      int       // the threshold that it is beyond, in percent; 0: none
	Capacity  uint64    // in bytes, as of when it was told last; 0: not known
	Draining  bool      // its data moves to others, and it gets none
}

// maxBricks bounds how many a server has, maxPath how long the path of one is, in bytes:
// Linux has none that is longer.
const (
	maxBricks = 64
	maxPath   = 4096
	// maxBrickNumber is the highest number of one: the cache has 16 bits for it.
	maxBrickNumber = 1<<16 - 1
)

// AllBricks returns a server's bricks by number, none of a witness.
func (v *Node) AllBricks() []Brick {
	if v.Kind == Witness {
		return nil
	}
	return append([]Brick{v.firstBrick()}, v.Further...)
}

func (v *Node) firstBrick() Brick {
	first := Brick{Path: v.BrickPath, Confirmed: v.Confirmed, Failed: v.Failed, Full: v.Full, Capacity: v.Capacity, Draining: v.FirstDraining}
	if len(v.Bricks) > 0 {
		first.ID = v.Bricks[0]
	}
	return first
}

// Brick returns the brick with that number, the zero Brick if there is none.
func (v *Node) Brick(number uint32) Brick {
	if number == 0 && v.Kind != Witness {
		return v.firstBrick()
	}
	for _, b := range v.Further {
		if b.Number == number {
			return b
		}
	}
	return Brick{}
}

// has reports whether the server has a brick of that number.
func (v *Node) has(brick uint32) bool {
	return slices.ContainsFunc(v.AllBricks(), func(b Brick) bool { return b.Number == brick })
}

// Fullest returns the highest threshold that one of the server's bricks is beyond, in
// percent; 0: none is.
func (v *Node) Fullest() (percent int) {
	for _, b := range v.AllBricks() {
		percent = max(percent, b.Full)
	}
	return percent
}

// Absent reports whether the server's latest process has not opened a brick (yet): it
// serves nothing of it. The first it has always opened.
func (v *Node) Absent(brick uint32) bool {
	return brick != 0 && v.Brick(brick).Confirmed != v.Incarnation
}

// further returns one of a server's further bricks, to be changed. The server is a copy
// that the caller may change.
func (v *Node) further(number uint32) (*Brick, error) {
	at := slices.IndexFunc(v.Further, func(b Brick) bool { return b.Number == number })
	if at < 0 {
		return nil, refuse(ErrNotFound, fmt.Sprintf("brick %d of %s", number, nodeThing(v.ID)), "", "")
	}
	v.Further = slices.Clone(v.Further)
	return &v.Further[at], nil
}

// LinksOn returns the links that lie on one of a server's bricks, by gmap and position.
func (s *State) LinksOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return slices.DeleteFunc(s.LinksOf(id), func(l placement.LinkID) bool {
		_, on := s.MemberOn(l, placement.Brick{Server: id, Number: brick})
		return !on
	})
}

// BrickOf returns the number of the brick on which a server has a link: that of its MemberOf.
func (s *State) BrickOf(l placement.LinkID, id placement.NodeID) uint32 {
	m, _ := s.MemberOf(l, id)
	return s.LinkInfo(l).Bricks[m]
}

// hasInitialMembers reports whether a link's members are those that the ring says, on their first
// bricks.
func (s *State) hasInitialMembers(l *Link) bool {
	return l.Bricks == [placement.MaxSlots]uint32{} && slices.Equal(l.Nodes, s.initialMembers(l.ID))
}

// onFailedBrick reports whether a member's brick has failed for so long that its data should lie
// elsewhere, while the server has others.
func (n *State) onFailedBrick(l *Link, m placement.Member, now int64) bool {
	node := n.nodes[l.Nodes[m]]
	return node != nil && len(node.Further) > 0 && n.failedForLong(node.Brick(l.Bricks[m]).Failed, now)
}

// failedForLong reports whether something failed so long ago that the cluster should
// not wait for it any longer. A time as far ahead comes from a wrong calendar, and counts too.
func (n *State) failedForLong(failed time.Time, now int64) bool {
	return !failed.IsZero() && time.UnixMilli(now).Sub(failed).Abs() >= n.goneAfter()
}

// openBrick prepares a further brick of a server process, of which nothing is served until
// it is confirmed. One that is new gets a number, or that of the one which was at its path
// and is lost.
func (n *State) openBrick(c *metapb.OpenBrick) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	id, err := idOf(c.Id, "brick id")
	if err != nil {
		return err
	}
	if err := n.checkNotOlderThanBrick(node, c.Witnessed, c.Links); err != nil {
		return err
	}
	thing := fmt.Sprintf("brick %s of node %s", c.Path, n.NameOf(node.ID))
	switch {
	case node.Kind == Witness:
		return refuse(ErrInvalid, thing, "a witness holds no data", "")
	case len(c.Path) > maxPath:
		return refuse(ErrInvalid, "brick", fmt.Sprintf("its path has %d bytes", len(c.Path)), "")
	case slices.Contains(node.Bricks, id):
		return refuse(ErrInUse, thing, "it is the node's first brick", "give each brick a directory of its own")
	}
	node.Further = slices.Clone(node.Further)
	at := slices.IndexFunc(node.Further, func(b Brick) bool { return b.ID == id })
	past := asKnown
	switch {
	case at < 0:
		if at, past, err = n.numberBrick(node, c, thing); err != nil {
			return err
		}
	case c.Witnessed < node.Further[at].Confirmed:
		past = setBack
	}
	b := &node.Further[at]
	b.ID, b.Path, b.Failed = id, c.Path, unixMs(0)
	if past != asKnown {
		if err := n.blankBrick(node, b.Number, past, c.AcceptLoss); err != nil {
			return err
		}
		n.reopenLinks(node.ID, n.LinksOn(node.ID, b.Number), true)
	}
	n.recheckShards(n.PlacesOn(node.ID, b.Number))
	n.nodes[node.ID] = node
	return nil
}

// numberBrick finds the place among a server's bricks for a brick that is not known
// yet.
func (n *State) numberBrick(node *Node, c *metapb.OpenBrick, thing string) (at int, past brickHistory, err error) {
	last := node.Numbered
	for i, b := range node.Further {
		last = max(last, b.Number)
		if b.Path != c.Path || b.Confirmed == node.Incarnation {
			continue
		}
		node.Further[i].Confirmed, node.Further[i].Draining = 0, false
		switch lie := len(n.PartsOn(node.ID, b.Number)) > 0; {
		case !lie:
			return i, asKnown, nil
		case !c.AcceptLoss:
			return 0, 0, refuse(ErrNotFound, thing, "the node has kept data there before, on another brick",
				"mount the disk that holds it, or correct the path in the configuration; if it is lost for good, `petal serve --accept-loss-of "+c.Path+"` begins with an empty one")
		}
		return i, empty, nil
	}
	if last >= maxBrickNumber {
		return 0, 0, refuse(ErrInvalid, thing, fmt.Sprintf("the node has had %d bricks", last), "start a second node for more disks")
	}
	if len(node.Further) >= maxBricks {
		return 0, 0, refuse(ErrInvalid, thing, fmt.Sprintf("the node has %d more", len(node.Further)), "start a second node for more disks")
	}
	node.Further = append(node.Further, Brick{Number: last + 1})
	n.event("brick.added", AboutNode(node.ID), "added brick %s to node %s", c.Path, n.NameOf(node.ID))
	return len(node.Further) - 1, asKnown, nil
}

// confirmBrick has a server serve a further brick. Its links get new versions, since until
// now they might go on without it.
func (n *State) confirmBrick(node *Node, number uint32) error {
	b, err := node.further(number)
	if err != nil {
		return err
	}
	b.Confirmed = node.Incarnation
	n.nodes[node.ID] = node
	n.reopenLinks(node.ID, n.LinksOn(node.ID, number), false)
	n.recheckShards(n.PlacesOn(node.ID, number))
	return nil
}

// brickForNextLink returns the number of the server's brick on which one more link of a
// placement should lie: the one with the fewest links for its size. held counts the
// links of each brick.
func (v *Node) brickForNextLink(held map[placement.Brick]int) uint32 {
	if len(v.Further) == 0 {
		return 0
	}
	bricks := v.AllBricks()
	least, most := uint64(math.MaxUint64), uint64(0)
	for _, b := range bricks {
		least, most = min(least, b.Capacity), max(most, b.Capacity)
	}
	size := func(b Brick) int {
		if similarCapacity(least, most) {
			return 1
		}
		return int(b.Capacity>>30) + 1
	}
	home := func(b Brick) placement.Brick { return placement.Brick{Server: v.ID, Number: b.Number} }
	best := slices.MinFunc(bricks, func(a, b Brick) int {
		x, y := held[home(a)]+1, held[home(b)]+1
		return cmp.Or(cmp.Compare(v.unsuitability(a), v.unsuitability(b)), cmp.Compare(x*size(b), y*size(a)), cmp.Compare(a.Number, b.Number))
	})
	held[home(best)]++
	return best.Number
}

// similarCapacity reports whether capacities differ by less than a quarter, or one is
// not known: then they count as equal. Of bricks that share a file system, each counts
// what is free there as its own.
func similarCapacity(least, most uint64) bool { return least == 0 || most-most/4 <= least }

// Takes reports whether new data may come to one of the server's bricks.
func (v *Node) Takes(b *Brick) bool { return v.takes() && v.unsuitability(*b) == 0 }

// unsuitability says how badly a brick is suited for new data; 0 is best.
func (v *Node) unsuitability(b Brick) int {
	switch {
	case !b.Failed.IsZero() || v.Absent(b.Number) || b.Draining:
		return 2
	case b.Full >= FullPercent, v.Maintenance && !v.Down.IsZero():
		return 1
	}
	return 0
}

// linksPerBrick counts the links of a placement on each brick.
func (n *State) linksPerBrick(gmap uint32) map[placement.Brick]int {
	out := map[placement.Brick]int{}
	for _, id := range n.LinksIn(gmap) {
		l := n.LinkInfo(id)
		for m, node := range l.Members() {
			out[placement.Brick{Server: node, Number: l.Bricks[m]}]++
		}
	}
	return out
}

// hasFurther reports whether any server has more than one brick.
func (s *State) hasFurther() bool {
	return slices.ContainsFunc(s.Nodes(), func(v *Node) bool { return len(v.Further) > 0 })
}

// assignLinksToBricks spreads the links of a new placement over the bricks of its servers.
func (n *State) assignLinksToBricks(gmap uint32) {
	if !n.hasFurther() {
		return
	}
	held := map[placement.Brick]int{}
	for _, id := range n.LinksIn(gmap) {
		l := n.LinkInfo(id)
		for m, node := range l.Members() {
			l.Bricks[m] = n.nodes[node].brickForNextLink(held)
		}
		if !n.hasInitialMembers(&l) {
			n.links.set(id, &l)
		}
	}
}

// onAllBricks reports whether a placement uses each brick of these servers that takes data.
func (n *State) onAllBricks(gmap uint32, nodes []*Node) bool {
	if !n.hasFurther() {
		return true
	}
	held := n.linksPerBrick(gmap)
	for _, v := range nodes {
		for _, b := range v.AllBricks() {
			if v.unsuitability(b) == 0 && held[placement.Brick{Server: v.ID, Number: b.Number}] == 0 {
				return false
			}
		}
	}
	return true
}

func (b Brick) encode() *metapb.Brick {
	return &metapb.Brick{Number: b.Number, Id: b.ID[:], Path: b.Path, Confirmed: b.Confirmed, FailedMs: toMs(b.Failed), FullPercent: uint32(b.Full), Bytes: b.Capacity, Draining: b.Draining}
}

func brickOf(p *metapb.Brick) (Brick, error) {
	id, err := idOf(p.Id, "brick id")
	return Brick{Number: p.Number, ID: id, Path: p.Path, Confirmed: p.Confirmed, Failed: unixMs(p.FailedMs), Full: int(p.FullPercent), Capacity: p.Bytes, Draining: p.Draining}, err
}

// absent reports whether a member serves nothing of a link, because its server's present
// process has not opened the brick on which it lies.
func (v *Situation) absent(l *Link, m placement.Member) bool {
	node := v.State.nodes[l.Nodes[m]]
	return node != nil && v.Live(node.ID) && node.Absent(l.Bricks[m])
}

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
