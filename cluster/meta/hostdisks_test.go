package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta/metapb"
)

const ownInitiator, otherInitiator = "iqn.2026-11.host:own", "iqn.2026-11.host:other"

// rulesOf describes a target in one line.
func rulesOf(s *State, name string) string {
	t := s.Target(name)
	if t == nil {
		return "no target"
	}
	text := fmt.Sprint("acl ", t.ACL, " accounts ", mapAll(t.Users, func(u CHAPUser) string { return u.Who }))
	for _, l := range t.LUNs {
		text += fmt.Sprint(" ", s.DiskByID(l.Disk).Name, l.Mask)
	}
	return strings.ReplaceAll(text, "iqn.2026-11.host:", "")
}

func addHostCmd(target string, disks ...string) *metapb.Command {
	c := &metapb.ChangeHost{Name: "h", Create: true, System: "linux", Add: []string{ownInitiator}}
	for _, d := range disks {
		c.Give = append(c.Give, &metapb.ChangeHost_Gift{Disk: d, Target: target, Chap: &metapb.Chap{User: "h", EncryptedSecret: []byte("new")},
			LunRule: metapb.LunRule_AVOID})
	}
	return Command(c)
}

// TestHostDisks gives disks to a host under each kind of rule that a target can have, and removes the host again.
func TestHostDisks(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	account := &metapb.Chap{User: "u", EncryptedSecret: []byte("old")}
	a, b, unexported := createCmd("a", 1, target), createCmd("b", 2, target), createCmd("a", 1, "")
	acl := func(name string) *metapb.Command { return Command(&metapb.SetAcl{Target: target, Acl: []string{name}}) }
	shared := Command(&metapb.SetChap{Target: target, Chap: account})
	others := Command(&metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: otherInitiator, Chap: account}})
	maskB := Command(&metapb.MaskLun{Target: target, Number: 1, Disk: append(make([]byte, 15), 2), Mask: []string{otherInitiator}})
	type cmds = []*metapb.Command
	for _, c := range []struct {
		name           string
		before         cmds
		give           string
		added, removed string // added is empty if the command is refused
	}{
		{"unexported", cmds{unexported}, "a", "acl [h] accounts [h] a[]", "no target"},
		{"open", cmds{a}, "a", "acl [h] accounts [h] a[]", "no target"},
		{"two open disks", cmds{a, b}, "a b", "acl [h] accounts [h] a[] b[]", "no target"},
		{"the other disk stays open", cmds{a, b}, "a", "acl [] accounts [] a[h] b[]", "acl [] accounts [] b[]"},
		{"already for its initiator", cmds{a, acl(ownInitiator)}, "a", "acl [own h] accounts [h] a[]", "no target"},
		{"another host has no CHAP", cmds{a, acl(otherInitiator)}, "a", "acl [other h] accounts [] a[]", "acl [other] accounts [] a[]"},
		{"another host has CHAP", cmds{a, acl(otherInitiator), others}, "a", "acl [other h] accounts [h other] a[]", "acl [other] accounts [other] a[]"},
		{"only accounts", cmds{a, others}, "a", "acl [] accounts [h other] a[]", "acl [] accounts [other] a[]"},
		{"a default account", cmds{a, shared}, "a", "acl [] accounts [h] a[]", "acl [] accounts [] a[]"},
		{"it would gain a disk by the list", cmds{a, b, acl(otherInitiator)}, "a", "", ""},
		{"it would gain a disk by its account", cmds{a, b, shared}, "a", "", ""},
		{"the other disk is masked", cmds{a, b, acl(otherInitiator), maskB}, "a",
			"acl [other h] accounts [] a[] b[other]", "acl [other] accounts [] a[] b[other]"},
		{"a masked disk", cmds{a, b, maskB}, "b", "acl [] accounts [] a[] b[other h]", "acl [] accounts [] a[] b[other]"},
		{"into a target of others", cmds{b, unexported, acl(otherInitiator)}, "a", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, add := clusterOf(t, 1).with(t, c.before...), addHostCmd(target, strings.Fields(c.give)...)
			if c.added == "" {
				refused(t, s, add, ErrInUse, "would also get disk b", "petal target mask")
				return
			}
			s, err := decode(s.with(t, add, add).encode())
			if err != nil {
				t.Fatal(err)
			}
			has := mapAll(s.LUNsOfHost("h"), func(x HostLUN) string { return s.DiskByID(x.Disk).Name })
			if got := rulesOf(s, target); got != c.added || strings.Join(has, " ") != c.give || s.HostNamed("h") == nil {
				t.Errorf("the host has %v, and the rules are %q; want %q", has, got, c.added)
			}
			s = s.with(t, Command(&metapb.ChangeHost{Name: "h", Delete: true}))
			if got := rulesOf(s, target); got != c.removed || len(s.InitiatorGroups()) > 0 || s.Disk("a") == nil {
				t.Errorf("without the host, the rules are %q; want %q", got, c.removed)
			}
		})
	}
}

