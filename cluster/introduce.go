package cluster

import (
	"context"
	"fmt"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// Introduction holds the properties that a member can change about itself. Nil or empty fields are left
// unchanged.
type Introduction struct {
	Name    string // must be unique in the cluster
	Site    *string
	Portals []string
	Hosts   *[]string // initiators that are located in the node's site
}

// Introduce records i and this node's public key in the cluster state, if they have changed. Without a
// majority the error is meta.ErrNoQuorum.
func (n *Node) Introduce(ctx context.Context, i Introduction) error {
	s := n.State()
	node := s.Node(n.self)
	if node == nil {
		return &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("node %d", n.self), Why: "it is not a member of the cluster"}
	}
	cmd, news := &metapb.UpdateNode{Node: uint32(n.self)}, false
	if i.Name != "" && i.Name != node.Name {
		if !s.Supports(meta.NodeRenames) {
			return &meta.Error{Kind: meta.ErrInvalid, Thing: fmt.Sprintf("name %q", i.Name), Why: "renaming a node needs petal 0.2 on all nodes",
				Advice: "upgrade all nodes, then start this one again"}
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
