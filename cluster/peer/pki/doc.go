// Package pki implements a cluster's private certificate authority and the certificates of its nodes. It
// creates them, stores them in a directory, and configures TLS 1.3 to accept no others. It does not use the
// network or host names: a certificate identifies a node of a cluster, regardless of the node's address.
//
//	authority   CN "petal cluster", URI petal://CLUSTER          never expires
//	     |      key: encrypted in the cluster state
//	     v
//	node        URI petal://CLUSTER/server/7                     valid for 1 year; renewed after
//	            key: never leaves the node's directory           8 months, or if not yet valid
//
// Keys are ECDSA P-256. Nodes do not check revocation lists; package peer knows the members and refuses
// removed nodes. Removing a node also replaces the authority, because the node knew its key. Members are
// additionally recognized by their public keys (Identity.Known), so a member that was down during the
// replacement is still accepted.
//
// A directory holds two files, each replaced atomically:
//
//	ca.pem    the authority's certificate, 0644
//	node.pem  the node's certificate and key, 0600; they share a file so that
//	          a crash cannot leave one without the other; it is wrapped if the
//	          node has a credential (see package credential)
package pki

import (
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"petal/placement"
)

// Name is the identity in a certificate: a node of a cluster.
type Name struct {
	Cluster [16]byte
	Node    placement.NodeID // 0: the authority itself
}

const scheme = "petal"

func (n Name) String() string { return n.url().String() }

func (n Name) url() *url.URL {
	u := &url.URL{Scheme: scheme, Host: hex.EncodeToString(n.Cluster[:])}
	if n.Node != 0 {
		u.Path = "/server/" + strconv.FormatUint(uint64(n.Node), 10)
	}
	return u
}

// Reasons for refusing a certificate.
var (
	// ErrName means that the certificate does not name a node of a cluster.
	ErrName = errors.New("pki: the certificate does not identify a node of a petal cluster")
	// ErrOther means that the certificate belongs to another node or cluster.
	ErrOther = errors.New("pki: the certificate belongs to another node or cluster")
)

func nameOf(c *x509.Certificate) (n Name, err error) {
	if len(c.URIs) != 1 || c.URIs[0].Scheme != scheme {
		return n, ErrName
	}
	u := c.URIs[0]
	id, err := hex.DecodeString(u.Host)
	if err != nil || len(id) != len(n.Cluster) {
		return n, ErrName
	}
	n.Cluster = [16]byte(id)
	if u.Path == "" {
		return n, nil
	}
	digits, ok := strings.CutPrefix(u.Path, "/server/")
	node, err := strconv.ParseUint(digits, 10, 32)
	if !ok || err != nil || node == 0 {
		return n, ErrName
	}
	n.Node = placement.NodeID(node)
	if n.String() != u.String() { // accept only the canonical spelling
		return Name{}, ErrName
	}
	return n, nil
}

// NameOf returns the node that a certificate chain belongs to. TLS must have verified the chain.
func NameOf(chain []*x509.Certificate) (Name, error) {
	if len(chain) == 0 {
		return Name{}, fmt.Errorf("%w: no certificate was presented", ErrName)
	}
	n, err := nameOf(chain[0])
	if err == nil && n.Node == 0 {
		return n, ErrName
	}
	return n, err
}
