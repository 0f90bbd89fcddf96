package layout

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A node that was removed from the cluster keeps its system drive. That drive holds the cluster key, which
// decrypts all stored secrets, including the key of the certificate authority. With the authority's key, the
// removed node could impersonate any other node.
//
// Two measures prevent that. Each node is identified by a key pair whose private key never leaves the node.
// And after each removal, the cluster gets a new authority and a new cluster key:
//
//	removed --> AuthorityDue --> leader proposes SetCA{Replaces}
//	                             new authority, encrypted with the new key
//	                             new key, wrapped separately for each member
//	                             former keys, encrypted with the new key
//
// Members that are down find their wrapped key in the state when they return.
//
// An access token contains the fingerprint of the authority under which it was created. The old authority
// therefore stays in use for remote administration until an administrator revokes all tokens. Connections between
// nodes do not trust the old authority.

// trust holds the keys that identify nodes, and records which nodes know the cluster key.
type trust struct {
	keys   map[placement.NodeID]nodeKey // replaced, not modified
	knew   []placement.NodeID           // the nodes that were members when the cluster key was created, and the nodes replaced since then
	next   placement.NodeID             // Layout.nextNode when the cluster key was created; 0 for the first key
	former []byte                       // all earlier keys, encrypted with the current one

	accessCert, accessKey []byte // the authority for access tokens, with its encrypted key; empty if it is the cluster's authority
}

type nodeKey struct{ public, wrapped []byte }

// Generous limits, in bytes.
const (
	maxPublicKey  = 256
	maxFormerKeys = 256 << 10
)

// know stores a node's public key, unless it is empty.
func (t *trust) know(id placement.NodeID, public []byte) {
	if len(public) == 0 {
		return
	}
	k := t.keys[id]
	if !bytes.Equal(k.public, public) {
		k.wrapped = nil // the node cannot unwrap the stored cluster key with its new private key
	}
	k.public = bytes.Clone(public)
	t.keys = table.CloneMap(t.keys)
	t.keys[id] = k
}

// PublicKey returns the key that identifies a member, or nil if it has not sent one yet.
func (s *Layout) PublicKey(id placement.NodeID) []byte {
	if s.nodes[id] == nil {
		return nil
	}
	return s.trust.keys[id].public
}

// Keys returns two encrypted values. wrapped is the cluster key, encrypted for the member id. wrapped is nil if
// the member received the current key when it joined, or if the key was never replaced. former holds all earlier
// cluster keys; decrypt it with the current key's Cipher and the owner "keys".
func (s *Layout) Keys(id placement.NodeID) (wrapped, former []byte) {
	return s.trust.keys[id].wrapped, s.trust.former
}

// AccessAuthority returns the certificate and the encrypted key of the authority by which the holders of access
// tokens recognize the cluster. Both are empty if the cluster has no authority.
func (s *Layout) AccessAuthority() (cert, encryptedKey []byte) {
	if len(s.trust.accessCert) == 0 {
		return s.CA()
	}
	return s.trust.accessCert, s.trust.accessKey
}

// AuthorityDue reports whether the cluster needs a new authority, because a removed node or a replaced machine knows
// the current key, or because a member lacks that key.
func (s *Layout) AuthorityDue() bool {
	unwrapped := func(id placement.NodeID) bool { return s.trust.keys[id].wrapped == nil }
	return len(s.caCert) > 0 && (s.RemovedNodeKnowsKey() || slices.ContainsFunc(s.trust.knew, unwrapped))
}

// RemovedNodeKnowsKey reports whether a node has been removed since the cluster key was created.
func (s *Layout) RemovedNodeKnowsKey() bool {
	for id := max(s.trust.next, 1); id < s.nextNode; id++ {
		if s.Gone(id) {
			return true
		}
	}
	return slices.ContainsFunc(s.trust.knew, s.Gone)
}

