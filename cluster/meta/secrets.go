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

func (s *Cipher) Encrypt(owner string, secret []byte) []byte {
	return s.aead.Seal(nil, nil, secret, []byte(owner))
}

// ErrDecrypt means that a secret was encrypted with another key or for another owner, or is damaged.
var ErrDecrypt = errors.New("a stored secret cannot be decrypted with this node's key")

func (s *Cipher) Decrypt(owner string, sealed []byte) ([]byte, error) {
	out, err := s.aead.Open(nil, nil, sealed, []byte(owner))
	if err != nil {
		return nil, ErrDecrypt
	}
	return out, nil
}

// reencrypt replaces secrets with their encryption under the current key. Each part that stores secrets has one
// function that visits them, both to list and to replace them.
func (n *State) reencrypt(c *metapb.Reencrypt) error {
	var chap []*metapb.Reencrypted
	for _, r := range c.Secrets {
		if !r.Token {
			chap = append(chap, r)
		} else if len(r.Now) > 0 {
			n.reencryptCredential(r)
			n.reencryptSetting(r)
		}
	}
	n.reencryptCHAP(chap)
	return nil
}
