package meta

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
)

const oldName, newName, someHost = "iqn.2026-11.petal:t0", "iqn.2026-11.petal:t1", "iqn.2026-11.host:a"

func groupCmd(c *metapb.ChangeGroup) *metapb.Command {
	return Command(c)
}

func userCmd(target, who, secret string) *metapb.Command {
	u := &metapb.ChapUser{Who: who}
	if secret != "" {
		u.Chap = &metapb.Chap{User: "u", EncryptedSecret: []byte(secret)}
	}
	return Command(&metapb.SetChapUser{Target: target, User: u})
}

func renameCmd(from, to string, secrets ...*metapb.Reencrypted) *metapb.Command {
	return Command(&metapb.RenameTarget{Name: from, To: to, Secrets: secrets})
}

// hostCommand generates a command about access control.
func (d drawn) hostCommand() *metapb.Command {
	who := []string{someHost, "web", "db"}[d.n(0, 2, "who")]
	switch d.n(0, 5, "kind") {
	case 0:
		return groupCmd(&metapb.ChangeGroup{Name: who, Add: d.acl(), Remove: d.acl(), Delete: d.n(0, 3, "delete") == 3})
	case 1:
		return userCmd(d.target(), who, []string{"", "x", "y"}[d.n(0, 2, "secret")])
	case 2:
		return renameCmd(d.target(), d.target(), &metapb.Reencrypted{Was: []byte("x"), Now: []byte("y")})
	case 3:
		return Command(&metapb.Reencrypt{Secrets: []*metapb.Reencrypted{{Target: d.target(), Was: []byte("y"), Now: []byte("x")}}})
	case 4:
		return Command(&metapb.MaskLun{Target: d.target(), Disk: d.id(), Mask: []string{who}})
	}
	return Command(&metapb.LimitTarget{Target: d.target(), Subnets: &metapb.LimitTarget_Texts{All: []string{"192.0.2.0/24"}},
		Nodes: &metapb.LimitTarget_Numbers{All: []uint32{1}}, PortalGroups: &metapb.LimitTarget_Numbers{All: []uint32{uint32(d.n(0, 2, "group"))}}})
}

// TestApplyHosts checks that these commands leave old states alone, that snapshots keep what they
// do, and that none of them opens a target or leaves the name of a group dangling.
func TestApplyHosts(t *testing.T) {
	first := clusterOf(t, 1).with(t, createCmd("d", 1, oldName), groupCmd(&metapb.ChangeGroup{Name: "web", Add: []string{someHost}}),
		userCmd(oldName, "web", "x"))
	rapid.Check(t, func(t *rapid.T) {
		s, d := first, drawn{t}
		for range 10 {
			before, cmd := encoded(s), d.hostCommand()
			next, _ := apply(s, cmd)
			again, _ := apply(reread(t, s), cmd)
			if encoded(s) != before || encoded(next) != encoded(again) {
				t.Fatalf("%v modified the state, or makes another one of its snapshot", cmd)
			}
			s = next
			got := s.Target(s.Exports(s.Disk("d").ID)[0].Target)
			if len(s.Targets()) != 1 || len(got.Users) == 0 || s.CheckGroups(append(slices.Clone(got.LUNs[0].Mask), got.Users[0].Who)) != nil {
				t.Fatalf("after %v: %+v", cmd, got)
			}
		}
	})
}

func TestRenameTarget(t *testing.T) {
	unmap := Command(&metapb.UnmapLun{Target: oldName, InUse: true})
	s := clusterOf(t, 1).with(t, createCmd("gone", 1, oldName), createCmd("d", 2, oldName), unmap, userCmd(oldName, someHost, "new"))
	refused(t, s, renameCmd(oldName, newName, &metapb.Reencrypted{Was: []byte("old"), Now: []byte("x")}), ErrStale, "CHAP")
	rename := renameCmd(oldName, newName, &metapb.Reencrypted{Was: []byte("new"), Now: []byte("x")})
	idle := s.with(t, rename)
	rename.GetRenameTarget().InUse = true
	used := s.with(t, rename)
	stranger := ID{9}
	for _, c := range []struct {
		s        *State
		at       Export
		mistaken bool
	}{
		{idle, Export{oldName, 0}, true}, {idle, Export{newName, 0}, true}, {idle, Export{oldName, 1}, false},
		{used, Export{oldName, 1}, true}, {used, Export{newName, 1}, false},
	} {
		if c.s.Mistaken(stranger, c.at) != c.mistaken {
			t.Errorf("hosts may remember %v: %v (in use: %v)", c.at, !c.mistaken, c.s == used)
		}
	}
	if got := idle.Target(newName); string(got.Users[0].Secret) != "x" || idle.RetiredLUNs(oldName) || !idle.hadOther(got, 0, stranger) {
		t.Errorf("secrets or former LUNs did not go along: %+v", got)
	}
}

// TestHostsNeedRelease3 checks that no node which would ignore a limit is let in.
func TestHostsNeedRelease3(t *testing.T) {
	s := clusterOf(t, 1).with(t, createCmd("d", 1, oldName))
	limit := Command(&metapb.UpdateDisk{Name: "d", Limits: &metapb.Limits{Iops: new(uint64(100))}})
	if s.needsRelease3() {
		t.Fatal("a plain target needs release 3")
	}
	for _, c := range []*metapb.Command{groupCmd(&metapb.ChangeGroup{Name: "web", Add: []string{someHost}}), userCmd(oldName, someHost, "x"), limit} {
		if since(c) != 3 || !s.with(t, c).needsRelease3() {
			t.Errorf("%v does not", c)
		}
	}
}
