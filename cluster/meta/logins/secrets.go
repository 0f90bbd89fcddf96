package logins

import (
	"bytes"
	"slices"

	"petal/cluster/meta/metapb"
)

// SettingOwner is the owner name (see Cipher) of a password's hash, of the provider's client secret, or of the
// settings of a destination.
type SettingOwner string

// The owners of OpenID.Secret and Destination.Settings.
const (
	OpenIDOwner      SettingOwner = "openid"
	DestinationOwner SettingOwner = "notify"
)

// PasswordOwner returns the owner of a user's password.
func PasswordOwner(user string) SettingOwner { return SettingOwner("user " + user) }

// eachSetting calls visit for each encrypted value. Only a command may call replace, which stores another value.
func (s *Accounts) eachSetting(visit func(owner SettingOwner, encrypted []byte, replace func([]byte))) {
	for _, u := range s.people.Users() {
		visit(PasswordOwner(u.Name), u.Password, func(now []byte) {
			u.Password = now
			s.people.users.Set(u.Name, u)
		})
	}
	if x := s.people.OpenID; x != nil && len(x.Secret) > 0 {
		visit(OpenIDOwner, x.Secret, func(now []byte) {
			s.people.OpenID = new(*x)
			s.people.OpenID.Secret = now
		})
	}
	for i, d := range s.receivers {
		visit(DestinationOwner, d.Settings, func(now []byte) {
			s.receivers = slices.Clone(s.receivers)
			s.receivers[i].Settings = now
		})
	}
}

// EncryptedSettings calls f for each encrypted value that has a SettingOwner.
func (s *Accounts) EncryptedSettings(f func(owner string, encrypted []byte)) {
	s.eachSetting(func(owner SettingOwner, encrypted []byte, _ func([]byte)) { f(string(owner), encrypted) })
}

// ReencryptSetting replaces one of the EncryptedSettings, unless it has changed in the meantime. If several
// destinations have that value, it changes only the oldest.
func (n Edit) ReencryptSetting(r *metapb.Reencrypted) {
	done := map[SettingOwner]bool{}
	n.eachSetting(func(owner SettingOwner, encrypted []byte, replace func([]byte)) {
		if !done[owner] && bytes.Equal(encrypted, r.Was) {
			replace(r.Now)
			done[owner] = true
		}
	})
}
