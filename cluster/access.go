package cluster

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/pem"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer/pki"
)

// CreateAccess makes a token with which its holder administers the cluster at any node. secret
// proves the holder's right, and authority is the fingerprint by which the holder's client
// recognizes the cluster. The cluster stores only the secret's hash. With a ttl of 0 the token
// is valid until it is removed.
//
// When a server is removed from the cluster, the authority is replaced, because the removed
// server knows the old one's key: a client that trusted the old authority would show its token
// to that server. Tokens that were made before must then be made anew.
func (n *Node) CreateAccess(ctx context.Context, name, role string, ttl time.Duration) (secret, authority [32]byte, err error) {
	n.awaitAuthority(ctx)
	a, err := n.ensureAuthority(ctx)
	if err != nil {
		return secret, authority, err
	}
	rand.Read(secret[:]) // never fails
	authority = pki.Fingerprint(a.Cert)
	hash := sha256.Sum256(secret[:])
	cmd := &metapb.Access{Name: name, Role: role, Hash: hash[:], Authority: authority[:]}
	if ttl != 0 {
		cmd.ExpiresMs = n.env.Wall().Add(ttl).UnixMilli()
	}
	_, err = n.Propose(ctx, meta.Command(cmd))
	return secret, authority, err
}

// Authority returns the fingerprint of the cluster's authority, or zero if there is none.
func (n *Node) Authority() (fingerprint [32]byte) {
	if cert, _ := n.State().CA(); len(cert) > 0 {
		if block, _ := pem.Decode(cert); block != nil {
			fingerprint = sha256.Sum256(block.Bytes)
		}
	}
	return fingerprint
}

// AdminTLS is the TLS configuration for administration over the network. The node shows a
// certificate by the cluster's authority. It needs no files for that, and the cluster need not
// use TLS between its nodes. The certificate is made when a client connects, and again when it
// is about to expire or the authority has been replaced. Without an authority there are no
// tokens, and every client is refused.
func (n *Node) AdminTLS() *tls.Config {
	var (
		mu  sync.Mutex
		own *pki.Identity
	)
	return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}, SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			mu.Lock()
			defer mu.Unlock()
			if now := n.env.Wall(); own == nil || n.outdated(own) || own.Due(now) <= 0 {
				a, err := n.authority()
				if err != nil {
					return nil, err
				}
				if own, err = a.Issue(pki.Name{Cluster: a.Cluster(), Node: n.self}, now); err != nil {
					return nil, err
				}
			}
			return own.Certificate(), nil
		}}
}
