package exports_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

const ownInitiator, otherInitiator = "iqn.2026-11.host:own", "iqn.2026-11.host:other"

// rulesOf describes a target in one line.
func rulesOf(s *meta.State, name string) string {
	t := s.Target(name)
	if t == nil {
		return "no target"
	}
	text := fmt.Sprint("acl ", t.ACL, " accounts ", conv.Map(t.Users, func(u exports.CHAPUser) string { return u.Who }))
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
	return meta.Command(c)
}

// TestHostDisks gives disks to a host under each kind of rule that a target can have, and removes the host again.
func TestHostDisks(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	account := &metapb.Chap{User: "u", EncryptedSecret: []byte("old")}
	a, b, unexported := CreateCmd("a", 1, target), CreateCmd("b", 2, target), CreateCmd("a", 1, "")
	acl := func(name string) *metapb.Command {
		return meta.Command(&metapb.SetAcl{Target: target, Acl: []string{name}})
	}
	shared := meta.Command(&metapb.SetChap{Target: target, Chap: account})
	others := meta.Command(&metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: otherInitiator, Chap: account}})
	maskB := meta.Command(&metapb.MaskLun{Target: target, Number: 1, Disk: append(make([]byte, 15), 2), Mask: []string{otherInitiator}})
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
			s, add := With(t, ClusterOf(t, 1), c.before...), addHostCmd(target, strings.Fields(c.give)...)
			if c.added == "" {
				Refused(t, s, add, change.ErrInUse, "would also get disk b", "petal target mask")
				return
			}
			s, err := Decode(Encode(With(t, s, add, add)))
			if err != nil {
				t.Fatal(err)
			}
			has := conv.Map(s.LUNsOfHost("h"), func(x exports.HostLUN) string { return s.DiskByID(x.Disk).Name })
			if got := rulesOf(s, target); got != c.added || strings.Join(has, " ") != c.give || s.HostNamed("h") == nil {
				t.Errorf("the host has %v, and the rules are %q; want %q", has, got, c.added)
			}
			s = With(t, s, meta.Command(&metapb.ChangeHost{Name: "h", Delete: true}))
			if got := rulesOf(s, target); got != c.removed || len(s.InitiatorGroups()) > 0 || s.Disk("a") == nil {
				t.Errorf("without the host, the rules are %q; want %q", got, c.removed)
			}
		})
	}
}

func TestHostChanges(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	s := With(t, ClusterOf(t, 1), CreateCmd("a", 1, target), CreateCmd("b", 2, target), addHostCmd(target, "a", "b"))
	take := func(disk string) *metapb.Command {
		return meta.Command(&metapb.ChangeHost{Name: "h", Take: []string{disk}})
	}
	listOther := meta.Command(&metapb.SetAcl{Target: target, Acl: []string{"h", otherInitiator}, Text: true})
	if got := rulesOf(With(t, s, take("a"), take("a")), target); got != "acl [h] accounts [h] b[]" {
		t.Errorf("without a: %s", got)
	}
	if got := rulesOf(With(t, s, listOther, take("a")), target); got != "acl [h other] accounts [h] a[other] b[]" {
		t.Errorf("without a, which another host keeps: %s", got)
	}
	// The other initiator is listed but has no account. It must not get in without CHAP.
	Refused(t, With(t, s, listOther), meta.Command(&metapb.ChangeHost{Name: "h", Delete: true}), change.ErrInUse, "last CHAP account")

	subnet := meta.Command(&metapb.LimitTarget{Target: target, Subnets: &metapb.LimitTarget_Texts{All: []string{"192.0.2.0/24"}}})
	if got := With(t, s, subnet, take("a"), take("b"), addHostCmd(target, "a")).Target(target).Subnets; len(got) != 1 {
		t.Errorf("a disk that was taken and given again has the subnets %v", got)
	}

	again := addHostCmd(target, "a")
	again.GetChangeHost().Give[0].Chap.EncryptedSecret = []byte("newer")
	for _, want := range []string{"new", "newer"} {
		if got := With(t, s, again).Target(target).Account("h").Secret; string(got) != want {
			t.Errorf("the secret is %q, want %q", got, want)
		}
		again.GetChangeHost().NewSecret = true
	}

	grown := With(t, s, meta.Command(&metapb.ChangeGroup{Name: "h", Add: []string{otherInitiator}}))
	if h := grown.HostNamed("h"); h == nil || !slices.Contains(h.Initiators, otherInitiator) {
		t.Errorf("after a change of its group, the host is %v", h)
	}
	Refused(t, s, meta.Command(&metapb.ChangeHost{Name: "h", Create: true, System: "linux", Add: []string{otherInitiator}}), change.ErrExists, "petal host set")
	Refused(t, s, meta.Command(&metapb.ChangeHost{Name: "new", Create: true, System: "linux"}), change.ErrInvalid, "no initiator")
	Refused(t, s, addHostCmd(target, "a", "missing"), change.ErrNotFound)
	group := With(t, s, meta.Command(&metapb.ChangeGroup{Name: "g", Add: []string{otherInitiator}}))
	Refused(t, group, meta.Command(&metapb.ChangeHost{Name: "g", Delete: true}), change.ErrNotFound)
	Refused(t, group, meta.Command(&metapb.ChangeHost{Name: "g", Create: true, System: "esxi", Add: []string{ownInitiator}}), change.ErrExists)
	if With(t, group, meta.Command(&metapb.ChangeHost{Name: "g", Create: true, System: "esxi"})).HostNamed("g") == nil {
		t.Error("a group does not become a host")
	}
	if got := meta.ReleaseOf(again); got != uint32(change.Hosts) {
		t.Errorf("the command is known since release %d", got)
	}
}

