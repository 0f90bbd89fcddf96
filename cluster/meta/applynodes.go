package meta

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func nodeThing(id placement.NodeID) string { return fmt.Sprintf("node %d", id) }

// NameOf names a server for people: by its number if it has no name or is no member.
func (n *State) NameOf(id placement.NodeID) string {
	if v := n.nodes[id]; v != nil && v.Name != "" {
		return v.Name
	}
	if name := n.former[id]; name != "" {
		return name
	}
	return nodeThing(id)
}

// unixMs is the time of a stamp, the zero Time for 0.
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
	n.nextFamily, n.nextNode, n.nextGMap = 2, 2, 1 // family 1 stays free for the cluster's own use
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

// join admits a server that showed a token, or one that an administrator
// admits. A newcomer that never got the answer may ask again.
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
		return refuse(ErrExists, thing, fmt.Sprintf("it is node %d of this cluster", old.ID),
			"give the newcomer another name, or remove the old one first: `petal node remove`")
	}
	// Only a server that never got the answer may ask again. Addresses are unique: two
	// machines of one name, as cloned ones have, must not become one server.
	if old != nil && !slices.Equal(old.Addresses, c.Addresses) {
		return refuse(ErrExists, thing, fmt.Sprintf("one of that name has joined from %s and was not started yet", strings.Join(old.Addresses, ", ")),
			"give each node a name of its own; if that one will never come, remove it: `petal node remove`")
	}
	if n.nextNode > maxNodes {
		return refuse(ErrInUse, thing, fmt.Sprintf("the cluster has had %d nodes", maxNodes), "begin another cluster: numbers of nodes are not used again")
	}
	if err := n.checkAddressesFree(old, c.Addresses); err != nil {
		return err
	}
	if len(c.PublicKey) > maxPublicKey {
		return refuse(ErrInvalid, thing, fmt.Sprintf("a public key of %d bytes", len(c.PublicKey)), "")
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

// checkAddressesFree refuses addresses that another member has: messages for one
// would reach the other.
func (n *State) checkAddressesFree(self *Node, addrs []string) error {
	for _, v := range n.Nodes() {
		if self != nil && v.ID == self.ID {
			continue
		}
		for _, a := range addrs {
			if slices.Contains(v.Addresses, a) {
				return refuse(ErrInUse, "address "+a, "node "+v.Name+" has it", "give each node an address of its own (listen, advertise)")
			}
		}
	}
	return nil
}

// useToken takes one use of the newcomer's token. One who asks again may show
// the token that it has used.
func (n *State) useToken(c *metapb.Join, again bool) error {
	if len(c.TokenHash) == 0 {
		return nil // the administrator's word
	}
	const advice = "make a new one on a member: `petal cluster token`"
	t, ok := n.tokens[string(c.TokenHash)]
	switch {
	case !ok:
		return refuse(ErrNotFound, "join token", "this cluster has not given it out, or has dropped it", advice)
	case again && slices.Contains(strings.Split(t.UsedBy, ","), c.Name):
		return nil
	case n.now >= t.Expires.UnixMilli():
		return refuse(ErrInvalid, "join token", "it has expired at "+t.Expires.Format(time.RFC3339), advice)
	case t.UsesLeft == 0:
		return refuse(ErrInUse, "join token", "it has been used by "+t.UsedBy, advice)
	}
	t.UsesLeft--
	if t.UsedBy != "" {
		t.UsedBy += ","
	}
	t.UsedBy += c.Name
	n.tokens[string(c.TokenHash)] = t
	return nil
}

// checkCompatible refuses a server that is two releases away from another one, or
// runs by other times: leases are only safe if all agree on how long they last.
func (n *State) checkCompatible(thing string, self placement.NodeID, release, times uint32) error {
	for _, v := range n.Nodes() {
		if v.ID == self || v.Leaving {
			continue
		}
		if release > v.Release+1 || v.Release > release+1 {
			return refuse(ErrInvalid, thing, fmt.Sprintf("it runs petal %s and node %s runs petal %s; their versions must be at most one apart",
				Version(release), v.Name, Version(v.Release)),
				"upgrade all nodes by one version at a time")
		}
	}
	if release < 3 && n.needsRelease3() {
		return refuse(ErrInvalid, thing, fmt.Sprintf("it runs petal %s, but the cluster uses features of petal 0.2", Version(release)), "upgrade it")
	}
	if agreed := n.Release(); NoDowngrade.In(agreed) && release < agreed {
		return refuse(ErrInvalid, thing, fmt.Sprintf("it runs petal %s, but all nodes of the cluster run petal %s", Version(release), Version(agreed)), "upgrade it")
	}
	if times != 0 && n.times != 0 && times != n.times {
		scale := func(permille uint32) string { return strconv.FormatFloat(float64(permille)/1000, 'f', -1, 64) }
		return refuse(ErrInvalid, thing, fmt.Sprintf("it runs with %s times the default times, the cluster with %s times", scale(times), scale(n.times)),
			fmt.Sprintf("set [time] as on the other nodes (scale = %s): the cluster's times were chosen at the first start of its first node, and stay", scale(n.times)))
	}
	return nil
}

// leave begins to take a server out. It is gone once raft has let go of it.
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
	n.vacatePlaces(node.ID) // they are of deleted disks
	n.dropRemovedNodes()
	return nil
}

