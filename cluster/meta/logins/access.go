package logins

import (
	"cmp"
	"crypto/subtle"
	"fmt"
	"regexp"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// Access is a token for administering the cluster over the network. Only the hash of its secret is stored, so
// reading the state does not reveal the secret. The API decides what each role may do.
type Access struct {
	Name      string
	Role      string
	Hash      [32]byte // SHA-256 of the secret
	Authority [32]byte // SHA-256 of the CA certificate that the token's holder trusts
	Created   time.Time
	Expires   time.Time // zero if the token never expires
	Maker     Maker

	Host   string // if not empty, the token is limited to this host, and is removed with it
	Prefix string // if not empty, the token is limited to the names that begin with it
	Quota  uint64 // limit for QuotaUsed, in bytes; 0 means no limit

	// The remaining fields are only for ReplicaRole.
	KeepFor     time.Duration // how long a snapshot stays after the sender has released it; whole seconds
	FollowRules bool          // streams may change the access rules of existing replicas
}

// ReplicaRole is the role of a token with which another cluster sends replicas.
const ReplicaRole = "replica"

// CreatorRole is the role that adds disks and snapshots, and takes nothing away. It needs change.TokenMakers.
const CreatorRole = "creator"

// Expired reports whether the token is no longer valid at the time now.
func (a Access) Expired(now time.Time) bool { return !a.Expires.IsZero() && !now.Before(a.Expires) }

// Limits of access tokens.
const (
	MaxAccess     = 256  // tokens that are not bound to a host
	MaxHostAccess = 1024 // tokens that are; every host can have one
	maxRole       = 32
	// maxPrefix is short enough that the names of a disk's temporary disks also have the prefix.
	maxPrefix  = 32
	maxKeepFor = 366 * 24 * time.Hour
)

var accessName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$`)

// Access returns all tokens, including expired ones, sorted by name.
func (s *Accounts) Access() []Access { return s.access.Values() }

// AccessBy returns the token whose secret has the given hash. It compares in constant time, so its duration
// reveals nothing about the stored hashes.
func (s *Accounts) AccessBy(hash [32]byte) (found Access, ok bool) {
	for _, a := range s.access.All() {
		if subtle.ConstantTimeCompare(a.Hash[:], hash[:]) == 1 {
			found, ok = a, true
		}
	}
	return found, ok
}

// AccessNamed returns the token with the given name, even if it has expired.
func (s *Accounts) AccessNamed(name string) (Access, bool) { return s.access.Find(name) }

// ReplicaToken is like AccessNamed, but ok is false unless the token has ReplicaRole.
func (s *Accounts) ReplicaToken(name string) (_ Access, ok bool) {
	a, found := s.access.Find(name)
	return a, found && a.Role == ReplicaRole
}

// AccessThing names an access token for change.Error.Thing.
func AccessThing(name string) string { return fmt.Sprintf("access token %q", name) }

// CreateAccess adds a token. It replaces an expired token of the same name. The caller checks the token's host.
func (n Edit) CreateAccess(c *metapb.Access) error {
	a, err := accessOf(c)
	if err != nil {
		return err
	}
	a.Created = n.Now()
	old, had := n.access.Find(a.Name)
	_, known := n.AccessBy(a.Hash)
	switch {
	case !accessName.MatchString(a.Name):
		return change.Refuse(change.ErrInvalid, AccessThing(a.Name), "this is not a valid name for a token",
			"use 1 to 63 letters, digits, '-', '_', '.' and '@', beginning with a letter or digit")
	case a.Role == "" || len(a.Role) > maxRole:
		return change.Refuse(change.ErrInvalid, AccessThing(a.Name), fmt.Sprintf("there is no role %q", a.Role), "")
	case a.Expired(a.Created):
		return change.Refuse(change.ErrInvalid, AccessThing(a.Name), "its expiry time is in the past", "choose a longer lifetime")
	case had && !old.Expired(a.Created) || known:
		return change.Refuse(change.ErrExists, AccessThing(a.Name), "", "choose another name, or remove the existing token: `petal auth token remove`")
	}
	if err := cmp.Or(n.checkRoomFor(a), a.checkLimits(), n.checkMaker(a)); err != nil {
		return err
	}
	n.access.Set(a.Name, a)
	n.Log("access.created", change.AboutName("token", a.Name), "created access token %s with the role %s%s", a.Name, a.Role, a.limitsText())
	return nil
}

// checkRoomFor counts the tokens of hosts separately from the others.
func (s *Accounts) checkRoomFor(a Access) error {
	what, limit := "access tokens", MaxAccess
	if a.Host != "" {
		what, limit = "access tokens of hosts", MaxHostAccess
	}
	others := 0
	for name, other := range s.access.All() {
		if name != a.Name && (other.Host == "") == (a.Host == "") {
			others++
		}
	}
	if others >= limit {
		return change.Refuse(change.ErrInUse, what, fmt.Sprintf("the limit of %d is reached", limit),
			"remove tokens that you no longer need; `petal auth token list` shows them")
	}
	return nil
}

func (a Access) checkLimits() error {
	thing, replica := AccessThing(a.Name), a.Role == ReplicaRole
	switch {
	case a.Host != "" && a.Role != "viewer" && a.Role != CreatorRole:
		return change.Refuse(change.ErrInvalid, thing, "the token of a host cannot have the role "+a.Role,
			"the role viewer is enough to attach the host's disks; the role creator can also create, grow and snapshot them")
	case a.Host != "" && (a.Prefix != "" || a.Quota != 0):
		return change.Refuse(change.ErrInvalid, thing, "the token of a host cannot have a prefix or a quota", "omit these options, or --host")
	case a.Prefix != "" && (len(a.Prefix) > maxPrefix || !change.IsName(a.Prefix)):
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("%q is not a valid prefix", a.Prefix),
			fmt.Sprintf("use 1 to %d of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit", maxPrefix))
	case a.Quota != 0 && a.Prefix == "" && !replica:
		return change.Refuse(change.ErrInvalid, thing, "a quota needs a prefix or the role replica, which determine the disks that it limits",
			"create the token with --prefix")
	case !replica && (a.KeepFor != 0 || a.FollowRules):
		return change.Refuse(change.ErrInvalid, thing, "--keep-for and --follow-rules are only for the role replica", "omit these options")
	case replica && (a.KeepFor < time.Second || a.KeepFor > maxKeepFor):
		return change.Refuse(change.ErrInvalid, thing, "the time for which it keeps snapshots is out of range", "use a time from 1 second to 366 days")
	}
	return nil
}

// limitsText describes the limits of a token for an event. The result is empty, or begins with a comma.
func (a Access) limitsText() (text string) {
	if a.Host != "" {
		text += ", for host " + a.Host
	}
	if a.Prefix != "" {
		text += ", prefix " + a.Prefix
	}
	if a.Quota != 0 {
		text += ", quota " + phrase.Size(a.Quota)
	}
	if a.KeepFor != 0 {
		text += fmt.Sprintf(", keeping released snapshots for %v", a.KeepFor)
	}
	if a.FollowRules {
		text += ", following the sender's access rules"
	}
	return text
}

// changeAccess changes the limits of a token. It may set a quota that is already exceeded.
func (n Edit) changeAccess(c *metapb.ChangeAccess) error {
	a, had := n.access.Find(c.Name)
	if !had {
		return change.Refuse(change.ErrNotFound, AccessThing(c.Name), "", "see `petal auth token list`")
	}
	if c.Quota != nil {
		a.Quota = *c.Quota
	}
	if c.KeepForS != nil {
		a.KeepFor = keepForOf(*c.KeepForS)
	}
	if c.FollowRules != nil {
		a.FollowRules = *c.FollowRules
	}
	if err := a.checkLimits(); err != nil {
		return err
	}
	n.access.Set(a.Name, a)
	n.Log("access.changed", change.AboutName("token", a.Name), "changed access token %s: role %s%s", a.Name, a.Role, a.limitsText())
	return nil
}

func (n Edit) removeAccess(c *metapb.RemoveAccess) error {
	name := c.GetName()
	a, had := n.access.Find(name)
	if !had {
		return change.Refuse(change.ErrNotFound, AccessThing(name), "", "see `petal auth token list`")
	}
	n.dropAccess(name, "")
	return n.settleMade(AccessThing(name), TokenMaker(name).is, a.Maker, c.MadeTokens)
}

// dropAccess removes a token. The reason completes the event; it is empty, or begins with a comma.
func (n Edit) dropAccess(name, reason string) {
	n.access.Remove(name)
	n.Log("access.removed", change.AboutName("token", name), "removed access token %s%s", name, reason)
}

// RemoveHostTokens removes the tokens of the hosts for which gone returns true.
func (n Edit) RemoveHostTokens(gone func(host string) bool) {
	var ended []Access
	for _, a := range n.access.All() {
		if a.Host != "" && gone(a.Host) {
			ended = append(ended, a)
		}
	}
	for _, a := range ended {
		n.dropAccess(a.Name, ", together with host "+a.Host)
	}
}

func accessOf(p *metapb.Access) (a Access, err error) {
	if len(p.Hash) != len(a.Hash) || len(p.Authority) != len(a.Authority) {
		return a, change.Refuse(change.ErrInvalid, AccessThing(p.Name), fmt.Sprintf("its hashes have invalid lengths (%d and %d bytes)",
			len(p.Hash), len(p.Authority)), "")
	}
	return Access{Name: p.Name, Role: p.Role, Hash: storedHash(p, [32]byte(p.Hash)), Authority: [32]byte(p.Authority),
		Created: conv.Time(p.CreatedMs), Expires: conv.Time(p.ExpiresMs), Maker: Maker(p.Maker), Host: p.Host,
		Prefix: p.Prefix, Quota: p.Quota, KeepFor: keepForOf(p.KeepForS), FollowRules: p.FollowRules}, nil
}

func keepForOf(seconds uint64) time.Duration {
	return time.Duration(min(seconds, uint64(2*maxKeepFor/time.Second))) * time.Second
}

// Command returns the command that creates the token.
func (a Access) Command() *metapb.Access {
	p := &metapb.Access{Name: a.Name, Role: a.Role, Authority: a.Authority[:], CreatedMs: conv.Millis(a.Created), ExpiresMs: conv.Millis(a.Expires),
		Prefix: a.Prefix, Quota: a.Quota, KeepForS: uint64(a.KeepFor / time.Second), FollowRules: a.FollowRules, Maker: string(a.Maker), Host: a.Host}
	hash := storedHash(p, a.Hash)
	p.Hash = hash[:]
	return p
}

// HasLimits reports whether a token has any of the limits that petal 0.2 would ignore.
func HasLimits(p *metapb.Access) bool {
	return p.Prefix != "" || p.Quota != 0 || p.KeepForS != 0 || p.FollowRules || p.Host != ""
}

// storedHash converts between the hash of a token and the form in which p stores it. A token with limits stores the
// complement. If petal 0.2 ever reads that token, it ignores the limits, but cannot match the secret either.
func storedHash(p *metapb.Access, hash [32]byte) [32]byte {
	if HasLimits(p) {
		for i := range hash {
			hash[i] = ^hash[i]
		}
	}
	return hash
}

// RevokeAccess removes all access tokens. The caller logs the event.
func (n Edit) RevokeAccess() { n.access = table.Table[string, Access, table.ByText]{} }
