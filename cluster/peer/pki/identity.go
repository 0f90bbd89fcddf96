package pki

import (
	"bytes"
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

// Identity is a server's certificate with its key, and the authority that the server trusts. All
// methods may be called from any goroutine.
type Identity struct {
	authority atomic.Pointer[x509.Certificate]
	shown     atomic.Pointer[x509.Certificate] // a later authority that a known server has shown; nil if there is none
	name      Name
	current   atomic.Pointer[tls.Certificate]

	// Known returns the public key of a known server, in the form of Public, or nil. Whoever holds
	// that key is accepted as that server, whichever authority has signed its certificate. Known
	// must be set before the first connection. If it is nil, no server is known.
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
	// The other side decides whether the certificate is valid at this moment. So an expired one can
	// still be loaded, and renewed.
	if err := leaf.CheckSignatureFrom(ca); err != nil && generation(leaf.Issuer) >= Generation(ca) { // else it has followed: see Store
		return nil, fmt.Errorf("pki: certificate of another authority: %w", err)
	}
	if of, err := nameOf(ca); err != nil || of != (Name{Cluster: id.name.Cluster}) {
		return nil, fmt.Errorf("%w: the authority is not of cluster %x", ErrOther, id.name.Cluster)
	}
	return id, id.use(key.key, leaf)
}

// use makes leaf the certificate that is shown to peers from this moment.
func (id *Identity) use(key *ecdsa.PrivateKey, leaf *x509.Certificate) error {
	if !key.PublicKey.Equal(leaf.PublicKey) {
		return errors.New("pki: the key is not that of the certificate")
	}
	id.current.Store(&tls.Certificate{Certificate: [][]byte{leaf.Raw, id.authority.Load().Raw}, PrivateKey: key, Leaf: leaf})
	return nil
}

// Issue creates the identity of a server with a new key. It is used for the authority's own
// server, and for renewal on a server that has the authority's key.
func (a *Authority) Issue(name Name, now time.Time) (*Identity, error) {
	if name.Cluster != a.Cluster() || name.Node == 0 {
		return nil, fmt.Errorf("%w: %v is not of cluster %x", ErrOther, name, a.Cluster())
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

// Reissue gives an identity a new certificate, signed by this authority, for its present key, by
// which the other servers know it. Connections made afterwards use the new certificate.
func (a *Authority) Reissue(id *Identity, now time.Time) error {
	if id.name.Cluster != a.Cluster() {
		return fmt.Errorf("%w: %v is not of cluster %x", ErrOther, id.name, a.Cluster())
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

// Name returns the server that the identity belongs to.
func (id *Identity) Name() Name { return id.name }

// AuthorityPEM returns the certificate of the authority that the server trusts.
func (id *Identity) AuthorityPEM() []byte { return certPEM(id.authority.Load()) }

// Authority returns that certificate.
func (id *Identity) Authority() *x509.Certificate { return id.authority.Load() }

// NotAfter returns when the certificate expires.
func (id *Identity) NotAfter() time.Time { return id.current.Load().Leaf.NotAfter }

// Due returns how long after now the certificate should be renewed: when a third of its life is
// left. The result is 0 or less if it should be renewed at once. That is also so if the
// certificate is not valid yet, because the calendar was ahead when it was issued. Peers would
// refuse such a certificate, and its regular renewal might be years away.
func (id *Identity) Due(now time.Time) time.Duration {
	leaf := id.current.Load().Leaf
	if now.Before(leaf.NotBefore) {
		return 0
	}
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore.Add(clockError)) / 3).Sub(now)
}

// ServerConfig returns the TLS configuration for accepting connections. protocol is the name
// (ALPN) of the protocol that needs a certificate of this cluster, and open the name of one that
// needs none. Other protocols are refused.
func (id *Identity) ServerConfig(protocol, open string) *tls.Config {
	c := id.config(protocol)
	c.ClientAuth = tls.RequireAnyClientCert // VerifyConnection verifies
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

// Certificate returns what the server shows to peers at present: its certificate, the
// authority's, and the key.
func (id *Identity) Certificate() *tls.Certificate { return id.current.Load() }

// ClientConfig returns the TLS configuration for connecting to the server called peer.
func (id *Identity) ClientConfig(protocol string, peer Name) *tls.Config {
	c := id.config(protocol)
	c.InsecureSkipVerify = true // of host names, which the certificates do not contain: VerifyConnection verifies
	c.VerifyConnection = func(s tls.ConnectionState) error { return id.verify(s, protocol, peer) }
	return c
}

func (id *Identity) config(protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol},
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return id.current.Load(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return id.current.Load(), nil },
		// Connections live long and carry bulk data. So there is nothing to resume, and no reason to
		// begin with small records.
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}
}

func negotiated(s tls.ConnectionState, protocol string) error {
	if s.NegotiatedProtocol != protocol {
		return fmt.Errorf("pki: protocol %q, not %q", s.NegotiatedProtocol, protocol)
	}
	return nil
}

// verify accepts a certificate of this cluster if the authority has signed it, or if its key is
// the one by which the server is known. If want.Server is not 0, the certificate must be that
// server's. So a server that was down while the authority was replaced is accepted. It learns the
// new authority from a server that it knows, and then also accepts servers that are new to it. An
// unknown server with a certificate of a replaced authority is refused.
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
	if later := id.shown.Load(); later != nil {
		return verifyChain(leaf, later)
	}
	return verifyChain(leaf, id.authority.Load())
}

// learn remembers the authority that a known server shows, if it is the latest so far.
func (id *Identity) learn(chain []*x509.Certificate) {
	latest := id.authority.Load()
	if later := id.shown.Load(); later != nil {
		latest = later
	}
	if len(chain) != 2 || Generation(chain[1]) <= Generation(latest) || verifyChain(chain[0], chain[1]) != nil {
		return
	}
	if of, err := nameOf(chain[1]); err == nil && of == (Name{Cluster: id.name.Cluster}) {
		id.shown.Store(chain[1])
	}
}

// Verify returns an error if the peer of an existing connection would not be accepted any more.
func (id *Identity) Verify(s tls.ConnectionState) error {
	return id.verify(s, s.NegotiatedProtocol, Name{})
}

// verifyChain checks that authority has signed leaf and that it is valid now.
func verifyChain(leaf, authority *x509.Certificate) error {
	roots := x509.NewCertPool()
	roots.AddCert(authority)
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	return err
}

// JoinConfig returns the TLS configuration for a new server, which has no certificate yet. It
// trusts the authority whose certificate has this fingerprint, for servers of this cluster.
func JoinConfig(protocol string, cluster [16]byte, fingerprint [32]byte) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, SessionTicketsDisabled: true,
		InsecureSkipVerify: true, // VerifyConnection verifies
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
