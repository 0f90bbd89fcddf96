package meta_test

import (
	"crypto/aes"
	"crypto/cipher"
	"testing"

	"petal/cluster/meta"
)

// TestCipherFormat checks that a stored secret is a 12-byte nonce followed by AES-GCM ciphertext, as in all versions.
func TestCipherFormat(t *testing.T) {
	key := [32]byte{1}
	c, _ := meta.NewCipher(key)
	block, _ := aes.NewCipher(key[:])
	gcm, _ := cipher.NewGCM(block)
	stored := c.Encrypt("owner", []byte("secret"))
	if got, err := gcm.Open(nil, stored[:12], stored[12:], []byte("owner")); err != nil || string(got) != "secret" {
		t.Errorf("decrypted %q, %v", got, err)
	}
}
