package logins

import (
	"bytes"
	"crypto/subtle"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/metapb"
)

// People holds the means by which persons log in to the dashboard: users with passwords, links that log in once,
// and an OpenID provider. The logins themselves exist only in the memory of a node. A node compares each login
// with this state at every request, so a change here affects the logins on all nodes.
type People struct {
	// OpenID is nil if no provider is configured. The caller must not modify it.
	OpenID *OpenID
	// Revocations counts how often all credentials were revoked. A command that admits somebody carries the count
	// that its proposer has seen, so that a request which is in progress during a revocation has no effect.
	Revocations uint64

	users table.Table[string, User, table.ByText]
	links []LoginLink // oldest first; replaced, not modified
}

// People returns the users, the login links and the OpenID provider.
func (s *Accounts) People() *People { return &s.people }

// Stamp identifies one version of a password or of a provider. It is the number of the event that recorded that
// version, so it is never reused.
type Stamp uint64

// User is a person who logs in with a password.
type User struct {
	Name     string
	Role     string
	Password []byte // the hash of the password, encrypted for PasswordOwner(Name)
	Stamp    Stamp
	Created  time.Time
	Changed  time.Time // when the password was set
}

// LoginLink admits its holder once, as an administrator.
type LoginLink struct {
	Hash    [32]byte // SHA-256 of the secret
	Created time.Time
}

// OpenID describes an OpenID Connect provider, and the roles of its groups.
type OpenID struct {
	Issuer      string
	ClientID    string
	Secret      []byte // encrypted for OpenIDOwner; empty for a public client
	CA          []byte // certificates in PEM that verify the provider; empty means those of the system
	Scopes      []string
	GroupsClaim string
	Stamp       Stamp // changes with every setting that affects who a person is, or which groups the person has

	AdminGroups, OperatorGroups, CreatorGroups, ViewerGroups []string
}

// Groups returns all groups that have a role.
func (x *OpenID) Groups() []string {
	return slices.Concat(x.AdminGroups, x.OperatorGroups, x.CreatorGroups, x.ViewerGroups)
}

// The limits for People.
const (
	maxPeople      = 256
	LoginLinkLife  = 15 * time.Minute
	maxLoginLinks  = 16
	maxPassword    = 16 << 10 // bytes of the encrypted hash
	maxOpenIDBytes = 128 << 10
)

var userName = regexp.MustCompile(`^[a-z0-9][a-z0-9._@-]{0,62}$`)

// Users returns all users, sorted by name.
func (p *People) Users() []User { return p.users.Values() }

// User returns the user of that name.
func (p *People) User(name string) (User, bool) { return p.users.Find(name) }

// Link returns the unused login link whose secret has the given hash, even if it has expired.
func (p *People) Link(hash []byte) (LoginLink, bool) {
	for _, l := range p.links {
		if subtle.ConstantTimeCompare(l.Hash[:], hash) == 1 {
			return l, true
		}
	}
	return LoginLink{}, false
}

// Usable reports whether the link is valid at the time now. A link that was created far in the future comes from a
// wrong clock, and is not valid.
func (l LoginLink) Usable(now time.Time) bool { return now.Sub(l.Created).Abs() < LoginLinkLife }

func userThing(name string) string { return fmt.Sprintf("user %q", name) }

func (p *People) checkRevocations(seen uint64) error {
	if seen != p.Revocations {
		return change.Refuse(change.ErrStale, "", "all credentials were revoked while the request was in progress", "repeat the request")
	}
	return nil
}

func (n Edit) addUser(c *metapb.AddUser) error {
	_, had := n.people.User(c.Name)
	switch thing := userThing(c.Name); {
	case !userName.MatchString(c.Name):
		return change.Refuse(change.ErrInvalid, thing, "this is not a valid name for a user",
			"use 1 to 63 of a-z, 0-9, '-', '_', '.' and '@', beginning with a letter or digit")
	case c.Role == "" || len(c.Role) > maxRole || len(c.EncryptedPassword) == 0 || len(c.EncryptedPassword) > maxPassword:
		return change.Refuse(change.ErrInvalid, thing, "its role or its password is missing or too long", "")
	case had:
		return change.Refuse(change.ErrExists, thing, "", "choose another name, or give the user a new password with `petal auth user passwd`")
	case n.people.users.Len() >= maxPeople:
		return change.Refuse(change.ErrInUse, "users", fmt.Sprintf("the limit of %d is reached", maxPeople), "remove users, or use OpenID Connect")
	}
	if err := n.people.checkRevocations(c.Revocations); err != nil {
		return err
	}
	n.Log("user.added", change.AboutName("user", c.Name), "added user %s with the role %s", c.Name, c.Role)
	now := n.Now()
	n.people.users.Set(c.Name, User{Name: c.Name, Role: c.Role, Password: c.EncryptedPassword, Stamp: Stamp(n.LastEvent()), Created: now, Changed: now})
	return nil
}