// checkRemovable refuses to remove a server if something would be lost with it.
func (n *State) checkRemovable(v *Node, thing string) error {
	staying := 0
	for _, o := range n.nodes {
		if o.ID != v.ID && !o.Leaving {
			staying++
		}
	}
	voters := slices.DeleteFunc(slices.Clone(n.conf.Voters), func(id placement.NodeID) bool { return id == v.ID })
	switch {
	case staying == 0:
		return refuse(ErrInUse, thing, "it is the last one: the cluster and all its disks would be lost", "stop it instead")
	case n.conf.Voter(v.ID) && len(voters) == 0:
		return refuse(ErrInUse, thing, "it is the only voter: all that the cluster has agreed on would be lost", "wait until another node has become a voter (`petal cluster status`), or add one")
	}
	disks := n.disksOn(n.PartsOf(v.ID))
	if len(disks) == 0 {
		return nil
	}
	last := n.onlyOn(v.ID)
	why := fmt.Sprintf("it holds copies of disks %s", someOf(disks))
	if len(n.LinksOf(v.ID)) == 0 {
		why = fmt.Sprintf("it holds shards of disks %s", someOf(disks))
	}
	advice := fmt.Sprintf("`petal node drain %s --wait` moves its data to the others; then remove it", v.Name)
	if len(last) > 0 && !v.Down.IsZero() {
		advice = "the node is down, so its data cannot be moved: start it, with a backup of its directory if that is lost, and then drain it; " +
			"if it is gone for good, run the `petal link force` that `petal cluster status` shows for disks with an older copy, " +
			"delete the disks that have no other copy (`petal disk delete`), and remove the node then"
	}
	if len(last) > 0 {
		why = fmt.Sprintf("it has the last copy of %d of its %d links: data of %s would be lost", len(last), len(n.LinksOf(v.ID)), n.disksText(last))
	}
	return refuse(ErrInUse, thing, why, advice)
}

// onlyOn are the links of which only this server has everything.
func (n *State) onlyOn(id placement.NodeID) (links []placement.LinkID) {
	for _, l := range n.LinksOf(id) {
		if info := n.LinkInfo(l); info.InSync&^info.On(id) == 0 {
			links = append(links, l)
		}
	}
	return links
}

// DisksOnlyOn names the disks of which a part is on no other server, or on none that
// has all of it: what is lost with the bricks of this one. It is "no disk" if there
// are none.
func (n *State) DisksOnlyOn(id placement.NodeID) string {
	sealed := slices.DeleteFunc(n.PlacesOf(id), func(l placement.LinkID) bool {
		return n.spareOf(l, func(b placement.Brick) bool { return b.Server != id }) >= 0
	})
	return n.disksText(unionOf(n.onlyOn(id), sealed))
}

// DisksOn names the disks that have a part on a server.
func (n *State) DisksOn(id placement.NodeID) string { return n.disksText(n.PartsOf(id)) }

func (n *State) disksText(links []placement.LinkID) string {
	if names := n.disksOn(links); len(names) > 0 {
		return "disks " + someOf(names)
	}
	return "no disk"
}

// disksOn names the disks that have a part on one of the links. That may be a snapshot from
// before the disk got another scheme.
func (n *State) disksOn(links []placement.LinkID) (names []string) {
	gmaps := map[uint32]bool{}
	for _, l := range links {
		gmaps[l.GMap] = true
	}
	on := func(f placement.Family) bool { return gmaps[n.families.get(f).GMap] }
	for _, d := range n.Disks() {
		if on(d.Family) || slices.ContainsFunc(n.Snapshots(d.ID), func(x *Snapshot) bool { return on(x.Family) }) {
			names = append(names, d.Name)
		}
	}
	return names
}

