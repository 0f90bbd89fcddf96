package transfer

import (
	"testing"

	"petal/appliance/api"
	"petal/cluster/meta"
)

// TestCannotFollow checks that a replica without snapshots can receive a full stream again, and that one with
// only unrelated snapshots is not overwritten.
func TestCannotFollow(t *testing.T) {
	x := &meta.Snapshot{Name: "one"}
	same, other := api.Snapshot{Contents: ContentsID(x)}, api.Snapshot{Contents: "another"}
	if cannotFollow(nil, x) || cannotFollow([]api.Snapshot{other, same}, x) || !cannotFollow([]api.Snapshot{other}, x) {
		t.Error("a replica is refused that could follow, or the other way round")
	}
}
