package pki

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hpke"
	"crypto/x509"
	"errors"
	"fmt"
)

// A secret for one node is encrypted with that node's public key, using HPKE (RFC 9180) with DHKEM(P-256,
// HKDF-SHA256), HKDF-SHA256 and AES-256-GCM.

func publicOf(c *x509.Certificate) []byte {
	public, ok := c.PublicKey.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil
	}
	b, _ := public.Bytes() // this can't fail for a key of this curve
	return b
}

// Public returns the public key of the identity: 65 bytes (SEC 1 section 2.3.3). It stays the
// same when certificates are renewed.
func (id *Identity) Public() []byte { return publicOf(id.current.Load().Leaf) }

// PublicOfRequest returns the public key in a certificate request (PEM), in the format of Public.
func PublicOfRequest(request []byte) ([]byte, error) {
	der, err := decodeBlock(request, blockRequest)
	if err != nil {
		return nil, err
	}
	r, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	return publicOf(&x509.Certificate{PublicKey: r.PublicKey}), nil
}

// Wrap encrypts a secret for the node with this public key. Unwrap must be called with the same purpose.
func Wrap(public, secret []byte, purpose string) ([]byte, error) {
	key, err := ecdh.P256().NewPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("pki: public key: %w", err)
	}
	to, err := hpke.NewDHKEMPublicKey(key)
	if err != nil {
		return nil, err
	}
	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), secret)
}

// Unwrap decrypts a secret that Wrap encrypted for this identity.
func (id *Identity) Unwrap(wrapped []byte, purpose string) ([]byte, error) {
	key, ok := id.current.Load().PrivateKey.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("pki: no key")
	}
	private, err := key.ECDH()
	if err != nil {
		return nil, err
	}
	own, err := hpke.NewDHKEMPrivateKey(private)
	if err != nil {
		return nil, err
	}
	return hpke.Open(own, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), wrapped)
}
