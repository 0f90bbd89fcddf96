package cluster

import (
	"context"
	"fmt"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// Introduction is what a server tells the cluster about itself and may change while it is a
// member.
type Introduction struct {
	Name    string    // that no other server has; empty: as it is
	Site    *string   // nil: as it is
	Portals []string  // none: as they are
	Hosts   *[]string // the initiators that stand in its site; nil: as they are
}

// Introduce makes the cluster agree on what is new in i, and on the public key of this server.
// It does nothing if nothing is new. Without a majority the error is meta.ErrNoQuorum.
func (n *Node) Introduce(ctx context.Context, i Introduction) error {
	s := n.State()
	node := s.Node(n.self)
	if node == nil {
		return &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("node %d", n.self), Why: "it is no member of the cluster"}
	}
	cmd, news := &metapb.UpdateNode{Node: uint32(n.self)}, false
	if i.Name != "" && i.Name != node.Name {
		if !s.Supports(meta.NodeRenames) {
			return &meta.Error{Kind: meta.ErrInvalid, Thing: fmt.Sprintf("name %q", i.Name), Why: "some node runs a release that cannot rename nodes", Advice: "upgrade all nodes, then start this one again"}
		}
		cmd.Name, news = i.Name, true
	}
	if i.Site != nil && *i.Site != node.Site {
		cmd.Site, news = i.Site, true
	}
	if len(i.Portals) > 0 && !slices.Equal(i.Portals, node.Portals) {
		cmd.Portals, news = i.Portals, true
	}
	if i.Hosts != nil && !slices.Equal(*i.Hosts, node.Hosts) {
		cmd.Hosts, news = &metapb.Hosts{Names: *i.Hosts}, true
	}
	if key := n.Trust.publicKey(s); key != nil {
		cmd.PublicKey, news = key, true
	}
	if !news {
		return nil
	}
	return n.Submit(ctx, cmd)
}
