package cluster

import (
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer"
)

// claimAddresses adjusts the Start command of a node whose address has changed. The cluster state may still assign
// the new address to another node. Usually that node has changed its address too, so the command asks to take the
// address over. But if that other node still answers at the address, claimAddresses leaves the command unchanged, and
// the cluster refuses it.
func claimAddresses(b *base, s *meta.State, cmd *metapb.Start) {
	if len(cmd.Addresses) == 0 || slices.Equal(cmd.Addresses, s.Node(b.self).Addresses) {
		return
	}
	addr := cmd.Addresses[0]
	holds := func(v *layout.Node) bool { return v.ID != b.self && slices.Contains(v.Addresses, addr) }
	recorded := slices.ContainsFunc(s.Nodes(), holds)
	if t, ok := b.net.(*tcp); ok && recorded {
		if v := s.Node(peer.Identify(b.ctx, t.Peers, addr)); v != nil && holds(v) {
			return
		}
	}
	switch {
	case s.Supports(change.AddressSwaps):
		cmd.TakeAddresses = true
	case recorded:
		cmd.Addresses = nil
		b.opt.Log.Warn("the cluster has recorded this node's address for another node; to correct that, upgrade all nodes to petal 0.3, then restart this node",
			"address", addr)
	}
}
