package explore

import (
	"testing"
	"time"

	"petal/cluster/link"
	"petal/tools/testenv"
)

//testenv:norace A search shares nothing with another.

// smallCases are the cases that make long searches completely. The short form stops early in the larger ones.
var smallCases = []Case{
	{Name: "crash", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 4, Max: Budget{Reads: 2, Crashes: 1}},
	{Name: "cut", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0, 0}, MaxVer: 3, Max: Budget{Reads: 2, Disconnects: 2}},
	{Name: "buckets", Members: 2, Blocks: []uint8{0, 1}, Writes: []uint8{0, 1}, MaxVer: 2, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "lapse", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 3, Max: Budget{Reads: 2, Lapses: 1}},
	{Name: "barrier", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 3, Barrier: true, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "rot", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 4, Destage: true, Max: Budget{Reads: 1, Crashes: 1, Corruptions: 1}},
	{Name: "fence", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 3, Max: Budget{Reads: 2, Disconnects: 1, Fences: 1}},
	{Name: "rejoin", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6, Start: Degraded, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "rejoin-cut", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6, Start: Degraded,
		Max: Budget{Reads: 1, Disconnects: 1, Aborts: 1}},
	{Name: "rejoin-fill", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0, 0}, MaxVer: 5, Start: Degraded, Max: Budget{Reads: 2, Fetches: 1, Fences: 1}},
	{Name: "rejoin-buckets", Members: 2, Blocks: []uint8{0, 1}, Writes: []uint8{0, 1}, MaxVer: 5, Start: Degraded, Max: Budget{Reads: 1, Disconnects: 1}},
	{Name: "rejoin-rot", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 5, Destage: true, Start: Degraded,
		Max: Budget{Reads: 1, Crashes: 1, Corruptions: 1}},
	{Name: "joined", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6, Start: Joined, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "source-down", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 9, Start: SourceDown, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "head-with-tail", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 5, Start: HeadWithTail, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "marked", Members: 2, Blocks: []uint8{0}, Writes: []uint8{0, 0, 0}, MaxVer: 11, Start: Marked, Max: Budget{Reads: 1, Fetches: 1}},
	{Name: "join-interrupted", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 0, 1}, MaxVer: 8, Start: JoinInterrupted,
		Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three", Members: 3, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 2, Max: Budget{Reads: 2}},
	{Name: "three-crash", Members: 3, Blocks: []uint8{0}, Writes: []uint8{0}, MaxVer: 2, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three-rejoin", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 4, Start: Degraded, Max: Budget{Reads: 1}},
	{Name: "three-source-down", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Start: SourceDownOfThree, Max: Budget{Reads: 1}},
	{Name: "three-two-out", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 6, Start: TwoOut},
	{Name: "three-remembered", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 1}, MaxVer: 10, Start: Remembered, Max: Budget{Reads: 1}},
	{Name: "three-trust", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Trust: true, Start: SourceDownOfThree, Max: Budget{Reads: 1}},
	{Name: "three-trust-tail", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 1}, MaxVer: 10, Trust: true, Start: Remembered, Max: Budget{Reads: 1}},

	{Name: "move", Members: 2, Copies: 1, Blocks: oneBlock, Writes: oneWrite, MaxVer: 6, Leaves: []uint8{0}, Max: Budget{Reads: 1, Adds: 1, Fetches: 2}},
	{Name: "move-crash", Members: 2, Copies: 1, Blocks: oneBlock, Writes: oneWrite, MaxVer: 7, Start: Added, Leaves: []uint8{0},
		Max: Budget{Reads: 1, Crashes: 1, Fetches: 2}},
	{Name: "move-cut", Members: 2, Copies: 1, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Added, Leaves: []uint8{0},
		Max: Budget{Reads: 1, Disconnects: 1, Fetches: 2}},
	{Name: "move-back", Members: 2, Copies: 1, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Added, Leaves: []uint8{0},
		Max: Budget{Reads: 1, Adds: 1, Fetches: 2}},
	{Name: "move-dirty", Members: 2, Copies: 1, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Added, Leaves: []uint8{0},
		Broken: KeepData, Max: Budget{Reads: 1, Adds: 1, Fetches: 2}},
	returnsEarly("rejoin-early", Degraded, 4, Budget{Reads: 1, Disconnects: 1}),
	returnsEarly("source-down-early", SourceDown, 8, Budget{Reads: 1, Crashes: 1}),
	returnsEarly("tail-early", HeadWithTail, 6, Budget{Reads: 1, Crashes: 1}),
	early("move-early", Budget{Reads: 1, Fetches: 2}),
	early("move-early-cut", Budget{Reads: 1, Fetches: 1, Disconnects: 1}),
	{Name: "added", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 3, Start: Added, Max: Budget{Reads: 1}},
	{Name: "added-crash", Members: 3, Copies: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4, Start: Added, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "added-lost", Members: 3, Copies: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 5, Start: Added, Max: Budget{Reads: 1, Deaths: 1}},
	{Name: "dropped", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 4, Start: Filled, Leaves: []uint8{0}, Max: Budget{Reads: 1}},
	{Name: "dropped-crash", Members: 3, Copies: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 5, Start: Filled, Leaves: []uint8{0},
		Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "replaced", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Replaced, Max: Budget{Reads: 1, Fetches: 1}},
	{Name: "dropped-no-lease", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 5, Start: DroppedWithoutLease,
		Max: Budget{Reads: 2, Fetches: 1}},
	{Name: "dropped-no-lease-crash", Members: 3, Copies: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 6, Start: DroppedWithoutLease,
		Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "dropped-leased", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: DroppedWithLease, Max: Budget{Reads: 2, Fetches: 1}},
	{Name: "record-lost", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 11, Start: RecordLostInMove, Max: Budget{Reads: 1}},
	{Name: "source-down-added", Members: 3, Copies: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Start: SourceDown,
		Max: Budget{Reads: 1, Adds: 1}},
	{Name: "three-added", Members: 4, Copies: 3, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4, Start: Added, Max: Budget{Reads: 1}},
	{Name: "three-dropped", Members: 4, Copies: 3, Blocks: oneBlock, Writes: oneWrite, MaxVer: 5, Start: Filled, Leaves: []uint8{0}, Max: Budget{Reads: 1}},
}

