package meta

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/placement"
)

// When the majority of the voters is lost for good, nobody can agree on anything
// any more. Then a survivor goes on from what it has, as the only voter:
//
//	lost      ... 103 | 104  105                       never heard again
//	survivor  ... 103 |                  2^32+103 ...  the same cluster, without the lost
//	another   ... 103 |                  follows by a snapshot, as one far behind
//
// The survivor may lack the last entries, and cannot know. So nothing that they may
// have used is used again: every number that grows takes a leap. Whoever has
// applied one of them does not follow (conflict): what it knows can't be merged.

// How far numbers leap. The incarnation and the version of a link have 32 bits in a
// brick's superblock.
const (
	leapIndex       = 1 << 32
	leapTerm        = 1 << 20
	leapIncarnation = 1 << 20
	leapVersion     = 1 << 20
	leapFamily      = 1 << 16
	leapEpoch       = 1 << 16
	leapGMap        = 1 << 16
	leapNode        = 16 // there are few
)

// Recovered says where a survivor went on without the majority.
type Recovered struct {
	Term, Index uint64 // of the last entry that it had from before
	Time        time.Time
}

// Recovery is how a cluster goes on without a majority.
type Recovery struct {
	Keep []placement.NodeID // other survivors: they stay members
	Who  string             // for the audit
	Now  time.Time
	// What the survivor's own bricks bear witness of (R14): a state that was set back
	// must not use these numbers again.
	Incarnation uint64
	Versions    map[placement.LinkID]uint64
	Index       uint64
	Holdings    Holdings
	// Stale says that the state is known to be older than the bricks. Doubtful are links whose data
	// is not what the state says, for example because they have moved to another brick.
	Stale    bool
	Doubtful []placement.LinkID
	// NewID makes ids for the disks and snapshots of a Salvage.
	NewID func() ID
	// Certificate and EncryptedKey, if set, are a certificate authority that replaces one whose key is
	// lost. All tokens end with the old authority.
	Certificate, EncryptedKey []byte
}

// Majority reports whether these servers could agree without any other. Then there is
// nothing to recover.
func (s *State) Majority(nodes []placement.NodeID) bool {
	most := func(voters []placement.NodeID) bool {
		n := 0
		for _, id := range voters {
			if slices.Contains(nodes, id) {
				n++
			}
		}
		return n > len(voters)/2
	}
	return most(s.conf.Voters) && (!s.conf.Joint() || most(s.conf.Outgoing))
}

// Recover returns the state with which node self continues as the only voter. own is the state in that node's log;
// s is the same, or a newer one from a brick.
func (s *State) Recover(self placement.NodeID, own *State, r Recovery) (*State, Salvage, error) {
	n := s.clone()
	n.now = max(r.Now.UnixMilli(), 1)
	// Restored servers may have held elections in terms that the bricks have not seen.
	end := Recovered{Term: max(s.term, own.term), Index: max(s.index, own.index), Time: unixMs(n.now)}
	n.recovered = append(slices.Clone(s.recovered), end)
	n.index, n.term = max(end.Index, r.Index)+leapIndex, end.Term+leapTerm
	n.nextGMap += leapGMap
	n.nextNode = min(n.nextNode+leapNode, max(n.nextNode, maxNodes))
	n.conf = Conf{Voters: []placement.NodeID{self}}
	stays := func(id placement.NodeID) bool { return id == self || slices.Contains(r.Keep, id) }
	lost := n.loseNodes(stays)
	salvage, err := n.salvage(&r)
	if err != nil {
		return nil, salvage, err
	}
	n.leapFamilies()
	if r.Certificate != nil {
		n.caCert, n.caKey, n.trust = r.Certificate, r.EncryptedKey, trust{}
		n.tokens, n.access = map[string]Token{}, table[string, Access, byText]{}
		n.event("access.authority-replaced", About{},
			"the cluster has a new certificate authority, because the key of the old one is lost; create all tokens again")
	}
	for _, id := range n.Links() {
		l := n.LinkInfo(id)
		var left placement.Members
		for m, node := range l.Members() {
			if stays(node) {
				left = left.With(m)
			} else if s.nodes[node] != nil {
				n.former[node] = s.NameOf(node)
			}
		}
		if in := l.InSync & left; in&^l.Coming != 0 { // else it waits for ForceLink
			l.InSync = in
			l.Head = l.headOf()
		}
		l.Ver = max(l.Ver, r.Versions[id]) + leapVersion
		n.newVersion(&l)
		if x := n.shards.get(id); x != nil {
			n.shards.set(id, &Shards{Ver: x.Ver + leapVersion, Places: x.Places})
		}
	}
	for _, old := range n.Nodes() {
		node := *old
		if node.ID != self {
			node.Incarnation += leapIncarnation
		} else { // its bricks know
			node.Incarnation = max(node.Incarnation, r.Incarnation)
		}
		n.nodes[node.ID] = &node
	}
	n.dropAllFreed()
	n.event("loss.recovered", AboutNode(self), "%s recovered the cluster from the state of node %s (entry %d of term %d); %s",
		strings.ToValidUTF8(r.Who[:min(len(r.Who), maxWho)], ""), n.NameOf(self), s.index, s.term, lost)
	n.now = 0
	return n, salvage, nil
}

// leapFamilies skips the numbers of families and epoch nodes that entries unknown here may have
// given out. Any brick may hold data under such a number, and a new disk would show that data.
func (n *State) leapFamilies() {
	n.nextFamily += leapFamily
	for _, f := range n.Families() {
		f = f.clone()
		f.NextEpoch += leapEpoch
		n.setFamily(f)
	}
}

// loseNodes removes all servers for which stays is false, and returns a text that
// names them.
func (n *State) loseNodes(stays func(placement.NodeID) bool) string {
	var names []string
	var sealed []placement.LinkID
	for _, v := range n.Nodes() {
		if stays(v.ID) {
			continue
		}
		delete(n.nodes, v.ID)
		delete(n.sessions, v.ID)
		names, sealed = append(names, v.Name), unionOf(sealed, n.vacatePlaces(v.ID))
		n.event(NodeLost, AboutNode(v.ID), "node %s is permanently lost and is no longer a member", v.Name)
	}
	n.loseSealed(sealed)
	if len(names) == 0 {
		return "no node is lost"
	}
	return "permanently lost: " + someOf(names)
}

// CheckCanFollow returns an error if a server whose own state is s can't follow a survivor's
// state, because it has applied entries that the survivor never had. Entries of the
// same index may be of different terms: the later one was agreed on.
func (s *State) CheckCanFollow(survivor *State) error {
	for _, r := range survivor.recovered {
		if s.index < r.Index+leapIndex && cmp.Or(cmp.Compare(s.term, r.Term), cmp.Compare(s.index, r.Index)) > 0 {
			return conflictError(r, s)
		}
	}
	return nil
}

func conflictError(r Recovered, s *State) error {
	return refuse(ErrOld, "the state that the cluster was recovered from",
		fmt.Sprintf("it ends with entry %d of term %d, and this node knows what was agreed on until entry %d of term %d: "+
			"what only it knows would be lost", r.Index, r.Term, s.index, s.term),
		"if nothing has been written since the recovery, stop the other nodes and run `petal cluster recover` here; "+
			"otherwise let this node join again with an empty directory and brick")
}