func (n Edit) changeUser(c *metapb.ChangeUser) error {
	u, had := n.people.User(c.Name)
	switch thing := userThing(c.Name); {
	case !had:
		return change.Refuse(change.ErrNotFound, thing, "", "see `petal auth user list`")
	case len(c.Role) > maxRole || len(c.EncryptedPassword) > maxPassword:
		return change.Refuse(change.ErrInvalid, thing, "its role or its password is too long", "")
	case c.Stamp != 0 && Stamp(c.Stamp) != u.Stamp:
		return change.Refuse(change.ErrStale, thing, "another request has changed its password", "log in with the new password")
	}
	if c.Role != "" && c.Role != u.Role {
		n.Log("user.role-changed", change.AboutName("user", u.Name), "changed the role of user %s from %s to %s", u.Name, u.Role, c.Role)
		u.Role = c.Role
	}
	if len(c.EncryptedPassword) > 0 {
		n.Log("user.password-changed", change.AboutName("user", u.Name), "changed the password of user %s", u.Name)
		u.Password, u.Stamp, u.Changed = c.EncryptedPassword, Stamp(n.LastEvent()), n.Now()
	}
	n.people.users.Set(u.Name, u)
	return nil
}

func (n Edit) removeUser(c *metapb.RemoveUser) error {
	if _, had := n.people.User(c.Name); !had {
		return change.Refuse(change.ErrNotFound, userThing(c.Name), "", "see `petal auth user list`")
	}
	n.people.users.Remove(c.Name)
	n.Log("user.removed", change.AboutName("user", c.Name), "removed user %s", c.Name)
	return n.settleMade(userThing(c.Name), UserMaker(c.Name).is, "", c.MadeTokens)
}

// createLoginLink adds a link. It drops the expired links, and the oldest one if there are too many.
func (n Edit) createLoginLink(c *metapb.CreateLoginLink) error {
	if len(c.Hash) != len(LoginLink{}.Hash) {
		return change.Refuse(change.ErrInvalid, "login link", fmt.Sprintf("its hash has an invalid length (%d bytes)", len(c.Hash)), "")
	}
	now := n.Now()
	links := slices.DeleteFunc(slices.Clone(n.people.links), func(l LoginLink) bool { return !l.Usable(now) })
	n.people.links = append(links[max(0, len(links)+1-maxLoginLinks):], LoginLink{[32]byte(c.Hash), now})
	n.Log("user.link-created", change.About{}, "created a link that logs in once as an admin")
	return nil
}

func (n Edit) useLoginLink(c *metapb.UseLoginLink) error {
	used, found := n.people.Link(c.Hash)
	if !found || !used.Usable(n.Now()) {
		return change.Refuse(change.ErrNotFound, "", "this link has been used or has expired", "`petal auth user link` on a node prints a new one")
	}
	n.people.links = slices.DeleteFunc(slices.Clone(n.people.links), func(l LoginLink) bool { return l.Hash == used.Hash })
	n.Log("user.link-used", change.About{}, "a login link was used")
	return nil
}

