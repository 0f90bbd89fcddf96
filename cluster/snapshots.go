package cluster

import (
	"time"

	"petal/cluster/snapshot"
)

// The arguments of snapshots, for callers that do not import package snapshot.
type (
	// CutDisk says what a cut does with one disk.
	CutDisk = snapshot.CutDisk
	// Range is a range of bytes of a disk.
	Range = snapshot.Range
)

// Snapshots returns the part of the node that takes and deletes snapshots, and copies by reference.
func (n *Node) Snapshots() *snapshot.Manager { return n.snapshots }

func snapshotConfig(n *Node) snapshot.Config {
	return snapshot.Config{
		Self: n.self, Jobs: n.jobs, Volumes: n.coord, Barriers: n.barriers,
		Clock: n.env.Clock, Times: n.opt.Times, Wall: n.env.Wall, Log: n.opt.Log,
		State: n.State, NewID: n.env.newID, Propose: n.ProposeAsync,
		Leads:    func() bool { return n.isFirstUp(n.State()) },
		Throttle: func(bytes int) time.Duration { return n.storage.Load().replica.Throttle(bytes) },
	}
}
