package cluster

import (
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
)

// withholdStalled returns the next command that reports the state of a brick's drive, or nil. Calls must not overlap.
//
// An administrator may give up a brick as soon as the cluster state records it as failed, even if its drive only hangs.
// The node may learn of the administrator's decision late, and its lease stays valid in the meantime. withholdStalled
// therefore withholds the brick from hosts before the failure is proposed, and keeps it withheld until the node has
// applied the brick's return to service. If the brick was given up while it was recorded as failed, that command
// precedes the return in the raft log, so the node applies it first (R6).
func withholdStalled(l *brickList, server *replica.Server, b openBrick) *metapb.Command {
	s := server.State() // the state under which the brick would serve
	if s == nil || s.Node(l.self) == nil {
		return nil
	}
	cmd, recorded := l.stallReport(s, b), !s.Node(l.self).Brick(b.number).Failed.IsZero()
	switch {
	case recorded:
		b.probe.failure.Store(nil)
	case cmd != nil:
		b.probe.failure.Store(cmd)
	default: // an earlier proposal may still be committed, although the drive has responded
		cmd = b.probe.failure.Load()
	}
	server.Withhold(b.number, (recorded || cmd != nil) && b.Failed() == nil)
	return cmd
}
