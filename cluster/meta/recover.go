package meta

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/placement"
)

// When the majority of the voters is permanently lost, raft cannot commit anything. A surviving node then
// continues from its own state as the only voter. The picture shows the log indexes of three nodes before and
// after the recovery:
//
//	lost node        ... 103 | 104  105                       never seen again
//	survivor         ... 103 |                  2^32+103 ...  the same cluster, without the lost nodes
//	other survivor   ... 103 |                  catches up from a raft snapshot, like any node that is far behind
//
// The survivor may lack the last entries (104 and 105), and cannot know whether it does. Those entries may
// have assigned numbers, such as those of families and epochs. Every counter therefore jumps ahead, so that
// no number is used twice. A node that has applied one of those entries refuses to follow the survivor
// (CheckCanFollow), because the two histories cannot be merged.

// The amounts by which the counters jump. Incarnations and link versions must fit in 32 bits in a brick's
// superblock.
const (
	leapIndex       = 1 << 32
	leapTerm        = 1 << 20
	leapIncarnation = 1 << 20
	leapVersion     = 1 << 20
	leapFamily      = 1 << 16
	leapEpoch       = 1 << 16
	leapGMap        = 1 << 16
	leapNode        = 16 // node numbers are scarce (maxNodes)
)

// Recovered records the point in the log from which a survivor continued without the majority.
type Recovered struct {
	Term, Index uint64 // of the survivor's last entry before the recovery
	Time        time.Time
}

// Recovery holds the parameters of State.Recover.
type Recovery struct {
	Keep []placement.NodeID // other survivors, which remain members
	// Replace lists lost nodes that remain members, so that new machines can take their places. Their old
	// machines are refused.
	Replace []placement.NodeID
	Who     string // the user who runs the recovery, for the event log
	Now     time.Time
	// Incarnation, Versions, Index and Holdings are the numbers that the survivor's bricks have recorded
	// (R14). The recovered state must not assign them again, even if it was restored from a backup.
	Incarnation uint64
	Versions    map[placement.LinkID]uint64
	Index       uint64
	Holdings    Holdings
	// Stale is set if the state is known to be older than the bricks. Doubtful lists the links whose data
	// does not match the state, for example because they have moved to another brick.
	Stale    bool
	Doubtful []placement.LinkID
	// NewID generates ids for the disks and snapshots of a Salvage.
	NewID func() ID
	// Certificate and EncryptedKey, if set, replace a certificate authority whose key is lost. Replacing the
	// authority revokes all tokens.
	Certificate, EncryptedKey []byte
}

// Majority reports whether these nodes form a quorum, in which case there is nothing to recover.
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

// Recover returns the state with which node self continues as the only voter. The second argument is the state in
// that node's raft log. The receiver s is either the same state or a newer one from a brick.
func (s *State) Recover(self placement.NodeID, own *State, r Recovery) (*State, Salvage, error) {
	n := s.clone()
	n.now = max(r.Now.UnixMilli(), 1)
	// Use the later of the two terms: nodes that were restored from a backup may have held elections that the
	// bricks have not seen.
	end := Recovered{Term: max(s.term, own.term), Index: max(s.index, own.index), Time: unixMs(n.now)}
	n.recovered = append(slices.Clone(s.recovered), end)
	n.index, n.term = max(end.Index, r.Index)+leapIndex, end.Term+leapTerm
	n.nextGMap += leapGMap
	n.nextNode = min(n.nextNode+leapNode, max(n.nextNode, maxNodes))
	n.conf = Conf{Voters: []placement.NodeID{self}}
	stays := func(id placement.NodeID) bool {
		return id == self || slices.Contains(r.Keep, id) || slices.Contains(r.Replace, id)
	}
	lost := n.loseNodes(stays)
	salvage, err := n.salvage(&r)
	if err != nil {
		return nil, salvage, err
	}
	n.leapFamilies()
	if r.Certificate != nil {
		n.caCert, n.caKey, n.trust = r.Certificate, r.EncryptedKey, trust{}
		n.tokens, n.access = map[string]Token{}, table[string, Access, byText]{}
		if n.Supports(Users) {
			n.people.revoke()
		}
		n.event("access.authority-replaced", About{},
			"the cluster has a new certificate authority, because the key of the old one is lost; create all tokens and users again")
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
		if in := l.InSync & left; in&^l.Coming != 0 { // otherwise the link waits for ForceLink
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
		} else { // this node needs no jump, because its bricks have recorded its exact incarnation
			node.Incarnation = max(node.Incarnation, r.Incarnation)
		}
		if node.Evicting = false; slices.Contains(r.Replace, node.ID) {
			node.nextGeneration()
			node.Release = max(node.Release, s.nodes[self].Release)
			n.event("member.vacated", AboutNode(node.ID), "the machine of node %s is permanently lost; another machine can take its place", node.Name)
		}
		n.nodes[node.ID] = &node
	}
	n.dropAllFreed()
	n.event("loss.recovered", AboutNode(self), "%s recovered the cluster from the state of node %s (change %d, term %d); %s",
		strings.ToValidUTF8(r.Who[:min(len(r.Who), maxWho)], ""), n.NameOf(self), s.index, s.term, lost)
	n.now = 0
	return n, salvage, nil
}

// leapFamilies skips the family and epoch numbers that lost entries may have assigned. Any brick may hold
// data under such a number, and a new disk would expose that data.
func (n *State) leapFamilies() {
	n.nextFamily += leapFamily
	for _, f := range n.Families() {
		f = f.clone()
		f.NextEpoch += leapEpoch
		n.setFamily(f)
	}
}

// loseNodes removes all nodes for which the given function returns false, and returns a text that names them.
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
	n.passOnHomes()
	if len(names) == 0 {
		return "no node is lost"
	}
	return "permanently lost: " + someOf(names)
}

// CheckCanFollow returns an error if a node with the state s has applied entries that the survivor never had.
// Such a node cannot follow the survivor. Terms are compared before indexes, because if two entries have the
// same index, the one with the later term was committed.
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
		fmt.Sprintf("it ends at change %d (term %d), but this node has a newer state that ends at change %d (term %d); "+
			"the newer changes would be lost", r.Index, r.Term, s.index, s.term),
		"if nothing has been written since the recovery, stop the other nodes and run `petal cluster recover` here; "+
			"otherwise let this node join again with an empty directory and brick")
}
