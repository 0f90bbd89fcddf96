package plans

import (
	"bytes"
	"slices"

	"petal/cluster/meta/metapb"
)

// The owner names with which the credentials of plans are encrypted (see meta.Cipher).
const (
	TokenOwner = "replicate" // Replication.Token
	StoreOwner = "backup"    // BackupStore.Secrets
)

// eachCredential calls visit for each encrypted value. Only a command may call replace, which stores another value.
func (s *Plans) eachCredential(visit func(owner string, encrypted []byte, replace func([]byte))) {
	for id, old := range s.replications.All() {
		visit(TokenOwner, old.Token, func(now []byte) {
			x := *old
			x.Token = now
			s.replications.Set(id, &x)
		})
	}
	for i, f := range s.formerPlans {
		if f.replication != nil {
			visit(TokenOwner, f.replication.Token, func(now []byte) {
				f.replication = new(*f.replication)
				f.replication.Token = now
				s.formerPlans = slices.Clone(s.formerPlans)
				s.formerPlans[i] = f
			})
		}
	}
	for name, old := range s.backupStores.All() {
		visit(StoreOwner, old.Secrets, func(now []byte) {
			x := *old
			x.Secrets = now
			s.backupStores.Set(name, &x)
		})
	}
}

// EncryptedCredentials calls f for the token of each replication, and for the secrets of each backup store.
func (s *Plans) EncryptedCredentials(f func(owner string, encrypted []byte)) {
	s.eachCredential(func(owner string, encrypted []byte, _ func([]byte)) { f(owner, encrypted) })
}

// ReencryptCredential replaces one of the EncryptedCredentials, unless it has changed in the meantime.
func (n Edit) ReencryptCredential(r *metapb.Reencrypted) {
	n.eachCredential(func(_ string, encrypted []byte, replace func([]byte)) {
		if bytes.Equal(encrypted, r.Was) {
			replace(r.Now)
		}
	})
}
