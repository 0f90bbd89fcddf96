package meta

import (
	"crypto/aes"
	"crypto/cipher"
	"errors"
)

// Cipher keeps secrets at rest: AES-256-GCM under the cluster's key, a random
// nonce in front. The owner's name is authenticated with it, so that a sealed
// secret can't be moved to another account.
type Cipher struct{ aead cipher.AEAD }

// NewCipher makes a Sealer from a 32-byte key.
func NewCipher(key [32]byte) (*Cipher, error) {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Cipher{aead}, err
}

// Encrypt encrypts secret for owner.
func (s *Cipher) Encrypt(owner string, secret []byte) []byte {
	return s.aead.Seal(nil, nil, secret, []byte(owner))
}

// ErrDecrypt says that a sealed secret can't be opened with this key.
var ErrDecrypt = errors.New("a stored secret cannot be decrypted with this node's key")

// Decrypt decrypts what Seal made for the same owner.
func (s *Cipher) Decrypt(owner string, sealed []byte) ([]byte, error) {
	out, err := s.aead.Open(nil, nil, sealed, []byte(owner))
	if err != nil {
		return nil, ErrDecrypt
	}
	return out, nil
}
