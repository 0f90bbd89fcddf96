package exports_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestGuardsNeedTheirRelease checks that no guard is stored while a member runs petal 0.2, and that guards
// and troubles survive encoding afterwards.
func TestGuardsNeedTheirRelease(t *testing.T) {
	const target, host = "iqn.2026-11.petal:a", "iqn.2026-11.host:a"
	s := With(t, AtRelease(ClusterOf(t, 1), 4), CreateCmd("a", 4, target),
		meta.Command(&metapb.SetAcl{Target: target, Acl: []string{host}}))
	id, old := s.Disk("a").ID, AtRelease(s, 3)
	unmap := meta.Command(&metapb.UnmapLun{Target: target})
	guarded, failing := CreateCmd("b", 5, ""), s.RecordTrouble(meta.Trouble{Kind: meta.ScheduleTrouble, Subject: "x", Text: "schedule x is failing"})
	guarded.GetCreateDisk().Guard = s.Guards(id)[0].Encode(nil)
	Refused(t, old, guarded, change.ErrInvalid)
	Refused(t, old, failing, change.ErrInvalid)
	if len(With(t, old, unmap).Guards(id)) > 0 || old.RecordTrouble(meta.Trouble{Kind: meta.ScheduleTrouble, Subject: "x", Text: "text"}) != nil {
		t.Error("release 3 stores a guard or a trouble")
	}

	s = With(t, s, unmap, guarded, failing)
	back, err := Decode(Encode(s))
	if err != nil || !proto.Equal(Encode(back), Encode(s)) || back.Trouble(meta.ScheduleTrouble, "x") == nil {
		t.Fatalf("the state does not survive encoding: %v", err)
	}
	for _, d := range back.Disks() {
		if g := back.Guards(d.ID); len(g) != 1 || !slices.Equal(g[0].ACL, []string{host}) {
			t.Errorf("disk %s has the guards %+v", d.Name, g)
		}
	}
	if s = With(t, s, meta.Command(&metapb.DeleteDisk{Name: "a"})); len(s.Guards(id)) > 0 {
		t.Error("the guard of a deleted disk stays")
	}
}
