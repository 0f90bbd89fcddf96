package pki

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"petal/placement"
)

// Identity is a node's certificate and key, and the authority that the node trusts. All methods may be called
// from any goroutine.
type Identity struct {
	authority atomic.Pointer[x509.Certificate]
	shown     atomic.Pointer[x509.Certificate] // a newer authority presented by a known node, or nil
	name      Name
	current   atomic.Pointer[tls.Certificate]

	// Known returns a node's public key in the format of Public, or nil if the node is unknown. The holder of
	// that key is accepted as that node, whichever authority signed its certificate. Known must be set before
	// the first connection. If it is nil, no node is known.
	Known func(placement.NodeID) []byte
}

// NewIdentity combines a key, its certificate and the authority's certificate (PEM). It returns
// an error unless they belong together.
func NewIdentity(key Key, cert, authority []byte) (*Identity, error) {
	ca, err := parseCert(authority)
	if err != nil {
		return nil, fmt.Errorf("authority: %w", err)
	}
	leaf, err := parseCert(cert)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	id := &Identity{}
	id.authority.Store(ca)
	if id.name, err = NameOf([]*x509.Certificate{leaf}); err != nil {
		return nil, err
	}
	// Validity dates are checked only by the peer, so that an expired certificate can be loaded and renewed.
	// A certificate that an older authority has signed is accepted too, because a crash during Store can leave the
	// new authority on the drive together with the old certificate.
	if err := leaf.CheckSignatureFrom(ca); err != nil && generation(leaf.Issuer) >= Generation(ca) {
		return nil, fmt.Errorf("pki: the certificate was signed by another authority: %w", err)
	}
	if of, err := nameOf(ca); err != nil || of != (Name{Cluster: id.name.Cluster}) {
		return nil, fmt.Errorf("%w: the authority does not belong to cluster %x", ErrOther, id.name.Cluster)
	}
	return id, id.use(key.key, leaf)
}

// use makes leaf the certificate that is presented to peers.
func (id *Identity) use(key *ecdsa.PrivateKey, leaf *x509.Certificate) error {
	if !key.PublicKey.Equal(leaf.PublicKey) {
		return errors.New("pki: the key does not match the certificate")
	}
	id.current.Store(&tls.Certificate{Certificate: [][]byte{leaf.Raw, id.authority.Load().Raw}, PrivateKey: key, Leaf: leaf})
	return nil
}

// Issue creates a node's identity with a new key, on a node that holds the authority's key.
func (a *Authority) Issue(name Name, now time.Time) (*Identity, error) {
	if name.Cluster != a.Cluster() || name.Node == 0 {
		return nil, fmt.Errorf("%w: %v does not belong to cluster %x", ErrOther, name, a.Cluster())
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	return a.issue(key, name, now)
}

func (a *Authority) issue(key Key, name Name, now time.Time) (*Identity, error) {
	leaf, err := a.certify(&key.key.PublicKey, name.Node, now)
	if err != nil {
		return nil, err
	}
	return NewIdentity(key, certPEM(leaf), a.CertPEM())
}

// Reissue gives an identity a new certificate signed by this authority. It keeps the identity's key, by which
// the other nodes know it. Later connections use the new certificate.
func (a *Authority) Reissue(id *Identity, now time.Time) error {
	if id.name.Cluster != a.Cluster() {
		return fmt.Errorf("%w: %v does not belong to cluster %x", ErrOther, id.name, a.Cluster())
	}
	newer, err := a.issue(Key{id.current.Load().PrivateKey.(*ecdsa.PrivateKey)}, id.name, now)
	if err != nil {
		return err
	}
	if later := id.shown.Load(); later != nil && Generation(a.Cert) >= Generation(later) {
		id.shown.Store(nil)
	}
	id.authority.Store(a.Cert)
	id.current.Store(newer.current.Load())
	return nil
}

func (id *Identity) Name() Name { return id.name }

// AuthorityPEM returns the certificate of the authority that the node trusts.
func (id *Identity) AuthorityPEM() []byte { return certPEM(id.authority.Load()) }

func (id *Identity) NotAfter() time.Time { return id.current.Load().Leaf.NotAfter }

// Due returns the time until the certificate should be renewed, which is when a third of its lifetime
// remains. Zero or less means immediately.
//
// A certificate that is not yet valid is also due immediately. That happens if the clock was ahead when the
// certificate was issued. Peers would refuse the certificate, and its regular renewal might be years away.
func (id *Identity) Due(now time.Time) time.Duration {
	leaf := id.current.Load().Leaf
	if now.Before(leaf.NotBefore) {
		return 0
	}
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore.Add(clockError)) / 3).Sub(now)
}