// someOf lists names, not too many.
func someOf(names []string) string {
	const most = 8
	if len(names) > most {
		return strings.Join(names[:most], ", ") + fmt.Sprintf(" and %d more", len(names)-most)
	}
	return strings.Join(names, ", ")
}

// dropRemovedNodes drops leaving servers that raft has let go of.
func (n *State) dropRemovedNodes() {
	for _, v := range n.Nodes() {
		if v.Leaving && !n.conf.Has(v.ID) {
			delete(n.nodes, v.ID)
			delete(n.sessions, v.ID)
			n.event(NodeRemoved, AboutNode(v.ID), "node %s is no longer a member", v.Name)
			n.dropAllFreed() // it may have been the last one to wait for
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
		return refuse(ErrInvalid, nodeThing(node.ID), fmt.Sprintf("a public key of %d bytes", len(c.PublicKey)), "")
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

// renameNode gives a server another name, unless that is empty.
func (n *State) renameNode(node *Node, name string) error {
	if name == "" || name == node.Name {
		return nil
	}
	if err := checkNode(name, node.Site, nil, nil); err != nil {
		return err
	}
	if other := n.NodeByName(name); other != nil {
		return refuse(ErrExists, namedNodeThing(name), fmt.Sprintf("it is node %d of this cluster", other.ID), "give each node a name of its own")
	}
	n.event("member.renamed", AboutNode(node.ID), "renamed node %s to %s", n.NameOf(node.ID), name)
	node.Name = name
	return nil
}

// namedNodeForChange returns a copy of the node that a command names.
func (n *State) namedNodeForChange(name string) (*Node, error) {
	if old := n.NodeByName(name); old != nil {
		return new(*old), nil
	}
	return nil, refuse(ErrNotFound, namedNodeThing(name), "", "see `petal node list`")
}

// nodeForChange returns a copy of a server.
func (n *State) nodeForChange(id uint32) (*Node, error) {
	old := n.nodes[placement.NodeID(id)]
	if old == nil {
		return nil, refuse(ErrNotFound, nodeThing(placement.NodeID(id)), "it is no member of the cluster", "see `petal node list`")
	}
	return new(*old), nil
}

func (n *State) createToken(c *metapb.CreateToken) error {
	for k, t := range n.tokens {
		if n.now >= t.Expires.UnixMilli() {
			delete(n.tokens, k)
		}
	}
	switch {
	case len(c.Hash) != 32:
		return refuse(ErrInvalid, "join token", fmt.Sprintf("hash of %d bytes", len(c.Hash)), "")
	case c.ExpiresMs <= n.now:
		return refuse(ErrInvalid, "join token", "it would have expired already", "give it a longer life")
	case c.Uses == 0 || c.Uses > maxTokenUses:
		return refuse(ErrInvalid, "join token", fmt.Sprintf("for %d uses", c.Uses), fmt.Sprintf("from 1 to %d", maxTokenUses))
	case len(n.tokens) >= maxTokens:
		return refuse(ErrInUse, "join tokens", fmt.Sprintf("there are %d", len(n.tokens)), "drop one, or wait until one expires")
	}
	if _, had := n.tokens[string(c.Hash)]; had {
		return refuse(ErrExists, "join token", "", "")
	}
	t := Token{Created: unixMs(n.now), Expires: unixMs(c.ExpiresMs), UsesLeft: c.Uses}
	copy(t.Hash[:], c.Hash)
	n.tokens[string(c.Hash)] = t
	return nil
}

func (n *State) deleteToken(c *metapb.DeleteToken) error {
	if _, had := n.tokens[string(c.Hash)]; !had {
		return refuse(ErrNotFound, "join token", "", "")
	}
	delete(n.tokens, string(c.Hash))
	return nil
}

// setCA keeps the cluster's authority. Another one follows it only when every server
// gets in by its own key.
func (n *State) setCA(c *metapb.SetCA) error {
	switch {
	case len(c.Replaces) > 0:
		return n.replaceCA(c)
	case len(n.caCert) > 0 && !bytes.Equal(n.caCert, c.Certificate):
		return refuse(ErrExists, "certificate authority", "the cluster has one", "")
	case len(c.Certificate) == 0 || len(c.Certificate) > maxCertificate || len(c.EncryptedKey) > maxCertificate:
		return refuse(ErrInvalid, "certificate authority", fmt.Sprintf("certificate of %d bytes, key of %d", len(c.Certificate), len(c.EncryptedKey)), "")
	}
	n.caCert, n.caKey = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey)
	return nil
}
