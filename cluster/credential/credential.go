// Package credential wraps (encrypts) the files in which a node keeps its keys, so that its system drive reveals
// none of them. The wrapping key is derived from the node's credential, a secret that the node receives at each
// start and never stores.
//
// A wrapped file has these parts:
//
//	"petal wrapped key 1\n"
//	8 bytes    fingerprint of the credential, which distinguishes a wrong credential from a damaged file
//	12 bytes   nonce
//	n + 16     the content, encrypted with AES-256-GCM
//
// The key and the fingerprint come from HKDF-SHA256. A file is not bound to its name, because key files are renamed.
package credential

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
)

// The limits of a credential's length, in bytes. A credential must be random, because HKDF does not slow down guessing.
const (
	MinLength = 32
	MaxLength = 4096
)

const (
	magic            = "petal wrapped key 1\n"
	fingerprintBytes = 8
	keyBytes         = 32
)

// The errors of Unwrap.
var (
	ErrMissing = errors.New("it is encrypted with the node's credential, which is missing")
	ErrWrong   = errors.New("it is encrypted with a different credential than the one that the node has received")
	ErrDamaged = errors.New("it is encrypted, and is damaged")
)

// Key wraps and unwraps files. A nil Key belongs to a node without a credential, and leaves files in clear. A Key
// is safe for concurrent use.
type Key struct {
	header []byte // magic and fingerprint
	aead   cipher.AEAD
}

// New derives the Key of a credential.
func New(secret []byte) (*Key, error) {
	if len(secret) < MinLength || len(secret) > MaxLength {
		return nil, fmt.Errorf("a credential must have %d to %d bytes", MinLength, MaxLength)
	}
	derived, err := hkdf.Key(sha256.New, secret, nil, magic, keyBytes+fingerprintBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(derived[:keyBytes])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Key{append([]byte(magic), derived[keyBytes:]...), aead}, err
}

// IsWrapped reports whether the content of a file is wrapped.
func IsWrapped(stored []byte) bool { return bytes.HasPrefix(stored, []byte(magic)) }

// Wrap returns the form in which content is stored.
func (k *Key) Wrap(content []byte) []byte {
	if k == nil {
		return content
	}
	return k.aead.Seal(slices.Clone(k.header), nil, content, k.header)
}

// Unwrap returns the content of a stored file. It returns a file that is not wrapped unchanged.
func (k *Key) Unwrap(stored []byte) ([]byte, error) {
	switch {
	case !IsWrapped(stored):
		return stored, nil
	case k == nil:
		return nil, ErrMissing
	case len(stored) < len(k.header):
		return nil, ErrDamaged
	case !bytes.HasPrefix(stored, k.header):
		return nil, ErrWrong
	}
	content, err := k.aead.Open(nil, nil, stored[len(k.header):], k.header)
	if err != nil {
		return nil, ErrDamaged
	}
	return content, nil
}
