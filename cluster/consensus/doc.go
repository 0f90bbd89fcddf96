// Package consensus replicates the cluster state (package meta) with raft, stores it, and grants the leases under
// which nodes serve I/O. A Group is one node's part in this.
//
// The first line shows the path of a command, and the second the renewal of a lease:
//
//	Propose --> leader checks it --> log of each voter --> meta.State.ApplyEntry --> watchers --> proposer
//	Renew   --> leader           --> quorum round      --> Grant --> node applies the log up to the grant's index --> Config.OnLease
//
//	group.go        the Group and its messages
//	callbacks.go    its lock, and the callbacks that run without it
//	raft.go         raft's Ready loop, elections, and applying entries
//	propose.go      proposals, each of which takes effect once; linearizable reads
//	lease.go        a node's side of its lease (R5 of the protocol)
//	leader.go       the leader's side of leases (R6)
//	control.go      runs control.Controller and grey.Judge on the leader; voters.go chooses the voters
//	wal.go          loads the log; walwrite.go writes and trims it; damage.go makes damage detectable
//	statefile.go    stores raft's snapshot on the drive; statesend.go sends the snapshot to other nodes
//	unsaved.go      continues while the drive is full or refuses the state file
//	format.go       prevents older versions of petal from opening a state that they do not understand
//	lostlog.go      repairs a node whose directory was lost or restored
//	generation.go   when a node is replaced, ensures that raft counts either its old or its new machine, never both
//	twin.go         decides between two processes that run on copies of one directory
//	survivor.go     continues a cluster that has lost its majority
//
// The state file is what raft calls a snapshot. It has nothing to do with snapshots of disks. Labels such as R5
// (a rule) and M15 (a fault that a rule prevents) are defined in docs/internals/protocol.md.
//
// The package treats a meta.State as an immutable value. It obtains new states only from the functions in
// meta/log.go and from State.Recover, and does not decide what a command means. It looks into a command only to
// check what depends on leases (checkProposal) or on versions (format.go). It has no connections of its own:
// a Transport carries its messages.
package consensus
