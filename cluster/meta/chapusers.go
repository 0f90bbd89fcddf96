package meta

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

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

func (n *State) setCHAPUser(c *metapb.SetChapUser) error {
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
		n.event("target.chap", AboutName("target", t.Name), "%s", chapText(t.Name, t.CHAP))
	case u.Enabled():
		if err := n.checkUser(t, u); err != nil {
			return err
		}
		t.Users = slices.Insert(t.Users, at, u)
		n.event("target.chap", AboutName("target", t.Name), "set the CHAP account for %s at %s", u.Who, t.Name)
	case !there:
		return refuse(ErrNotFound, thing, "", fmt.Sprintf("`petal target chap %s` shows the accounts", t.Name))
	case len(t.Users) == 0 && !t.CHAP.Enabled():
		return refuse(ErrInUse, thing, "it is the last account, and without it initiators would log in without authentication",
			fmt.Sprintf("to allow that, run `petal target chap %s --clear`", t.Name))
	default:
		n.event("target.chap", AboutName("target", t.Name), "removed the CHAP account for %s at %s", u.Who, t.Name)
	}
	n.setTarget(t)
	return nil
}

func (n *State) checkUser(t *Target, u CHAPUser) error {
	if len(t.Users) >= MaxUsers {
		return refuse(ErrInUse, targetThing(t.Name), fmt.Sprintf("it has reached the limit of %d CHAP accounts", MaxUsers),
			"let a group of initiators share one account, or use another target")
	}
	if err := n.checkHosts([]string{u.Who}); err != nil {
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

func (n *State) reencrypt(c *metapb.Reencrypt) error {
	for i, r := range c.Secrets {
		if r.Token {
			n.reencryptToken(r)
			n.reencryptBackupStore(r)
			n.reencryptSetting(r)
		} else if len(r.GuardOf) > 0 {
			n.reencryptGuard(r)
		} else if r.Target == "" {
			t, _ := (&Target{CHAP: n.discovery}).reencrypted(c.Secrets[i : i+1])
			n.discovery = t.CHAP
		} else if t := n.targets.get(r.Target); t != nil {
			t, _ = t.reencrypted(c.Secrets[i : i+1])
			n.setTarget(t)
		}
	}
	return nil
}

// reencryptToken replaces the token of a replication, unless it has changed in the meantime.
func (n *State) reencryptToken(r *metapb.Reencrypted) {
	for _, x := range n.Replications() {
		if bytes.Equal(x.Token, r.Was) && len(r.Now) > 0 {
			next := *x
			next.Token = r.Now
			n.replications.set(x.Disks[0], &next)
		}
	}
}

func (n *State) setCHAP(c *metapb.SetChap) error {
	account := chapOf(c.Chap)
	if err := checkCHAP(account); err != nil {
		return err
	}
	if c.Target == "" {
		n.discovery = account
		n.event("target.chap", About{}, "%s", chapText("discovery", account))
		return nil
	}
	t, err := n.targetForChange(c.Target)
	if err != nil {
		return err
	}
	t.CHAP = account
	if len(t.Users) == 0 || account.Enabled() {
		n.event("target.chap", AboutName("target", t.Name), "%s", chapText(t.Name, account))
	} else {
		n.event("target.chap", AboutName("target", t.Name), "removed the shared CHAP account of %s; only initiators with their own account may log in", t.Name)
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
