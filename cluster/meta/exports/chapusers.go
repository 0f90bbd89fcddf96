package exports

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// CHAPUser is the account of one initiator or one group at a target.
type CHAPUser struct {
	Who string
	CHAP
}

// MaxUsers limits the CHAPUser accounts of a target. The limit exists because the command that renames a
// target contains the old and the new encryption of each secret, and must fit in a segment of the raft log.
const MaxUsers = 256

func (n Edit) setCHAPUser(c *metapb.SetChapUser) error {
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	u := CHAPUser{c.User.GetWho(), chapOf(c.User.GetChap())}
	at, there := slices.BinarySearchFunc(t.Users, u.Who, func(x CHAPUser, who string) int { return strings.Compare(x.Who, who) })
	if t.Users = slices.Clone(t.Users); there {
		t.Users = slices.Delete(t.Users, at, at+1)
	}
	thing := fmt.Sprintf("CHAP account for %q at %s", u.Who, targetThing(t.Name))
	switch {
	case c.Clear:
		t.CHAP, t.Users = CHAP{}, nil
		n.Log("target.chap", change.AboutName("target", t.Name), "%s", chapText(t.Name, t.CHAP))
	case u.Enabled():
		if err := n.checkUser(t, u); err != nil {
			return err
		}
		t.Users = slices.Insert(t.Users, at, u)
		n.Log("target.chap", change.AboutName("target", t.Name), "set the CHAP account for %s at %s", u.Who, t.Name)
	case !there:
		return change.Refuse(change.ErrNotFound, thing, "", fmt.Sprintf("`petal target chap %s` shows the accounts", t.Name))
	case len(t.Users) == 0 && !t.CHAP.Enabled():
		return change.Refuse(change.ErrInUse, thing, "it is the last account, and without it initiators would log in without authentication",
			fmt.Sprintf("to allow that, run `petal target chap %s --clear`", t.Name))
	default:
		n.Log("target.chap", change.AboutName("target", t.Name), "removed the CHAP account for %s at %s", u.Who, t.Name)
	}
	n.setTarget(t)
	return nil
}

func (s *Rules) checkUser(t *Target, u CHAPUser) error {
	if len(t.Users) >= MaxUsers {
		return change.Refuse(change.ErrInUse, targetThing(t.Name), fmt.Sprintf("it has reached the limit of %d CHAP accounts", MaxUsers),
			"let a group of initiators share one account, or use another target")
	}
	if err := s.checkHosts([]string{u.Who}); err != nil {
		return err
	}
	return checkCHAP(u.CHAP)
}

// Secret is an encrypted secret of a CHAP account.
type Secret struct {
	Who       string // owner of the account; empty for the target's shared account
	Mutual    bool   // the secret with which the target authenticates itself
	Encrypted []byte
}

// Secrets returns the secrets of all accounts of the target.
func (t *Target) Secrets() (out []Secret) {
	for _, u := range append([]CHAPUser{{CHAP: t.CHAP}}, t.Users...) {
		if u.Enabled() {
			out = append(out, Secret{u.Who, false, u.Secret})
		}
		if u.MutualUser != "" {
			out = append(out, Secret{u.Who, true, u.MutualSecret})
		}
	}
	return out
}

// reencrypted returns a copy of the target with the listed secrets replaced, and the number of replacements.
// A secret that has changed since the list was made is kept.
func (t *Target) reencrypted(list []*metapb.Reencrypted) (next *Target, replaced int) {
	replace := func(c *CHAP) {
		for _, secret := range []*[]byte{&c.Secret, &c.MutualSecret} {
			if i := slices.IndexFunc(list, func(r *metapb.Reencrypted) bool { return len(r.Was) > 0 && bytes.Equal(r.Was, *secret) }); i >= 0 {
				*secret, replaced = list[i].Now, replaced+1
			}
		}
	}
	next = new(*t)
	next.Users = slices.Clone(t.Users)
	replace(&next.CHAP)
	for i := range next.Users {
		replace(&next.Users[i].CHAP)
	}
	return next, replaced
}

// eachCHAPHolder calls visit for everything that can have CHAP accounts; see CHAPHolders. Only a command may call
// replace, which stores other accounts.
func (s *Rules) eachCHAPHolder(visit func(t *Target, guardOf []byte, replace func(*Target))) {
	for _, t := range s.targets.All() {
		visit(t, nil, func(now *Target) { s.targets.Set(t.Name, now) })
	}
	visit(&Target{CHAP: s.discovery}, nil, func(now *Target) { s.discovery = now.CHAP })
	for disk, g := range s.guards.All() {
		visit(&g.Target, disk[:], func(now *Target) { s.guards.Set(disk, &Guard{*now, g.Closed}) })
	}
	for disk, list := range s.former.All() {
		for i, x := range list {
			visit(&x.Guard.Target, disk[:], func(now *Target) {
				next := slices.Clone(s.former.Get(disk))
				next[i].Guard = &Guard{*now, x.Guard.Closed}
				s.former.Set(disk, next)
			})
		}
	}
	for name, host := range s.groups.All() {
		if len(host.Secret.Encrypted) > 0 {
			visit(&Target{Name: HostHolder(name), CHAP: CHAP{User: name, Secret: host.Secret.Encrypted}}, nil, func(now *Target) {
				next := *host
				next.Secret.Encrypted = now.CHAP.Secret
				s.groups.Set(name, &next)
			})
		}
	}
}

// CHAPHolders calls f for each target, for a target without a name that holds the account of discovery, for each
// stored guard and former export, and for a target named HostHolder that holds the secret of each host.
// guardOf is the ID of the guard's disk, and otherwise nil.
func (s *Rules) CHAPHolders(f func(t *Target, guardOf []byte)) {
	s.eachCHAPHolder(func(t *Target, guardOf []byte, _ func(*Target)) { f(t, guardOf) })
}

// ReencryptCHAP replaces the listed CHAP secrets, except those that have changed in the meantime.
func (n Edit) ReencryptCHAP(list []*metapb.Reencrypted) {
	holder := func(target string, guardOf []byte) string {
		if len(guardOf) > 0 {
			return "guard " + string(guardOf)
		}
		return "target " + target
	}
	byHolder := map[string][]*metapb.Reencrypted{}
	for _, r := range list {
		key := holder(r.Target, r.GuardOf)
		byHolder[key] = append(byHolder[key], r)
	}
	n.eachCHAPHolder(func(t *Target, guardOf []byte, replace func(*Target)) {
		for _, r := range byHolder[holder(t.Name, guardOf)] {
			t, _ = t.reencrypted([]*metapb.Reencrypted{r})
			replace(t)
		}
	})
}

func (n Edit) setCHAP(c *metapb.SetChap) error {
	account := chapOf(c.Chap)
	if err := checkCHAP(account); err != nil {
		return err
	}
	if c.Target == "" {
		n.discovery = account
		n.Log("target.chap", change.About{}, "%s", chapText("discovery", account))
		return nil
	}
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	t.CHAP = account
	if len(t.Users) == 0 || account.Enabled() {
		n.Log("target.chap", change.AboutName("target", t.Name), "%s", chapText(t.Name, account))
	} else {
		n.Log("target.chap", change.AboutName("target", t.Name), "removed the shared CHAP account of %s; only initiators with their own account may log in",
			t.Name)
	}
	n.setTarget(t)
	return nil
}

func chapText(where string, c CHAP) string {
	if !c.Enabled() {
		return "turned CHAP off for " + where
	}
	return "changed the CHAP names and secrets of " + where
}
