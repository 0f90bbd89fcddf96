package placement

import (
	"errors"
	"fmt"
	"slices"
)

// MaxRing is the greatest number of servers of a GMap that New makes. It limits how many servers
// a barrier must ask, and how much data the loss of neighbours can hit.
const MaxRing = 64

// MaxLinks is the greatest number of links of a GMap: one for each run of buckets.
const MaxLinks = Buckets / runBuckets

// Positions is a set of links of one GMap.
type Positions [MaxLinks / 8]byte

// Add adds the link at a position below MaxLinks.
func (s *Positions) Add(p uint32) { s[p/8] |= 1 << (p % 8) }

// Has reports whether the link at a position below MaxLinks is in the set.
func (s *Positions) Has(p uint32) bool { return s[p/8]>>(p%8)&1 != 0 }

// runBuckets is the number of consecutive buckets, 1 MiB of a disk, that share a link of a
// uniform GMap. So a large command is one operation at one head.
const runBuckets = 16

// Errors of New, NewUniform, Restore and RestoreUniform, for errors.Is. Their texts say what is
// wrong and what would help.
var (
	ErrTooFewServers  = errors.New("placement: too few nodes")
	ErrTooManyServers = errors.New("placement: too many nodes")
	ErrInvalidGMap    = errors.New("placement: invalid gmap")
)

// Place is a server and the site where it stands. All servers without a site count as one site.
type Place struct {
	Server NodeID
	Site   string
}

// GMap says which buckets belong to which link, and on which servers each link begins (chained
// declustering). It never changes.
//
//	link      0 1 2 3 4 5 ...      Table: bucket -> link
//	          | | | | | |
//	ring      A B C D A B ...      the first copy, which is the head candidate
//	          B C D A B C ...      the second copy: the next on the ring
//
// There are two kinds. In a uniform GMap the number of links does not depend on the servers, so
// that links can move to others: link = bucket / 16 mod NumLinks. The other kind, which New
// makes, has one link for each position of the ring. Its buckets are dealt out one by one, so its
// Table must be stored.
//
// All methods may be used concurrently. Only Links and ShardServers allocate.
type GMap struct {
	ID       uint32
	Scheme   Scheme
	Copies   int             // of each bucket: Scheme.Copies()
	Ring     []NodeID        // no server twice; don't change it
	NumLinks int             // links are numbered from 0, which is their LinkID.Position
	Table    [Buckets]uint16 // link of each bucket
	Uniform  bool            // Ring and NumLinks determine everything else

	members [][]NodeID // of each link; slices of the ring with its beginning repeated
}

// New places the buckets evenly on servers. Consecutive buckets lie on consecutive servers, and
// neighbours on the ring stand in different sites as far as possible. The order of the servers
// doesn't matter: equal sets give equal maps.
func New(id uint32, scheme Scheme, servers []Place) (*GMap, error) {
	if err := checkRing(id, scheme, servers, MaxRing); err != nil {
		return nil, err
	}
	g := newGMap(id, scheme, orderRing(servers, scheme.Copies()), len(servers))
	for b := range g.Table {
		g.Table[b] = uint16(b % g.NumLinks)
	}
	return g, nil
}

// LinksFor returns the number of links that suits a new uniform GMap on that many servers: enough
// for even shares, but no more, because each link costs memory on its members.
func LinksFor(servers int) int {
	if servers < 24 {
		return MaxLinks / 2
	}
	return MaxLinks
}

// NewUniform places links evenly on servers, on a ring like that of New. The number of links must
// divide MaxLinks.
func NewUniform(id uint32, scheme Scheme, servers []Place, links int) (*GMap, error) {
	if err := checkUniform(id, scheme, servers, links); err != nil {
		return nil, err
	}
	return newUniform(id, scheme, orderRing(servers, scheme.Copies()), links), nil
}

// RestoreUniform makes a uniform GMap from its stored parts. It copies ring and validates it.
func RestoreUniform(id uint32, scheme Scheme, ring []NodeID, links int) (*GMap, error) {
	if err := checkUniform(id, scheme, placesOf(ring, MaxLinks), links); err != nil {
		return nil, err
	}
	return newUniform(id, scheme, slices.Clone(ring), links), nil
}

