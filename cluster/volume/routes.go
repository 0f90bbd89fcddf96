package volume

import (
	"slices"

	"petal/cluster/meta"
	"petal/placement"
)

// routes says which servers have the chunks of a gmap's disks, as far as this node
// knows. It is only a hint for the first attempt, since every member checks (R1).
type routes struct {
	gmap  *placement.GMap
	links []route          // by position
	sole  placement.NodeID // has the only copy of everything; 0: none does

	slots map[placement.NodeID]int // how many members of the links each server is
}

// route is one link.
type route struct {
	link placement.LinkID
	placement.Config
	nodes  []placement.NodeID // by member; 0: nobody has that slot
	copies int                // how many servers are members
	data   []meta.ShardPlace  // of the data shards, if the link has parity
}

// head is the server that orders the link's writes.
func (r *route) head() placement.NodeID { return r.nodes[r.Head] }

// holder returns the server that has a chunk if that is sealed, or 0.
func (r *route) holder(c placement.Chunk) placement.NodeID {
	if len(r.data) == 0 {
		return 0
	}
	return r.data[c%placement.Chunk(len(r.data))].At.Server
}

// singleCopy reports whether only one server has the link, in sync or not, be it on one of
// its bricks or, while it moves between them, on two.
func (r *route) singleCopy() bool { return r.copies == 1 }

// linkOf returns the link of a family's chunk.
func (r *routes) linkOf(f placement.Family, c placement.Chunk) *route {
	return &r.links[r.gmap.Table[placement.BucketOf(f, c)]]
}

// noRoute leads nowhere.
var noRoute = &route{nodes: make([]placement.NodeID, 1)}

// home is where a disk's data is. It changes when the disk goes on as its copy.
type home struct {
	family placement.Family
	epoch  placement.Epoch // the disk's first one, by which operations name it
	routes *routes
}

func (h *home) key(c placement.Chunk) placement.Key {
	return placement.Key{Family: h.family, Node: h.epoch, Chunk: c}
}

func (h *home) linkOf(c placement.Chunk) *route { return h.routes.linkOf(h.family, c) }

func (h *home) equal(o *home) bool {
	return h.family == o.family && h.epoch == o.epoch && h.routes.equal(o.routes)
}

// newRoutes returns the routes of a gmap under a state.
func newRoutes(s *meta.State, g *placement.GMap) *routes {
	links := make([]route, g.NumLinks)
	for p := range links {
		id := placement.LinkID{GMap: g.ID, Position: uint32(p)}
		links[p] = route{link: id, Config: s.Link(id), nodes: s.LinkNodes(id)}
		if k, _ := g.Scheme.Shards(); k > 0 {
			links[p].data = s.Shards(id).Places[:k]
		}
	}
	return routesOf(g, links)
}

// routesOf fills in what follows from the links' servers.
func routesOf(g *placement.GMap, links []route) *routes {
	r := &routes{gmap: g, links: links, sole: links[0].head(), slots: map[placement.NodeID]int{}}
	for i := range links {
		l := &links[i]
		for m, srv := range l.nodes {
			r.slots[srv]++
			if srv != 0 && !slices.Contains(l.nodes[:m], srv) {
				l.copies++
			}
		}
		if !l.singleCopy() || l.head() != r.sole {
			r.sole = 0
		}
	}
	return r
}

// headLinks are links that a server is the head of.
type headLinks struct {
	by    placement.NodeID
	links placement.Positions
	one   placement.LinkID // of them
}

// heads returns the servers that are heads, with what they lead: at once all that they do,
// or one link after the other where servers of a release before 3 may be among them.
func (r *routes) heads() (all []headLinks) {
	for p := range r.links {
		by := r.links[p].head()
		i := slices.IndexFunc(all, func(x headLinks) bool { return x.by == by && r.gmap.Uniform })
		if i < 0 {
			i, all = len(all), append(all, headLinks{by: by, one: r.links[p].link})
		}
		all[i].links.Add(uint32(p))
	}
	return all
}

// adjacent returns the head of a chunk, with that one link, and the last of the chunks in a row
// that lie there, too, as far as one answer goes.
func (r *routes) adjacent(f placement.Family, c, last placement.Chunk) ([]headLinks, placement.Chunk) {
	l, to := r.linkOf(f, c), c
	for to < last && to-c < 1<<querySteps[0]-1 && r.linkOf(f, to+1) == l {
		to++
	}
	h := headLinks{by: l.head(), one: l.link}
	h.links.Add(l.link.Position)
	return []headLinks{h}, to
}

// equal reports whether two routes are the same in every link.
func (r *routes) equal(o *routes) bool {
	return slices.EqualFunc(r.links, o.links, func(a, b route) bool {
		return a.link == b.link && a.Config == b.Config && slices.Equal(a.nodes, b.nodes) && slices.Equal(a.data, b.data)
	})
}

// inSyncAt reports whether a server is a member in sync.
func (r *route) inSyncAt(id placement.NodeID) bool {
	for i, srv := range r.nodes {
		if srv == id && r.InSync.Has(placement.Member(i)) {
			return true
		}
	}
	return false
}
