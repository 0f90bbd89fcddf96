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
	to, ver uint8 // the member's slot, and the link version
	sent    uint8 // the blocks that were sent, and have not been written since
}

// sentEarly returns the blocks that a sync point from node x need not list for a member.
func (s *state) sentEarly(x int, to placement.Member) uint8 {
	if l := s.w.nodes[x].listing; l.to == uint8(to) && uint64(l.ver) == s.m[x].Config().Ver {
		return l.sent
	}
	return 0
}

// eachListing calls f for each block that node x may send early.
func (s *state) eachListing(x int, f func(move)) {
	m := s.m[x]
	c, d := m.Config(), &s.w.nodes[x].brick
	if !s.k.Early || m.State() != link.Open || !m.Head() || m.Joining() || c.InSync == c.Slots {
		return
	}
	to := (c.Slots &^ c.InSync).First()
	y := int(s.w.view(x).who[to]) - 1
	if s.w.net[pairOf(x, y)] != netUp || s.m[y].Config().Ver != c.Ver { // the member has not asked to join
		return
	}
	for b := range uint8(len(s.k.Blocks)) {
		missed := d.lacks(to)>>b&1 != 0 && (!d.inDoubt(b) || s.k.Broken&ListInDoubt != 0)
		if (c.Blank.Has(to) || missed) && s.sentEarly(x, to)>>b&1 == 0 {
			f(move{mvList, uint8(x), uint8(to), b})
		}
	}
}

// list sends the mark of one block.
func (s *state) list(x int, to placement.Member, block uint8) {
	ver := uint8(s.m[x].Config().Ver)
	s.w.nodes[x].listing = listing{uint8(to), ver, s.sentEarly(x, to) | 1<<block}
	s.post(x, to, packet{kind: msgEarlyMarks, ver: ver, bucket: s.k.Blocks[block], marks: 1 << block})
}

// copiesEarly reports whether node x is a blank member that may copy blocks.
func (s *state) copiesEarly(x int) bool {
	return s.k.Early && s.m[x] != s.idle && s.m[x].Config().Blank.Has(placement.Member(s.w.nodes[x].slot-1))
}

// addMissing makes blocks missing at node x. A block that the node has requested before may be outdated, and is dropped.
func (s *state) addMissing(x int, bucket, blocks uint8) {
	v := &s.w.nodes[x]
	v.brick.miss(blocks)
	v.brick.later(todo{kind: todoMiss, bucket: bucket, blocks: blocks})
	if s.copiesEarly(x) && blocks>>v.fetch.block&1 != 0 && s.k.Broken&FillOutdated == 0 {
		v.fetch = fetched{}
	}
}
