package cluster

import (
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// ReplicaRule says for which disk a cut is meant, and whether that is a replica afterwards.
type ReplicaRule = metapb.ReplicaRule

// The rules. If the disk is not as one says, the cut is refused, whatever happened meanwhile.
const (
	NextOfReplica = metapb.ReplicaRule_NEXT      // the disk is a replica, and goes on to its next snapshot
	TakeOver      = metapb.ReplicaRule_TAKE_OVER // it is a replica, and none any more
	Yield         = metapb.ReplicaRule_YIELD     // it is none, and becomes one; no target has it any more
)

// tokenOwner is whose secrets the tokens of replications are.
const tokenOwner = "replicate"

// SetReplication makes a replication, or takes the place of the one of its disks. token is that of
// the other cluster, and is kept sealed. It is durable on return.
func (n *Node) SetReplication(ctx context.Context, x meta.Replication, token string) error {
	x.Token = n.Trust.ring.encrypt(tokenOwner, []byte(token))
	return n.Submit(ctx, x.Command())
}

// ReplicationToken returns the token of a replication in the clear.
func (n *Node) ReplicationToken(x *meta.Replication) (string, error) {
	token, err := n.Trust.ring.decrypt(tokenOwner, x.Token)
	return string(token), err
}

// Replicates reports whether this server is the one that sends what is to be replicated. It is the
// one that makes scheduled snapshots. Two may think so for a moment, and send the same.
func (n *Node) Replicates() bool { return n.isFirstUp(n.State()) }
