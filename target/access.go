package target

import (
	"fmt"
	"net/netip"
	"slices"

	"petal/target/iscsi"
	"petal/target/login"
)

// User is a CHAP account that is limited to some initiators.
type User struct {
	// Name identifies the account within its target. If Name equals the name of an initiator in Initiators, the
	// account is that initiator's personal account, and the initiator cannot log in with any other account. An
	// initiator without a personal account may use any account that lists it.
	Name       string
	Initiators []string
	CHAP       CHAP
}

// These are the reasons why a target refuses an initiator. See explain.
const (
	whyNotListed  = "it is not in the access list"
	whySubnet     = "its address is not in any of the target's subnets"
	whyNoAccount  = "the target requires CHAP and has no account for this initiator"
	whyNotOffered = "the target is not offered at any portal that the initiator can reach"
)

// served is a Target whose access rules are indexed by normalized initiator name. It is never modified.
type served struct {
	Target
	acl   map[string]bool          // nil allows every initiator
	chap  []*login.CHAP            // the target's own account, for initiators that are not in users
	users map[string][]*login.CHAP // by initiator
}

func newServed(t Target) (v *served, err error) {
	v = &served{Target: t, users: map[string][]*login.CHAP{}}
	if v.chap, err = t.CHAP.account(""); err != nil {
		return nil, err
	}
	if t.Closed || len(t.ACL) > 0 {
		v.acl = map[string]bool{}
	}
	for _, name := range t.ACL {
		if name, err = iscsi.InitiatorName(name); err != nil {
			return nil, fmt.Errorf("access list: %w", err)
		}
		v.acl[name] = true
	}
	for _, u := range t.Users {
		if err := v.addUser(u); err != nil {
			return nil, fmt.Errorf("account %q: %w", u.Name, err)
		}
	}
	return v, nil
}

func (t *served) addUser(u User) error {
	account, err := u.CHAP.account(u.Name)
	if err != nil {
		return err
	}
	for _, name := range u.Initiators {
		if name, err = iscsi.InitiatorName(name); err != nil {
			return err
		}
		t.users[name] = append(t.users[name], account...)
	}
	return nil
}

// forbids returns the reason why an initiator may not log in from source, or "" if it may.
func (t *served) forbids(initiator string, source netip.Addr) (why string) {
	if why = t.excludes(initiator, source); why == "" && len(t.Users) > 0 && len(t.accounts(initiator)) == 0 {
		return whyNoAccount
	}
	return why
}

// excludes is like forbids, but ignores CHAP.
func (t *served) excludes(initiator string, source netip.Addr) (why string) {
	switch {
	case t.acl != nil && !t.acl[initiator]:
		return whyNotListed
	case len(t.Subnets) > 0 && !slices.ContainsFunc(t.Subnets, func(p netip.Prefix) bool { return p.Contains(source.WithZone("")) }):
		return whySubnet
	}
	return ""
}

// accounts returns the accounts with which an initiator can log in. Only the most specific kind is returned:
// the initiator's personal account if it has one, otherwise the shared accounts that list it, otherwise the
// target's account. A host that knows only a more widely shared secret therefore cannot impersonate the
// initiator.
func (t *served) accounts(initiator string) []*login.CHAP {
	list := t.users[initiator]
	if i := slices.IndexFunc(list, func(c *login.CHAP) bool { return c.Account == initiator }); i >= 0 {
		return list[i : i+1]
	}
	if len(list) > 0 {
		return list
	}
	return t.chap
}

func (t *served) offers(tpgt uint16) bool { return t.Offered == nil || t.Offered(tpgt) }

// keeps reports whether the existing session e may continue under the access rules of t.
func (t *served) keeps(e *entry) bool {
	if t.Device != e.device || t.excludes(e.initiator, e.source) != "" || !t.offers(e.portal.TPGT) {
		return false
	}
	if e.info.User == "" || len(t.chap)+len(t.Users) == 0 { // the login used no account, or the target requires none
		return true
	}
	return slices.ContainsFunc(slices.Concat(t.chap, t.users[e.initiator]), func(c *login.CHAP) bool { return c.Account == e.account })
}