// replaceCA replaces the certificate authority and the cluster key.
func (n Edit) replaceCA(c *metapb.SetCA) error {
	const thing = "certificate authority"
	switch {
	case !bytes.Equal(n.caCert, c.Replaces):
		return change.Refuse(change.ErrStale, thing, "another request has replaced it", "")
	case len(c.Certificate) == 0 || len(c.Certificate) > maxCertificate || len(c.EncryptedKey) > maxCertificate || len(c.FormerKeys) > maxFormerKeys:
		why := fmt.Sprintf("its certificate or a key has an invalid length (%d, %d and %d bytes)", len(c.Certificate), len(c.EncryptedKey), len(c.FormerKeys))
		return change.Refuse(change.ErrInvalid, thing, why, "")
	case len(c.AccessCertificate) > maxCertificate || len(c.EncryptedAccessKey) > maxCertificate || c.Revoke && len(c.AccessCertificate) > 0:
		return change.Refuse(change.ErrInvalid, thing,
			"the certificate or key for access tokens is too large, or the request both revokes the tokens and keeps their certificate", "")
	case c.Revoke && len(c.Keys) == 0 && len(n.nodes) == 1: // a standalone node keeps the key in a file
		n.caCert, n.caKey, n.trust = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey), trust{former: bytes.Clone(c.FormerKeys)}
		n.revokeTokens()
		return nil
	}
	keys := map[placement.NodeID]nodeKey{}
	for _, k := range c.Keys {
		keys[placement.NodeID(k.Node)] = nodeKey{bytes.Clone(k.Public), bytes.Clone(k.Wrapped)}
	}
	t := trust{keys: keys, next: n.nextNode, former: bytes.Clone(c.FormerKeys),
		accessCert: bytes.Clone(c.AccessCertificate), accessKey: bytes.Clone(c.EncryptedAccessKey)}
	for _, v := range n.Nodes() {
		k := keys[v.ID]
		if len(k.wrapped) == 0 || len(k.wrapped) > maxCertificate || !bytes.Equal(k.public, n.trust.keys[v.ID].public) {
			return change.Refuse(change.ErrStale, thing, fmt.Sprintf("node %s would not get the new key", n.NameOf(v.ID)), "")
		}
		t.knew = append(t.knew, v.ID)
	}
	if len(keys) != len(t.knew) {
		return change.Refuse(change.ErrStale, thing, "a node that is not a member would get the new key", "")
	}
	n.caCert, n.caKey, n.trust = bytes.Clone(c.Certificate), bytes.Clone(c.EncryptedKey), t
	advice := "change the CHAP secrets, because the removed nodes still know them"
	switch {
	case c.Revoke:
		n.revokeTokens()
		return nil
	case len(t.accessCert) > 0:
		n.tokens = map[string]Token{} // join tokens name the old authority, and a removed node may know one of them
		advice = "access tokens stay valid; if a removed machine was stolen, run `petal cluster revoke`"
	}
	n.Log("member.keys-replaced", change.About{},
		"the cluster has a new certificate authority and a new encryption key, so removed nodes cannot connect; %s", advice)
	return nil
}

func (n Edit) revokeTokens() {
	n.tokens = map[string]Token{}
	n.Log("access.revoked", change.About{},
		"all access tokens and join tokens were revoked, all users and the OpenID provider were removed, "+
			"and the cluster has a new certificate authority and a new encryption key")
}

// encode returns nil if there are no keys, as in the states of older releases.
func (t *trust) encode() *metapb.Trust {
	if len(t.keys) == 0 && t.next == 0 && len(t.former)+len(t.knew) == 0 {
		return nil
	}
	p := &metapb.Trust{Knew: conv.EncodeNodes(t.knew), NextNode: uint32(t.next), FormerKeys: t.former,
		AccessCertificate: t.accessCert, EncryptedAccessKey: t.accessKey}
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
	t.knew, t.accessCert, t.accessKey = conv.DecodeNodes(p.Knew), p.AccessCertificate, p.EncryptedAccessKey
	for _, k := range p.Keys {
		t.keys[placement.NodeID(k.Node)] = nodeKey{k.Public, k.Wrapped}
	}
	return t
}
