package snapshot

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// mergers returns the nodes that run merges. While any brick is filling up, only the first node does, because the space
// that bricks reserve for merges, and the limit on their rate, are meant for one at a time.
func (m *Manager) mergers() (ids []placement.NodeID) {
	s := m.c.State()
	fillsUp := func(v *layout.Node) bool {
		return slices.ContainsFunc(v.AllBricks(), func(b layout.Brick) bool { return b.Full > 0 })
	}
	for _, v := range m.c.Workers() {
		ids = append(ids, v.ID)
	}
	if !s.Supports(change.SharedMerges) || slices.ContainsFunc(s.DataNodes(), fillsUp) {
		return ids[:min(len(ids), 1)]
	}
	return ids
}

// mergerOf returns the node that runs the merges of a subject, or 0 if there is none. The choice depends on no other node, so a node that
// comes or goes changes only its own share.
func mergerOf(subject string, mergers []placement.NodeID) (chosen placement.NodeID) {
	var highest []byte
	for _, id := range mergers {
		if score := sha256.Sum256(fmt.Append(nil, subject, "/", uint32(id))); slices.Compare(score[:], highest) > 0 {
			chosen, highest = id, score[:]
		}
	}
	return chosen
}