func TestSmall(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, k := range smallCases {
		t.Run(k.Name, func(t *testing.T) {
			t0 := time.Now()
			r := Search(&k, testenv.Scale(30_000, 400_000))
			t.Log(time.Since(t0).Round(time.Millisecond), r)
			if r.Trace != nil || !r.Complete && testenv.Full() {
				t.Fail()
			}
		})
	}
}

// TestLateProposal lets a former head propose a rejoin under its old version, while the proposal of the present
// head is pending. Raft refuses only the old one, so all members must end up in sync.
func TestLateProposal(t *testing.T) {
	const a, b, c = 0, 1, 2
	k := three(Healthy, maxVers-1, Budget{})
	s := newState(&k)
	s.begin()
	s.all(move{kind: mvFence, a: c}, move{kind: mvDisconnect, a: a, b: c}, move{kind: mvExclude, a: c})

	// B and C apply A's restart, and then its exclusion. A does not learn of the exclusion.
	for _, mv := range []move{
		{kind: mvCrash, a: a}, {kind: mvDisconnect, a: a, b: b}, {kind: mvRestart, a: a}, {kind: mvApply, a: b}, {kind: mvApply, a: c},
		{kind: mvExclude, a: a}, {kind: mvApply, a: b}, {kind: mvApply, a: c},
	} {
		s.do(mv)
	}
	// C's request reaches B first. A then opens with B's old Summary, and gets C's old request.
	for _, mv := range []move{{kind: mvDeliver, a: c, b: b}, {kind: mvDeliver, a: b, b: a}, {kind: mvDeliver, a: c, b: a}} {
		for s.w.q[mv.a][mv.b].n > 0 {
			s.do(mv)
		}
	}
	if !s.m[a].Joining() || !s.m[b].Joining() {
		t.Fatal("A and B do not both let C rejoin")
	}
	for s.all(move{kind: mvGrant, a: a}); s.w.rejoin.ver != 0; {
		s.all(move{kind: mvRejoined})
	}
	if bad := s.stuck(); bad != "" {
		t.Error(bad)
	}
}

// TestSyncPointExceedsBound checks that a sync point whose marks do not fit into the brick's queue is skipped, like
// any other move that exceeds a bound.
func TestSyncPointExceedsBound(t *testing.T) {
	for free, full := range map[uint8]bool{2: true, 3: false} {
		s := newState(&Case{Members: 3})
		s.w.nodes[0].brick.ntodo = maxTodo - free
		s.inHand = &packet{marks: 1, others: [maxMembers]uint8{1: 1, 2: 1}}
		if s.effect(0, &link.Effect{Kind: link.EffectStoreSyncPoint}); s.full != full {
			t.Errorf("three updates, and room for %d: full is %v", free, s.full)
		}
	}
}
