package placement

import (
	"errors"
	"fmt"
	"slices"
)

// MaxRing is the maximum number of nodes in a GMap created by New. It limits how many nodes a barrier must
// contact, and how much data the loss of neighbouring nodes can affect.
const MaxRing = 64

// MaxLinks is the maximum number of links in a GMap: one for every runBuckets buckets.
const MaxLinks = Buckets / runBuckets

// Positions is a set of links of one GMap.
type Positions [MaxLinks / 8]byte

// Add adds the link at a position below MaxLinks.
func (s *Positions) Add(p uint32) { s[p/8] |= 1 << (p % 8) }

// Remove removes the link at a position below MaxLinks.
func (s *Positions) Remove(p uint32) { s[p/8] &^= 1 << (p % 8) }

// Has reports whether the link at a position below MaxLinks is in the set.
func (s *Positions) Has(p uint32) bool { return s[p/8]>>(p%8)&1 != 0 }

// runBuckets is the number of consecutive buckets that share a link in a uniform GMap. They cover 1 MiB of a
// disk, so that a large command involves only one head.
const runBuckets = 16

// Errors that New, NewUniform, Restore and RestoreUniform wrap with the details and a remedy.
var (
	ErrTooFewServers  = errors.New("placement: too few nodes")
	ErrTooManyServers = errors.New("placement: too many nodes")
	ErrInvalidGMap    = errors.New("placement: invalid gmap")
)

// Place is a node and its site. All nodes without a site count as one site.
type Place struct {
	Server NodeID
	Site   string
}

// GMap maps buckets to links, and each link to its initial nodes (chained declustering). It is immutable.
//
//	link      0 1 2 3 4 5 ...      Table: bucket -> link
//	          | | | | | |
//	ring      A B C D A B ...      the first copy, which is the head candidate
//	          B C D A B C ...      the second copy: the next on the ring
//
// There are two kinds of GMap. In a uniform GMap, link = bucket / 16 mod NumLinks. The number of links does
// not depend on the number of nodes, so data can be rebalanced by moving whole links. The other kind, created
// by New, has one link for each ring position. Its buckets are assigned individually, so its Table must be
// stored.
//
// All methods may be called concurrently. Only Links and ShardServers allocate.
type GMap struct {
	ID       uint32
	Scheme   Scheme
	Copies   int             // number of copies of each bucket: Scheme.Copies()
	Ring     []NodeID        // distinct nodes; read-only
	NumLinks int             // links are numbered from 0; the number is LinkID.Position
	Table    [Buckets]uint16 // link of each bucket
	Uniform  bool            // the other fields follow from Ring and NumLinks, so Table need not be stored
	Home     NodeID          // the node that should head all links (see NewAtHome); 0 if the heads are spread
	Classes  Classes         // zero in a new GMap; its creator may set them before sharing it

	members [][]NodeID // initial nodes of each link; slices of one array that holds Ring and then repeats Ring's first Copies-1 nodes
}

// New distributes the buckets evenly over nodes. Consecutive buckets go to consecutive nodes, and neighbours
// on the ring are in different sites where possible. The result does not depend on the order of the nodes.
func New(id uint32, scheme Scheme, nodes []Place) (*GMap, error) {
	if err := checkRing(id, scheme, nodes, MaxRing); err != nil {
		return nil, err
	}
	g := newGMap(id, scheme, orderRing(nodes, scheme.Copies()), len(nodes))
	for b := range g.Table {
		g.Table[b] = uint16(b % g.NumLinks)
	}
	return g, nil
}

// LinksFor returns the number of links for a new uniform GMap on the given number of nodes. More links allow
// more even shares, but each link costs memory on its members, so the number is no larger than necessary.
func LinksFor(nodes int) int {
	if nodes < 24 {
		return MaxLinks / 2
	}
	return MaxLinks
}

// NewUniform distributes links evenly over nodes, on a ring ordered as by New. The number of links must
// divide MaxLinks.
func NewUniform(id uint32, scheme Scheme, nodes []Place, links int) (*GMap, error) {
	if err := checkUniform(id, scheme, nodes, links); err != nil {
		return nil, err
	}
	return newUniform(id, scheme, orderRing(nodes, scheme.Copies()), links), nil
}

// RestoreUniform rebuilds a uniform GMap from its stored parts. It validates and copies ring.
func RestoreUniform(id uint32, scheme Scheme, ring []NodeID, links int) (*GMap, error) {
	if err := checkUniform(id, scheme, placesOf(ring, MaxLinks), links); err != nil {
		return nil, err
	}
	return newUniform(id, scheme, slices.Clone(ring), links), nil
}

func checkUniform(id uint32, scheme Scheme, nodes []Place, links int) error {
	if links < 1 || MaxLinks%links != 0 {
		return fmt.Errorf("%w: gmap %d has %d links, which does not divide %d", ErrInvalidGMap, id, links, MaxLinks)
	}
	return checkRing(id, scheme, nodes, links)
}

func newUniform(id uint32, scheme Scheme, ring []NodeID, links int) *GMap {
	g := newGMap(id, scheme, ring, links)
	g.Uniform = true
	for b := range g.Table {
		g.Table[b] = uint16(b / runBuckets % links)
	}
	return g
}

