package meta

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A server that is taken out keeps its disk, and on it the key that opens the
// cluster's secrets, the authority's among them: with that it could be any server. So
// each server is known by the public key of its certificates, whose private one never
// leaves it; and when one has gone, another authority with another key follows:
//
//	removed --> AuthorityDue --> leader proposes SetCA{Replaces}
//	                             new authority, sealed with a new key
//	                             new key, for each member alone (wrapped)
//	                             former keys, sealed with the new one
//
// Members that are off find their part in the state when they are back.

// trust holds the keys by which servers are known.
type trust struct {
	keys   map[placement.NodeID]nodeKey // replaced, never changed: states share it
	knew   []placement.NodeID           // members when the present key was made
	next   placement.NodeID             // the next server at that time; 0: it is the first key
	former []byte                       // the keys before it, sealed with it
}

type nodeKey struct{ public, wrapped []byte }

// Bounds, in bytes: more than a public key has, and than all keys that there ever were.
const (
	maxPublicKey  = 256
	maxFormerKeys = 256 << 10
)

// know stores a server's public key, unless it is empty.
func (t *trust) know(id placement.NodeID, public []byte) {
	if len(public) == 0 {
		return
	}
	k := t.keys[id]
	if !bytes.Equal(k.public, public) {
		k.wrapped = nil // it can't be opened any more
	}
	k.public = bytes.Clone(public)
	t.keys = cloneMap(t.keys)
	t.keys[id] = k
}

// PublicKey returns the key by which a member is known, or nil if it has not sent one
// yet.
func (s *State) PublicKey(id placement.NodeID) []byte {
	if s.nodes[id] == nil {
		return nil
	}
	return s.trust.keys[id].public
}

// Keys returns the key that opens the cluster's secrets, wrapped for a member alone,
// and those before it, sealed with it (Sealer, owner "keys"). wrapped is nil for who
// got the present one when it joined, or if there never was another.
func (s *State) Keys(id placement.NodeID) (wrapped, former []byte) {
	return s.trust.keys[id].wrapped, s.trust.former
}

// AuthorityDue reports whether the cluster needs a new authority: a server that is no
// member any more knows the present key, or a member does not know it.
func (s *State) AuthorityDue() bool {
	if len(s.caCert) == 0 {
		return false
	}
	for id := max(s.trust.next, 1); id < s.nextNode; id++ {
		if s.Gone(id) {
			return true
		}
	}
	return slices.ContainsFunc(s.trust.knew, func(id placement.NodeID) bool { return s.Gone(id) || s.trust.keys[id].wrapped == nil })
}

// replaceCA puts another authority and another key in the place of the present ones.
func (n *State) replaceCA(c *metapb.SetCA) error {
	const thing = "certificate authority"
	switch {
	case !bytes.Equal(n.caCert, c.Replaces):
		return refuse(ErrStale, thing, "it has been replaced meanwhile", "")
	case len(c.Certificate) == 0 || len(c.Certificate) > maxCertificate || len(c.EncryptedKey) > maxCertificate || len(c.FormerKeys) > maxFormerKeys:
		return refuse(ErrInvalid, thing, fmt.Sprintf("certificate of %d bytes, keys of %d and %d", len(c.Certificate), len(c.EncryptedKey), len(c.FormerKeys)), "")
	}
	keys := map[placement.NodeID]nodeKey{}
	for _, k := range c.Keys {
		keys[placement.NodeID(k.Node)] = nodeKey{bytes.Clone(k.Public), bytes.Clone(k.Wrapped)}
	}
	t := trust{keys: keys, next: n.nextNode, former: bytes.Clone(c.FormerKeys)}
	for _, v := range n.Nodes() {
		k := keys[v.ID]
		if len(k.wrapped) == 0 || len(k.wrapped) > maxCertificate || !bytes.Equal(k.public, n.trust.keys[v.ID].public) {
			return refuse(ErrStale, thing, fmt.Sprintf("node %s would not get the new key", n.NameOf(v.ID)), "")
		}
		t.knew = append(t.knew, v.ID)
	}
	if len(keys) != len(t.knew) {
		return refuse(ErrStale, thing, "a node that is no member would get the new key", "")
	}
	n.caCert, n.caKey, n.trust = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey), t
	n.event("member.keys-replaced", About{}, "the cluster has a new authority and a new encryption key, so removed nodes cannot connect; "+
		"they still know the present CHAP secrets, so change those")
	return nil
}

// encode returns nil where nothing is known, as in states of older releases.
func (t *trust) encode() *metapb.Trust {
	if len(t.keys) == 0 && t.next == 0 {
		return nil
	}
	p := &metapb.Trust{Knew: encodeNodes(t.knew), NextNode: uint32(t.next), FormerKeys: t.former}
	for _, id := range slices.Sorted(maps.Keys(t.keys)) {
		p.Keys = append(p.Keys, &metapb.NodeKey{Node: uint32(id), Public: t.keys[id].public, Wrapped: t.keys[id].wrapped})
	}
	return p
}

func trustOf(p *metapb.Trust) (t trust) {
	if p == nil {
		return t
	}
	t.next, t.former, t.keys = placement.NodeID(p.NextNode), p.FormerKeys, map[placement.NodeID]nodeKey{}
	t.knew = decodeNodes(p.Knew)
	for _, k := range p.Keys {
		t.keys[placement.NodeID(k.Node)] = nodeKey{k.Public, k.Wrapped}
	}
	return t
}
