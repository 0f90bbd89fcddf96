package meta

import (
	"bytes"
	"slices"

	"petal/cluster/meta/metapb"
)

// SettingOwner is the owner name (see Cipher) of a password's hash, of the provider's client secret, or of the
// settings of a destination.
type SettingOwner string

const (
	OpenIDOwner      SettingOwner = "openid"
	DestinationOwner SettingOwner = "notify"
)

// PasswordOwner returns the owner of a user's password.
func PasswordOwner(user string) SettingOwner { return SettingOwner("user " + user) }

// EncryptedSettings calls f for each encrypted value that has a SettingOwner.
func (s *State) EncryptedSettings(f func(owner SettingOwner, encrypted []byte)) {
	for _, u := range s.people.Users() {
		f(PasswordOwner(u.Name), u.Password)
	}
	if x := s.people.OpenID; x != nil && len(x.Secret) > 0 {
		f(OpenIDOwner, x.Secret)
	}
	for _, d := range s.receivers {
		f(DestinationOwner, d.Settings)
	}
}

// reencryptSetting replaces one of the EncryptedSettings, unless it has changed in the meantime.
func (n *State) reencryptSetting(r *metapb.Reencrypted) {
	if len(r.Was) == 0 || len(r.Now) == 0 {
		return
	}
	for _, u := range n.people.Users() {
		if bytes.Equal(u.Password, r.Was) {
			u.Password = r.Now
			n.people.users.set(u.Name, u)
		}
	}
	if old := n.people.OpenID; old != nil && bytes.Equal(old.Secret, r.Was) {
		n.people.OpenID = new(*old)
		n.people.OpenID.Secret = r.Now
	}
	if i := slices.IndexFunc(n.receivers, func(d Destination) bool { return bytes.Equal(d.Settings, r.Was) }); i >= 0 {
		n.receivers = slices.Clone(n.receivers)
		n.receivers[i].Settings = r.Now
	}
}
