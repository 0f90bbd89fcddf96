package link

import "petal/placement"

// Fault is a set of rules to break on purpose. The tests of package explore set faults
// and must find each of them; nothing else sets one. The names in parentheses are those
// of docs/internals/protocol.md.
type Fault uint32

const (
	FaultNoLease           Fault = 1 << iota // reads need no lease (M1)
	FaultAnyVer                              // records and acknowledgements of any ver count (M3)
	FaultReadInDoubt                         // a member that is not head reads blocks in doubt (M4, M5)
	FaultDropInDoubt                         // a member alone in sync drops the records in doubt (M7)
	FaultHeadWins                            // R10 takes the head's records only (M8)
	FaultNoExchange                          // R10 takes each member's own records (M9)
	FaultKeepTail                            // a rejoining member commits its tail (M10)
	FaultNoOrder                             // records are sent again at any time and taken in any order (M11)
	FaultSoloNoLease                         // a member alone in sync needs no lease (M14)
	FaultLeaseEarly                          // a grant counts before its index is applied (M15)
	FaultLapseNoRestart                      // a lapsed lease closes nothing (M16)
	FaultNoTakeoverMarks                     // records in doubt are committed without marks
	FaultNoHold                              // a bucket admits writes while its sync point is being made
	FaultDropMarksEarly                      // marks are dropped when the sync point is sent, not when the member is in sync
	FaultAckSyncPointEarly                   // a sync point is acknowledged before it is stored
	FaultForgetProposed                      // a join is forgotten although it is proposed
	FaultFinishEarly                         // a sync point is finished before the tail is discarded
	FaultNoIndex                             // R10 does not know of records that have left the journal (M12)
	FaultKeepKnown                           // an excluded member keeps what it knew of the others
	FaultTrustBlank                          // what the head remembers of a slot counts for the slot's new member
)

func (m *Machine) broken(f Fault) bool { return m.o.Fault&f != 0 }

// acceptUnordered is Accept without R3.
func (m *Machine) acceptUnordered(b *bucket, s placement.Stamp) Verdict {
	if !b.committed.Before(s) || m.find(b.first, s) != nil {
		return Duplicate
	}
	return Take
}

// insertAt is push without R3: the record goes to the end of the list, out of order.
func (m *Machine) insertAt(b *bucket, r Record) {
	last := b.last
	m.push(b, r)
	b.last = last
}
