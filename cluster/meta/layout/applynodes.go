package layout

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// NodeThing names a node by its number, for change.Error.Thing.
func NodeThing(id placement.NodeID) string { return fmt.Sprintf("node %d", id) }

// NameOf returns the name of a node for messages, or "node N" if no name is known.
func (s *Layout) NameOf(id placement.NodeID) string {
	if v := s.nodes[id]; v != nil && v.Name != "" {
		return v.Name
	}
	if name := s.former[id]; name != "" {
		return name
	}
	return NodeThing(id)
}

// Found creates the cluster with its first node.
func (n Edit) Found(c *metapb.Init) error {
	if n.clusterID != (uuid.ID{}) {
		return change.Refuse(change.ErrExists, "cluster", "", "")
	}
	id, err := uuid.Decode(c.ClusterId, "cluster id")
	if err != nil {
		return err
	}
	if err := checkNode(c.NodeName, c.Site, c.Addresses, c.Portals); err != nil {
		return err
	}
	if len(c.Name) > MaxNodeName {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("cluster name %q", c.Name), "", "use at most 63 characters")
	}
	n.clusterID, n.name, n.times = id, c.Name, c.TimesPermille
	n.nextNode, n.nextGMap = 2, 1
	n.nodes[1] = &Node{ID: 1, Name: c.NodeName, Site: c.Site, Kind: kindOf(c.Kind), Addresses: slices.Clone(c.Addresses),
		Portals: slices.Clone(c.Portals), Release: max(c.Release, 1), Joined: n.Now()}
	n.Log("member.founded", change.AboutNode(1), "created the cluster on node %s", c.NodeName)
	return nil
}

func kindOf(k metapb.NodeKind) NodeKind {
	if k == metapb.NodeKind_WITNESS {
		return Witness
	}
	return Data
}

// Join adds a node to the cluster. The node must either present a join token or be admitted by an
// administrator. See checkCompatible for needs3.
func (n Edit) Join(c *metapb.Join, needs3 bool) error {
	if c.Name == "" {
		return change.Refuse(change.ErrInvalid, "node name", "it is empty", "give the node a name of 1 to 63 characters")
	}
	if err := checkNode(c.Name, c.Site, c.Addresses, c.Portals); err != nil {
		return err
	}
	thing := NamedNodeThing(c.Name)
	if err := n.checkCompatible(thing, 0, c.Release, c.TimesPermille, needs3); err != nil {
		return err
	}
	old := n.NodeByName(c.Name)
	if old != nil && (old.Incarnation > 0 || old.Leaving) {
		return change.Refuse(change.ErrExists, thing, fmt.Sprintf("node %d of this cluster has that name", old.ID),
			"give the new node another name; "+AdviceReplace(old))
	}
	// A node may repeat its request if the answer was lost. A repeated request is recognized by its addresses
	// and not by the name alone, because two machines can have the same name, for example if one is a clone
	// of the other.
	if old != nil && !slices.Equal(old.Addresses, c.Addresses) {
		return change.Refuse(change.ErrExists, thing, fmt.Sprintf("a node with that name has joined from %s, but has not started yet",
			strings.Join(old.Addresses, ", ")),
			"give each node a unique name; if the other node will never start, remove it: `petal node remove`")
	}
	if n.nextNode > maxNodes {
		return change.Refuse(change.ErrInUse, thing, fmt.Sprintf("the cluster has used up its %d node numbers", maxNodes),
			"create another cluster; node numbers are never reused")
	}
	if err := n.checkAddressesFree(old, c.Addresses); err != nil {
		return err
	}
	if len(c.PublicKey) > maxPublicKey {
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("its public key has an invalid length (%d bytes)", len(c.PublicKey)), "")
	}
	if err := n.useToken(c, old != nil); err != nil {
		return err
	}
	node := Node{ID: n.nextNode, Joined: n.Now()}
	if old != nil {
		node = *old
	} else {
		n.nextNode++
	}
	node.Name, node.Site, node.Kind, node.Release = c.Name, c.Site, kindOf(c.Kind), c.Release
	node.Addresses, node.Portals = slices.Clone(c.Addresses), slices.Clone(c.Portals)
	n.nodes[node.ID] = &node
	n.trust.know(node.ID, c.PublicKey)
	n.Log("member.joined", change.AboutNode(node.ID), "%s node %s joined as number %d", node.Kind, node.Name, node.ID)
	return nil
}

// checkAddressesFree returns an error if a node other than self has one of the addresses, because messages
// would then reach the wrong node.
func (s *Layout) checkAddressesFree(self *Node, addrs []string) error {
	for _, v := range s.Nodes() {
		if self != nil && v.ID == self.ID {
			continue
		}
		for _, a := range addrs {
			if slices.Contains(v.Addresses, a) {
				return change.Refuse(change.ErrInUse, "address "+a, "node "+v.Name+" already uses it",
					"give each node a unique address (cluster.listen and cluster.advertise in petal.toml); "+AdviceReplace(v))
			}
		}
	}
	return nil
}

