package cluster

import "petal/cluster/meta/plans"

// EncryptStoreSecrets returns the value of plans.BackupStore.Secrets for the given secrets.
func (x *Trust) EncryptStoreSecrets(secrets []byte) []byte {
	return x.ring.encrypt(plans.StoreOwner, secrets)
}

// StoreSecrets returns the decrypted secrets of a backup store.
func (x *Trust) StoreSecrets(store *plans.BackupStore) ([]byte, error) {
	return x.ring.decrypt(plans.StoreOwner, store.Secrets)
}
