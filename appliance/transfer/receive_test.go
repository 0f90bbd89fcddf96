package transfer

import (
	"testing"

	"petal/appliance/stream"
	"petal/tools/testenv"
)

// TestChangesWithoutSnapshot checks that a stream of changes must name a snapshot. A disk applies changes by
// switching to that snapshot, so without one they would be discarded.
func TestChangesWithoutSnapshot(t *testing.T) {
	testenv.PastLoss(t)
	h := stream.Header{ID: "2", Since: "monday", SinceID: "1"}
	if checkHeader(h) == nil {
		t.Error("the header is accepted")
	}
	h.Snapshot = "tuesday"
	if err := checkHeader(h); err != nil {
		t.Error(err)
	}
}
