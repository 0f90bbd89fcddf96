package cluster

import (
	"errors"
	"fmt"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer"
)

// ErrTwin means that a node does not start, because another process runs as the same node.
var ErrTwin = errors.New("one of the two machines is a copy of the other")

// refuseTwin returns ErrTwin if this node still runs at the address that s records for it, as when its machine has been copied. Two
// processes of one node could each complete a majority. The check needs no third node, and costs nothing unless the address has changed.
func refuseTwin(b *base, s *meta.State) error {
	t, ok := b.net.(*tcp)
	self := s.Node(b.self)
	if !ok || self == nil {
		return nil
	}
	for _, addr := range self.Addresses {
		if !slices.Contains(b.opt.addresses(), addr) && peer.IsTwin(b.ctx, t.Peers, addr) {
			return fmt.Errorf("node %s is already running at %s: %w", self.Name, addr, ErrTwin)
		}
	}
	return nil
}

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
