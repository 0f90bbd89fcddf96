package cluster

import (
	"fmt"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TemporarySnapshot is the name and label of a snapshot that lasts only as long as a request to this node.
type TemporarySnapshot struct {
	Name, Label string
	// Release lets the cluster delete the snapshot. It may be called from any goroutine.
	Release func()
}

// ReserveSnapshot reserves a name that begins with purpose for a temporary snapshot. The caller then makes the
// snapshot with Cut. The cluster deletes it within about one lease after it is released, this node restarts, or this
// node is declared down, but not while a copy of a disk reads it. No clock is involved.
//
// While a node of release 3 is a member, that node may also delete the snapshot after 10 seconds.
func ReserveSnapshot(n *Node, purpose string) TemporarySnapshot {
	id := n.newID()
	name := fmt.Sprintf("%s-%x", purpose, id[:6])
	n.diskCopies.reserved.Store(name, true)
	return TemporarySnapshot{Name: name, Label: meta.TemporaryLabel(n.self), Release: func() { n.diskCopies.reserved.Delete(name) }}
}

// deleteAbandoned deletes the temporary snapshots that n has released, or that it made before it restarted. The first
// server that is up also deletes those of servers that are down or removed.
func deleteAbandoned(n *Node, s *meta.State) {
	for _, x := range s.TemporarySnapshots() {
		owner, _ := x.Owner()
		_, reserved := n.diskCopies.reserved.Load(x.Name)
		v := s.Node(owner)
		if owner == n.self && !reserved || owner != n.self && (v == nil || !v.Down.IsZero()) && n.isFirstUp(s) {
			deleteLater(n, s, x)
		}
	}
}

// deleteLater proposes to delete a snapshot, and does not wait. If that fails, the next periodic check tries again.
func deleteLater(n *Node, s *meta.State, x *meta.Snapshot) {
	n.ProposeAsync(meta.Command(&metapb.DeleteSnapshot{Disk: s.DiskByID(x.Disk).Name, Name: x.Name}), func(*meta.State, error) {})
}
