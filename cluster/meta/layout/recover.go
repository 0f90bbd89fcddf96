package layout

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/placement"
)

// This file holds the layout's steps of a recovery from the loss of the majority, which package meta explains.

// The amounts by which a recovery advances the counters, so that no number of a lost log entry is used again.
// Incarnations and link versions must fit in 32 bits in a brick's superblock.
const (
	leapIncarnation = 1 << 20
	leapVersion     = 1 << 20
	leapGMap        = 1 << 16
	leapNode        = 16 // node numbers are scarce (maxNodes)
)

// Majority reports whether these nodes form a quorum, in which case there is nothing to recover.
func (s *Layout) Majority(nodes []placement.NodeID) bool {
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

// LoseNodes removes the nodes that do not stay in a recovery, and returns them. It also returns the links
// that have too few shards without them.
func (n Edit) LoseNodes(stays func(placement.NodeID) bool) (lost []*Node, sealed []placement.LinkID) {
	n.nextNode = min(n.nextNode+leapNode, max(n.nextNode, maxNodes))
	for _, v := range n.Nodes() {
		if stays(v.ID) {
			continue
		}
		delete(n.nodes, v.ID)
		lost, sealed = append(lost, v), UnionOfLinks(sealed, n.vacatePlaces(v.ID))
		n.Log(change.NodeLost, change.AboutNode(v.ID), "node %s is permanently lost and is no longer a member", v.Name)
	}
	return lost, sealed
}

// ResetAuthority replaces a certificate authority whose key is lost. It forgets the keys of all nodes, and all join tokens.
func (n Edit) ResetAuthority(certificate, encryptedKey []byte) {
	n.caCert, n.caKey, n.trust = certificate, encryptedKey, trust{}
	n.tokens = map[string]Token{}
}

// RecoverLinks lets each link continue on the nodes that stay, under a version that no brick can have seen. s is the
// layout before the recovery, and seen holds the versions that the survivor's bricks have recorded.
func (n Edit) RecoverLinks(s *Layout, stays func(placement.NodeID) bool, seen map[placement.LinkID]uint64) {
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
			l.Head = l.HeadOf()
		}
		l.Ver = max(l.Ver, seen[id]) + leapVersion
		n.NewVersion(&l)
		if x := n.shards.Get(id); x != nil {
			n.shards.Set(id, &Shards{Ver: x.Ver + leapVersion, Places: x.Places})
		}
	}
}

// RecoverNodes advances the incarnations of all nodes, and makes the cluster refuse the old machines of the nodes in
// replace. seen is the incarnation that the bricks of the survivor, self, have recorded.
func (n Edit) RecoverNodes(self placement.NodeID, seen uint64, replace []placement.NodeID) {
	for _, old := range n.Nodes() {
		node := *old
		if node.ID != self {
			node.Incarnation += leapIncarnation
		} else { // this node needs no jump, because its bricks have recorded its exact incarnation
			node.Incarnation = max(node.Incarnation, seen)
		}
		if node.Evicting = false; slices.Contains(replace, node.ID) {
			node.nextGeneration()
			node.Release = max(node.Release, n.nodes[self].Release)
			n.Log("member.vacated", change.AboutNode(node.ID), "the machine of node %s is permanently lost; another machine can take its place", node.Name)
		}
		n.nodes[node.ID] = &node
	}
}

// MissedLayoutChange describes a change of a node or a link that the state copied has and s lacks. It returns "" if it
// finds none.
func (s *Layout) MissedLayoutChange(copied *Layout) string {
	for _, v := range s.Nodes() {
		if known := copied.nodes[v.ID]; known != nil && known.Incarnation > v.Incarnation {
			return "node " + v.Name + " was started later"
		}
	}
	for id, known := range copied.links.All() {
		if ver := s.Link(id).Ver; ver != 0 && known.Ver > ver {
			return LinkThing(id) + " was changed later"
		}
	}
	return ""
}

// OlderThanBricks returns the error with which a node refuses to start because its cluster state is older
// than its bricks. The error has the kind ErrOld. The argument evidence describes how the mismatch was
// detected.
func OlderThanBricks(evidence string) error {
	return change.Refuse(change.ErrOld, "the cluster state in this node's directory", "it is older than the data on the bricks: "+evidence, adviceOlder)
}

const adviceOlder = "put back the newer directory if you have it. If other nodes still serve the disks, run `petal node join --token TOKEN --replace NAME`. " +
	"Otherwise stop this node and run `petal cluster recover`, which restores the cluster state from the bricks"
