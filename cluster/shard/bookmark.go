package shard

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/placement"
)

// A pass over a large hard disk takes days. The passes of a brick are therefore stored in its bookmark (Brick.SaveBookmark),
// as a JSON array of savedPass, and continue from there after a restart.

const (
	// saveAfterLeases is the least time between the writes of a bookmark, in lease times. By default, that is a minute.
	saveAfterLeases = 30
	// oldestPass is the age above which a stored pass is ignored, because the clock was probably wrong.
	oldestPass = 366 * 24 * time.Hour
)

type savedPass struct {
	BeganMs   int64 // Unix time
	GMap      uint32
	Parts     []savedPart
	Positions map[placement.Family]brick.DrivePosition
	Damaged   []placement.Key
}

type savedPart struct {
	Position uint32 // of the link
	Place    int    // or copyOfLink
	Round    *Round // nil if the part no longer needs the pass
}

// bookmark returns the bookmark for a pass's brick, or nil if the pass has been saved recently.
func (x *passes) bookmark(c *Config, running *pass) []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	s, now := c.State(), c.Clock.Now()
	if now-running.saved < saveAfterLeases*c.Times.Current().Lease {
		return nil
	}
	running.saved = now
	needed := map[*pass]bool{}
	for part, m := range x.of {
		if m.b == running.b && m.round.isNext(s, part.link) {
			needed[m.pass] = true
		}
	}
	var all []savedPass
	for p := range needed {
		p.saved = now
		out := savedPass{BeganMs: c.Wall().Add(p.began - now).UnixMilli(), GMap: p.parts[0].link.GMap,
			Positions: map[placement.Family]brick.DrivePosition{}, Damaged: slices.SortedFunc(maps.Keys(p.damaged), placement.CompareKeys)}
		for _, part := range p.parts {
			one := savedPart{Position: part.link.Position, Place: part.i}
			if m := x.of[part]; m.pass == p {
				one.Round = &m.round
			}
			out.Parts = append(out.Parts, one)
		}
		for f, at := range p.families {
			out.Positions[f] = at.position
		}
		all = append(all, out)
	}
	slices.SortFunc(all, func(a, b savedPass) int { // the simulator needs the same bytes in each run
		return cmp.Or(cmp.Compare(a.GMap, b.GMap), cmp.Compare(a.Parts[0].Position, b.Parts[0].Position), cmp.Compare(a.BeganMs, b.BeganMs))
	})
	data, _ := json.Marshal(all) // cannot fail for these types
	return data
}

// resume restores the passes in a bookmark of the request's brick. It ignores what it cannot use. The caller holds x.mu.
func (x *passes) resume(r *request, s *meta.State, bookmark []byte) {
	var all []savedPass
	if bookmark == nil || json.Unmarshal(bookmark, &all) != nil {
		return
	}
	now := r.h.s.c.Clock.Now()
	for _, saved := range all {
		g, age := s.GMap(saved.GMap), r.h.s.c.Wall().Sub(time.UnixMilli(saved.BeganMs))
		if g == nil || age < 0 || age > oldestPass || slices.ContainsFunc(saved.Parts, func(p savedPart) bool { return !p.existsIn(g) }) {
			continue
		}
		p := newPass(r.b, now)
		p.began -= age
		for _, one := range saved.Parts {
			part := place{placement.LinkID{GMap: g.ID, Position: one.Position}, one.Place, r.brick}
			if p.parts = append(p.parts, part); one.Round != nil {
				x.of[part] = membership{pass: p, round: *one.Round, resumed: true}
			}
		}
		for f, position := range saved.Positions {
			p.families[f] = &progress{position: position}
		}
		for _, k := range saved.Damaged {
			p.damaged[k] = true
		}
	}
}

func (p savedPart) existsIn(g *placement.GMap) bool {
	k, m := g.Scheme.Shards()
	return int(p.Position) < g.NumLinks && p.Place >= copyOfLink && p.Place < k+m
}
