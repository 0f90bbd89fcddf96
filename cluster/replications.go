package cluster

import (
	"context"

	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// These rules state whether a disk must be a replica before a cut, and whether it is one afterwards. A cut is
// refused if the disk does not meet its rule when the command is applied.
const (
	NextOfReplica = metapb.ReplicaRule_NEXT      // a replica advances to its next snapshot
	TakeOver      = metapb.ReplicaRule_TAKE_OVER // a replica becomes an ordinary disk
	Yield         = metapb.ReplicaRule_YIELD     // an ordinary disk becomes a replica and leaves all targets
)

// SetReplication durably creates or replaces a replication. The token for the other cluster is stored
// encrypted.
func (n *Node) SetReplication(ctx context.Context, x plans.Replication, token string) error {
	x.Token = n.Trust.ring.encrypt(plans.TokenOwner, []byte(token))
	return n.Submit(ctx, x.Command())
}

// ReplicationToken returns the decrypted token of a replication.
func (n *Node) ReplicationToken(x *plans.Replication) (string, error) {
	token, err := n.Trust.ring.decrypt(plans.TokenOwner, x.Token)
	return string(token), err
}
