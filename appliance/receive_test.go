package appliance

import (
	"testing"

	"petal/appliance/stream"
)

// TestChangesWithoutSnapshot: a disk takes changes by going on as their snapshot. Without one they would
// be received, and thrown away.
func TestChangesWithoutSnapshot(t *testing.T) {
	in := &receiving{h: stream.Header{ID: "2", Since: "monday", SinceID: "1"}}
	if in.checkHeader() == nil {
		t.Error("they are taken")
	}
	in.h.Snapshot = "tuesday"
	if err := in.checkHeader(); err != nil {
		t.Error(err)
	}
}
