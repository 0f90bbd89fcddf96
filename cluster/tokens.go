package cluster

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/pem"
	"slices"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer"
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
func (x *Trust) CreateAccess(ctx context.Context, name, role string, ttl time.Duration) (secret, authority [32]byte, err error) {
	x.awaitAuthority(ctx)
	a, err := x.ensureAuthority(ctx)
	if err != nil {
		return secret, authority, err
	}
	rand.Read(secret[:]) // never fails
	authority = pki.Fingerprint(a.Cert)
	hash := sha256.Sum256(secret[:])
	cmd := &metapb.Access{Name: name, Role: role, Hash: hash[:], Authority: authority[:]}
	if ttl != 0 {
		cmd.ExpiresMs = x.env.Wall().Add(ttl).UnixMilli()
	}
	_, err = x.Propose(ctx, meta.Command(cmd))
	return secret, authority, err
}

// Authority returns the fingerprint of the cluster's authority, or zero if there is none.
func (x *Trust) Authority() (fingerprint [32]byte) {
	if cert, _ := x.State().CA(); len(cert) > 0 {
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
func (x *Trust) AdminTLS() *tls.Config {
	var (
		mu  sync.Mutex
		own *pki.Identity
	)
	return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}, SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			mu.Lock()
			defer mu.Unlock()
			if now := x.env.Wall(); own == nil || x.outdated(own) || own.Due(now) <= 0 {
				a, err := x.authority()
				if err != nil {
					return nil, err
				}
				if own, err = a.Issue(pki.Name{Cluster: a.Cluster(), Node: x.self}, now); err != nil {
					return nil, err
				}
			}
			return own.Certificate(), nil
		}}
}

// CreateToken returns a token with which up to uses servers can join before it expires. The
// cluster stores only its hash.
func (x *Trust) CreateToken(ctx context.Context, ttl time.Duration, uses int) (token string, expires time.Time, err error) {
	x.awaitAuthority(ctx)
	a, err := x.authority()
	if err != nil {
		return "", expires, err
	}
	expires = x.env.Wall().Add(ttl)
	t := peer.Token{Cluster: a.Cluster(), Fingerprint: pki.Fingerprint(a.Cert), Secret: peer.NewSecret()}
	for _, s := range x.State().Nodes() {
		t.Addrs = append(t.Addrs, s.Addresses...)
	}
	t.Addrs = t.Addrs[:min(len(t.Addrs), tokenAddrs)]
	hash := sha256.Sum256(t.Secret[:])
	_, err = x.Propose(ctx, meta.Command(&metapb.CreateToken{Hash: hash[:], ExpiresMs: expires.UnixMilli(), Uses: uint32(min(max(uses, 0), 1<<20))}))
	return t.String(), expires, err
}

// tokenAddrs bounds the addresses in a token: one that is up is enough.
const tokenAddrs = 5

// tokenError returns what is wrong with a token, in words for the newcomer, as far as this
// server's state tells. The command that adds the member checks the token again.
func (x *Trust) tokenError(hash [32]byte) error {
	for _, t := range x.State().Tokens() {
		switch {
		case t.Hash != hash:
		case x.env.Wall().After(t.Expires):
			return peer.ErrTokenExpired
		default:
			return nil // used ones may be shown again by who used them
		}
	}
	return peer.ErrTokenUnknown
}

// awaitAuthority waits a little while the authority is about to be replaced, because a token
// contains its fingerprint.
func (x *Trust) awaitAuthority(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*x.opt.Times.Lease)
	defer cancel()
	tick := time.NewTicker(x.opt.Times.Tick)
	defer tick.Stop()
	leaving := func(node *meta.Node) bool { return node.Leaving }
	for s := x.State(); ctx.Err() == nil && (replaceable(s) || slices.ContainsFunc(s.Nodes(), leaving)); s = x.State() {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}
