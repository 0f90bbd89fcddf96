package meta_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestHostsNeedRelease3 checks that no node which would ignore a limit is let in.
func TestHostsNeedRelease3(t *testing.T) {
	s := With(t, ClusterOf(t, 1), CreateCmd("d", 1, OldName))
	limit := meta.Command(&metapb.UpdateDisk{Name: "d", Limits: &metapb.Limits{Iops: new(uint64(100))}})
	if s.NeedsRelease3() {
		t.Fatal("a plain target needs release 3")
	}
	for _, c := range []*metapb.Command{meta.Command(&metapb.ChangeGroup{Name: "web", Add: []string{SomeHost}}), UserCmd(OldName, SomeHost, "x"), limit} {
		if meta.ReleaseOf(c) != 3 || !With(t, s, c).NeedsRelease3() {
			t.Errorf("%v does not", c)
		}
	}
}