func checkUniform(id uint32, scheme Scheme, servers []Place, links int) error {
	if links < 1 || MaxLinks%links != 0 {
		return fmt.Errorf("%w: gmap %d has %d links, which does not divide %d", ErrInvalidGMap, id, links, MaxLinks)
	}
	return checkRing(id, scheme, servers, links)
}

func newUniform(id uint32, scheme Scheme, ring []NodeID, links int) *GMap {
	g := newGMap(id, scheme, ring, links)
	g.Uniform = true
	for b := range g.Table {
		g.Table[b] = uint16(b / runBuckets % links)
	}
	return g
}

// Restore makes a GMap that is not uniform from its stored parts. It copies ring and table and
// validates both.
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

// placesOf returns the servers of a ring, but at most one more than allowed.
func placesOf(ring []NodeID, most int) []Place {
	places := make([]Place, min(len(ring), most+1))
	for i := range places {
		places[i].Server = ring[i]
	}
	return places
}

// newGMap begins link after link at server after server. It spreads the links that are left after
// the last full turn over the ring, so that no server has more than one copy, or more than one
// head, above another. In each gmap these links begin at another server.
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

func checkRing(id uint32, scheme Scheme, servers []Place, most int) error {
	switch n := len(servers); {
	case id == 0:
		return fmt.Errorf("%w: no gmap has the number 0", ErrInvalidGMap)
	case scheme.Copies() == 0:
		return fmt.Errorf("%w: gmap %d has the unknown %v", ErrInvalidGMap, id, scheme)
	case scheme.Seals() && n < scheme.Width():
		return fmt.Errorf("%w: %v keeps %d shards, each on another node; nodes with disks: %d; add nodes or choose a narrower scheme",
			ErrTooFewServers, scheme, scheme.Width(), n)
	case n < scheme.Copies():
		return fmt.Errorf("%w: %v keeps %d copies, each on another node; nodes with disks: %d; add nodes or choose a scheme with fewer copies",
			ErrTooFewServers, scheme, scheme.Copies(), n)
	case n > most:
		return fmt.Errorf("%w: gmap %d spreads over at most %d", ErrTooManyServers, id, most)
	}
	for i, p := range servers {
		if p.Server == 0 {
			return fmt.Errorf("%w: gmap %d names the node 0, which is none", ErrInvalidGMap, id)
		}
		if slices.ContainsFunc(servers[:i], func(q Place) bool { return q.Server == p.Server }) {
			return fmt.Errorf("%w: gmap %d names the node %d twice", ErrInvalidGMap, id, p.Server)
		}
	}
	return nil
}

// Position returns the number of the link that a bucket belongs to.
func (g *GMap) Position(b Bucket) uint32 { return uint32(g.Table[b]) }

// LinkOf returns the link that a bucket belongs to.
func (g *GMap) LinkOf(b Bucket) LinkID { return LinkID{GMap: g.ID, Position: uint32(g.Table[b])} }

// Members returns the servers that a link begins with, in the order of Member: the head candidate
// is first. It returns nil if there is no such link. Callers must not change the slice.
func (g *GMap) Members(position uint32) []NodeID {
	if uint64(position) >= uint64(len(g.members)) {
		return nil
	}
	return g.members[position]
}

// ShardServers returns the servers on which the shards of a link begin, by place: its first
// member and those that follow on the ring. The link must exist.
func (g *GMap) ShardServers(position uint32) []NodeID {
	k, m := g.Scheme.Shards()
	at := slices.Index(g.Ring, g.members[position][0])
	return slices.Concat(g.Ring[at:], g.Ring[:at])[:k+m]
}

// MemberOf returns which of a link's Members a server is, or false if it is none of them.
func (g *GMap) MemberOf(position uint32, s NodeID) (Member, bool) {
	for i, m := range g.Members(position) {
		if m == s {
			return Member(i), true
		}
	}
	return 0, false
}

// Links appends to dst, in the order of their numbers, the links that have a server among their
// Members.
func (g *GMap) Links(dst []LinkID, s NodeID) []LinkID {
	for l, members := range g.members {
		if slices.Contains(members, s) {
			dst = append(dst, LinkID{GMap: g.ID, Position: uint32(l)})
		}
	}
	return dst
}
