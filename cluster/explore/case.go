package explore

import (
	"cmp"

	"petal/cluster/link"
)

// Case defines one search: a small cluster, its clients' operations, and limits on the faults that an
// adversary may inject. The search tries every order of these events.
type Case struct {
	Name    string
	Members int     // number of nodes
	Copies  int     // initial number of members of the link; 0 means all nodes
	Leaves  []uint8 // nodes that are to be dropped
	Blocks  []uint8 // bucket of each block
	Writes  []uint8 // block of each write
	MaxVer  uint8   // highest link version, which limits the number of configurations
	Max     Budget
	Destage bool // committed records may be destaged, which affects corruption and crashes
	Barrier bool // the I_T nexus of write 0 is preempted at some point
	Trust   bool // heads use the resync bound even with three copies
	Leaps   bool // a node may apply several commands at once, as from a raft snapshot
	Early   bool // a member gets marks before its sync points, and copies the blocks if it is blank
	Start   Start
	Fault   link.Fault
	Broken  Broken
}

// Budget limits the number of faults of each kind, and the number of reads.
type Budget struct {
	Reads       uint8
	Crashes     uint8
	Disconnects uint8 // broken connections between two nodes
	Lapses      uint8 // partitions of a node from raft, which make its lease expire
	Corruptions uint8 // crashes that destroy the last record of a journal
	Fences      uint8 // fences, the first step in excluding a live member
	Aborts      uint8 // joins aborted by timeout
	Fetches     uint8 // fetches of missing blocks
	Adds        uint8 // additions of a node to the link
	Deaths      uint8 // permanent losses of a member that was never complete
}

// Start selects the initial state of a search. In the comments below, "write 0" is the first write of the
// case, and a bare number is a member, counted from 0.
type Start uint8

const (
	Healthy Start = iota // all members are in sync and open, and have leases
	Added                // the head made all writes but the last; the last node was added and is about to join
	Arrived              // as Added, but the node has joined and is missing those writes
	Filled               // as Arrived, but the node has copied them
	// the head made all writes but the last; the last member was partitioned from raft and lost its lease; it was
	// then dropped and replaced, and does not know that
	DroppedWithoutLease
	DroppedWithLease // as Degraded; then the last member was partitioned from raft and replaced, but still has its lease
	RecordLostInMove // 2 was added to replace 1, and lost its last record; 1 was dropped; 0 and 2 have restarted
	Replaced         // the head made all writes but the last; the last member was excluded and replaced while down
	Degraded         // the last member was excluded and is back; head 0 made all writes but the last
	Joined           // as Degraded, but the member has rejoined and is missing those writes
	SourceDown       // as Joined; then the head went down and was excluded, and the other member made the last write
	HeadWithTail     // the head was excluded with write 0 in its tail and is back; the other member made write 1
	TwoOut           // members 1 and 2 of three were excluded and have restarted; head 0 made all writes but the last
	// 1 and 2 missed all writes but the last; 1 has rejoined but not copied them; 0 is down and excluded; 2
	// has restarted
	SourceDownOfThree
	CommitUnheard       // as SourceDownOfThree, but 2 has write 0 and does not know that it was committed
	HeadWithTailOfThree // as HeadWithTail; 2 was out meanwhile, rejoined, and is the only member in sync
	Marked              // member 1 missed write 0, copied it, and made write 1, which member 0 lacks; member 1 was excluded and has restarted
	JoinInterrupted     // the last member got the last write while rejoining, and lost it when it and the head crashed; both are back
	Remembered          // as CommitUnheard, but 1 was out of sync while 2 received write 0, and so believes that 2 is empty
)

// Broken is a set of rules to break on purpose. It covers the rules that are enforced outside the state
// machine; link.Fault covers the others.
type Broken uint32

const (
	ExcludeLeased          Broken = 1 << iota // raft excludes a member before its lease has ended (M2)
	ReadPrepared                              // reads return prepared records (M5)
	ForgetExclusion                           // the first member to return serves without asking raft (M6)
	BarrierLease                              // the end of a lease alone completes a barrier (M13)
	BarrierNoBump                             // a barrier on a link without leases does not raise the link version (M17)
	ServeMissing                              // missing blocks are served
	HideTail                                  // the blocks of a discarded record become missing
	ExcludeUnfenced                           // exclusion does not wait for the fence to be confirmed
	FillLate                                  // a fetched block is stored although the link version has changed
	TrustTail                                 // a head that sends a sync point assumes that the member has all unmarked blocks
	ForgetCommits                             // a head that sends a sync point does not first store its own commits durably
	NoHandover                                // marks for other members are not sent with a sync point
	KeepMarks                                 // obsolete marks are never dropped
	ForgetJoin                                // a head does not raise the resync bound when a member rejoins
	NoHistory                                 // a head that does not know a member's records makes it discard its tail
	DropLeased                                // a member in sync is dropped before it has stopped
	DropSource                                // a member is dropped although no other member has all data
	KeepComing                                // a member that never had all data continues alone
	SameVer                                   // membership changes do not raise the link version
	KeepData                                  // a blank member keeps its old data
	RecordVersionOfTwoOnly                    // the resync bound is stored only while the link has two members
	BlankOnce                                 // a new link version clears a member's blank flag
	FillOutdated                              // a blank member stores a block that it requested before the block's last mark
	ListOnce                                  // a head does not list a block again that was written after its early mark
	ListInDoubt                               // a member with old data gets the early mark of a write that is not committed
	ListAcrossBreaks                          // a head relies on early marks that it sent before the connection broke
)

// trusts reports whether a restarted head uses the resync bound to decide that its marks are complete.
func (k *Case) trusts() bool { return k.copies() < 3 || k.Trust }

// moves reports whether the link's membership may change.
func (k *Case) moves() bool { return k.Copies != 0 || k.Leaves != nil }

func (k *Case) copies() int { return cmp.Or(k.Copies, k.Members) }
