package explore

import (
	"testing"

	"petal/cluster/link"
	"petal/tools/testenv"
)

// mutations test the search itself: each breaks one rule, and the search must find a violation. If a second
// rule would mask the violation, base breaks that rule too, and the test checks that base alone causes no
// violation.
var mutations = []struct {
	name   string
	k      Case
	fault  link.Fault
	broken Broken
	base   Broken
}{
	{name: "M1 reads need no lease", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Max: Budget{Reads: 1, Lapses: 1}}, fault: link.FaultNoLease},
	{name: "M2 excluded before the lease is over", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Max: Budget{Reads: 1, Lapses: 1}}, broken: ExcludeLeased},
	{name: "M3 any ver counts", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Max: Budget{Reads: 2, Crashes: 1}}, fault: link.FaultAnyVer},
	{name: "M4 reads in doubt", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 1, Max: Budget{Reads: 2}}, fault: link.FaultReadInDoubt},
	{name: "M5 prepared data shown", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 1, Max: Budget{Reads: 2}},
		fault: link.FaultReadInDoubt, broken: ReadPrepared},
	{name: "M6 own evidence instead of raft's", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Max: Budget{Reads: 1, Crashes: 2}}, broken: ForgetExclusion},
	{name: "M7 a takeover drops records in doubt", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Max: Budget{Reads: 1, Crashes: 1}}, fault: link.FaultDropInDoubt},
	{name: "M8 the head's records win", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Max: Budget{Reads: 1, Crashes: 1, Corruptions: 1}}, fault: link.FaultHeadWins},
	{name: "M9 opened without exchange", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Max: Budget{Reads: 2, Crashes: 1}}, fault: link.FaultNoExchange},
	{name: "M10 a rejoining member commits its tail", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Max: Budget{Reads: 2, Crashes: 1}}, fault: link.FaultKeepTail},
	{name: "M11 no order", k: Case{Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 1,
		Max: Budget{Reads: 2, Disconnects: 1}}, fault: link.FaultNoOrder},
	{name: "M12 no index", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Destage: true,
		Max: Budget{Reads: 1, Crashes: 1, Corruptions: 1}}, fault: link.FaultNoIndex},
	{name: "M13 lease end alone completes a barrier", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Barrier: true,
		Max: Budget{Reads: 1, Crashes: 1}}, broken: BarrierLease},
	{name: "M14 solo without lease", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Barrier: true,
		Max: Budget{Lapses: 2}}, fault: link.FaultSoloNoLease},
	{name: "M15 a grant counts before its index", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Max: Budget{Reads: 1, Crashes: 1}}, fault: link.FaultLeaseEarly},
	// The new ver that M17 requires would mask M16.
	{name: "M16 a lapse closes nothing", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Barrier: true,
		Max: Budget{Reads: 1, Lapses: 2}}, fault: link.FaultLapseNoRestart, base: BarrierNoBump},
	{name: "M17 a barrier over an unleased link leaves the ver", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Barrier: true, Max: Budget{Reads: 1, Crashes: 2}}, broken: BarrierNoBump},

	{name: "R6 excluded before the fence is confirmed", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3,
		Max: Budget{Reads: 1, Fences: 1}}, broken: ExcludeUnfenced},
	{name: "R7 taken over without marks", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Max: Budget{Reads: 1, Crashes: 1}}, fault: link.FaultNoTakeoverMarks},
	{name: "R9 missing blocks served", k: rejoin(Budget{Reads: 1}), broken: ServeMissing},
	{name: "R9 writes admitted during a sync point", k: rejoin(Budget{Reads: 1, Crashes: 1}), fault: link.FaultNoHold},
	{name: "R9 marks dropped when the sync point is sent", k: rejoin(Budget{Reads: 1, Crashes: 1}), fault: link.FaultDropMarksEarly},
	{name: "R9 sync point acknowledged before it is stored", k: rejoin(Budget{Reads: 1, Crashes: 1}), fault: link.FaultAckSyncPointEarly},
	{name: "R9 join forgotten that is proposed", k: rejoin(Budget{Reads: 1, Crashes: 1, Disconnects: 1}), fault: link.FaultForgetProposed},
	{name: "R9 a stale fill", k: refill(Budget{Reads: 1, Fetches: 1, Fences: 1}), broken: FillLate},
	{name: "R9 what is below a tail hidden", k: refill(Budget{Reads: 1, Fences: 1}), broken: HideTail},
	{name: "R9 the tail of a rejoining member trusted", k: rejoin(Budget{Reads: 1, Crashes: 1, Corruptions: 1}), broken: TrustTail},
	{name: "R9 a head forgets its commits at a sync point", k: Case{Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 9,
		Start: SourceDown, Max: Budget{Reads: 1, Crashes: 1}}, broken: ForgetCommits, base: NoHistory},
	{name: "R9 finished before the tail is discarded", k: Case{Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6,
		Start: HeadWithTail, Max: Budget{Reads: 2, Crashes: 1}}, fault: link.FaultFinishEarly},
	{name: "R9 marks for others not handed on", k: three(SourceDownOfThree, 8, Budget{Reads: 1}), broken: NoHandover},
	{name: "R9 marks kept", k: Case{Members: 2, Blocks: oneBlock, Writes: []uint8{0, 0, 0}, MaxVer: 11, Start: Marked,
		Max: Budget{Reads: 1}}, broken: KeepMarks},
	{name: "R9 marks of a former joiner trusted", k: Case{Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 0, 1}, MaxVer: 8,
		Start: JoinInterrupted, Max: Budget{Reads: 1}}, broken: ForgetJoin},
	{name: "R9 an excluded member keeps what it knew", k: three(Remembered, 10, Budget{Reads: 1}), fault: link.FaultKeepKnown},
	{name: "R9 a committed tail is discarded", k: three(CommitUnheard, 8, Budget{Reads: 1}), broken: NoHistory},
	{name: "R9 an early copy outlives a mark", k: early("", Budget{Reads: 1, Fetches: 1}), broken: FillOutdated},
	{name: "R9 a write after an early mark is not listed", k: early("", Budget{Reads: 1, Fetches: 1}), broken: ListOnce},
	{name: "R9 an early mark of a write in doubt", k: Case{Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 0}, MaxVer: 8, Start: SourceDown,
		Early: true, Max: Budget{Reads: 1, Crashes: 1}}, broken: ListInDoubt},
	{name: "R9 early marks trusted after a break", k: early("", Budget{Reads: 1, Disconnects: 1}), broken: ListAcrossBreaks},

	{name: "members change under the same ver", k: Case{Members: 2, Copies: 1, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4,
		Start: Added, Leaves: []uint8{1}, Max: Budget{Reads: 1, Adds: 1}}, broken: SameVer},
	{name: "a blank member inherits its slot's state", k: newcomer(Budget{Reads: 1, Adds: 1}), fault: link.FaultTrustBlank},
	{name: "a new ver clears the blank flag", k: newcomer(Budget{Reads: 1, Adds: 1}), broken: BlankOnce},
	{name: "no resync bound with three members",
		k:      Case{Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 11, Start: RecordLostInMove, Max: Budget{Reads: 1}},
		broken: RecordVersionOfTwoOnly},
	{name: "dropped before it has stopped", k: Case{Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 2, Leaves: []uint8{0},
		Max: Budget{Reads: 1}}, broken: DropLeased},
	{name: "dropped with the only copy", k: Case{Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 5, Start: Joined,
		Leaves: []uint8{0}}, broken: DropSource},
	{name: "an incomplete member continues alone", k: Case{Members: 2, Copies: 1, Blocks: oneBlock, Writes: oneWrite, MaxVer: 8, Start: Added,
		Max: Budget{Crashes: 1, Deaths: 1}}, broken: KeepComing},
}