// Restore rebuilds a non-uniform GMap from its stored parts. It validates and copies ring and table.
func Restore(id uint32, scheme Scheme, ring []NodeID, table []uint16) (*GMap, error) {
	if err := checkRing(id, scheme, placesOf(ring, MaxRing), MaxRing); err != nil {
		return nil, err
	}
	if len(table) != Buckets {
		return nil, fmt.Errorf("%w: gmap %d has a table of %d buckets, not %d", ErrInvalidGMap, id, len(table), Buckets)
	}
	g := newGMap(id, scheme, slices.Clone(ring), len(ring))
	for b, p := range table {
		if int(p) >= len(ring) {
			return nil, fmt.Errorf("%w: gmap %d has bucket %d at position %d of a ring of %d", ErrInvalidGMap, id, b, p, len(ring))
		}
		g.Table[b] = p
	}
	return g, nil
}

// placesOf converts a ring to Places. It returns at most limit+1, which is enough to detect that there are
// too many.
func placesOf(ring []NodeID, limit int) []Place {
	places := make([]Place, min(len(ring), limit+1))
	for i := range places {
		places[i].Server = ring[i]
	}
	return places
}

// newGMap assigns the links to nodes: link 0 starts at the first node of the ring, link 1 at the second, and
// so on around the ring. If the number of links is not a multiple of the number of nodes, the remaining links
// are spread evenly around the ring, beginning at a different node in each gmap. As a result, any two nodes
// differ by at most one in their number of copies and in their number of heads.
func newGMap(id uint32, scheme Scheme, ring []NodeID, links int) *GMap {
	n, copies := len(ring), scheme.Copies()
	g := &GMap{ID: id, Scheme: scheme, Copies: copies, Ring: ring, NumLinks: links, members: make([][]NodeID, links)}
	twice := append(slices.Clone(ring), ring[:copies-1]...)
	rest := links % n
	for l := range g.members {
		at := l % n
		if over := l - (links - rest); over >= 0 {
			at = (over*n/rest + int(id%uint32(n))) % n
		}
		g.members[l] = twice[at : at+copies : at+copies]
	}
	return g
}

func checkRing(id uint32, scheme Scheme, nodes []Place, limit int) error {
	switch n := len(nodes); {
	case id == 0:
		return fmt.Errorf("%w: a gmap cannot have the number 0", ErrInvalidGMap)
	case scheme.Copies() == 0:
		return fmt.Errorf("%w: gmap %d uses unknown %v", ErrInvalidGMap, id, scheme)
	case scheme.Seals() && n < scheme.Width():
		return fmt.Errorf("%w: %v keeps %d shards, each on a different node; nodes with drives: %d; add nodes or choose a narrower scheme",
			ErrTooFewServers, scheme, scheme.Width(), n)
	case n < scheme.Copies():
		return fmt.Errorf("%w: %v keeps %d copies, each on a different node; nodes with drives: %d; add nodes or choose a scheme with fewer copies",
			ErrTooFewServers, scheme, scheme.Copies(), n)
	case n > limit:
		return fmt.Errorf("%w: gmap %d can use at most %d", ErrTooManyServers, id, limit)
	}
	for i, p := range nodes {
		if p.Server == 0 {
			return fmt.Errorf("%w: gmap %d contains node 0, which is invalid", ErrInvalidGMap, id)
		}
		if slices.ContainsFunc(nodes[:i], func(q Place) bool { return q.Server == p.Server }) {
			return fmt.Errorf("%w: gmap %d contains node %d twice", ErrInvalidGMap, id, p.Server)
		}
	}
	return nil
}

// Position returns the number of the link that a bucket belongs to.
func (g *GMap) Position(b Bucket) uint32 { return uint32(g.Table[b]) }

// LinkOf returns the link that a bucket belongs to.
func (g *GMap) LinkOf(b Bucket) LinkID { return LinkID{GMap: g.ID, Position: uint32(g.Table[b])} }

// Members returns the initial nodes of a link, indexed by Member, so the head candidate is first. It returns
// nil if the link does not exist. Callers must not modify the slice.
func (g *GMap) Members(position uint32) []NodeID {
	if uint64(position) >= uint64(len(g.members)) {
		return nil
	}
	return g.members[position]
}

// ShardServers returns the nodes that initially hold the shards of a link, indexed by place. These are the
// link's first member and its successors on the ring. The link must exist.
func (g *GMap) ShardServers(position uint32) []NodeID {
	k, m := g.Scheme.Shards()
	at := slices.Index(g.Ring, g.members[position][0])
	return slices.Concat(g.Ring[at:], g.Ring[:at])[:k+m]
}

// MemberOf returns the index of a node among a link's Members, or false if it is not a member.
func (g *GMap) MemberOf(position uint32, s NodeID) (Member, bool) {
	for i, m := range g.Members(position) {
		if m == s {
			return Member(i), true
		}
	}
	return 0, false
}

// Links appends to dst, in ascending order, the links whose Members include a node.
func (g *GMap) Links(dst []LinkID, s NodeID) []LinkID {
	for l, members := range g.members {
		if slices.Contains(members, s) {
			dst = append(dst, LinkID{GMap: g.ID, Position: uint32(l)})
		}
	}
	return dst
}