// useToken consumes one use of the join token. If again is true, the node is repeating its request, and may
// present the same token without consuming another use.
func (n Edit) useToken(c *metapb.Join, again bool) error {
	if len(c.TokenHash) == 0 {
		return nil // admitted by an administrator
	}
	const advice = "create a new token on a node of the cluster: `petal cluster token`"
	t, ok := n.tokens[string(c.TokenHash)]
	switch {
	case !ok:
		return change.Refuse(change.ErrNotFound, "join token", "this cluster did not issue it, or has deleted it", advice)
	case again && slices.Contains(strings.Split(t.UsedBy, ","), c.Name):
		return nil
	case n.UnixMs >= t.Expires.UnixMilli():
		return change.Refuse(change.ErrInvalid, "join token", "it expired at "+t.Expires.Format(time.RFC3339), advice)
	case t.UsesLeft == 0:
		return change.Refuse(change.ErrInUse, "join token", "it has already been used by "+t.UsedBy, advice)
	}
	t.UsesLeft--
	if t.UsedBy != "" {
		t.UsedBy += ","
	}
	t.UsedBy += c.Name
	n.tokens[string(c.TokenHash)] = t
	return nil
}

// checkCompatible refuses a node that is two or more releases away from a member, or that has different
// timing settings. Leases are safe only if all nodes agree on their duration. needs3 reports that some part of the
// state holds something that petal 0.1 would ignore.
func (s *Layout) checkCompatible(thing string, self placement.NodeID, release, times uint32, needs3 bool) error {
	for _, v := range s.Nodes() {
		if v.ID == self || v.Leaving {
			continue
		}
		if release > v.Release+1 || v.Release > release+1 {
			return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it runs petal %s and node %s runs petal %s, but nodes may differ by only one version",
				change.Version(release), v.Name, change.Version(v.Release)),
				"upgrade all nodes by one version at a time")
		}
	}
	if release < 3 && needs3 {
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it runs petal %s, but the cluster uses features of petal 0.2", change.Version(release)),
			"upgrade it")
	}
	if agreed := s.Release(); change.NoDowngrade.In(agreed) && release < agreed {
		why := fmt.Sprintf("it runs petal %s, but all nodes of the cluster run petal %s", change.Version(release), change.Version(agreed))
		return change.Refuse(change.ErrInvalid, thing, why, "upgrade it")
	}
	if times != 0 && s.times != 0 && times != s.times {
		scale := func(permille uint32) string { return strconv.FormatFloat(float64(permille)/1000, 'f', -1, 64) }
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("its time scale is %s, but that of the cluster is %s", scale(times), scale(s.times)),
			fmt.Sprintf("set scale = %s under [time] in petal.toml, as on the other nodes", scale(s.times)))
	}
	return nil
}

// Leave begins the removal of a node, which must be a modifiable copy and must hold no data of any disk.
func (n Edit) Leave(node *Node) {
	node.Leaving = true
	n.nodes[node.ID] = node
	n.Log("member.leaving", change.AboutNode(node.ID), "node %s is being removed", node.Name)
	// The node may still be assigned to shard places. No existing disk uses them.
	n.vacatePlaces(node.ID)
}

// DropNode deletes a node that has left the raft group. The caller must then call PassOnHomes.
func (n Edit) DropNode(v *Node) {
	delete(n.nodes, v.ID)
	n.Log(change.NodeRemoved, change.AboutNode(v.ID), "node %s is no longer a member", v.Name)
}

// LinksOnlyOn returns the links in which no other node is in sync.
func (s *Layout) LinksOnlyOn(id placement.NodeID) (links []placement.LinkID) {
	for _, l := range s.LinksOf(id) {
		if info := s.LinkInfo(l); info.InSync&^info.On(id) == 0 {
			links = append(links, l)
		}
	}
	return links
}

func (n Edit) updateNode(c *metapb.UpdateNode) error {
	node, err := n.nodeForChange(c.Node)
	if err != nil {
		return err
	}
	if len(c.Addresses) > 0 {
		node.Addresses = slices.Clone(c.Addresses)
	}
	if len(c.Portals) > 0 {
		node.Portals = slices.Clone(c.Portals)
	}
	if c.Site != nil {
		node.Site = *c.Site
	}
	if err := checkNode(node.Name, node.Site, node.Addresses, node.Portals); err != nil {
		return err
	}
	if err := n.checkAddressesFree(node, c.Addresses); err != nil {
		return err
	}
	if len(c.PublicKey) > maxPublicKey {
		return change.Refuse(change.ErrInvalid, NodeThing(node.ID), fmt.Sprintf("its public key has an invalid length (%d bytes)", len(c.PublicKey)), "")
	}
	if err := node.setHosts(c.Hosts); err != nil {
		return err
	}
	if err := n.renameNode(node, c.Name); err != nil {
		return err
	}
	n.trust.know(node.ID, c.PublicKey)
	n.nodes[node.ID] = node
	return nil
}