// ServerConfig returns the TLS configuration for accepting connections. The arguments are ALPN names. A
// client that asks for "protocol" must present a certificate of this cluster, and a client that asks for
// "open" needs none. Other protocols are refused.
func (id *Identity) ServerConfig(protocol, open string) *tls.Config {
	c := id.config(protocol)
	c.ClientAuth = tls.RequireAnyClientCert // VerifyConnection checks the certificate
	c.VerifyConnection = func(s tls.ConnectionState) error { return id.verify(s, protocol, Name{}) }
	anyone := id.config(open)
	anyone.VerifyConnection = func(s tls.ConnectionState) error { return negotiated(s, open) }
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Equal(h.SupportedProtos, []string{open}) {
			return anyone, nil
		}
		return nil, nil
	}
	return c
}

// Certificate returns the node's current certificate chain and key.
func (id *Identity) Certificate() *tls.Certificate { return id.current.Load() }

// ClientConfig returns the TLS configuration for connecting to peer.
func (id *Identity) ClientConfig(protocol string, peer Name) *tls.Config {
	c := id.config(protocol)
	c.InsecureSkipVerify = true // the certificates have no host names; VerifyConnection verifies them
	c.VerifyConnection = func(s tls.ConnectionState) error { return id.verify(s, protocol, peer) }
	return c
}

func (id *Identity) config(protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol},
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return id.current.Load(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return id.current.Load(), nil },
		// Connections are long-lived and carry bulk data, so neither resumption nor small initial records
		// help.
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}
}

func negotiated(s tls.ConnectionState, protocol string) error {
	if s.NegotiatedProtocol != protocol {
		return fmt.Errorf("pki: the connection uses protocol %q instead of %q", s.NegotiatedProtocol, protocol)
	}
	return nil
}

// verify accepts a certificate of this cluster if the authority signed it, or if it has the node's known key.
// If want.Node is not 0, the certificate must belong to that node.
//
// Because of the known keys, a node that was down while the authority was replaced is accepted. That node learns
// the new authority from a peer whose key it knows, and can then accept other peers too. An unknown node with a
// certificate from a replaced authority is refused.
func (id *Identity) verify(s tls.ConnectionState, protocol string, want Name) error {
	if err := negotiated(s, protocol); err != nil {
		return err
	}
	n, err := NameOf(s.PeerCertificates)
	if err != nil {
		return err
	}
	if n.Cluster != id.name.Cluster || want.Node != 0 && n != want {
		return fmt.Errorf("%w: %v", ErrOther, n)
	}
	leaf := s.PeerCertificates[0]
	if id.Known != nil {
		if known := id.Known(n.Node); known != nil && bytes.Equal(known, publicOf(leaf)) {
			id.learn(s.PeerCertificates)
			return nil
		}
	}
	return verifyChain(leaf, cmp.Or(id.shown.Load(), id.authority.Load()))
}

// learn remembers the authority that a known node presents, if it is the newest so far.
func (id *Identity) learn(chain []*x509.Certificate) {
	latest := cmp.Or(id.shown.Load(), id.authority.Load())
	if len(chain) != 2 || Generation(chain[1]) <= Generation(latest) || verifyChain(chain[0], chain[1]) != nil {
		return
	}
	if of, err := nameOf(chain[1]); err == nil && of == (Name{Cluster: id.name.Cluster}) {
		id.shown.Store(chain[1])
	}
}

// Verify returns an error if the peer of an existing connection is no longer trusted.
func (id *Identity) Verify(s tls.ConnectionState) error {
	return id.verify(s, s.NegotiatedProtocol, Name{})
}

// verifyChain checks that leaf is signed by authority and is currently valid.
func verifyChain(leaf, authority *x509.Certificate) error {
	roots := x509.NewCertPool()
	roots.AddCert(authority)
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	return err
}

// JoinConfig returns the TLS configuration for a new node, which has no certificate yet. It trusts the nodes
// of this cluster whose authority has the given fingerprint.
func JoinConfig(protocol string, cluster [16]byte, fingerprint [32]byte) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, SessionTicketsDisabled: true,
		InsecureSkipVerify: true, // VerifyConnection checks the certificate
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := negotiated(s, protocol); err != nil {
				return err
			}
			n, err := NameOf(s.PeerCertificates)
			if err != nil {
				return err
			}
			if len(s.PeerCertificates) != 2 || Fingerprint(s.PeerCertificates[1]) != fingerprint || n.Cluster != cluster {
				return fmt.Errorf("%w: %v", ErrOther, n)
			}
			return verifyChain(s.PeerCertificates[0], s.PeerCertificates[1])
		},
	}
}
