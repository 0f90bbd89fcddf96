package link

import "petal/placement"

// Fault is a set of protocol rules to break on purpose. Only the tests of package explore set faults, to show
// that the search detects each one. The numbers in parentheses refer to docs/internals/protocol.md.
type Fault uint32

const (
	FaultNoLease           Fault = 1 << iota // reads need no lease (M1)
	FaultAnyVer                              // records and acknowledgements of any link version are accepted (M3)
	FaultReadInDoubt                         // a member other than the head serves blocks that are in doubt (M4, M5)
	FaultDropInDoubt                         // a member alone in sync drops the records in doubt (M7)
	FaultHeadWins                            // opening (R10) uses only the head's records (M8)
	FaultNoExchange                          // in opening (R10), each member uses only its own records (M9)
	FaultKeepTail                            // a rejoining member commits its tail (M10)
	FaultNoOrder                             // records are resent at any time and accepted in any order (M11)
	FaultSoloNoLease                         // a member alone in sync needs no lease (M14)
	FaultLeaseEarly                          // a lease takes effect before its raft index is applied (M15)
	FaultLapseNoRestart                      // the member keeps the link open when its lease expires (M16)
	FaultNoTakeoverMarks                     // records in doubt are committed without marks
	FaultNoHold                              // a bucket admits writes while its sync point is being prepared
	FaultDropMarksEarly                      // marks are dropped when the sync point is sent, before the member is in sync
	FaultAckSyncPointEarly                   // a sync point is acknowledged before it is stored
	FaultForgetProposed                      // a join can be aborted after the head has proposed Rejoined
	FaultFinishEarly                         // a sync point is finished before the tail is discarded
	FaultNoIndex                             // opening (R10) ignores records that have left the journal (M12)
	FaultKeepKnown                           // an excluded member keeps knownAbsent and lastInSync
	FaultTrustBlank                          // the head applies its knowledge of a slot's previous member to the new member
)

func (m *Machine) broken(f Fault) bool { return m.o.Fault&f != 0 }

// acceptUnordered replaces Accept under FaultNoOrder. It accepts records in any order, which breaks R3.
func (m *Machine) acceptUnordered(b *bucket, s placement.Stamp) Verdict {
	if !b.committed.Before(s) || m.find(b.first, s) != nil {
		return Duplicate
	}
	return Take
}

// insertAt replaces push under FaultNoOrder. It appends an out-of-order record to the list.
func (m *Machine) insertAt(b *bucket, r Record) {
	last := b.last
	m.push(b, r)
	b.last = last
}
