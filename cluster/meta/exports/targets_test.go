package exports_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestApplyHosts checks that these commands leave old states alone, that snapshots keep what they
// do, and that none of them opens a target or leaves the name of a group dangling.
func TestApplyHosts(t *testing.T) {
	first := With(t, ClusterOf(t, 1), CreateCmd("d", 1, OldName), meta.Command(&metapb.ChangeGroup{Name: "web", Add: []string{SomeHost}}),
		UserCmd(OldName, "web", "x"))
	rapid.Check(t, func(t *rapid.T) {
		s, d := first, Drawn{T: t}
		for range 10 {
			before, cmd := Encoded(s), d.HostCommand()
			next, _ := s.Apply(cmd)
			again, _ := Reread(t, s).Apply(cmd)
			if Encoded(s) != before || Encoded(next) != Encoded(again) {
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
	unmap := meta.Command(&metapb.UnmapLun{Target: OldName, InUse: true})
	s := With(t, ClusterOf(t, 1), CreateCmd("gone", 1, OldName), CreateCmd("d", 2, OldName), unmap, UserCmd(OldName, SomeHost, "new"))
	Refused(t, s, RenameCmd(OldName, NewName, &metapb.Reencrypted{Was: []byte("old"), Now: []byte("x")}), change.ErrStale, "CHAP")
	rename := RenameCmd(OldName, NewName, &metapb.Reencrypted{Was: []byte("new"), Now: []byte("x")})
	idle := With(t, s, rename)
	rename.GetRenameTarget().InUse = true
	used := With(t, s, rename)
	stranger := meta.ID{9}
	for _, c := range []struct {
		s        *meta.State
		at       exports.Export
		mistaken bool
	}{
		{idle, exports.Export{Target: OldName, LUN: 0}, true}, {idle, exports.Export{Target: NewName, LUN: 0}, true},
		{idle, exports.Export{Target: OldName, LUN: 1}, false},
		{used, exports.Export{Target: OldName, LUN: 1}, true}, {used, exports.Export{Target: NewName, LUN: 1}, false},
	} {
		if c.s.Mistaken(stranger, c.at) != c.mistaken {
			t.Errorf("hosts may remember %v: %v (in use: %v)", c.at, !c.mistaken, c.s == used)
		}
	}
	if got := idle.Target(NewName); string(got.Users[0].Secret) != "x" || idle.RetiredLUNs(OldName) || !idle.HadOther(got, 0, stranger) {
		t.Errorf("secrets or former LUNs did not go along: %+v", got)
	}
}
