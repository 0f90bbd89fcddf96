package meta

import (
	"crypto/subtle"
	"fmt"
	"regexp"
	"time"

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

	Prefix string // if not empty, the token is limited to the names that begin with it
	Quota  uint64 // limit for QuotaUsed, in bytes; 0 means no limit

	// The remaining fields are only for ReplicaRole.
	KeepFor     time.Duration // how long a snapshot stays after the sender has released it; whole seconds
	FollowRules bool          // streams may change the access rules of existing replicas
}

// ReplicaRole is the role of a token with which another cluster sends replicas.
const ReplicaRole = "replica"

func (a Access) Expired(now time.Time) bool { return !a.Expires.IsZero() && !now.Before(a.Expires) }

const (
	MaxAccess = 256
	maxRole   = 32
	// maxPrefix is short enough that the names of a disk's temporary disks also have the prefix.
	maxPrefix  = 32
	maxKeepFor = 366 * 24 * time.Hour
)

var accessName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$`)

// Access returns all tokens, including expired ones, sorted by name.
func (s *State) Access() []Access { return s.access.values() }

// AccessBy returns the token whose secret has the given hash. It compares in constant time, so its duration
// reveals nothing about the stored hashes.
func (s *State) AccessBy(hash [32]byte) (found Access, ok bool) {
	for _, a := range s.access.all() {
		if subtle.ConstantTimeCompare(a.Hash[:], hash[:]) == 1 {
			found, ok = a, true
		}
	}
	return found, ok
}

// AccessNamed returns the token with the given name, even if it has expired.
func (s *State) AccessNamed(name string) (Access, bool) { return s.access.find(name) }

func accessThing(name string) string { return fmt.Sprintf("access token %q", name) }

// createAccess adds a token. It replaces an expired token of the same name.
func (n *State) createAccess(c *metapb.Access) error {
	a, err := accessOf(c)
	if err != nil {
		return err
	}
	a.Created = unixMs(n.now)
	old, had := n.access.find(a.Name)
	_, known := n.AccessBy(a.Hash)
	switch {
	case !accessName.MatchString(a.Name):
		return refuse(ErrInvalid, accessThing(a.Name), "this is not a valid name for a token",
			"use 1 to 63 letters, digits, '-', '_', '.' and '@', beginning with a letter or digit")
	case a.Role == "" || len(a.Role) > maxRole:
		return refuse(ErrInvalid, accessThing(a.Name), fmt.Sprintf("there is no role %q", a.Role), "")
	case a.Expired(a.Created):
		return refuse(ErrInvalid, accessThing(a.Name), "its expiry time is in the past", "choose a longer lifetime")
	case had && !old.Expired(a.Created) || known:
		return refuse(ErrExists, accessThing(a.Name), "", "choose another name, or remove the existing token: `petal access remove`")
	case !had && n.access.len() >= MaxAccess:
		return refuse(ErrInUse, "access tokens", fmt.Sprintf("the limit of %d is reached", n.access.len()),
			"remove tokens that you no longer need; `petal access list` shows them")
	}
	if err := a.checkLimits(); err != nil {
		return err
	}
	n.access.set(a.Name, a)
	n.event("access.created", AboutName("token", a.Name), "created access token %s with the role %s%s", a.Name, a.Role, a.limitsText())
	return nil
}

func (a Access) checkLimits() error {
	thing, replica := accessThing(a.Name), a.Role == ReplicaRole
	switch {
	case a.Prefix != "" && (len(a.Prefix) > maxPrefix || !diskName.MatchString(a.Prefix)):
		return refuse(ErrInvalid, thing, fmt.Sprintf("%q is not a valid prefix", a.Prefix),
			fmt.Sprintf("use 1 to %d of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit", maxPrefix))
	case a.Quota != 0 && a.Prefix == "" && !replica:
		return refuse(ErrInvalid, thing, "a quota needs a prefix or the role replica, which determine the disks that it limits",
			"create the token with --prefix")
	case !replica && (a.KeepFor != 0 || a.FollowRules):
		return refuse(ErrInvalid, thing, "--keep-for and --follow-rules are only for the role replica", "omit these options")
	case replica && (a.KeepFor < time.Second || a.KeepFor > maxKeepFor):
		return refuse(ErrInvalid, thing, "the time for which it keeps snapshots is out of range", "use a time from 1 second to 366 days")
	}
	return nil
}

// limitsText describes the limits of a token for an event. The result is empty, or begins with a comma.
func (a Access) limitsText() (text string) {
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
func (n *State) changeAccess(c *metapb.ChangeAccess) error {
	a, had := n.access.find(c.Name)
	if !had {
		return refuse(ErrNotFound, accessThing(c.Name), "", "see `petal access list`")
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
	n.access.set(a.Name, a)
	n.event("access.changed", AboutName("token", a.Name), "changed access token %s: role %s%s", a.Name, a.Role, a.limitsText())
	return nil
}

func (n *State) removeAccess(c *metapb.RemoveAccess) error {
	name := c.GetName()
	if _, had := n.access.find(name); !had {
		return refuse(ErrNotFound, accessThing(name), "", "see `petal access list`")
	}
	n.access.remove(name)
	n.event("access.removed", AboutName("token", name), "removed access token %s", name)
	return nil
}

func accessOf(p *metapb.Access) (a Access, err error) {
	if len(p.Hash) != len(a.Hash) || len(p.Authority) != len(a.Authority) {
		return a, refuse(ErrInvalid, accessThing(p.Name), fmt.Sprintf("its hashes have invalid lengths (%d and %d bytes)", len(p.Hash), len(p.Authority)), "")
	}
	return Access{Name: p.Name, Role: p.Role, Hash: storedHash(p, [32]byte(p.Hash)), Authority: [32]byte(p.Authority),
		Created: unixMs(p.CreatedMs), Expires: unixMs(p.ExpiresMs),
		Prefix: p.Prefix, Quota: p.Quota, KeepFor: keepForOf(p.KeepForS), FollowRules: p.FollowRules}, nil
}

func keepForOf(seconds uint64) time.Duration {
	return time.Duration(min(seconds, uint64(2*maxKeepFor/time.Second))) * time.Second
}

// Command returns the command that creates the token.
func (a Access) Command() *metapb.Access {
	p := &metapb.Access{Name: a.Name, Role: a.Role, Authority: a.Authority[:], CreatedMs: toMs(a.Created), ExpiresMs: toMs(a.Expires),
		Prefix: a.Prefix, Quota: a.Quota, KeepForS: uint64(a.KeepFor / time.Second), FollowRules: a.FollowRules}
	hash := storedHash(p, a.Hash)
	p.Hash = hash[:]
	return p
}

func hasLimits(p *metapb.Access) bool {
	return p.Prefix != "" || p.Quota != 0 || p.KeepForS != 0 || p.FollowRules
}

// storedHash converts between the hash of a token and the form in which p stores it. A token with limits stores the
// complement. If petal 0.2 ever reads that token, it ignores the limits, but cannot match the secret either.
func storedHash(p *metapb.Access, hash [32]byte) [32]byte {
	if hasLimits(p) {
		for i := range hash {
			hash[i] = ^hash[i]
		}
	}
	return hash
}
