package meta

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
)

// TestGuardsNeedTheirRelease checks that no guard is stored while a member runs petal 0.2, and that guards
// and troubles survive encoding afterwards.
func TestGuardsNeedTheirRelease(t *testing.T) {
	const target, host = "iqn.2026-11.petal:a", "iqn.2026-11.host:a"
	s := atRelease(clusterOf(t, 1), 4).with(t, createCmd("a", 4, target),
		Command(&metapb.SetAcl{Target: target, Acl: []string{host}}))
	id, old := s.Disk("a").ID, atRelease(s, 3)
	unmap := Command(&metapb.UnmapLun{Target: target})
	guarded, failing := createCmd("b", 5, ""), s.RecordTrouble(Trouble{Kind: ScheduleTrouble, Subject: "x", Text: "schedule x is failing"})
	guarded.GetCreateDisk().Guard = s.Guards(id)[0].Encode(nil)
	refused(t, old, guarded, ErrInvalid)
	refused(t, old, failing, ErrInvalid)
	if len(old.with(t, unmap).Guards(id)) > 0 || old.RecordTrouble(Trouble{Kind: ScheduleTrouble, Subject: "x", Text: "text"}) != nil {
		t.Error("release 3 stores a guard or a trouble")
	}

	s = s.with(t, unmap, guarded, failing)
	back, err := decode(s.encode())
	if err != nil || !proto.Equal(back.encode(), s.encode()) || back.Trouble(ScheduleTrouble, "x") == nil {
		t.Fatalf("the state does not survive encoding: %v", err)
	}
	for _, d := range back.Disks() {
		if g := back.Guards(d.ID); len(g) != 1 || !slices.Equal(g[0].ACL, []string{host}) {
			t.Errorf("disk %s has the guards %+v", d.Name, g)
		}
	}
	if s = s.with(t, Command(&metapb.DeleteDisk{Name: "a"})); len(s.Guards(id)) > 0 {
		t.Error("the guard of a deleted disk stays")
	}
}

// TestTimesFromTheFuture checks that a time in the future neither suppresses an event nor keeps a dead node
// from being replaced.
func TestTimesFromTheFuture(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	future := now.AddDate(1, 0, 0)
	note := func(at time.Time) *metapb.Command {
		return &metapb.Command{UnixMs: at.UnixMilli(), Kind: &metapb.Command_Note{Note: &metapb.Note{Kind: "loss", Text: "the same"}}}
	}
	for release, want := range map[uint32]bool{3: false, 4: true} {
		s := atRelease(clusterOf(t, 1), release).with(t, note(future))
		if got := s.with(t, note(now)).nextEvent > s.nextEvent; got != want {
			t.Errorf("release %d: the event is written again: %t", release, got)
		}
		if got := s.downForLong(&Node{Down: future}, now.UnixMilli()); got != want {
			t.Errorf("release %d: the node is given up: %t", release, got)
		}
	}
}
