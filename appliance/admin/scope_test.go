package admin

import (
	"slices"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestNeighboursInTrash checks that the name of a foreign clone stays hidden from a narrow token after the clone is deleted.
func TestNeighboursInTrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := stateMachine(t)
		s := agree(start(1), meta.Command(&metapb.SetTrash{KeepS: 3600}), create("pve.a", 1, "stripe"))
		id := s.Disk("pve.a").ID
		s = agree(meta.Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{id[:]}}))
		s = agree(meta.Command(&metapb.Cut{Cut: id[:], Disks: []*metapb.CutDisk{{Disk: id[:], Snapshot: "s"}},
			Versions: []*metapb.GMapVersions{{Gmap: 1, Sum: s.Versions(1)}}}),
			meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 2), Name: "secret", FromDisk: "pve.a", FromSnapshot: "s"}),
			meta.Command(&metapb.DeleteDisk{Name: "secret"}))
		if got := (scope{s: s, who: api.Caller{Role: api.Operator, Prefix: "pve."}}).Neighbours(); !slices.Equal(got, []string{"secret"}) {
			t.Errorf("the hidden names are %q", got)
		}
	})
}
