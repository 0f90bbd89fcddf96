package health

import (
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// shardsView describes the shard places of a link. It is zero for a link without parity.
type shardsView struct {
	data     int // the number of places that a read needs
	places   []placeView
	spare    bool    // a node is up that could take over a lost place
	makeRoom api.Fix // the fix that provides such a node
}

// placeView describes a shard place in the terms of a link member. A place always counts as in sync, and
// counts as filling while it lacks shards.
type placeView struct {
	memberView
	to string // the node to which the place's shards are moving, if any
}

// viewShards describes the places of a link. The last argument lists the nodes that could take over a place.
func viewShards(s *meta.State, id placement.LinkID, destinations []*layout.Node) (v shardsView) {
	x := s.Shards(id)
	if x == nil {
		return v
	}
	v.data, _ = s.GMap(id.GMap).Scheme.Shards()
	for _, p := range x.Places {
		view := placeView{memberView: viewBrick(s, p.At)}
		view.inSync, view.filling = true, p.Lacks
		view.memberView = view.withSpaceOf(s, p.At)
		if p.At.Server == 0 {
			view.name = ""
		}
		if p.To.Server != 0 {
			view.to = s.NameOf(p.To.Server)
		}
		v.places = append(v.places, view)
	}
	v.spare = slices.ContainsFunc(destinations, func(h *layout.Node) bool {
		return !slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return p.At.Server == h.ID || p.To.Server == h.ID })
	})
	return v
}

// count returns the number of places that match, ignoring any on the named node.
func (v *shardsView) count(without string, matches func(memberView) bool) (n int) {
	for _, p := range v.places {
		if p.name != without && matches(p.memberView) {
			n++
		}
	}
	return n
}

// lacks reports whether a place is out of service or lacks shards.
func (v *shardsView) lacks() bool { return v.count("", memberView.serves) < len(v.places) }

// isServed reports whether all sealed data could still be read if the named node failed. See linkView.isServed.
func (v *shardsView) isServed(without string) bool {
	return v.count(without, func(m memberView) bool { return m.serves() && m.remains(without) }) >= v.data
}

// survives reports whether all sealed data would still exist if the named node were lost.
func (v *shardsView) survives(without string) bool {
	return v.count(without, memberView.isComplete) >= v.data
}

// SealingWaits returns why a part of a placement is not being sealed, or "" if nothing prevents sealing.
func SealingWaits(s *meta.State, gmap uint32) string {
	links := viewLinks(s, gmap)
	var causes []string
	buckets := 0
	for i := range links {
		l, before := &links[i], len(causes)
		for _, p := range l.shards.places {
			switch {
			case !p.up() && !p.lost:
				causes = append(causes, p.name+" is out of service")
			case !p.serves():
				causes = append(causes, "shards are missing")
			case p.to != "":
				causes = append(causes, "shards are moving")
			}
		}
		if len(causes) == before && (l.lacksCopies() || slices.ContainsFunc(l.members, func(m memberView) bool { return !m.serves() })) {
			causes = append(causes, "copies are missing or moving")
		}
		if len(causes) > before {
			buckets += l.buckets
		}
	}
	if buckets == 0 {
		return ""
	}
	slices.Sort(causes)
	return fmt.Sprintf("new data in %d%% of the disk is not sealed because %s", Percent(buckets), phrase.Some(slices.Compact(causes)))
}