// TestRequiredCHAP changes the target between the preparation of a command and its application.
func TestRequiredCHAP(t *testing.T) {
	testenv.PastLoss(t)
	const target = "iqn.2026-11.petal:t"
	s, give := With(t, ClusterOf(t, 1), CreateCmd("a", 1, "")), addHostCmd(target, "a")
	give.GetChangeHost().Give[0].RequireChap = true
	if got := rulesOf(With(t, s, give), target); got != "acl [h] accounts [h] a[]" {
		t.Errorf("in a new target: %s", got)
	}
	taken := With(t, s, CreateCmd("b", 2, target))
	Refused(t, taken, give, change.ErrInUse, "without CHAP")
	Refused(t, With(t, taken, meta.Command(&metapb.SetAcl{Target: target, Acl: []string{otherInitiator}})), give, change.ErrInUse, "without CHAP")
	With(t, taken, addHostCmd(target, "a"), give) // a repetition gives nothing, so it is not refused
	if got := meta.ReleaseOf(give); got != uint32(change.RequiredCHAP) {
		t.Errorf("the command is known since release %d", got)
	}
}

func TestNewSecretKeepsMutualCHAP(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	renew := addHostCmd(target, "a")
	mutual := meta.Command(&metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: "h",
		Chap: &metapb.Chap{User: "h", EncryptedSecret: []byte("old"), MutualUser: "petal", EncryptedMutualSecret: []byte("proof")}}})
	s := With(t, ClusterOf(t, 1), CreateCmd("a", 1, target), renew, mutual)
	renew.GetChangeHost().NewSecret = true
	if got := With(t, s, renew).Target(target).Account("h"); string(got.Secret) != "new" || got.MutualUser != "petal" || string(got.MutualSecret) != "proof" {
		t.Errorf("the account is %+v", got)
	}
}

// mayUse reports whether an initiator that knows its own account can use a disk. If shared is true, it also knows the
// default account.
func mayUse(s *meta.State, target, initiator, disk string, shared bool) bool {
	t := s.Target(target)
	if t == nil {
		return false
	}
	names := func(list ...string) bool { return slices.Contains(s.Initiators(list...), initiator) }
	return (len(t.ACL) == 0 || names(t.ACL...)) &&
		(!t.NeedsCHAP() || shared && t.CHAP.Enabled() || slices.ContainsFunc(t.Users, func(u exports.CHAPUser) bool { return names(u.Who) })) &&
		slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk == s.Disk(disk).ID && (len(l.Mask) == 0 || names(l.Mask...)) })
}

// TestTakingADiskChangesNothingElse takes disk a from a host, and removes the host, under all combinations of rules that
// name the host, its initiator and another initiator at a target with the disks a and b.
func TestTakingADiskChangesNothingElse(t *testing.T) {
	const target = "iqn.2026-11.petal:t"
	base := With(t, ClusterOf(t, 1), CreateCmd("a", 1, target), CreateCmd("b", 2, target), addHostCmd(target))
	subset := func(bits int) (out []string) {
		for i, name := range []string{"h", otherInitiator, ownInitiator} {
			if bits>>i&1 != 0 {
				out = append(out, name)
			}
		}
		return out
	}
	account, accepted := exports.CHAP{User: "u", Secret: []byte("s")}, 0
	for bits := range 1 << 13 {
		rules := *base.Target(target)
		rules.LUNs = slices.Clone(rules.LUNs)
		rules.ACL, rules.LUNs[0].Mask, rules.LUNs[1].Mask = subset(bits), subset(bits>>3), subset(bits>>6)
		rules.Users = conv.Map(subset(bits>>9), func(who string) exports.CHAPUser { return exports.CHAPUser{Who: who, CHAP: account} })
		if bits>>12 != 0 {
			rules.CHAP = account
		}
		before, unnamed := withTarget(base, rules), withTarget(base, rules)
		unnamed.PutGroup(&exports.InitiatorGroup{Name: "h"}) // shows what the initiator may use without its host
		for _, c := range []*metapb.ChangeHost{{Name: "h", Take: []string{"a"}}, {Name: "h", Delete: true}} {
			after, err := before.Apply(meta.Command(c))
			if err != nil {
				continue
			}
			accepted++
			for _, l := range rules.LUNs {
				disk := base.DiskByID(l.Disk).Name
				taken := rules.Gives(l, "h") && (c.Delete || disk == "a")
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
func withTarget(s *meta.State, t exports.Target) *meta.State {
	n := Clone(s)
	n.PutTarget(&t)
	return n
}