// setOpenID sets or removes the provider. The proposer has checked the settings.
func (n Edit) setOpenID(c *metapb.SetOpenID) error {
	const thing = "OpenID provider"
	old, x := n.people.OpenID, openIDOf(c.Provider)
	switch {
	case x == nil && old == nil:
		return change.Refuse(change.ErrNotFound, "", "no OpenID provider is configured", "`petal auth oidc set` configures one")
	case x == nil:
		n.people.OpenID = nil
		n.Log("user.provider-removed", change.About{}, "removed the OpenID provider %s", old.Issuer)
		return n.settleMade(thing, Maker.isOpenID, "", c.MadeTokens)
	case x.Issuer == "" || x.ClientID == "" || x.size() > maxOpenIDBytes:
		return change.Refuse(change.ErrInvalid, thing, "its settings are incomplete or too long", "see `petal auth oidc set --help`")
	}
	if err := n.people.checkRevocations(c.Revocations); err != nil {
		return err
	}
	creators := ""
	if len(x.CreatorGroups) > 0 {
		creators = fmt.Sprintf(", of creators: %q", x.CreatorGroups)
	}
	n.Log("user.provider-set", change.About{}, "people can log in through the OpenID provider %s; groups of admins: %q, of operators: %q%s, of viewers: %q",
		x.Issuer, x.AdminGroups, x.OperatorGroups, creators, x.ViewerGroups)
	x.Stamp = Stamp(n.LastEvent())
	if old != nil && old.Issuer == x.Issuer && old.ClientID == x.ClientID && old.GroupsClaim == x.GroupsClaim && bytes.Equal(old.CA, x.CA) {
		x.Stamp = old.Stamp
	}
	n.people.OpenID = x
	return nil
}

func (x *OpenID) size() int {
	texts := slices.Concat(x.Scopes, x.Groups(), []string{x.Issuer, x.ClientID, x.GroupsClaim})
	return len(strings.Join(texts, " ")) + len(x.Secret) + len(x.CA)
}

// RevokePeople removes everything that admits a person. A thief may have read the hashes of the passwords, added a
// user, or named another provider. The caller logs the event.
func (n Edit) RevokePeople() { n.people = People{Revocations: n.people.Revocations + 1} }

// Encode returns the provider for metapb.SetOpenID.
func (x *OpenID) Encode() *metapb.OpenID {
	if x == nil {
		return nil
	}
	return &metapb.OpenID{Issuer: x.Issuer, ClientId: x.ClientID, EncryptedSecret: x.Secret, Ca: x.CA, Scopes: x.Scopes, GroupsClaim: x.GroupsClaim,
		Stamp: uint64(x.Stamp), AdminGroups: x.AdminGroups, OperatorGroups: x.OperatorGroups, CreatorGroups: x.CreatorGroups, ViewerGroups: x.ViewerGroups}
}

func openIDOf(p *metapb.OpenID) *OpenID {
	if p == nil {
		return nil
	}
	return &OpenID{Issuer: p.Issuer, ClientID: p.ClientId, Secret: p.EncryptedSecret, CA: p.Ca, Scopes: p.Scopes, GroupsClaim: p.GroupsClaim,
		Stamp: Stamp(p.Stamp), AdminGroups: p.AdminGroups, OperatorGroups: p.OperatorGroups, CreatorGroups: p.CreatorGroups, ViewerGroups: p.ViewerGroups}
}

// encode returns nil if there is nothing to store, as in the states of older releases.
func (p *People) encode() *metapb.People {
	if p.OpenID == nil && p.Revocations == 0 && p.users.Len()+len(p.links) == 0 {
		return nil
	}
	return &metapb.People{Provider: p.OpenID.Encode(), Revocations: p.Revocations,
		Users: conv.Map(p.Users(), func(u User) *metapb.User {
			return &metapb.User{Name: u.Name, Role: u.Role, EncryptedPassword: u.Password, Stamp: uint64(u.Stamp),
				CreatedMs: conv.Millis(u.Created), ChangedMs: conv.Millis(u.Changed)}
		}),
		Links: conv.Map(p.links, func(l LoginLink) *metapb.LoginLink {
			return &metapb.LoginLink{Hash: l.Hash[:], CreatedMs: conv.Millis(l.Created)}
		})}
}

func (p *People) decode(from *metapb.People) error {
	p.OpenID, p.Revocations = openIDOf(from.GetProvider()), from.GetRevocations()
	for _, u := range from.GetUsers() {
		p.users.Set(u.Name, User{Name: u.Name, Role: u.Role, Password: u.EncryptedPassword, Stamp: Stamp(u.Stamp),
			Created: conv.Time(u.CreatedMs), Changed: conv.Time(u.ChangedMs)})
	}
	for _, l := range from.GetLinks() {
		if len(l.Hash) != len(LoginLink{}.Hash) {
			return fmt.Errorf("meta: the hash of a login link has an invalid length (%d bytes)", len(l.Hash))
		}
		p.links = append(p.links, LoginLink{[32]byte(l.Hash), conv.Time(l.CreatedMs)})
	}
	return nil
}
