package meta

import (
	"crypto/aes"
	"crypto/cipher"
	"errors"

	"petal/cluster/meta/metapb"
)

// Cipher encrypts stored secrets with AES-256-GCM under the cluster's key, and prepends a random nonce. It
// authenticates the owner's name with the secret, so that an encrypted secret cannot be moved to another
// account.
type Cipher struct{ aead cipher.AEAD }

// NewCipher returns a Cipher for the cluster's key.
func NewCipher(key [32]byte) (*Cipher, error) {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Cipher{aead}, err
}

// Encrypt returns the encryption of a secret for the named owner. Each call gives a different result.
func (s *Cipher) Encrypt(owner string, secret []byte) []byte {
	return s.aead.Seal(nil, nil, secret, []byte(owner))
}

// ErrDecrypt means that a secret was encrypted with another key or for another owner, or is damaged.
var ErrDecrypt = errors.New("a stored secret cannot be decrypted with this node's key")

// Decrypt is the inverse of Encrypt. Its only error is ErrDecrypt.
func (s *Cipher) Decrypt(owner string, sealed []byte) ([]byte, error) {
	out, err := s.aead.Open(nil, nil, sealed, []byte(owner))
	if err != nil {
		return nil, ErrDecrypt
	}
	return out, nil
}

// reencrypt replaces secrets with their encryption under the current key. Each part that stores secrets has one
// function that visits them, both to list and to replace them.
func (n edit) reencrypt(c *metapb.Reencrypt) error {
	var chap []*metapb.Reencrypted
	for _, r := range c.Secrets {
		if !r.Token {
			chap = append(chap, r)
		} else if len(r.Now) > 0 {
			n.plans().ReencryptCredential(r)
			n.logins().ReencryptSetting(r)
		}
	}
	n.exports().ReencryptCHAP(chap)
	return nil
}

// setCA stores or replaces the certificate authority. A replacement can revoke all credentials.
func (n edit) setCA(c *metapb.SetCA) error {
	if c.Revoke && len(c.Replaces) > 0 {
		n.logins().RevokeAccess()
		n.logins().RevokePeople()
	}
	return n.layout().SetCA(c)
}
