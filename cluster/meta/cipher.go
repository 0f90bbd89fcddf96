package meta

import (
	"crypto/aes"
	"crypto/cipher"
	"errors"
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

// Decrypt reverses Encrypt for the same owner.
func (s *Cipher) Decrypt(owner string, sealed []byte) ([]byte, error) {
	out, err := s.aead.Open(nil, nil, sealed, []byte(owner))
	if err != nil {
		return nil, ErrDecrypt
	}
	return out, nil
}
