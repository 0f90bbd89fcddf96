package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"strconv"
	"time"

	"petal/placement"
)

// The authority's certificate is always valid. A cluster may be created while the system date is wrong, for
// example on a machine with a dead clock battery, and the certificate must remain valid once the date is
// corrected. The end date is the one that RFC 5280 section 4.1.2.5 specifies for certificates that never
// expire.
var (
	authorityBegin = time.Unix(0, 0)
	authorityEnd   = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// The lifetime of node certificates. Clocks may be wrong by a day, so validity starts a day early.
const (
	clockError = 24 * time.Hour
	// ServerLife is the default for Authority.Life. Certificates are renewed when a third of their lifetime
	// remains, which leaves time to notice a failed renewal.
	ServerLife = 365 * 24 * time.Hour
)

// Authority signs the certificates of one cluster.
type Authority struct {
	Cert *x509.Certificate
	Life time.Duration // lifetime of the certificates that it signs; 0 means ServerLife
	key  *ecdsa.PrivateKey
}

// NewAuthority creates the first authority of a cluster, with a new key.
func NewAuthority(cluster [16]byte) (*Authority, error) { return newAuthority(cluster, 0) }

// Successor creates the authority that replaces this one, with a new key.
func (a *Authority) Successor() (*Authority, error) {
	next, err := newAuthority(a.Cluster(), Generation(a.Cert)+1)
	if err == nil {
		next.Life = a.Life
	}
	return next, err
}

// Generation returns how many authorities the cluster had before this one.
func Generation(authority *x509.Certificate) int { return generation(authority.Subject) }

func generation(authority pkix.Name) int {
	n, _ := strconv.Atoi(authority.SerialNumber) // empty for the first authority
	return n
}

func newAuthority(cluster [16]byte, generation int) (*Authority, error) {
	subject := pkix.Name{CommonName: "petal cluster"}
	if generation > 0 {
		subject.SerialNumber = strconv.Itoa(generation)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: subject, URIs: []*url.URL{Name{Cluster: cluster}.url()},
		NotBefore: authorityBegin, NotAfter: authorityEnd,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	cert, err := sign(template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	return &Authority{Cert: cert, key: key}, nil
}

func sign(template, parent *x509.Certificate, public *ecdsa.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// OpenAuthority restores an authority from the results of CertPEM and KeyPEM.
func OpenAuthority(cert, key []byte) (*Authority, error) {
	c, err := parseCert(cert)
	if err != nil {
		return nil, err
	}
	k, err := parseKey(key)
	if err != nil {
		return nil, err
	}
	if n, err := nameOf(c); err != nil || n.Node != 0 || !c.IsCA {
		return nil, fmt.Errorf("%w: not an authority's certificate", ErrName)
	}
	if !k.PublicKey.Equal(c.PublicKey) {
		return nil, errors.New("pki: the authority's key does not match its certificate")
	}
	return &Authority{Cert: c, key: k}, nil
}

// CertPEM returns the authority's certificate, which is public.
func (a *Authority) CertPEM() []byte { return certPEM(a.Cert) }

// KeyPEM returns the authority's private key, with which any node can be impersonated.
func (a *Authority) KeyPEM() ([]byte, error) { return keyPEM(a.key) }

func (a *Authority) Cluster() [16]byte {
	n, _ := nameOf(a.Cert) // validated when the authority was created
	return n.Cluster
}

// Fingerprint returns the SHA-256 of an authority's certificate. Join tokens contain it, so that a new node
// can verify that it has reached the right cluster.
func Fingerprint(cert *x509.Certificate) [sha256.Size]byte { return sha256.Sum256(cert.Raw) }

// Sign issues a node's certificate from its request (see Key.Request). Both are PEM. Sign uses only the
// request's public key, and checks that the sender holds the private key.
func (a *Authority) Sign(request []byte, node placement.NodeID, now time.Time) ([]byte, error) {
	if node == 0 {
		return nil, errors.New("pki: the node number must not be 0")
	}
	der, err := decodeBlock(request, blockRequest)
	if err != nil {
		return nil, err
	}
	req, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("pki: certificate request: %w", err)
	}
	public, ok := req.PublicKey.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil, errors.New("pki: the key in the certificate request is not ECDSA P-256")
	}
	if err := req.CheckSignature(); err != nil {
		return nil, fmt.Errorf("pki: certificate request: %w", err)
	}
	cert, err := a.certify(public, node, now)
	if err != nil {
		return nil, err
	}
	return certPEM(cert), nil
}

func (a *Authority) certify(public *ecdsa.PublicKey, node placement.NodeID, now time.Time) (*x509.Certificate, error) {
	end := now.Add(cmp.Or(a.Life, ServerLife))
	if end.After(a.Cert.NotAfter) {
		end = a.Cert.NotAfter
	}
	return sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: fmt.Sprintf("petal server %d", node)}, URIs: []*url.URL{Name{a.Cluster(), node}.url()},
		NotBefore: now.Add(-clockError), NotAfter: end,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, a.Cert, public, a.key)
}
