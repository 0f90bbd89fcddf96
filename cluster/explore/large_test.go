package explore

import (
	"fmt"
	"testing"
	"time"

	"petal/tools/testenv"
)

// largeCases need minutes and gigabytes, so only make soak searches them in depth.
var largeCases = []Case{
	{Name: "crashes", Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 5, Max: Budget{Reads: 2, Crashes: 2}},
	{Name: "crash-lapse", Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 4, Max: Budget{Reads: 2, Crashes: 1, Lapses: 1, Disconnects: 1}},
	{Name: "lapses", Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4, Max: Budget{Reads: 2, Lapses: 3}},
	{Name: "barrier-lapse", Members: 2, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Barrier: true, Max: Budget{Reads: 1, Crashes: 1, Lapses: 1}},
	{Name: "rot", Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 4, Destage: true, Max: Budget{Reads: 2, Crashes: 1, Corruptions: 1}},
	{Name: "fences", Members: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 5, Max: Budget{Reads: 2, Disconnects: 1, Fences: 2}},
	{Name: "rejoin", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 0}, MaxVer: 7, Start: Degraded, Max: Budget{Reads: 2, Crashes: 2, Fetches: 1}},
	{Name: "rejoin-rot", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 7, Destage: true, Start: Degraded,
		Max: Budget{Reads: 2, Crashes: 2, Corruptions: 1}},
	{Name: "rejoin-buckets", Members: 2, Blocks: []uint8{0, 1}, Writes: []uint8{0, 1, 1}, MaxVer: 6, Start: Degraded,
		Max: Budget{Reads: 1, Crashes: 1, Disconnects: 1, Aborts: 1}},
	{Name: "joined", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Destage: true, Start: Joined,
		Max: Budget{Reads: 1, Crashes: 2, Fetches: 1, Fences: 1}},
	{Name: "source-down", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 9, Start: SourceDown,
		Max: Budget{Reads: 2, Crashes: 2, Fetches: 1}},
	{Name: "head-with-tail", Members: 2, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 0}, MaxVer: 8, Start: HeadWithTail,
		Max: Budget{Reads: 2, Crashes: 2, Disconnects: 1}},
	{Name: "three-crash", Members: 3, Blocks: oneBlock, Writes: oneWrite, MaxVer: 3, Max: Budget{Reads: 2, Crashes: 1}},
	{Name: "three-rejoin", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 5, Start: Degraded, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three-source-down", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 10, Start: SourceDownOfThree,
		Max: Budget{Reads: 1, Crashes: 1, Fetches: 1}},
	{Name: "three-two-out", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Start: TwoOut, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three-commit-unheard", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 1}, MaxVer: 10, Start: CommitUnheard,
		Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three-head-with-tail", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Start: HeadWithTailOfThree,
		Max: Budget{Reads: 2, Fetches: 1}},

	{Name: "move", Members: 2, Copies: 1, Blocks: oneBlock, Writes: twoWrites, MaxVer: 7, Leaves: []uint8{0, 1},
		Max: Budget{Reads: 2, Adds: 2, Crashes: 1, Disconnects: 1, Fetches: 2}},
	{Name: "move-dirty", Members: 2, Copies: 1, Blocks: []uint8{0, 0}, Writes: twoWrites, MaxVer: 9, Start: Added, Leaves: []uint8{0, 1},
		Broken: KeepData, Max: Budget{Reads: 1, Adds: 2, Crashes: 2, Fetches: 2}},
	early("move-early", Budget{Reads: 1, Fetches: 2, Crashes: 1, Aborts: 1}),
	{Name: "three-early", Members: 3, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1}, MaxVer: 8, Start: SourceDownOfThree, Early: true, Max: Budget{Reads: 1}},
	{Name: "source-down-added-early", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 8, Start: SourceDown, Early: true,
		Max: Budget{Reads: 1, Adds: 1}},
	{Name: "added-early", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 3, Start: Added, Early: true, Max: Budget{Reads: 1, Fetches: 1}},
	{Name: "added", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 5, Start: Added, Max: Budget{Reads: 1, Crashes: 1, Disconnects: 1}},
	{Name: "arrived", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Arrived, Leaves: []uint8{0},
		Max: Budget{Reads: 1, Crashes: 1, Fetches: 2}},
	{Name: "dropped", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 6, Start: Filled, Leaves: []uint8{0, 1},
		Max: Budget{Reads: 1, Crashes: 1, Lapses: 1}},
	{Name: "replace", Members: 3, Copies: 2, Blocks: oneBlock, Writes: twoWrites, MaxVer: 7, Start: Degraded, Leaves: []uint8{1},
		Max: Budget{Reads: 1, Adds: 2, Crashes: 1, Fetches: 1}},
	{Name: "three-added", Members: 4, Copies: 3, Blocks: oneBlock, Writes: twoWrites, MaxVer: 3, Start: Added, Max: Budget{Reads: 1}},
	{Name: "three-added-crash", Members: 4, Copies: 3, Blocks: oneBlock, Writes: oneWrite, MaxVer: 4, Start: Added, Max: Budget{Reads: 1, Crashes: 1}},
	{Name: "three-dropped", Members: 4, Copies: 3, Blocks: oneBlock, Writes: oneWrite, MaxVer: 5, Start: Filled, Leaves: []uint8{0, 1},
		Max: Budget{Reads: 1, Crashes: 1}},
}

// largeStates limits a large search. It keeps about 60 bytes for each state, plus the full states of two
// depths.
const largeStates = 20_000_000

// TestLarge searches the largeCases, each up to a small number of states. In make soak it repeats them, each time with
// ten times as many states, up to largeStates.
func TestLarge(t *testing.T) {
	testenv.Soak(t)
	const fewStates = largeStates / 100
	until := testenv.Search(t, 20)
	for states := fewStates; states <= largeStates; states *= 10 {
		for _, k := range largeCases {
			if states > fewStates && time.Now().After(until) {
				return
			}
			t.Run(fmt.Sprint(k.Name, "/", states), func(t *testing.T) {
				r := Search(&k, states)
				if t.Log(r); r.Trace != nil {
					t.Fail()
				}
			})
		}
	}
}
