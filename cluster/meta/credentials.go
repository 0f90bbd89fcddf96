package meta

import (
	"bytes"

	"petal/cluster/meta/metapb"
)

// The owner names with which the credentials of plans are encrypted (see meta.Cipher).
const (
	TokenOwner = "replicate" // Replication.Token
	StoreOwner = "backup"    // BackupStore.Secrets
)

// eachCredential calls visit for each encrypted value. Only a command may call replace, which stores another value.
func (s *State) eachCredential(visit func(owner string, encrypted []byte, replace func([]byte))) {
	for id, old := range s.replications.all() {
		visit(TokenOwner, old.Token, func(now []byte) {
			x := *old
			x.Token = now
			s.replications.set(id, &x)
		})
	}
	for name, old := range s.backupStores.all() {
		visit(StoreOwner, old.Secrets, func(now []byte) {
			x := *old
			x.Secrets = now
			s.backupStores.set(name, &x)
		})
	}
}

// EncryptedCredentials calls f for the token of each replication, and for the secrets of each backup store.
func (s *State) EncryptedCredentials(f func(owner string, encrypted []byte)) {
	s.eachCredential(func(owner string, encrypted []byte, _ func([]byte)) { f(owner, encrypted) })
}

// reencryptCredential replaces one of the EncryptedCredentials, unless it has changed in the meantime.
func (n *State) reencryptCredential(r *metapb.Reencrypted) {
	n.eachCredential(func(_ string, encrypted []byte, replace func([]byte)) {
		if bytes.Equal(encrypted, r.Was) {
			replace(r.Now)
		}
	})
}
