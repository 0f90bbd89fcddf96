// Package testenv lets a test declare what it is and what it needs. It is not shipped.
//
// Tests run at one of three levels. A plain go test runs at the level Short, like make test. The program in
// tools/test runs them all, and docs/internals/testing.md explains the rules.
package testenv

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// Level says how thorough a run of the tests is.
type Level string

// The levels, each named after its target in the Makefile.
const (
	LevelShort Level = "test" // every kind of test, in its short form
	LevelLong  Level = "long" // every test once, in full
	LevelSoak  Level = "soak" // timed searches and exact time limits, on an idle machine
)

// The environment variables through which a test learns about its run.
const (
	LevelVariable  = "PETAL_LEVEL"  // a Level; empty means LevelShort
	SearchVariable = "PETAL_SEARCH" // the duration of a search at LevelSoak, such as 10m
	StrictVariable = "STRICT"       // 1 makes a test fail if it lacks something
)

// Elsewhere begins the reason of a skip if another target or another build runs the test. The runner counts such
// skips, and lists all others.
const Elsewhere = "left to "

func level() Level {
	switch l := Level(os.Getenv(LevelVariable)); l {
	case "":
		return LevelShort
	case LevelShort, LevelLong, LevelSoak:
		return l
	default:
		panic(fmt.Sprintf("%s=%s: use %s, %s or %s", LevelVariable, l, LevelShort, LevelLong, LevelSoak))
	}
}

// Long leaves a test or a subtest to make long. The test of a fault that once lost data must not call it.
func Long(t testing.TB) {
	t.Helper()
	if level() == LevelShort {
		t.Skip(Elsewhere + "make long")
	}
}

// Soak leaves a search that has no useful short form to make soak. The test must also call Search.
func Soak(t testing.TB) {
	t.Helper()
	if !Soaking() {
		t.Skip(Elsewhere + "make soak")
	}
}

// Full reports whether tests run in full. Under the race detector they always have their short form.
func Full() bool { return level() != LevelShort && !race }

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

// SlowRace declares a concurrent test that is slow under the race detector. make test runs it only without the
// detector, and make long runs it both ways.
func SlowRace(t testing.TB) {
	t.Helper()
	if race {
		Long(t)
	}
}

// Lacks skips a test that this machine cannot run, or fails it with STRICT=1. The message says what is missing.
func Lacks(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(StrictVariable) == "1" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}
