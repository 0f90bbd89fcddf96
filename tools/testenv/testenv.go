// Package testenv lets a test declare what it is and what it needs. It is not shipped.
//
// Tests run at one of four levels. A plain go test runs at the lowest, like make test, but it also runs any test that -run selects.
// docs/internals/testing.md explains the rules.
package testenv

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"
)

// Level says how thorough a run of the tests is.
type Level string

// The levels, each named after its target in the Makefile.
const (
	LevelTest Level = "test" // the quick tests, in their short form
	LevelCI   Level = "ci"   // also the slower ones that every change must pass, in their short form
	LevelLong Level = "long" // also the other tests, in full, except those that take ten minutes
	LevelSoak Level = "soak" // those, timed searches and exact time limits, on an idle machine
)

// Levels lists the levels from the lowest to the highest.
var Levels = []Level{LevelTest, LevelCI, LevelLong, LevelSoak}

// Below reports whether l is less thorough than another level.
func (l Level) Below(other Level) bool { return slices.Index(Levels, l) < slices.Index(Levels, other) }

// The environment variables through which a test learns about its run.
const (
	LevelVariable  = "PETAL_LEVEL"  // a Level; empty means LevelTest
	SearchVariable = "PETAL_SEARCH" // the duration of a search at LevelSoak, such as 10m
	StrictVariable = "STRICT"       // 1 makes a test fail if it lacks something
	RunVariable    = "PETAL_RUN"    // differs from run to run; see Uncached
)

// Elsewhere begins the reason of a skip if another target or another build runs the test. The runner counts such
// skips, and lists all others.
const Elsewhere = "left to "

func level() Level {
	l := Level(cmp.Or(os.Getenv(LevelVariable), string(LevelTest)))
	if !slices.Contains(Levels, l) {
		panic(fmt.Sprintf("%s=%s: use one of %v", LevelVariable, l, Levels))
	}
	return l
}

// leaveTo skips a test below a level. It fails the test of a past loss if that level is beyond CI.
func leaveTo(t testing.TB, l Level) {
	t.Helper()
	if _, marked := pastLosses.Load(t.Name()); marked && LevelCI.Below(l) {
		t.Fatalf("the test guards against a past loss, so it must run in CI, but it is left to make %s", l)
	}
	skipBelow(t, l)
}

func skipBelow(t testing.TB, l Level) {
	t.Helper()
	if level().Below(l) && !chosenByName() {
		t.Skip(Elsewhere + "make " + string(l))
	}
}

// chosenByName reports whether somebody has selected tests with -run or -fuzz, and has given no level. A skip would then look like a pass.
func chosenByName() bool {
	given := func(name string) bool { return flag.Lookup(name).Value.String() != "" }
	return os.Getenv(LevelVariable) == "" && (given("test.run") || given("test.fuzz"))
}

// CI leaves a test or a subtest to make ci, because it is too slow for make test.
func CI(t testing.TB) {
	t.Helper()
	leaveTo(t, LevelCI)
}

// Long leaves a test or a subtest to make long.
func Long(t testing.TB) {
	t.Helper()
	leaveTo(t, LevelLong)
}

// PastLoss marks the test of a fault that once lost or exposed data, and must be its first statement. The test then fails if it, or a
// function that it calls, leaves it to make long or make soak. Its subtests may have further cases for those targets.
func PastLoss(t testing.TB) { pastLosses.Store(t.Name(), true) }

// pastLosses has the names of the marked tests as its keys.
var pastLosses sync.Map

// Soak leaves a test or a subtest to make soak, which runs it however short SOAKTIME is.
func Soak(t testing.TB) {
	t.Helper()
	leaveTo(t, LevelSoak)
}

// Full reports whether tests run in full. Under the race detector they always have their short form.
func Full() bool { return LevelCI.Below(level()) && !race }

// Soaking reports whether the test runs in make soak, where it has the machine to itself and uses fresh seeds.
func Soaking() bool { return level() == LevelSoak }

// Scale returns the size of a test: full if tests run in full, and otherwise short.
func Scale[T any](short, full T) T {
	if Full() {
		return full
	}
	return short
}

// Search declares a test that goes on for as long as it is given, and returns its deadline. Outside make soak that
// is the zero time, which has always passed.
//
// The runner divides SOAKTIME in proportion to shares, where a fuzz test has one share. It reads the number from
// the source, so shares must be a literal.
func Search(t testing.TB, shares int) time.Time {
	t.Helper()
	if !Soaking() {
		return time.Time{}
	}
	length, err := time.ParseDuration(os.Getenv(SearchVariable))
	if err != nil {
		t.Fatalf("set %s to the duration of the search, such as 10m: %v", SearchVariable, err)
	}
	t.Logf("searching for %v (%d shares)", length, shares)
	return time.Now().Add(length)
}

// Timed declares a test of a promised time or rate, which it checks exactly only if Soaking is true. The runner
// finds the call in the source, and repeats the test in make soak.
func Timed(t testing.TB) {
	t.Helper()
	if !Soaking() {
		t.Log("time limits have slack; make soak checks them exactly")
	}
}

// NoRace skips a test under the race detector, which can find nothing in a test that has one thread, needs several
// times the memory of a test that holds gigabytes, and takes minutes for a test that repeats one step hundreds of times.
func NoRace(t testing.TB) {
	t.Helper()
	if race {
		t.Skip(Elsewhere + "the build without the race detector")
	}
}

// SlowRace declares a concurrent test that is slow under the race detector. make ci runs it only without the
// detector, and make long runs it both ways.
func SlowRace(t testing.TB) {
	t.Helper()
	if race {
		skipBelow(t, LevelLong)
	}
}

// Uncached keeps the runner from reusing the results of the package, because they depend on something that go test cannot see.
// go test reuses a result only for the same values of the variables that the tests have read.
func Uncached() { os.Getenv(RunVariable) }

// Lacks skips a test that this machine cannot run, or fails it with STRICT=1. The message says what is missing.
func Lacks(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(StrictVariable) == "1" {
		t.Fatalf(format, args...)
	}
	Uncached()
	t.Skipf(format, args...)
}
