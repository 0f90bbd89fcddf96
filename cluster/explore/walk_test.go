package explore

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

var seedFlag = flag.Uint64("seed", 0, "of TestWalks: the seed of the first walk of each case")

// TestWalks checks cases that are too large to search, by random walks to a final state. The walks go deeper
// than any search, but cover few paths. In make soak they have fresh seeds.
func TestWalks(t *testing.T) {
	testenv.Long(t)
	const cases = 13
	walks, each := testenv.Scale(500, 5000), max(0, time.Until(testenv.Search(t, 10)))/cases
	seed := cmp.Or(*seedFlag, 1)
	if testenv.Soaking() {
		seed = cmp.Or(*seedFlag, uint64(time.Now().UnixMicro()))
	}
	t.Logf("first seed %d", seed)
	starts := []Start{Healthy, Degraded, TwoOut, SourceDownOfThree, CommitUnheard, Remembered, HeadWithTailOfThree}
	for i, name := range []string{"healthy", "degraded", "two-out", "source-down", "commit-unheard", "remembered", "head-with-tail"} {
		k := three(starts[i], maxVers-1, Budget{Reads: 20, Crashes: 3, Disconnects: 2, Lapses: 1, Fences: 1, Fetches: 3, Aborts: 1})
		t.Run(name, func(t *testing.T) {
			if v := walk(&k, seed, walks, each); v != "" {
				t.Error(v)
			}
		})
	}
	moves := []Start{Degraded, SourceDown, Healthy, TwoOut, Degraded, TwoOut}
	for i, name := range []string{"moving-degraded", "moving-source-down", "moving-three", "moving-three-two-out", "early", "early-two-out"} {
		k := moving(moves[i])
		k.Early = strings.HasPrefix(name, "early")
		t.Run(name, func(t *testing.T) {
			if v := walk(&k, seed, walks, each); v != "" {
				t.Error(v)
			}
		})
	}
}

// moving returns a case in which nodes keep joining and leaving under all kinds of faults.
func moving(at Start) Case {
	k := Case{
		Members: 3, Copies: 2, Leaves: []uint8{0, 1}, Blocks: []uint8{0, 0}, Writes: []uint8{0, 1, 1}, MaxVer: maxVers - 1, Trust: true, Leaps: true, Start: at,
		Max: Budget{Reads: 20, Adds: 3, Fetches: 8, Crashes: 3, Disconnects: 2, Lapses: 1, Fences: 1, Aborts: 1, Deaths: 1},
	}
	if at == Healthy || at == TwoOut {
		k.Members, k.Copies = 4, 3
	}
	return k
}

// TestWalksFind checks that the walks detect a broken rule.
func TestWalksFind(t *testing.T) {
	k := three(SourceDownOfThree, 9, Budget{Reads: 20})
	k.Broken = NoHandover
	if walk(&k, 1, 20_000, 0) == "" {
		t.Error("marks that are not handed on are not found")
	}
}

// walk makes random walks and returns the first violation with its trace. Each walk has its own seed, counted
// from the given one, so that it can be repeated without the walks before it.
func walk(k *Case, seed uint64, walks int, length time.Duration) string {
	first := newState(k)
	first.begin()
	from := first.encode(nil)
	s := newState(k)
	defer func() {
		if p := recover(); p != nil {
			panic(fmt.Sprintf("seed %d: %v", seed, p))
		}
	}()
	for until := time.Now().Add(length); walks > 0 || time.Now().Before(until); walks, seed = walks-1, seed+1 {
		rng := rand.New(rand.NewPCG(seed, 2))
		s.decode(from)
		var way []string
		for {
			var moves []move
			s.each(func(mv move) { moves = append(moves, mv) })
			at := s.encode(nil)
			went := false
			for len(moves) > 0 && !went {
				i := rng.IntN(len(moves))
				mv := moves[i]
				moves[i] = moves[len(moves)-1]
				moves = moves[:len(moves)-1]
				text := s.describe(mv)
				if went = s.do(mv); went {
					way = append(way, text)
				} else {
					s.decode(at)
				}
			}
			bad := s.violation()
			if !went {
				bad = s.stuck()
			}
			if bad != "" {
				return fmt.Sprintf("seed %d: %s\n\t%s", seed, bad, strings.Join(way, "\n\t"))
			}
			if !went {
				break
			}
			s.doUnobservable()
		}
	}
	return ""
}
