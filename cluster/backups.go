package cluster

import "petal/cluster/meta"

// EncryptStoreSecrets returns the value of meta.BackupStore.Secrets for the given secrets.
func EncryptStoreSecrets(x *Trust, secrets []byte) []byte {
	return x.ring.encrypt(meta.StoreOwner, secrets)
}

// StoreSecrets returns the decrypted secrets of a backup store.
func StoreSecrets(x *Trust, store *meta.BackupStore) ([]byte, error) {
	return x.ring.decrypt(meta.StoreOwner, store.Secrets)
}
