package explore

import (
	"petal/cluster/link"
	"petal/placement"
)

// With Case.Early, a head sends a member its marks before the sync points. A blank member also copies the marked
// blocks before it joins (docs/internals/protocol.md, Rejoining).

// msgEarlyMarks is the packet that carries such marks. The state machine never sees it.
const msgEarlyMarks link.MsgKind = 255

// listing is what a head knows about the marks that it has sent early. Its ver is 0 if it has sent none.
type listing struct {
	to, ver uint8             // the member's slot, and the link version
	sent    [maxMembers]uint8 // by the member that lacks them: the blocks that were sent, and have not been written since
}

// sentEarly returns the marks that a sync point from node x to a member need not list.
func (s *state) sentEarly(x int, to placement.Member) (sent [maxMembers]uint8) {
	if l := s.w.nodes[x].listing; l.to == uint8(to) && uint64(l.ver) == s.m[x].Config().Ver {
		return l.sent
	}
	return sent
}

// eachListing calls f for each mark that node x may send early.
func (s *state) eachListing(x int, f func(move)) {
	m := s.m[x]
	c, d := m.Config(), &s.w.nodes[x].brick
	if !s.k.Early || m.State() != link.Open || !m.Head() || m.Joining() {
		return
	}
	for to, who := range s.w.view(x).who {
		if l := s.w.nodes[x].listing; uint64(l.ver) == c.Ver && int(l.to) != to { // the lists of two members are independent
			continue
		}
		if c.InSync.Has(placement.Member(to)) || !s.connected(x, who) || s.m[who-1].Config().Ver != c.Ver { // it has not asked to join
			continue
		}
		for out := c.Slots &^ c.InSync; out != 0; out = out.Without(out.First()) {
			for b := range uint8(len(s.k.Blocks)) {
				of := out.First()
				missed := d.lacks(of)>>b&1 != 0 && (!d.inDoubt(b) || s.k.Broken&ListInDoubt != 0)
				if (missed || int(of) == to && c.Blank.Has(of)) && s.sentEarly(x, placement.Member(to))[of]>>b&1 == 0 {
					f(move{mvList, uint8(x), uint8(to)*maxMembers + uint8(of), b})
				}
			}
		}
	}
}

// list sends a member the mark of one block, which it or another member lacks.
func (s *state) list(x int, to, of placement.Member, block uint8) {
	l := listing{uint8(to), uint8(s.m[x].Config().Ver), s.sentEarly(x, to)}
	p := packet{kind: msgEarlyMarks, ver: l.ver, bucket: s.k.Blocks[block]}
	if l.sent[of] |= 1 << block; of == to {
		p.marks = 1 << block
	} else {
		p.others[of] = 1 << block
	}
	s.w.nodes[x].listing = l
	s.post(x, to, p)
}

// copiesEarly reports whether node x is a blank member that may copy blocks.
func (s *state) copiesEarly(x int) bool {
	return s.k.Early && s.m[x] != s.idle && s.m[x].Config().Blank.Has(placement.Member(s.w.nodes[x].slot-1))
}

// storeMarks stores the marks of a packet at node x. A block that the node has requested before may be outdated, and is dropped.
func (s *state) storeMarks(x int, p *packet) {
	v, bucket, blocks := &s.w.nodes[x], p.bucket, p.marks
	for m, lacks := range p.others {
		if lacks != 0 {
			if v.brick.ntodo+2 > maxTodo { // this update, and the node's own marks
				s.full = true
				return
			}
			v.brick.later(todo{kind: todoHandover, blocks: lacks, members: placement.Members(0).With(placement.Member(m))})
		}
	}
	v.brick.miss(blocks)
	v.brick.later(todo{kind: todoMiss, bucket: bucket, blocks: blocks})
	if s.copiesEarly(x) && blocks>>v.fetch.block&1 != 0 && s.k.Broken&FillOutdated == 0 {
		v.fetch = fetched{}
	}
}
