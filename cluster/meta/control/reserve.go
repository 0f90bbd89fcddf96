package control

import (
	"cmp"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// barRooms returns a copy of the rooms in which the barred bricks receive nothing, and the rooms that this has closed.
func barRooms(s *meta.State, rooms []placement.Room) (all, reserve []placement.Room) {
	all = slices.Clone(rooms)
	for i, r := range rooms {
		if !r.Full && s.IsBarred(r.Brick) {
			all[i].Full, reserve = true, append(reserve, r)
		}
	}
	return all, reserve
}

// reservePlanner completes a plan for which the encrypted bricks were too few.
type reservePlanner struct {
	s       *meta.State
	rooms   []placement.Room // all rooms of the plan
	reserve []placement.Room
	held    map[placement.Brick]int // the number of planned copies and places
}

// planReserve assigns reserve rooms to the copies and shard places that would otherwise be missing. The planner keeps
// such an assignment once the move has begun.
func planReserve(s *meta.State, rooms, reserve []placement.Room, wants []want) {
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
	node := p.s.Node(at.Server)
	return node != nil && node.Brick(at.Number).Encrypted && drained(p.s, at, class) && p.s.Serves(at)
}

func (p *reservePlanner) addCopies(w *want) {
	have, class := slices.Clone(w.bricks), p.s.GMap(w.link.GMap).Classes.Copies
	for _, at := range p.s.LinkBricks(w.link) {
		if p.stays(at, class) && !onNode(have, at.Server) {
			have = append(have, at)
		}
	}
	for len(have) < p.s.CopiesRequired(w.link) {
		b, ok := p.choose(w.link, class, have)
		if !ok {
			return
		}
		have, w.bricks = append(have, b), append(w.bricks, b)
		w.head = cmp.Or(w.head, b)
	}
}

func (p *reservePlanner) movePlaces(w *want) {
	class := p.s.GMap(w.link.GMap).Classes.Shards
	for i, at := range w.places {
		if p.stays(at, class) || slices.ContainsFunc(p.rooms, func(r placement.Room) bool { return r.Brick == at && r.Class == class }) {
			continue
		}
		var others []placement.Brick
		for j, o := range p.s.Shards(w.link).Places {
			if j != i {
				others = append(others, w.places[j], o.At, o.To)
			}
		}
		if b, ok := p.choose(w.link, class, others); ok {
			w.places[i] = b
		}
	}
}

// choose returns a reserve room of a class for a link, on a node that has none of the given bricks. It prefers a site with few
// of those bricks, and then the room that holds least.
func (p *reservePlanner) choose(link placement.LinkID, class placement.Class, others []placement.Brick) (placement.Brick, bool) {
	free := slices.DeleteFunc(slices.Clone(p.reserve), func(r placement.Room) bool {
		return r.Class != class || onNode(others, r.Server) || p.s.Keeps(link, r.Brick)
	})
	if len(free) == 0 || p.soonFree(link, class, others) {
		return placement.Brick{}, false
	}
	inSite := map[string]int{}
	for _, v := range p.s.Nodes() {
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

// soonFree reports whether an encrypted brick of a class, on a node that has none of the given bricks, keeps a copy of the link only
// until a scrub has ended. Data is not stored in clear for that time.
func (p *reservePlanner) soonFree(link placement.LinkID, class placement.Class, others []placement.Brick) bool {
	return slices.ContainsFunc(p.s.KeptOf(link), func(k layout.KeptCopy) bool {
		at, _ := p.s.KeptAt(k)
		open := func(r placement.Room) bool { return r.Brick == at && r.Class == class && !r.Full }
		return !k.Checked && p.s.KeptReadable(k) && slices.ContainsFunc(p.rooms, open) && !onNode(others, at.Server)
	})
}

func onNode(bricks []placement.Brick, id placement.NodeID) bool {
	return slices.ContainsFunc(bricks, func(b placement.Brick) bool { return b.Server == id })
}
