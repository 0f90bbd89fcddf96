package layout

import (
	"slices"
	"strings"

	"petal/cluster/meta/change"
)

// takeAddresses lets a starting node take addresses that the state still records for other nodes. Those other
// nodes must have changed their addresses too, and they will record the new ones when they start. Until then,
// a node that is left without an address gets the addresses that the starting node has given up.
//
// That guess is right if two nodes have swapped addresses, and wrong if three or more have passed theirs
// around. Even after a wrong guess, the state lists every address that is in use, and package peer tries all
// of them when it cannot find a node.
func (n Edit) takeAddresses(node *Node, addrs []string) {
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
		n.Log("member.address-taken", change.AboutNode(node.ID), "node %s has moved to %s, the former address of node %s",
			n.NameOf(node.ID), strings.Join(addrs, ", "), n.NameOf(v.ID))
	}
}
