package shard

import (
	"maps"
	"slices"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// A pass reads and verifies what one brick stores for several links, in the order of the drive. Consecutive MiB of a disk
// belong to different links, so a brick that read one link at a time would seek for each MiB. The heads of these links
// advance the pass step by step (Link.Verify), and then compare the checksums in the maps (Link.Recall).
//
// A pass covers either copies or shards. It survives a restart (bookmark.go).
type pass struct {
	b        *brick.Brick
	parts    []place // i is copyOfLink for a copy
	began    time.Duration
	saved    time.Duration                  // when the pass was last stored, or when it was created
	families map[placement.Family]*progress // by the family of the disks
	// damaged holds the chunks in which the pass may have read a bad block, without their epochs. Brick.MayBeDamaged
	// knows them too, but only until a restart.
	damaged map[placement.Key]bool
}

func newPass(b *brick.Brick, now time.Duration) *pass {
	return &pass{b: b, began: now, saved: now, families: map[placement.Family]*progress{}, damaged: map[placement.Key]bool{}}
}

// passLinks is the number of links that a pass should have; it may have almost twice as many. A larger pass has
// longer ranges on the drive, but its links wait longer for their results.
const passLinks = 16

// copyOfLink stands for the number of a place where a link's copy is meant.
const copyOfLink = -1

// progress is the state of a pass in one family.
type progress struct {
	position brick.DrivePosition // everything before it has been read
	done     bool
	order    *brick.DriveOrder // nil before the first step and after the last; only the running step uses it
	waiting  []*request        // the request whose step is running, and those that have arrived since
}

// passes holds the latest pass of each copy and place on this node. Its mutex also guards the passes.
type passes struct {
	mu sync.Mutex
	of map[place]membership
}

// membership is the pass that includes a copy or place, and the round for which it does so.
type membership struct {
	*pass
	round Round
	// resumed is true if the membership comes from a bookmark, and no head has asked for it since. It may then be older
	// than the pass that a head has seen finish.
	resumed bool
}

// Round identifies one scrub of a link. Everything that a brick has read for a round was read after that scrub was
// requested and after the previous one ended.
type Round struct {
	Asked   uint64 // layout.Scrub.Asked; a pass also serves lower values
	AfterMs int64  // distinguishes the scrubs with the same Asked
}

// NextRound returns the round of a link's next regular scrub. It does not depend on the link's version or head.
func NextRound(s *meta.State, id placement.LinkID) Round {
	return Round{s.Scrub().Asked, s.Scrubbed(id).Began.UnixMilli()}
}

// isNext reports whether a pass for this round serves the link's next regular scrub.
func (r Round) isNext(s *meta.State, id placement.LinkID) bool { return r.covers(NextRound(s, id)) }

func (r Round) covers(wanted Round) bool {
	return r.AfterMs == wanted.AfterMs && r.Asked >= wanted.Asked
}

// part returns the copy or place to which a request refers.
func (r *request) part() place {
	if r.key.Family.IsShards() {
		return r.place
	}
	return place{r.link, copyOfLink, r.brick}
}

// serves reports whether the latest pass of a part is on the given brick and valid for a round. The caller holds x.mu.
func (x *passes) serves(p place, b *brick.Brick, round Round) bool {
	m := x.of[p]
	return m.pass != nil && m.b == b && m.round.covers(round)
}

// begin starts a pass for the request's link, and for its neighbours that are due and have no pass. The caller holds x.mu.
func (x *passes) begin(r *request, s *meta.State, g *placement.GMap, step VerifyStep) {
	maps.DeleteFunc(x.of, func(p place, m membership) bool { return s.GMapGone(p.link.GMap) || m.b.Failed() != nil })
	p := newPass(r.b, r.h.s.c.Clock.Now())
	add := func(part place, round Round) {
		p.parts, x.of[part] = append(p.parts, part), membership{pass: p, round: round}
	}
	add(r.part(), step.Round)
	if step.DueByMs == 0 {
		return
	}
	for _, part := range r.neighbours(s, g) {
		if round := NextRound(s, part.link); s.ScrubDue(part.link, time.UnixMilli(step.DueByMs)) && !x.serves(part, r.b, round) {
			add(part, round)
		}
	}
}

// neighbours returns the brick's other copies or places that may share a pass with the request's. It halves the range of
// positions until few enough are left. All bricks therefore divide the links at the same positions, and finish their
// passes together. Otherwise they would take turns, while the heads wait for one of them.
func (r *request) neighbours(s *meta.State, g *placement.GMap) (parts []place) {
	here := placement.Brick{Server: r.h.s.c.Self, Number: r.brick}
	for _, id := range s.LinksIn(g.ID) {
		if part, ok := partOn(s, id, here, r.key.Family.IsShards()); ok && id != r.link {
			parts = append(parts, part)
		}
	}
	for span := uint32(placement.MaxLinks); len(parts)+1 >= 2*passLinks; span /= 2 {
		parts = slices.DeleteFunc(parts, func(p place) bool { return p.link.Position/span != r.link.Position/span })
	}
	return parts
}

// partOn returns the place of a link that is on a brick, or the link's copy if the brick has one that is in sync.
func partOn(s *meta.State, id placement.LinkID, at placement.Brick, shards bool) (place, bool) {
	if !shards {
		for m, member := range s.LinkBricks(id) {
			if member == at && s.Link(id).InSync.Has(placement.Member(m)) {
				return place{id, copyOfLink, at.Number}, true
			}
		}
	} else if x := s.Shards(id); x != nil {
		for i, p := range x.Places {
			if p.At == at {
				return place{id, i, at.Number}, true
			}
		}
	}
	return place{}, false
}

// chunks returns the chunks that the pass must read in a family of disks.
func (p *pass) chunks(g *placement.GMap, f placement.Family) (sets []brick.ChunkSet) {
	next := map[placement.Family][]func(placement.Chunk) placement.Chunk{}
	for _, part := range p.parts {
		if part.i == copyOfLink {
			next[f] = append(next[f], g.Chunks(f, part.link.Position))
			continue
		}
		k, _ := g.Scheme.Shards()
		first := placement.ShardKey(f, part.link.Position, 0, part.i, k)
		next[first.Family] = append(next[first.Family], shardsOf(first.Chunk))
	}
	for _, f := range [...]placement.Family{f, f.DataShards(), f.ParityShards()} {
		if all := next[f]; all != nil {
			sets = append(sets, brick.ChunkSet{Family: f, Next: func(from placement.Chunk) placement.Chunk {
				first := placement.Chunk(brick.NoChunk)
				for _, one := range all {
					first = min(first, one(from))
				}
				return first
			}})
		}
	}
	return sets
}

// vouches reports whether the latest pass has read all that the request's copy or place has in the request's family, and
// has found the request's chunks intact.
func (x *passes) vouches(r *request) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	m := x.of[r.part()]
	if m.pass == nil || m.b != r.b || m.resumed {
		return false
	}
	at := m.families[r.key.Family.Disks()]
	return at != nil && at.done && !slices.ContainsFunc(r.marks, func(mark wire.Mark) bool { return m.damaged[brick.WithoutEpoch(mark.Key)] })
}
