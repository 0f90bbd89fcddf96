// Package link implements the replication protocol of a link. A link is a replication group: the members that
// keep the copies of a set of buckets. It is not a network connection.
//
// A Machine is the deterministic state machine of one member of one link. It takes events (writes,
// acknowledgements, configurations, leases, reconnections) and returns effects. It uses no goroutines,
// clocks, drives, sockets or randomness, and never depends on map order. The code that drives a Machine and
// performs its effects is called the shell. In a running node, package replica is the shell. Package explore
// is a second shell, for tests: it runs the same Machine through every order of events in small cases.
//
// A link has one, two or three members, plus one while its data moves to another node. Its configuration
// (placement.Config), which is part of the cluster state, lists the members that are in sync and makes one of
// them the head. The head numbers the writes of each bucket, and every member in sync stores them:
//
//	coordinator      head                              other members in sync
//	   | write        |                                     |
//	   |------------->| Admit: Take, stamp (ver, seq)       |
//	   |              | brick.Append; Appended ------------>| Accept: Take
//	   |              | :  Replicate(stamp, committed)      | brick.Append; Appended
//	   |              | Durable                             | :
//	   |              |<------------------------------ Ack -| Durable
//	   |<-------------| Commit: visible, answered (R2, R4)  |
//	   |              |- Committed, or on the next Replicate>| Commit: visible
//
// "Ver" is the configuration's version. A record is "in doubt" at a member that has stored it but does not
// know whether it is committed. A "mark" notes that a member out of sync lacks a block. The "joiner" is the
// member that is currently rejoining. The "index" is the shell's memory of which blocks the latest committed
// records wrote (R11).
//
// The rules of docs/internals/protocol.md are implemented here:
//
//	R1  stamps      receive drops messages of any other version          message.go
//	R2  ack         ackSet, mayCommit                                    questions.go
//	R3  order       Accept takes only the next record; resend            questions.go, replicate.go
//	R4  visibility  MayRead                                              questions.go
//	R5  lease       leased, StillMayRead, checkLapse                     lease.go
//	R7  solo        a sole survivor marks its records in doubt for the   open.go
//	                others, then commits them under a lease
//	R8  marks       Record.Excluded lists the members that lack it       questions.go
//	R9  rejoin      bucket by bucket, starting at a sync point           join.go, leave.go
//	R10 opening     commit the union of all durable records              open.go
//	R11 index       EffectSendRange makes the shell read the index       open.go
//	R14 versions    the link opens only after the brick has stored ver   machine.go
//
// A new member joins in the same way as a member that was out of sync (R9), except that it is blank. A blank
// member copies everything, regardless of what the head remembers about the previous member in its slot. A
// Machine represents one member in one slot. When the member is removed from the link or becomes blank, the
// shell discards the Machine and creates a new one without records.
//
// Packages meta and replica implement R6, R12, R13 and the use of leases for exclusion.
package link
