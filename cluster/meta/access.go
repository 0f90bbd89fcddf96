package meta

import (
	"crypto/subtle"
	"fmt"
	"regexp"
	"time"

	"petal/cluster/meta/metapb"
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
}

func (a Access) Expired(now time.Time) bool { return !a.Expires.IsZero() && !now.Before(a.Expires) }

const (
	MaxAccess = 256
	maxRole   = 32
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
	n.access.set(a.Name, a)
	n.event("access.created", AboutName("token", a.Name), "created access token %s with the role %s", a.Name, a.Role)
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
	return Access{p.Name, p.Role, [32]byte(p.Hash), [32]byte(p.Authority), unixMs(p.CreatedMs), unixMs(p.ExpiresMs)}, nil
}