func TestHostChanges(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	s := clusterOf(t, 1).with(t, createCmd("a", 1, target), createCmd("b", 2, target), addHostCmd(target, "a", "b"))
	take := func(disk string) *metapb.Command { return Command(&metapb.ChangeHost{Name: "h", Take: []string{disk}}) }
	listOther := Command(&metapb.SetAcl{Target: target, Acl: []string{"h", otherInitiator}, Text: true})
	if got := rulesOf(s.with(t, take("a"), take("a")), target); got != "acl [h] accounts [h] b[]" {
		t.Errorf("without a: %s", got)
	}
	if got := rulesOf(s.with(t, listOther, take("a")), target); got != "acl [h other] accounts [h] a[other] b[]" {
		t.Errorf("without a, which another host keeps: %s", got)
	}
	// The other initiator is listed but has no account. It must not get in without CHAP.
	refused(t, s.with(t, listOther), Command(&metapb.ChangeHost{Name: "h", Delete: true}), ErrInUse, "last CHAP account")

	subnet := Command(&metapb.LimitTarget{Target: target, Subnets: &metapb.LimitTarget_Texts{All: []string{"192.0.2.0/24"}}})
	if got := s.with(t, subnet, take("a"), take("b"), addHostCmd(target, "a")).Target(target).Subnets; len(got) != 1 {
		t.Errorf("a disk that was taken and given again has the subnets %v", got)
	}

	again := addHostCmd(target, "a")
	again.GetChangeHost().Give[0].Chap.EncryptedSecret = []byte("newer")
	for _, want := range []string{"new", "newer"} {
		if got := s.with(t, again).Target(target).Account("h").Secret; string(got) != want {
			t.Errorf("the secret is %q, want %q", got, want)
		}
		again.GetChangeHost().NewSecret = true
	}

	grown := s.with(t, Command(&metapb.ChangeGroup{Name: "h", Add: []string{otherInitiator}}))
	if h := grown.HostNamed("h"); h == nil || !slices.Contains(h.Initiators, otherInitiator) {
		t.Errorf("after a change of its group, the host is %v", h)
	}
	refused(t, s, Command(&metapb.ChangeHost{Name: "h", Create: true, System: "linux", Add: []string{otherInitiator}}), ErrExists, "petal host set")
	refused(t, s, Command(&metapb.ChangeHost{Name: "new", Create: true, System: "linux"}), ErrInvalid, "no initiator")
	refused(t, s, addHostCmd(target, "a", "missing"), ErrNotFound)
	group := s.with(t, Command(&metapb.ChangeGroup{Name: "g", Add: []string{otherInitiator}}))
	refused(t, group, Command(&metapb.ChangeHost{Name: "g", Delete: true}), ErrNotFound)
	refused(t, group, Command(&metapb.ChangeHost{Name: "g", Create: true, System: "esxi", Add: []string{ownInitiator}}), ErrExists)
	if group.with(t, Command(&metapb.ChangeHost{Name: "g", Create: true, System: "esxi"})).HostNamed("g") == nil {
		t.Error("a group does not become a host")
	}
	if got := since(again); got != uint32(Hosts) {
		t.Errorf("the command is known since release %d", got)
	}
}

