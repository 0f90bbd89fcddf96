package health

import (
	"fmt"
	"slices"

	"petal/cluster/meta"
	"petal/placement"
)

// shardsView holds what a disk's health needs to know about the shard places of a link. It is
// zero for a link without parity.
type shardsView struct {
	data   int // how many places are needed to read
	places []placeView
	spare  bool // a node is up that could take over a lost place
}

// placeView describes a place like a member that is in sync, and filling if it lacks shards.
type placeView struct {
	memberView
	to string // the node that is getting its shards
}

// viewShards returns the places of a link. homes are the nodes that could take one.
func viewShards(s *meta.State, id placement.LinkID, homes []*meta.Node) (v shardsView) {
	x := s.Shards(id)
	if x == nil {
		return v
	}
	v.data, _ = s.GMap(id.GMap).Scheme.Shards()
	for _, p := range x.Places {
		view := placeView{memberView: viewBrick(s, p.At)}
		view.inSync, view.filling = true, p.Lacks
		if p.At.Server == 0 {
			view.name = ""
		}
		if p.To.Server != 0 {
			view.to = s.NameOf(p.To.Server)
		}
		v.places = append(v.places, view)
	}
	v.spare = slices.ContainsFunc(homes, func(h *meta.Node) bool {
		return !slices.ContainsFunc(x.Places, func(p meta.ShardPlace) bool { return p.At.Server == h.ID || p.To.Server == h.ID })
	})
	return v
}

// count counts such places, except that of the node called without.
func (v *shardsView) count(without string, such func(memberView) bool) (n int) {
	for _, p := range v.places {
		if p.name != without && such(p.memberView) {
			n++
		}
	}
	return n
}

// lacks reports whether a place is away or lacks shards.
func (v *shardsView) lacks() bool { return v.count("", memberView.serves) < len(v.places) }

// isServed reports whether all sealed data can be read if the node called without fails.
func (v *shardsView) isServed(without string) bool {
	return v.count(without, memberView.serves) >= v.data
}

// survives reports whether all sealed data still exists if the node called without is lost.
func (v *shardsView) survives(without string) bool {
	return v.count(without, memberView.isComplete) >= v.data
}

// explainShards says what is wrong with the shard places of links, and how to repair it.
func explainShards(links []linkView, say func(*[]string, string, ...any), why, fix *[]string) {
	var away, coming []string
	weak, unread, lost, homeless := 0, 0, 0, false
	for i := range links {
		v := &links[i].shards
		switch {
		case !v.lacks():
			continue
		case v.isServed(""):
			weak += links[i].buckets
		case v.survives(""):
			unread += links[i].buckets
		default:
			lost += links[i].buckets
		}
		for _, p := range v.places {
			switch {
			case p.serves():
				continue
			case p.up():
				say(why, "%s lacks some of its shards", p.name)
				coming = append(coming, p.name)
			case !p.lost:
				p.explainAway(say, why, fix, v.isServed(""), v.spare)
				away = append(away, p.name)
			}
			if p.to != "" {
				coming = append(coming, p.to)
			}
			homeless = homeless || p.gone() && p.to == "" && !v.spare
		}
	}
	if weak > 0 {
		say(why, "%d %% of the disk lacks shards: what is sealed there is read from the others, and nothing new is sealed", Percent(weak))
	}
	if unread > 0 {
		say(why, "sealed data in %d %% of the disk is not served: too few of its shards are on nodes that are up", Percent(unread))
		say(fix, "sealed data is served again as %s come back", listed(distinct(away)))
	}
	if lost > 0 {
		say(why, "sealed data in %d %% of the disk has too few shards left: reading what can't be rebuilt is an I/O error", Percent(lost))
		say(fix, "restore the disk from a backup; `petal scrub now --wait` lists blocks that are lost")
	}
	if weak > 0 && len(coming) > 0 {
		say(fix, "wait: shards are being rebuilt on %s", listed(distinct(coming)))
	}
	if weak > 0 && homeless {
		say(fix, "if a node is gone for good, let another one join (`petal cluster token`): no present node can take the missing shards")
	}
}

// SealingWaits says why some links seal nothing now. It is empty if all can.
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
	return fmt.Sprintf("new data in %d %% of the disk is not sealed because %s", Percent(buckets), listed(distinct(causes)))
}

// distinct sorts names, and returns each once.
func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
