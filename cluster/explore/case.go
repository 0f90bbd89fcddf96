package explore

import (
	"petal/cluster/link"
)

// Case is one search: a small cluster, what its clients do, and what its
// adversary may do at most. Any order of all of that is tried.
type Case struct {
	Name    string
	Members int     // nodes
	Copies  int     // how many of them the link has at first; 0: all
	Leaves  []uint8 // nodes that are to be dropped
	Blocks  []uint8 // bucket of each block
	Writes  []uint8 // block of each write
	MaxVer  uint8   // configurations at most
	Max     Budget
	Destage bool  // what is committed may be destaged, which matters to rot and crashes
	Barrier bool  // the nexus of write 0 is preempted at some time
	Trust   bool  // of three copies, too, a head knows up to which version its records may not name who is out
	Leaps   bool  // a node may apply several commands as one, as from a snapshot
	Start   Start // where the search begins
	Fault   link.Fault
	Broken  Broken
}

// Budget counts what the adversary, and for reads the client, may do.
type Budget struct {
	Reads   uint8
	Crashes uint8
	Cuts    uint8 // of a pair's connection
	Lapses  uint8 // cuts of a node from raft, by which leases end
	Rots    uint8 // of the last record of a journal, at a crash
	Fences  uint8 // first step of excluding a member that lives
	Aborts  uint8 // joins given up for slowness
	Fetches uint8 // of missing blocks
	Adds    uint8 // of a node to the link
	Deaths  uint8 // of a member that was never whole, permanently
}

// Start is where a search begins.
type Start uint8

const (
	Healthy             Start = iota // all in sync, open and leased
	Added                            // the head has made all writes but the last; the last node was added, and is about to be taken in
	Arrived                          // the same, and it was, and misses those writes
	Filled                           // the same, and it has copied them
	DroppedWithoutLease              // as Replaced, but the last member lost raft and its lease, and does not know that it was dropped
	DroppedWithLease                 // as Degraded; then the last member lost raft and was replaced, unaware and still leased
	RecordLostInMove                 // a third member lost its last record while replacing the second, now dropped; it and the head restarted
	Replaced                         // the head made all writes but the last; the last member was excluded and replaced while down
	Degraded                         // the last member was excluded and has come back; head 0 has made all writes but the last
	Joined                           // the same, and it rejoined, and misses those writes
	SourceDown                       // the same, and then the head was excluded, and is down; the other has made the last write
	HeadWithTail                     // the head was excluded with write 0 in its tail and has come back; the other has made write 1
	TwoOut                           // of three, 1 and 2 were excluded and have come back; head 0 has made all writes but the last
	SourceDownOfThree                // 1 and 2 missed all writes but the last; 1 rejoined without them; 0 is excluded and down; 2 is back
	CommitUnheard                    // the same, but 2 had write 0, and has not heard that it was committed
	HeadWithTailOfThree              // as HeadWithTail; 2 was out meanwhile, rejoined, and is the only member in sync
	Marked                           // 1 missed and copied write 0, then made write 1, which 0 misses; 1 was excluded and is back
	JoinInterrupted                  // the last member got the last write while rejoining and lost it when both crashed; both are back
	Remembered                       // as CommitUnheard, but 1 was excluded after 2, remembers 2 as empty, and did not see 2 get write 0
)

// Broken is a set of rules that live outside the machine, to break on purpose.
type Broken uint32

const (
	ExcludeLeased          Broken = 1 << iota // raft excludes a member before its lease has ended (M2)
	ReadPrepared                              // a brick shows what is prepared (M5)
	ForgetExclusion                           // the member that comes back first serves by its own evidence (M6)
	BarrierLease                              // lease end alone completes a barrier (M13)
	BarrierNoBump                             // a barrier over an unleased link bumps no ver (M17)
	ServeMissing                              // missing blocks are served
	HideTail                                  // what lies under a discarded record goes missing
	ExcludeUnfenced                           // exclusion does not wait for the fence to be confirmed
	FillLate                                  // a fetched block is stored under a later ver
	TrustTail                                 // a head that sends a sync point trusts the member to have all that is not marked
	ForgetCommits                             // a head that sends a sync point does not store what it has committed
	NoHandover                                // marks for other members are not sent with a sync point
	KeepMarks                                 // marks are kept when their member is in sync, and by a member that falls out
	ForgetJoin                                // a head that lets a member rejoin does not store that records no longer name it
	NoHistory                                 // a head that does not know what a member has tells it to discard its tail
	DropLeased                                // a member in sync is dropped before it has stopped
	DropSource                                // a member is dropped although no other has all data
	KeepComing                                // a member that never had all data continues alone
	SameVer                                   // members come and go under the same ver
	KeepData                                  // a blank member begins with the data that it has
	RecordVersionOfTwoOnly                    // the version up to which records may not name an excluded member is stored only while there are two members
	BlankOnce                                 // a new ver makes a blank member count again
)

// trusts reports whether a head that was restarted uses its marks.
func (k *Case) trusts() bool { return k.copies() < 3 || k.Trust }

// moves reports whether members may come and go.
func (k *Case) moves() bool { return k.Copies != 0 || k.Leaves != nil }

func (k *Case) copies() int {
	if k.Copies != 0 {
		return k.Copies
	}
	return k.Members
}
