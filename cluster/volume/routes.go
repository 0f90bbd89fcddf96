package volume

import (
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// routes maps the chunks of a gmap's disks to nodes, according to this node's cluster state. It is only a
// hint for the first attempt, because every member validates the op (R1).
type routes struct {
	gmap  *placement.GMap
	links []route          // by position
	sole  placement.NodeID // the node that has the only copy of every link, or 0

	// The nodes that may cache writes to a write-back disk; see flush.go.
	cacher     placement.NodeID   // normally sole
	oldCachers []placement.NodeID // nodes of petal 0.3

	slots map[placement.NodeID]int // number of link members on each node

	stream streamRing // nil unless the gmap is a mirror on hard disks
}

// route describes the members of one link.
type route struct {
	link placement.LinkID
	placement.Config
	nodes  []placement.NodeID  // indexed by Member; 0 for an empty slot
	copies int                 // number of distinct nodes among the members
	data   []layout.ShardPlace // places of the data shards, for a parity link
}

// head returns the node that orders the link's writes.
func (r *route) head() placement.NodeID { return r.nodes[r.Head] }

// holder returns the node that stores the chunk's data shard once the chunk is sealed, or 0 if the link has
// no parity.
func (r *route) holder(c placement.Chunk) placement.NodeID {
	if len(r.data) == 0 {
		return 0
	}
	return r.data[c%placement.Chunk(len(r.data))].At.Server
}

// singleCopy reports whether all members of the link, in sync or not, are on one node. That node has two
// members while the link moves between its bricks.
func (r *route) singleCopy() bool { return r.copies == 1 }

func (r *routes) linkOf(f placement.Family, c placement.Chunk) *route {
	return &r.links[r.gmap.Table[placement.BucketOf(f, c)]]
}

// noRoute is the route of an op whose family is gone.
var noRoute = &route{nodes: make([]placement.NodeID, 1)}

// location identifies where a disk's data is stored. It changes when the disk switches to its copy.
type location struct {
	family placement.Family
	epoch  placement.Epoch // the disk's first epoch, which identifies it in operations
	routes *routes
}

func (h *location) key(c placement.Chunk) placement.Key {
	return placement.Key{Family: h.family, Node: h.epoch, Chunk: c}
}

func (h *location) linkOf(c placement.Chunk) *route { return h.routes.linkOf(h.family, c) }

func (h *location) equal(o *location) bool {
	return h.family == o.family && h.epoch == o.epoch && h.routes.equal(o.routes)
}

// newRoutes returns the routes of a gmap in a cluster state.
func newRoutes(s *meta.State, g *placement.GMap) *routes {
	links := make([]route, g.NumLinks)
	for p := range links {
		id := placement.LinkID{GMap: g.ID, Position: uint32(p)}
		links[p] = route{link: id, Config: s.Link(id), nodes: s.LinkNodes(id)}
		if k, _ := g.Scheme.Shards(); k > 0 {
			links[p].data = s.Shards(id).Places[:k]
		}
	}
	r := routesOf(g, links)
	r.setCachers(s)
	r.setStream(s)
	return r
}

// routesOf builds routes from the links and computes the derived fields.
func routesOf(g *placement.GMap, links []route) *routes {
	r := &routes{gmap: g, links: links, sole: links[0].head(), slots: map[placement.NodeID]int{}}
	for i := range links {
		l := &links[i]
		for m, node := range l.nodes {
			r.slots[node]++
			if node != 0 && !slices.Contains(l.nodes[:m], node) {
				l.copies++
			}
		}
		if !l.singleCopy() || l.head() != r.sole {
			r.sole = 0
		}
	}
	r.cacher = r.sole
	return r
}

// headLinks is a set of links that have the same head.
type headLinks struct {
	node  placement.NodeID
	links placement.Positions
	one   placement.LinkID // any one of the links
}

// heads groups the links by their head. If the gmap is not Uniform, it returns each link separately, because
// the heads may then run petal 0.1, which answers for one link per request.
func (r *routes) heads() (all []headLinks) {
	for p := range r.links {
		by := r.links[p].head()
		i := slices.IndexFunc(all, func(x headLinks) bool { return x.node == by && r.gmap.Uniform })
		if i < 0 {
			i, all = len(all), append(all, headLinks{node: by, one: r.links[p].link})
		}
		all[i].links.Add(uint32(p))
	}
	return all
}

// adjacent returns the link and head of chunk c. It also returns the last chunk of the run that starts at c
// and stays in the same link. The run is limited to the number of chunks that the first step of a mapQuery
// requests.
func (r *routes) adjacent(f placement.Family, c, last placement.Chunk) ([]headLinks, placement.Chunk) {
	l, to := r.linkOf(f, c), c
	for to < last && to-c < 1<<querySteps[0]-1 && r.linkOf(f, to+1) == l {
		to++
	}
	h := headLinks{node: l.head(), one: l.link}
	h.links.Add(l.link.Position)
	return []headLinks{h}, to
}

func (r *routes) equal(o *routes) bool {
	if r.cacher != o.cacher || !slices.Equal(r.oldCachers, o.oldCachers) {
		return false
	}
	return slices.Equal(r.stream, o.stream) && slices.EqualFunc(r.links, o.links, func(a, b route) bool {
		return a.link == b.link && a.Config == b.Config && slices.Equal(a.nodes, b.nodes) && slices.Equal(a.data, b.data)
	})
}

// inSyncAt reports whether a node has a member in sync.
func (r *route) inSyncAt(id placement.NodeID) bool {
	for i, node := range r.nodes {
		if node == id && r.InSync.Has(placement.Member(i)) {
			return true
		}
	}
	return false
}
