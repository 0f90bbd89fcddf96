package meta

import (
	"fmt"
	"strconv"
	"strings"

	"petal/placement"
)

// A temporary snapshot belongs to a request that one server is working on, such as an export. Its label names that
// server. The label is a copy label, so apply treats the snapshot as internal and records no events for it.
const temporaryLabel = copyLabel + "server-"

// TemporaryLabel returns the label of the temporary snapshots that belong to a server.
func TemporaryLabel(owner placement.NodeID) string {
	return fmt.Sprintf("%s%d", temporaryLabel, owner)
}

// Owner returns the server that a temporary snapshot belongs to. For all other snapshots, temporary is false.
func (x *Snapshot) Owner() (owner placement.NodeID, temporary bool) {
	for _, l := range x.Labels {
		if text, ok := strings.CutPrefix(l, temporaryLabel); ok {
			n, err := strconv.ParseUint(text, 10, 32)
			return placement.NodeID(n), err == nil
		}
	}
	return 0, false
}

// TemporarySnapshots returns the temporary snapshots, except those that a copy of a disk is reading.
func (s *State) TemporarySnapshots() (out []*Snapshot) {
	for _, x := range s.snapshots.all() {
		if _, temporary := x.Owner(); temporary && !s.readByCopy(x) {
			out = append(out, x)
		}
	}
	return out
}
