package health

import (
	"cmp"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/times"
	"petal/placement"
)

// Unwell lists the disks that are not healthy.
func Unwell(s *meta.State, quorum bool) []api.Unwell {
	out, health := []api.Unwell{}, NewDisks(s, quorum)
	for _, d := range s.Disks() {
		if h := health.Of(d); h.State != "healthy" {
			out = append(out, api.Unwell{Disk: d.Name, Health: h})
		}
	}
	return out
}

// Disks judges disks and snapshots by one agreed state. All that lie in the same places are as
// well as each other, but for what they have lost, so each placement is looked at once.
type Disks struct {
	s      *meta.State
	quorum bool
	seen   map[uint32]api.Health // by gmap
}

// NewDisks returns a Disks for s. quorum reports whether the node is in contact with a majority.
func NewDisks(s *meta.State, quorum bool) Disks {
	return Disks{s, quorum, map[uint32]api.Health{}}
}

// Of returns the health of a disk.
func (j Disks) Of(d *meta.Disk) api.Health { return withLoss(j.placed(j.gmapOf(d.Family)), j.s, d) }

// Earlier judges those of a disk's snapshots that lie elsewhere than the disk, once for each
// placement. They are from before a change of its scheme.
func (j Disks) Earlier(d *meta.Disk, snapshots []*meta.Snapshot) (out []api.Health) {
	gmaps := []uint32{j.gmapOf(d.Family)}
	for _, x := range snapshots {
		if gmap := j.gmapOf(x.Family); !slices.Contains(gmaps, gmap) {
			gmaps, out = append(gmaps, gmap), append(out, j.placed(gmap))
		}
	}
	return out
}

func (j Disks) gmapOf(family placement.Family) uint32 {
	if f := j.s.Family(family); f != nil {
		return f.GMap
	}
	return 0
}

func (j Disks) placed(gmap uint32) api.Health {
	h, ok := j.seen[gmap]
	if !ok {
		h = healthOf(viewLinks(j.s, gmap))
		h.Risks = withVotes(h.Risks, viewVotes(j.s))
		h = knownHealth(h, j.quorum)
		j.seen[gmap] = h
	}
	return h
}

func describeLink(s *meta.State, v linkView, disks []string) api.Link {
	l := s.LinkInfo(v.id)
	out := api.Link{ID: v.id.String(), Nodes: []string{}, InSync: []string{}, Version: l.Ver, State: healthOf([]linkView{v}).State, Disks: disks, Percent: Percent(v.buckets)}
	add := func(names *[]string, name string) {
		if !slices.Contains(*names, name) { // a node may have the link on two bricks
			*names = append(*names, name)
		}
	}
	for i, m := range v.members {
		add(&out.Nodes, m.name)
		if m.inSync {
			add(&out.InSync, m.name)
		}
		if m.filling {
			add(&out.Filling, m.name)
		}
		if placement.Member(i) == l.Head {
			out.Head = m.name
		}
	}
	for _, p := range v.shards.places {
		out.Shards = append(out.Shards, api.ShardPlace{Node: p.name, To: p.to, Lacks: p.filling, Away: !p.up()})
	}
	if out.State != "healthy" && !l.Degraded.IsZero() {
		out.Since = &l.Degraded
	}
	return out
}

// StopsWithout lists the disks that are served at present and would be interrupted, wholly or
// partly, while a node is off.
func StopsWithout(s *meta.State, srv *meta.Node) []string {
	stops, seen := []string{}, map[uint32]bool{}
	for _, d := range s.Disks() {
		gmap := s.Family(d.Family).GMap
		stop, known := seen[gmap]
		if !known {
			stop = slices.ContainsFunc(risks(viewLinks(s, gmap)), func(r api.Risk) bool { return r.Node == srv.Name })
			seen[gmap] = stop
		}
		if stop {
			stops = append(stops, d.Name)
		}
	}
	return stops
}

// replaced returns when the copies of a server that is down will be made anew elsewhere.
func replaced(s *meta.State, srv *meta.Node) time.Time {
	return srv.Down.Add(times.Default().Replace * time.Duration(cmp.Or(s.TimesPermille(), 1000)) / 1000)
}

// Links describes all links of the cluster.
func Links(s *meta.State) []api.Link {
	out := []api.Link{}
	for _, g := range s.GMaps() {
		disks := []string{}
		for _, d := range s.Disks() {
			if f := s.Family(d.Family); f != nil && f.GMap == g.ID {
				disks = append(disks, d.Name)
			}
		}
		for _, v := range viewLinks(s, g.ID) {
			out = append(out, describeLink(s, v, disks))
		}
	}
	return out
}
