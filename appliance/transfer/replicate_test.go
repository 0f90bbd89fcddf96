package transfer

import (
	"testing"

	"petal/appliance/api"
	"petal/cluster/meta/disks"
)

// TestClassNeedsNewReceiver checks that a cluster of petal 0.2, which would ignore a class, gets no replica that names one.
func TestClassNeedsNewReceiver(t *testing.T) {
	old := api.Status{Cluster: api.Cluster{Release: 3}}
	for ask, refused := range map[*api.Receive]bool{{}: false, {Class: "hdd"}: true, {SealedClass: "hdd"}: true} {
		if err := checkClasses(t.Context(), nil, old, "data", *ask); api.IsKind(err, api.Invalid) != refused {
			t.Errorf("%+v: %v", ask, err)
		}
	}
}

// TestCannotFollow checks that a replica without snapshots can receive a full stream again, and that one with
// only unrelated snapshots is not overwritten.
func TestCannotFollow(t *testing.T) {
	x := &disks.Snapshot{Name: "one"}
	same, other := api.Snapshot{Contents: ContentsID(x)}, api.Snapshot{Contents: "another"}
	if cannotFollow(nil, x) || cannotFollow([]api.Snapshot{other, same}, x) || !cannotFollow([]api.Snapshot{other}, x) {
		t.Error("a replica is refused that could follow, or the other way round")
	}
}
