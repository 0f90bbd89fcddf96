// Package link is the replication protocol of a link. A link is a replication group:
// the members that keep the copies of some buckets. It is not a network connection.
//
// The package is a pure machine for one member of one link. It decides what the member
// does with writes, acknowledgements, configurations, leases and reconnections. An
// event goes in, effects come out; there is no goroutine, clock, disk, socket or
// randomness here, and nothing depends on map order. Package replica is the shell that
// has those; package explore runs the same machine through every order of events of
// small cases.
//
// A link has one, two or three members, and one more while its data moves to another
// node. The agreed configuration (placement.Config) names those in sync and one of
// them as head. The head numbers the writes of each bucket; all members in sync keep
// them:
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
// The rules of docs/internals/protocol.md and where they live here:
//
//	R1  stamp       every Msg carries ver; receive drops any other       message.go
//	R2  ack         ackSet, mayCommit                                    questions.go
//	R3  order       Accept: only the next; resend after PeerUp           questions.go, replicate.go
//	R4  visibility  MayRead                                              questions.go
//	R5  lease       leased, StillMayRead, checkLapse                     lease.go
//	R7  solo        alone in sync: marks, then commits under a lease     open.go
//	R8  marks       excluded names the members that lack a record        questions.go
//	R9  rejoin      bucket by bucket, from a sync point on               join.go, leave.go
//	R10 opening     the union of what is durable                         open.go
//	R11 index       SendRange has the shell read it                      open.go
//	R14 witness     before a configuration opens                         machine.go
//
// A new member of the link rejoins like one that was out of sync (R9), but blank: it is
// told to copy everything, whatever is remembered of its slot. A machine stands for one
// member in one slot: when its node is dropped, or becomes blank, the shell ends it
// and begins a new one, without records.
//
// The link does not implement R6, R12 and R13, nor the use of leases for exclusion:
// packages meta and replica do.
package link