func (n Edit) renameNode(node *Node, name string) error {
	if name == "" || name == node.Name {
		return nil
	}
	if err := checkNode(name, node.Site, nil, nil); err != nil {
		return err
	}
	if other := n.NodeByName(name); other != nil {
		return change.Refuse(change.ErrExists, NamedNodeThing(name), fmt.Sprintf("node %d of this cluster has that name", other.ID),
			"give each node a unique name")
	}
	n.Log("member.renamed", change.AboutNode(node.ID), "renamed node %s to %s", n.NameOf(node.ID), name)
	node.Name = name
	return nil
}

// NamedNodeForChange returns a modifiable copy of the named node.
func (s *Layout) NamedNodeForChange(name string) (*Node, error) {
	if old := s.NodeByName(name); old != nil {
		return new(*old), nil
	}
	return nil, change.Refuse(change.ErrNotFound, NamedNodeThing(name), "", "see `petal node list`")
}

// nodeForChange returns a modifiable copy of a node.
func (s *Layout) nodeForChange(id uint32) (*Node, error) {
	old := s.nodes[placement.NodeID(id)]
	if old == nil {
		return nil, change.Refuse(change.ErrNotFound, NodeThing(placement.NodeID(id)), "it is not a member of the cluster", "see `petal node list`")
	}
	return new(*old), nil
}

func (n Edit) createToken(c *metapb.CreateToken) error {
	maps.DeleteFunc(n.tokens, func(_ string, t Token) bool { return n.UnixMs >= t.Expires.UnixMilli() })
	switch {
	case len(c.Hash) != 32:
		return change.Refuse(change.ErrInvalid, "join token", fmt.Sprintf("its hash has an invalid length (%d bytes)", len(c.Hash)), "")
	case c.ExpiresMs <= n.UnixMs:
		return change.Refuse(change.ErrInvalid, "join token", "its expiry time is in the past", "choose a longer lifetime")
	case c.Uses == 0 || c.Uses > maxTokenUses:
		return change.Refuse(change.ErrInvalid, "join token", fmt.Sprintf("it cannot be valid for %d uses", c.Uses),
			fmt.Sprintf("allow 1 to %d uses", maxTokenUses))
	case len(n.tokens) >= maxTokens:
		return change.Refuse(change.ErrInUse, "join tokens", fmt.Sprintf("the limit of %d is reached", len(n.tokens)), "wait until one of the tokens expires")
	}
	if _, had := n.tokens[string(c.Hash)]; had {
		return change.Refuse(change.ErrExists, "join token", "", "")
	}
	n.tokens[string(c.Hash)] = Token{Hash: [32]byte(c.Hash), Created: n.Now(), Expires: conv.Time(c.ExpiresMs), UsesLeft: c.Uses}
	return nil
}

func (n Edit) deleteToken(c *metapb.DeleteToken) error {
	if _, had := n.tokens[string(c.Hash)]; !had {
		return change.Refuse(change.ErrNotFound, "join token", "", "")
	}
	delete(n.tokens, string(c.Hash))
	return nil
}

// SetCA stores the cluster's certificate authority. It can be replaced only when the public keys of all nodes
// are known. If the command revokes all credentials, SetCA revokes the join tokens and logs the event for all.
func (n Edit) SetCA(c *metapb.SetCA) error {
	switch {
	case len(c.Replaces) > 0:
		return n.replaceCA(c)
	case len(n.caCert) > 0 && !bytes.Equal(n.caCert, c.Certificate):
		return change.Refuse(change.ErrExists, "certificate authority", "the cluster already has one", "")
	case len(c.Certificate) == 0 || len(c.Certificate) > maxCertificate || len(c.EncryptedKey) > maxCertificate:
		return change.Refuse(change.ErrInvalid, "certificate authority",
			fmt.Sprintf("its certificate or its key has an invalid length (%d and %d bytes)", len(c.Certificate), len(c.EncryptedKey)), "")
	}
	n.caCert, n.caKey = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey)
	return nil
}

// SetConf stores raft's members.
func (n Edit) SetConf(c Conf) {
	old := n.conf
	n.conf = c
	for _, v := range n.Nodes() {
		switch {
		case c.Voter(v.ID) && !old.Voter(v.ID):
			n.Log("voter.added", change.AboutNode(v.ID), "node %s became a voter", n.NameOf(v.ID))
		case !c.Voter(v.ID) && old.Voter(v.ID):
			n.Log("voter.removed", change.AboutNode(v.ID), "node %s is no longer a voter", n.NameOf(v.ID))
		}
	}
	n.endEvictions()
}

// SoleVoter makes a node the only member of the raft group, without an event. A new or recovered cluster begins so.
func (n Edit) SoleVoter(id placement.NodeID) { n.conf = Conf{Voters: []placement.NodeID{id}} }
