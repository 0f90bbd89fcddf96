package meta

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// NodeKind says what a server is for.
type NodeKind uint8

const (
	Data    NodeKind = iota
	Witness          // votes, and holds no data
)

func (k NodeKind) String() string {
	if k == Witness {
		return "witness"
	}
	return "data"
}

// Node is a member of the cluster.
type Node struct {
	ID          placement.NodeID
	Name        string // no other has it
	Site        string // may be empty
	Kind        NodeKind
	Incarnation uint64   // of its latest process, from 1; 0: it has never started
	Confirmed   uint64   // the latest incarnation that its bricks bear witness of (R14)
	Bricks      []ID     // the first of its bricks, as it has opened it last
	Addresses   []string // host:port of the peer protocol
	Portals     []string // host:port of iSCSI
	Hosts       []string // the initiators that stand in its site; a name may end with *
	Release     uint32   // of its latest process
	Joined      time.Time
	Down        time.Time // since when it has had no lease; zero: it has one, or nobody has noticed yet
	Failed      time.Time // since when its process has served nothing of its brick, which has failed; zero: it has not
	Full        int       // the threshold that its brick is beyond, in percent; 0: none
	Capacity    uint64    // of its brick in bytes, as of when it last told; 0: not known
	Leaving     bool      // it is being taken out of the voters and then out of the cluster
	Draining    bool      // its data moves to others, and it gets none
	Maintenance bool      // it will be back: its copies are not made anew elsewhere, and it leads no links that others could
	BrickPath   string    // of its first brick; empty: it has not said
	Further     []Brick   // its bricks but for the first, by number; replaced, not modified

	FirstDraining bool   // the data of its first brick moves to others
	Numbered      uint32 // the greatest number that a brick had which was removed
}

// takes reports whether a server may get data.
func (v *Node) takes() bool { return v.Kind == Data && !v.Leaving && !v.Draining }

// public reports whether initiators elsewhere reach one of the server's portals.
func (v *Node) public() bool {
	return slices.ContainsFunc(v.Portals, func(p string) bool {
		a, err := netip.ParseAddrPort(p)
		return err != nil || !a.Addr().IsLoopback()
	})
}

// Conf is the membership of the raft group. Outgoing voters count too until a change of
// voters is complete.
type Conf struct {
	Voters, Learners, Outgoing, LearnersNext []placement.NodeID // ascending
	AutoLeave                                bool
}

// Joint reports whether a change of voters is under way.
func (c Conf) Joint() bool { return len(c.Outgoing) > 0 }

// Voter reports whether a server is a voter.
func (c Conf) Voter(id placement.NodeID) bool { return slices.Contains(c.Voters, id) }

// Learner reports whether a server is a learner, or is about to become one.
func (c Conf) Learner(id placement.NodeID) bool {
	return slices.Contains(c.Learners, id) || slices.Contains(c.LearnersNext, id)
}

// Has reports whether raft knows the server at all.
func (c Conf) Has(id placement.NodeID) bool {
	return c.Voter(id) || c.Learner(id) || slices.Contains(c.Outgoing, id)
}

// Node returns a member, or nil.
func (s *State) Node(id placement.NodeID) *Node { return s.nodes[id] }

// NodeByName returns a member, or nil.
func (s *State) NodeByName(name string) *Node {
	for _, v := range s.nodes {
		if v.Name == name {
			return v
		}
	}
	return nil
}

// Nodes returns the members by id.
func (s *State) Nodes() []*Node {
	return slices.SortedFunc(maps.Values(s.nodes), func(a, b *Node) int { return cmp.Compare(a.ID, b.ID) })
}

// DataNodes returns the members that hold data and stay, by id.
func (s *State) DataNodes() []*Node {
	return slices.DeleteFunc(s.Nodes(), func(v *Node) bool { return v.Kind != Data || v.Leaving })
}

// FormerNodes returns the nodes that a recovery has removed and that links still name, by id.
func (s *State) FormerNodes() []placement.NodeID { return slices.Sorted(maps.Keys(s.former)) }

// Conf returns raft's membership as of this state.
func (s *State) Conf() Conf { return s.conf }

// Rebalances reports whether data moves so that all servers have their share.
func (s *State) Rebalances() bool { return !s.noRebalance }

// Rebalancing reports whether an operator has asked for even shares that are not
// reached yet.
func (s *State) Rebalancing() bool { return s.rebalancing }

// Name is the cluster's name; it may be empty.
func (s *State) Name() string { return s.name }

// TimesPermille is the factor of the cluster's intervals against the default
// ones, in thousandths; 0 if nobody has said.
func (s *State) TimesPermille() uint32 { return s.times }

// Release is the lowest release among the members. Commands of later releases are not
// accepted, so that every member knows all commands in the log.
func (s *State) Release() uint32 {
	low := uint32(0)
	for _, v := range s.nodes {
		if low == 0 || v.Release < low {
			low = v.Release
		}
	}
	return low
}

// Gone reports whether a server was a member and was removed: numbers are given in
// order, and never again.
func (s *State) Gone(id placement.NodeID) bool {
	return id != 0 && id < s.nextNode && s.nodes[id] == nil
}

// CA returns the certificate and the sealed key of the cluster's own
// authority, nil before it has one. Whoever has the cluster's key opens the
// latter (Sealer, owner "ca").
func (s *State) CA() (certificate, sealedKey []byte) { return s.caCert, s.caKey }

// Token is a right to join that was given to somebody. The secret itself is not kept,
// so that nobody who reads the state can use it.
type Token struct {
	Hash     [32]byte // SHA-256 of the secret
	Created  time.Time
	Expires  time.Time
	UsesLeft uint32
	UsedBy   string // names of those who have used it, with commas
}

// Tokens returns the tokens, the used and the expired ones too, oldest first.
func (s *State) Tokens() []Token {
	return slices.SortedFunc(maps.Values(s.tokens), func(a, b Token) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(string(a.Hash[:]), string(b.Hash[:])))
	})
}

// MaxHosts limits the names in Server.Hosts.
const MaxHosts = 256

// setHosts replaces the server's Hosts, unless list is nil.
func (v *Node) setHosts(list *metapb.Hosts) error {
	if list == nil {
		return nil
	}
	if len(list.Names) > MaxHosts {
		return refuse(ErrInvalid, namedNodeThing(v.Name), fmt.Sprintf("%d hosts", len(list.Names)), fmt.Sprintf("at most %d; a name may end with *", MaxHosts))
	}
	for _, name := range list.Names {
		if name == "" || !printable(name, MaxTargetName) {
			return refuse(ErrInvalid, fmt.Sprintf("host %q", name), "", "use an initiator's name")
		}
	}
	v.Hosts = slices.Clone(list.Names)
	return nil
}

// HostsAt returns the initiators that any server of a site names as standing there. A server
// without a site is in none.
func (s *State) HostsAt(site string) (names []string) {
	for _, v := range s.nodes {
		if site != "" && v.Site == site {
			names = append(names, v.Hosts...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Sidelined reports whether a server shares links with others and is in sync in none of them, as
// after a rest for being slow, or when its disks have failed.
func (s *State) Sidelined(id placement.NodeID) (sidelined bool) {
	for _, link := range s.LinksOf(id) {
		l := s.LinkInfo(link)
		if !slices.ContainsFunc(s.LinkNodes(link), func(o placement.NodeID) bool { return o != id }) {
			continue
		}
		if l.InSync&l.On(id) != 0 {
			return false
		}
		sidelined = true
	}
	return sidelined
}
