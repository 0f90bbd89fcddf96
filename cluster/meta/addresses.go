package meta

import (
	"slices"
	"strings"
)

// takeAddresses lets a starting node have addresses that are recorded for other nodes. Those nodes have moved too, and
// record their new addresses when they start. Until then they get the addresses that the starting node gives up. Those
// are the right addresses if two nodes have swapped, but not if more have rotated. Even then the state still lists
// every address in use, and package peer looks for a missing node at all of them.
func takeAddresses(n *State, node *Node, addrs []string) {
	taken := func(a string) bool { return slices.Contains(addrs, a) }
	spare := slices.DeleteFunc(slices.Clone(node.Addresses), taken)
	for _, v := range n.Nodes() {
		if v.ID == node.ID || !slices.ContainsFunc(v.Addresses, taken) {
			continue
		}
		other := *v
		if other.Addresses = slices.DeleteFunc(slices.Clone(v.Addresses), taken); len(other.Addresses) == 0 {
			other.Addresses, spare = spare, nil
		}
		n.nodes[v.ID] = &other
		n.event("member.address-taken", AboutNode(node.ID), "node %s has moved to %s, the former address of node %s",
			n.NameOf(node.ID), strings.Join(addrs, ", "), n.NameOf(v.ID))
	}
}
