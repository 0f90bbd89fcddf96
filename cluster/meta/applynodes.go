package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func nodeThing(id placement.NodeID) string { return fmt.Sprintf("node %d", id) }

// NameOf returns the name of a node for messages, or "node N" if no name is known.
func (n *State) NameOf(id placement.NodeID) string {
	if v := n.nodes[id]; v != nil && v.Name != "" {
		return v.Name
	}
	if name := n.former[id]; name != "" {
		return name
	}
	return nodeThing(id)
}

// unixMs converts Unix milliseconds to a time, and 0 to the zero Time.
func unixMs(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

func toMs(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

func (n *State) init(c *metapb.Init) error {
	if n.clusterID != (ID{}) {
		return refuse(ErrExists, "cluster", "", "")
	}
	id, err := idOf(c.ClusterId, "cluster id")
	if err != nil {
		return err
	}
	if err := checkNode(c.NodeName, c.Site, c.Addresses, c.Portals); err != nil {
		return err
	}
	if len(c.Name) > MaxNodeName {
		return refuse(ErrInvalid, fmt.Sprintf("cluster name %q", c.Name), "", "use at most 63 characters")
	}
	n.clusterID, n.name, n.times = id, c.Name, c.TimesPermille
	n.nextFamily, n.nextNode, n.nextGMap = 2, 2, 1 // family 1 is reserved for the cluster's own use
	n.nodes[1] = &Node{ID: 1, Name: c.NodeName, Site: c.Site, Kind: kindOf(c.Kind), Addresses: slices.Clone(c.Addresses),
		Portals: slices.Clone(c.Portals), Release: max(c.Release, 1), Joined: unixMs(n.now)}
	n.event("member.founded", AboutNode(1), "created the cluster on node %s", c.NodeName)
	return nil
}

func kindOf(k metapb.NodeKind) NodeKind {
	if k == metapb.NodeKind_WITNESS {
		return Witness
	}
	return Data
}

// join adds a node to the cluster. The node must either present a join token or be admitted by an
// administrator.
func (n *State) join(c *metapb.Join) error {
	if c.Name == "" {
		return refuse(ErrInvalid, "node name", "it is empty", "give the node a name of 1 to 63 characters")
	}
	if err := checkNode(c.Name, c.Site, c.Addresses, c.Portals); err != nil {
		return err
	}
	thing := namedNodeThing(c.Name)
	if err := n.checkCompatible(thing, 0, c.Release, c.TimesPermille); err != nil {
		return err
	}
	old := n.NodeByName(c.Name)
	if old != nil && (old.Incarnation > 0 || old.Leaving) {
		return refuse(ErrExists, thing, fmt.Sprintf("node %d of this cluster has that name", old.ID),
			"give the new node another name; "+AdviceReplace(old))
	}
	// A node may repeat its request if the answer was lost. A repeated request is recognized by its addresses
	// and not by the name alone, because two machines can have the same name, for example if one is a clone
	// of the other.
	if old != nil && !slices.Equal(old.Addresses, c.Addresses) {
		return refuse(ErrExists, thing, fmt.Sprintf("a node with that name has joined from %s, but has not started yet", strings.Join(old.Addresses, ", ")),
			"give each node a unique name; if the other node will never start, remove it: `petal node remove`")
	}
	if n.nextNode > maxNodes {
		return refuse(ErrInUse, thing, fmt.Sprintf("the cluster has used up its %d node numbers", maxNodes),
			"create another cluster; node numbers are never reused")
	}
	if err := n.checkAddressesFree(old, c.Addresses); err != nil {
		return err
	}
	if len(c.PublicKey) > maxPublicKey {
		return refuse(ErrInvalid, thing, fmt.Sprintf("its public key has an invalid length (%d bytes)", len(c.PublicKey)), "")
	}
	if err := n.useToken(c, old != nil); err != nil {
		return err
	}
	node := Node{ID: n.nextNode, Joined: unixMs(n.now)}
	if old != nil {
		node = *old
	} else {
		n.nextNode++
	}
	node.Name, node.Site, node.Kind, node.Release = c.Name, c.Site, kindOf(c.Kind), c.Release
	node.Addresses, node.Portals = slices.Clone(c.Addresses), slices.Clone(c.Portals)
	n.nodes[node.ID] = &node
	n.trust.know(node.ID, c.PublicKey)
	n.event("member.joined", AboutNode(node.ID), "%s node %s joined as number %d", node.Kind, node.Name, node.ID)
	return nil
}

// checkAddressesFree returns an error if a node other than self has one of the addresses, because messages
// would then reach the wrong node.
func (n *State) checkAddressesFree(self *Node, addrs []string) error {
	for _, v := range n.Nodes() {
		if self != nil && v.ID == self.ID {
			continue
		}
		for _, a := range addrs {
			if slices.Contains(v.Addresses, a) {
				return refuse(ErrInUse, "address "+a, "node "+v.Name+" already uses it",
					"give each node a unique address (cluster.listen and cluster.advertise in petal.toml); "+AdviceReplace(v))
			}
		}
	}
	return nil
}

// useToken consumes one use of the join token. If again is true, the node is repeating its request, and may
// present the same token without consuming another use.
func (n *State) useToken(c *metapb.Join, again bool) error {
	if len(c.TokenHash) == 0 {
		return nil // admitted by an administrator
	}
	const advice = "create a new token on a node of the cluster: `petal cluster token`"
	t, ok := n.tokens[string(c.TokenHash)]
	switch {
	case !ok:
		return refuse(ErrNotFound, "join token", "this cluster did not issue it, or has deleted it", advice)
	case again && slices.Contains(strings.Split(t.UsedBy, ","), c.Name):
		return nil
	case n.now >= t.Expires.UnixMilli():
		return refuse(ErrInvalid, "join token", "it expired at "+t.Expires.Format(time.RFC3339), advice)
	case t.UsesLeft == 0:
		return refuse(ErrInUse, "join token", "it has already been used by "+t.UsedBy, advice)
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
// timing settings. Leases are safe only if all nodes agree on their duration.
func (n *State) checkCompatible(thing string, self placement.NodeID, release, times uint32) error {
	for _, v := range n.Nodes() {
		if v.ID == self || v.Leaving {
			continue
		}
		if release > v.Release+1 || v.Release > release+1 {
			return refuse(ErrInvalid, thing, fmt.Sprintf("it runs petal %s and node %s runs petal %s, but nodes may differ by only one version",
				Version(release), v.Name, Version(v.Release)),
				"upgrade all nodes by one version at a time")
		}
	}
	if release < 3 && n.needsRelease3() {
		return refuse(ErrInvalid, thing, fmt.Sprintf("it runs petal %s, but the cluster uses features of petal 0.2", Version(release)), "upgrade it")
	}
	if agreed := n.Release(); NoDowngrade.In(agreed) && release < agreed {
		why := fmt.Sprintf("it runs petal %s, but all nodes of the cluster run petal %s", Version(release), Version(agreed))
		return refuse(ErrInvalid, thing, why, "upgrade it")
	}
	if times != 0 && n.times != 0 && times != n.times {
		scale := func(permille uint32) string { return strconv.FormatFloat(float64(permille)/1000, 'f', -1, 64) }
		return refuse(ErrInvalid, thing, fmt.Sprintf("its time scale is %s, but that of the cluster is %s", scale(times), scale(n.times)),
			fmt.Sprintf("set scale = %s under [time] in petal.toml, as on the other nodes", scale(n.times)))
	}
	return nil
}

// leave begins the removal of a node. The node is deleted from the state once it has left the raft group.
func (n *State) leave(c *metapb.Leave) error {
	node, err := n.namedNodeForChange(c.Name)
	if err != nil || node.Leaving {
		return err
	}
	if err := n.checkRemovable(node, namedNodeThing(c.Name)); err != nil {
		return err
	}
	node.Leaving = true
	n.nodes[node.ID] = node
	n.event("member.leaving", AboutNode(node.ID), "node %s is being removed", node.Name)
	// The node may still be assigned to shard places. checkRemovable has made sure that no existing disk uses them.
	n.vacatePlaces(node.ID)
	n.dropRemovedNodes()
	return nil
}

// checkRemovable refuses to remove a node if data or the cluster state would be lost with it.
func (n *State) checkRemovable(v *Node, thing string) error {
	othersStay := slices.ContainsFunc(n.Nodes(), func(o *Node) bool { return o.ID != v.ID && !o.Leaving })
	voters := slices.DeleteFunc(slices.Clone(n.conf.Voters), func(id placement.NodeID) bool { return id == v.ID })
	switch {
	case !othersStay:
		return refuse(ErrInUse, thing, "it is the last node, so removing it would destroy the cluster and all its disks", "stop it instead")
	case n.conf.Voter(v.ID) && len(voters) == 0:
		return refuse(ErrInUse, thing, "it is the only voter, so the cluster could not continue without it",
			"wait until another node has become a voter (see `petal cluster status`), or add a node")
	}
	disks := n.disksOn(n.PartsOf(v.ID))
	if len(disks) == 0 {
		return cmp.Or(mapAll(v.AllBricks(), func(b Brick) error { return n.checkNotWanted(v, b) })...)
	}
	last := n.onlyOn(v.ID)
	why := fmt.Sprintf("it holds copies of disks %s", someOf(disks))
	if len(n.LinksOf(v.ID)) == 0 {
		why = fmt.Sprintf("it holds shards of disks %s", someOf(disks))
	}
	advice := fmt.Sprintf("`petal node drain %s --wait` moves its data to the other nodes; then remove the node", v.Name)
	if awaited := n.AwaitedBricks(); n.Supports(ExactLoss) && slices.ContainsFunc(awaited, func(b placement.Brick) bool { return b.Server == v.ID }) {
		advice = fmt.Sprintf("the node may have the only good copy of some data, so bring it back and drain it; if its drives are lost too, "+
			"run `petal cluster accept-loss %s`, and then remove the node", v.Name)
	}
	if len(last) > 0 {
		why = fmt.Sprintf("it has the last copy of some data (%d of its %d links), "+
			"so parts of %s would be lost", len(last), len(n.LinksOf(v.ID)), n.disksText(last))
	}
	if !v.Down.IsZero() {
		advice = AdviceReplace(v) + " and can reuse its remaining drives; to remove the node instead: " + advice
	}
	return refuse(ErrInUse, thing, why, advice)
}

// onlyOn returns the links in which no other node is in sync.
func (n *State) onlyOn(id placement.NodeID) (links []placement.LinkID) {
	for _, l := range n.LinksOf(id) {
		if info := n.LinkInfo(l); info.InSync&^info.On(id) == 0 {
			links = append(links, l)
		}
	}
	return links
}

// DisksOnlyOn lists the disks that would lose data if all bricks of a node were lost. The result is meant for
// messages, and is "no disk" if the list is empty.
func (n *State) DisksOnlyOn(id placement.NodeID) string {
	sealed := slices.DeleteFunc(n.PlacesOf(id), func(l placement.LinkID) bool {
		return n.spareOf(l, func(b placement.Brick) bool { return b.Server != id }) >= 0
	})
	return n.disksText(unionOf(n.onlyOn(id), sealed))
}

// DisksOn lists the disks that have data in any of the links. The result is meant for messages.
func (n *State) DisksOn(links []placement.LinkID) string { return n.disksText(links) }

func (n *State) disksText(links []placement.LinkID) string {
	if names := n.disksOn(links); len(names) > 0 {
		return "disks " + someOf(names)
	}
	return "no disk"
}

// disksOn returns the names of the disks that have data in any of the links. A disk is also included if only
// its snapshots have data there, which can happen after a change of scheme.
func (n *State) disksOn(links []placement.LinkID) (names []string) {
	gmaps := map[uint32]bool{}
	for _, l := range links {
		gmaps[l.GMap] = true
	}
	on := func(f placement.Family) bool { return gmaps[n.families.get(f).GMap] }
	for _, d := range n.AllDisks() {
		if on(d.Family) || slices.ContainsFunc(n.Snapshots(d.ID), func(x *Snapshot) bool { return on(x.Family) }) {
			names = append(names, d.Name)
		}
	}
	return names
}

// someOf lists up to eight names. The result is stored in events, and nodes of all releases must produce the same
// events, so the format must never change. For that reason someOf does not use package phrase.
func someOf(names []string) string {
	const most = 8
	if len(names) > most {
		return strings.Join(names[:most], ", ") + fmt.Sprintf(" and %d more", len(names)-most)
	}
	return strings.Join(names, ", ")
}

// dropRemovedNodes deletes the leaving nodes that have left the raft group.
func (n *State) dropRemovedNodes() {
	for _, v := range n.Nodes() {
		if v.Leaving && !n.conf.Has(v.ID) {
			delete(n.nodes, v.ID)
			delete(n.sessions, v.ID)
			n.event(NodeRemoved, AboutNode(v.ID), "node %s is no longer a member", v.Name)
			// A dropped family stays in the state until the nodes have freed its data. This node may have been the
			// last one that had not done so.
			n.dropAllFreed()
			n.passOnHomes()
		}
	}
}

func (n *State) updateNode(c *metapb.UpdateNode) error {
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
		return refuse(ErrInvalid, nodeThing(node.ID), fmt.Sprintf("its public key has an invalid length (%d bytes)", len(c.PublicKey)), "")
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

func (n *State) renameNode(node *Node, name string) error {
	if name == "" || name == node.Name {
		return nil
	}
	if err := checkNode(name, node.Site, nil, nil); err != nil {
		return err
	}
	if other := n.NodeByName(name); other != nil {
		return refuse(ErrExists, namedNodeThing(name), fmt.Sprintf("node %d of this cluster has that name", other.ID), "give each node a unique name")
	}
	n.event("member.renamed", AboutNode(node.ID), "renamed node %s to %s", n.NameOf(node.ID), name)
	node.Name = name
	return nil
}

// namedNodeForChange returns a modifiable copy of the named node.
func (n *State) namedNodeForChange(name string) (*Node, error) {
	if old := n.NodeByName(name); old != nil {
		return new(*old), nil
	}
	return nil, refuse(ErrNotFound, namedNodeThing(name), "", "see `petal node list`")
}

// nodeForChange returns a modifiable copy of a node.
func (n *State) nodeForChange(id uint32) (*Node, error) {
	old := n.nodes[placement.NodeID(id)]
	if old == nil {
		return nil, refuse(ErrNotFound, nodeThing(placement.NodeID(id)), "it is not a member of the cluster", "see `petal node list`")
	}
	return new(*old), nil
}

func (n *State) createToken(c *metapb.CreateToken) error {
	maps.DeleteFunc(n.tokens, func(_ string, t Token) bool { return n.now >= t.Expires.UnixMilli() })
	switch {
	case len(c.Hash) != 32:
		return refuse(ErrInvalid, "join token", fmt.Sprintf("its hash has an invalid length (%d bytes)", len(c.Hash)), "")
	case c.ExpiresMs <= n.now:
		return refuse(ErrInvalid, "join token", "its expiry time is in the past", "choose a longer lifetime")
	case c.Uses == 0 || c.Uses > maxTokenUses:
		return refuse(ErrInvalid, "join token", fmt.Sprintf("it cannot be valid for %d uses", c.Uses), fmt.Sprintf("allow 1 to %d uses", maxTokenUses))
	case len(n.tokens) >= maxTokens:
		return refuse(ErrInUse, "join tokens", fmt.Sprintf("the limit of %d is reached", len(n.tokens)), "wait until one of the tokens expires")
	}
	if _, had := n.tokens[string(c.Hash)]; had {
		return refuse(ErrExists, "join token", "", "")
	}
	n.tokens[string(c.Hash)] = Token{Hash: [32]byte(c.Hash), Created: unixMs(n.now), Expires: unixMs(c.ExpiresMs), UsesLeft: c.Uses}
	return nil
}

func (n *State) deleteToken(c *metapb.DeleteToken) error {
	if _, had := n.tokens[string(c.Hash)]; !had {
		return refuse(ErrNotFound, "join token", "", "")
	}
	delete(n.tokens, string(c.Hash))
	return nil
}

// setCA stores the cluster's certificate authority. It can be replaced only when the public keys of all nodes
// are known.
func (n *State) setCA(c *metapb.SetCA) error {
	switch {
	case len(c.Replaces) > 0:
		return n.replaceCA(c)
	case len(n.caCert) > 0 && !bytes.Equal(n.caCert, c.Certificate):
		return refuse(ErrExists, "certificate authority", "the cluster already has one", "")
	case len(c.Certificate) == 0 || len(c.Certificate) > maxCertificate || len(c.EncryptedKey) > maxCertificate:
		return refuse(ErrInvalid, "certificate authority",
			fmt.Sprintf("its certificate or its key has an invalid length (%d and %d bytes)", len(c.Certificate), len(c.EncryptedKey)), "")
	}
	n.caCert, n.caKey = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey)
	return nil
}
