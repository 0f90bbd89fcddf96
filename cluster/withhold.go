package cluster

import (
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
)

// withholdStalled returns the next command that reports the state of a brick's drive, or nil. Calls must not overlap.
//
// An administrator may give up a brick as soon as the cluster state records it as failed, even if its drive only hangs. The node
// may learn of that late, while its lease is still valid. withholdStalled therefore withholds the brick from hosts before the
// failure is proposed, and until the node has applied the brick's return. The log orders that return after any acceptance of the
// brick's loss (R6).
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
	replica.Withhold(server, b.number, (recorded || cmd != nil) && b.Failed() == nil)
	return cmd
}
