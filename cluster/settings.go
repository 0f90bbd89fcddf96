package cluster

import (
	"context"

	"petal/cluster/meta/logins"
)

// Settings encrypts and decrypts the values that State.EncryptedSettings lists. It is safe for concurrent use.
type Settings struct{ *Trust }

// Encrypt encrypts a value with the cluster key.
func (x Settings) Encrypt(owner logins.SettingOwner, value []byte) []byte {
	return x.ring.encrypt(string(owner), value)
}

// Decrypt is the inverse of Encrypt. It returns meta.ErrDecrypt if the node has none of the keys that fit.
func (x Settings) Decrypt(owner logins.SettingOwner, encrypted []byte) ([]byte, error) {
	return x.ring.decrypt(string(owner), encrypted)
}

// EnsureAuthority creates the certificate authority if the cluster has none yet. A standalone node needs it to serve
// the dashboard.
func (x Settings) EnsureAuthority(ctx context.Context) error {
	_, err := x.ensureAuthority(ctx)
	return err
}
