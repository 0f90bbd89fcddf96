package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/pem"
	"slices"
	"sync"
	"time"

	"petal/cluster/meta/layout"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
)

// CreateAccess creates a token for administering the cluster at any node. The result "secret" authenticates the holder
// of the token; the cluster stores only a hash of the secret. The result "authority" is the fingerprint by which the
// client recognizes the cluster. The argument a supplies the name, the role, the limits, the maker and the expiry.
//
// The token stays valid when a node is removed, provided that all members support change.LastingTokens.
func (x *Trust) CreateAccess(ctx context.Context, a logins.Access) (secret, authority [32]byte, err error) {
	x.awaitAuthority(ctx)
	if _, err := x.ensureAuthority(ctx); err != nil {
		return secret, authority, err
	}
	rand.Read(secret[:]) // never fails
	authority = x.Authority()
	a.Hash, a.Authority = sha256.Sum256(secret[:]), authority
	return secret, authority, x.Submit(ctx, a.Command())
}

// Authority returns the fingerprint of the authority for access tokens, or zero if there is none.
func (x *Trust) Authority() (fingerprint [32]byte) {
	if cert, _ := x.State().AccessAuthority(); len(cert) > 0 {
		if block, _ := pem.Decode(cert); block != nil {
			fingerprint = sha256.Sum256(block.Bytes)
		}
	}
	return fingerprint
}

// AdminTLS returns the TLS configuration for remote administration. TLS is used even if the nodes do not use
// it among themselves. The node issues its own certificate, signs it with the authority for access tokens,
// and keeps it only in memory. It issues a new one when the certificate is about to expire or the authority
// has changed. A standalone node that has no authority yet creates one for its first client.
func (x *Trust) AdminTLS() *tls.Config {
	var mu sync.Mutex
	var own *pki.Identity
	return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}, SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			mu.Lock()
			defer mu.Unlock()
			if err := x.authorityForAdmin(); err != nil {
				return nil, err
			}
			cert, key := x.State().AccessAuthority()
			if now := x.env.Wall(); own == nil || !bytes.Equal(cert, own.AuthorityPEM()) || own.Due(now) <= 0 {
				a, err := x.openAuthority(cert, key)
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

// authorityForAdmin creates an authority if this node is the only member and has none. It waits for at most ten seconds.
func (x *Trust) authorityForAdmin() error {
	s := x.State()
	if cert, _ := s.CA(); len(cert) > 0 || len(s.Nodes()) != 1 || s.Node(x.self) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(x.ctx, 10*time.Second)
	defer cancel()
	_, err := x.ensureAuthority(ctx)
	return err
}

// CreateToken returns a join token that the given number of nodes can use before it expires. The cluster
// stores only the token's hash.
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
	err = x.Submit(ctx, &metapb.CreateToken{Hash: hash[:], ExpiresMs: expires.UnixMilli(), Uses: uint32(min(max(uses, 0), 1<<20))})
	return t.String(), expires, err
}

// tokenAddrs limits the addresses in a token. A joining node needs to reach only one.
const tokenAddrs = 5

// tokenError checks a join token against this node's state, to give a precise error. The command Join checks
// it again.
func (x *Trust) tokenError(hash [32]byte) error {
	for _, t := range x.State().Tokens() {
		switch {
		case t.Hash != hash:
		case x.env.Wall().After(t.Expires):
			return peer.ErrTokenExpired
		default:
			return nil // uses are not checked here: a node that has used the token may present it again
		}
	}
	return peer.ErrTokenUnknown
}

// awaitAuthority waits briefly for a pending replacement of the authority to finish, because the replacement
// could invalidate a token that is created before it.
func (x *Trust) awaitAuthority(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*x.times.Current().Lease)
	defer cancel()
	tick := time.NewTicker(x.times.Current().Tick)
	defer tick.Stop()
	leaving := func(node *layout.Node) bool { return node.Leaving }
	for s := x.State(); ctx.Err() == nil && (replaceable(s, x.env.Wall()) || slices.ContainsFunc(s.Nodes(), leaving)); s = x.State() {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}