func TestNewSecretKeepsMutualCHAP(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	renew := addHostCmd(target, "a")
	mutual := Command(&metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: "h",
		Chap: &metapb.Chap{User: "h", EncryptedSecret: []byte("old"), MutualUser: "petal", EncryptedMutualSecret: []byte("proof")}}})
	s := clusterOf(t, 1).with(t, createCmd("a", 1, target), renew, mutual)
	renew.GetChangeHost().NewSecret = true
	if got := s.with(t, renew).Target(target).Account("h"); string(got.Secret) != "new" || got.MutualUser != "petal" || string(got.MutualSecret) != "proof" {
		t.Errorf("the account is %+v", got)
	}
}

// mayUse reports whether an initiator that knows its own account can use a disk. If shared is true, it also knows the
// default account.
func mayUse(s *State, target, initiator, disk string, shared bool) bool {
	t := s.Target(target)
	if t == nil {
		return false
	}
	names := func(list ...string) bool { return slices.Contains(s.Initiators(list...), initiator) }
	return (len(t.ACL) == 0 || names(t.ACL...)) &&
		(!t.NeedsCHAP() || shared && t.CHAP.Enabled() || slices.ContainsFunc(t.Users, func(u CHAPUser) bool { return names(u.Who) })) &&
		slices.ContainsFunc(t.LUNs, func(l LUN) bool { return l.Disk == s.Disk(disk).ID && (len(l.Mask) == 0 || names(l.Mask...)) })
}

// TestTakingADiskChangesNothingElse takes disk a from a host, and removes the host, under all combinations of rules that
// name the host, its initiator and another initiator at a target with the disks a and b.
func TestTakingADiskChangesNothingElse(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	base := clusterOf(t, 1).with(t, createCmd("a", 1, target), createCmd("b", 2, target), addHostCmd(target))
	subset := func(bits int) (out []string) {
		for i, name := range []string{"h", otherInitiator, ownInitiator} {
			if bits>>i&1 != 0 {
				out = append(out, name)
			}
		}
		return out
	}
	account, accepted := CHAP{User: "u", Secret: []byte("s")}, 0
	for bits := range 1 << 13 {
		rules := *base.Target(target)
		rules.LUNs = slices.Clone(rules.LUNs)
		rules.ACL, rules.LUNs[0].Mask, rules.LUNs[1].Mask = subset(bits), subset(bits>>3), subset(bits>>6)
		rules.Users = mapAll(subset(bits>>9), func(who string) CHAPUser { return CHAPUser{who, account} })
		if bits>>12 != 0 {
			rules.CHAP = account
		}
		before, unnamed := base.withTarget(rules), base.withTarget(rules)
		unnamed.groups.set("h", &InitiatorGroup{Name: "h"}) // shows what the initiator may use without its host
		for _, c := range []*metapb.ChangeHost{{Name: "h", Take: []string{"a"}}, {Name: "h", Delete: true}} {
			after := before.withTarget(rules)
			if after.changeHost(c) != nil {
				continue
			}
			accepted++
			for _, l := range rules.LUNs {
				disk := base.DiskByID(l.Disk).Name
				taken := rules.gives(l, "h") && (c.Delete || disk == "a")
				for _, who := range []string{ownInitiator, otherInitiator, "iqn.2026-11.host:stranger"} {
					for _, shared := range []bool{false, true} {
						could, can := mayUse(before, target, who, disk, shared), mayUse(after, target, who, disk, shared)
						wrong := can != could
						switch {
						case who != ownInitiator:
						case taken: // unless the disk is for everyone who has any account of a target with a default account
							wrong = can && !(could && rules.CHAP.Enabled() && len(rules.ACL)+len(l.Mask) == 0)
						case c.Delete && !mayUse(unnamed, target, who, disk, shared):
							wrong = can && !could
						}
						if wrong {
							t.Fatalf("%v turns %q into %q (default account: %t): %s could use %s: %t, and can: %t",
								c, rulesOf(before, target), rulesOf(after, target), rules.CHAP.Enabled(), who, disk, could, can)
						}
					}
				}
			}
		}
	}
	if t.Logf("%d of %d commands were accepted", accepted, 2<<13); accepted < 1<<13 {
		t.Error("most commands are refused")
	}
}

// withTarget returns a copy of the state in which a target has other rules.
func (s *State) withTarget(t Target) *State {
	n := s.clone()
	n.setTarget(&t)
	return n
}
