package cluster

import "petal/cluster/meta"

// storeOwner is the owner name (see meta.Cipher) with which the secrets of backup stores are encrypted.
const storeOwner = "backup"

// EncryptStoreSecrets returns the value of meta.BackupStore.Secrets for the given secrets.
func EncryptStoreSecrets(x *Trust, secrets []byte) []byte { return x.ring.encrypt(storeOwner, secrets) }

// StoreSecrets returns the decrypted secrets of a backup store.
func StoreSecrets(x *Trust, store *meta.BackupStore) ([]byte, error) {
	return x.ring.decrypt(storeOwner, store.Secrets)
}
