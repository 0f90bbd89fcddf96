package transfer

import (
	"testing"

	"petal/appliance/stream"
)

// TestChangesWithoutSnapshot: a disk takes changes by going on as their snapshot. Without one they would
// be received, and thrown away.
func TestChangesWithoutSnapshot(t *testing.T) {
	h := stream.Header{ID: "2", Since: "monday", SinceID: "1"}
	if checkHeader(h) == nil {
		t.Error("they are taken")
	}
	h.Snapshot = "tuesday"
	if err := checkHeader(h); err != nil {
		t.Error(err)
	}
}