var (
	oneBlock  = []uint8{0}
	oneWrite  = []uint8{0}
	twoWrites = []uint8{0, 0}
)

// rejoin returns a case in which a member has missed a write to one block, and another block of the same
// bucket is about to be written. refill is the same with a single block.
func rejoin(b Budget) Case {
	return Case{Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6, Start: Degraded, Max: b}
}

func refill(b Budget) Case {
	return Case{Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Degraded, Max: b}
}

// newcomer returns a case in which a node may be added while the only member in sync is missing a write.
func newcomer(b Budget) Case {
	return Case{Members: 3, Copies: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 9, Start: SourceDown, Max: b}
}

// early returns a case in which the only copy gets a new member, which copies before its sync point.
func early(name string, b Budget) Case {
	return Case{Name: name, Members: 2, Copies: 1, Blocks: oneBlock, Writes: twoWrites, MaxVer: 4, Start: Added, Early: true, Max: b}
}

// returnsEarly returns a case in which a member with old data gets its marks before the sync point.
func returnsEarly(name string, at Start, maxVer uint8, b Budget) Case {
	return Case{Name: name, Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: maxVer, Start: at, Early: true, Max: b}
}

func three(at Start, maxVer uint8, b Budget) Case {
	k := Case{Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: maxVer, Start: at, Max: b}
	if at != SourceDownOfThree {
		k.Writes = []uint8{0, 1, 1}
	}
	return k
}

func TestMutationsAreFound(t *testing.T) {
	testenv.Long(t)
	for _, m := range mutations {
		t.Run(m.name, func(t *testing.T) {
			k := m.k
			k.Broken = m.base
			if m.base != 0 {
				if r := Search(&k, 120_000); r.Trace != nil {
					t.Fatalf("without it: %s", r)
				}
			}
			k.Fault, k.Broken = m.fault, m.broken|m.base
			r := Search(&k, 400_000)
			if r.Trace == nil {
				t.Fatalf("not found: %s", r)
			}
			t.Log(r)
		})
	}
}
