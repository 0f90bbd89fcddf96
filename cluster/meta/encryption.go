package meta

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A cluster can require encrypted bricks. A clear brick is then barred: it keeps its data and serves it, but new
// disks avoid it, and so does the planner. Redundancy ranks higher than the requirement, so a barred brick still
// receives the copies and shards for which no encrypted brick is available. See "Encrypted bricks" in
// docs/internals/nodes.md.

// ErrDriveLocked means that a brick is unavailable, but intact as far as its node can tell.
var ErrDriveLocked error = &Error{Kind: ErrNotFound, Why: "its drive is encrypted and has not been unlocked", Advice: "run `petal brick unlock` as root"}

// RequiresEncryption reports whether the cluster keeps new data off bricks that are not encrypted.
func (s *State) RequiresEncryption() bool { return s.encrypted }

// Barred reports whether the cluster requires encryption and the brick lacks it.
func (s *State) Barred(b Brick) bool { return s.encrypted && !b.Encrypted }

func (s *State) isBarred(at placement.Brick) bool {
	node := s.nodes[at.Server]
	return node != nil && s.Barred(node.Brick(at.Number))
}

func (n *State) requireEncryption(c *metapb.RequireEncryption) error {
	if n.encrypted != c.Off {
		return nil
	}
	if n.encrypted = !c.Off; c.Off {
		n.event(EncryptionOff, About{}, "the cluster's requirement of encrypted bricks was turned off: new data may be stored in clear")
	} else {
		n.event("cluster.encryption-on", About{}, "the cluster requires encrypted bricks")
	}
	return nil
}

// CanEncrypt reports whether a node would put new data of a class on a brick that is not barred.
func (s *State) CanEncrypt(v *Node, class placement.Class) bool {
	bricks := v.BricksIn(class)
	return !slices.ContainsFunc(bricks, func(b Brick) bool { return s.Barred(b) }) ||
		slices.ContainsFunc(bricks, func(b Brick) bool { return b.Encrypted && v.unsuitability(b) < 2 })
}

// nodesForNewDisk returns the destinations that have a brick of the class and satisfy CanEncrypt. It fails if the
// latter restriction excludes a node, and leaves fewer than the number that the scheme needs in this class.
func (n *State) nodesForNewDisk(kind placement.Scheme, class placement.Class, need int) ([]*Node, error) {
	all := NodesWith(n.destinations(n.now), class)
	nodes := slices.DeleteFunc(slices.Clone(all), func(v *Node) bool { return !n.CanEncrypt(v, class) })
	if len(nodes) < need && len(nodes) < len(all) {
		return nil, refuse(ErrInvalid, "scheme "+kind.String(),
			fmt.Sprintf("the cluster requires encryption, and too few nodes have an encrypted brick%s in service (%d; the scheme needs %d)",
				n.InClass(class), len(nodes), need),
			"encrypt more nodes (`petal cluster status` shows how), or allow clear bricks with `petal cluster set --encrypted=false`")
	}
	return nodes, nil
}

// barRooms returns a copy of the rooms in which the barred bricks receive nothing, and the rooms that this has closed.
func (s *State) barRooms(rooms []placement.Room) (all, reserve []placement.Room) {
	all = slices.Clone(rooms)
	for i, r := range rooms {
		if !r.Full && s.isBarred(r.Brick) {
			all[i].Full, reserve = true, append(reserve, r)
		}
	}
	return all, reserve
}

// reservePlanner completes a plan for which the encrypted bricks were too few.
type reservePlanner struct {
	s       *State
	rooms   []placement.Room // all rooms of the plan
	reserve []placement.Room
	held    map[placement.Brick]int // the number of planned copies and places
}

// planReserve assigns reserve rooms to the copies and shard places that would otherwise be missing. The planner keeps
// such an assignment once the move has begun.
func (s *State) planReserve(rooms, reserve []placement.Room, wants []want) {
	if len(reserve) == 0 {
		return
	}
	p := reservePlanner{s, rooms, reserve, map[placement.Brick]int{}}
	for _, w := range wants {
		for _, b := range slices.Concat(w.bricks, w.places) {
			p.held[b]++
		}
	}
	for i := range wants {
		p.addCopies(&wants[i])
		p.movePlaces(&wants[i])
	}
}

// stays reports whether the data of a brick must wait for an encrypted destination. That is so if the brick is
// encrypted, works, and is being drained or has left the data's class. Data that is already in clear may move to
// another clear brick.
func (p *reservePlanner) stays(at placement.Brick, class placement.Class) bool {
	node := p.s.nodes[at.Server]
	return node != nil && node.Brick(at.Number).Encrypted && p.s.drained(at, class) && p.s.Serves(at)
}

func (p *reservePlanner) addCopies(w *want) {
	have, class := slices.Clone(w.bricks), p.s.gmaps[w.link.GMap].Classes.Copies
	for _, at := range p.s.LinkBricks(w.link) {
		if p.stays(at, class) && !onNode(have, at.Server) {
			have = append(have, at)
		}
	}
	for len(have) < p.s.copies(w.link) {
		b, ok := p.choose(class, have)
		if !ok {
			return
		}
		have, w.bricks = append(have, b), append(w.bricks, b)
		w.head = cmp.Or(w.head, b)
	}
}

func (p *reservePlanner) movePlaces(w *want) {
	class := p.s.gmaps[w.link.GMap].Classes.Shards
	for i, at := range w.places {
		if p.stays(at, class) || slices.ContainsFunc(p.rooms, func(r placement.Room) bool { return r.Brick == at && r.Class == class }) {
			continue
		}
		var others []placement.Brick
		for j, o := range p.s.shards.get(w.link).Places {
			if j != i {
				others = append(others, w.places[j], o.At, o.To)
			}
		}
		if b, ok := p.choose(class, others); ok {
			w.places[i] = b
		}
	}
}

// choose returns a reserve room of a class, on a node that has none of the given bricks. It prefers a site with few
// of those bricks, and then the room that holds least.
func (p *reservePlanner) choose(class placement.Class, others []placement.Brick) (placement.Brick, bool) {
	free := slices.DeleteFunc(slices.Clone(p.reserve), func(r placement.Room) bool { return r.Class != class || onNode(others, r.Server) })
	if len(free) == 0 {
		return placement.Brick{}, false
	}
	inSite := map[string]int{}
	for _, v := range p.s.nodes {
		if onNode(others, v.ID) {
			inSite[v.Site]++
		}
	}
	best := slices.MinFunc(free, func(a, b placement.Room) int {
		return cmp.Or(cmp.Compare(inSite[a.Site], inSite[b.Site]), cmp.Compare(p.held[a.Brick], p.held[b.Brick]))
	})
	p.held[best.Brick]++
	return best.Brick, true
}

func onNode(bricks []placement.Brick, id placement.NodeID) bool {
	return slices.ContainsFunc(bricks, func(b placement.Brick) bool { return b.Server == id })
}
