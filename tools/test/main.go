// Command test runs petal's tests for make test, make long and make soak. It must run in the root of the repository.
//
// It reads what the tests declare through package testenv, installs their tools, and builds one binary for each
// package, with and without the race detector. It starts the slowest tests first, and runs tests that wait beside
// tests that compute. It continues after a failure, and ends with the slowest tests, the skips and the failures.
// docs/internals/testing.md describes its use.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"syscall"
	"time"

	"petal/tools/testenv"
)

// options describes one run.
type options struct {
	level    testenv.Level
	modules  []string       // directories with a go.mod
	only     *regexp.Regexp // selects tests by their ids
	needs    testenv.Tool   // if set, selects the tests that need this tool
	strict   bool           // a missing tool is an error
	soakTime time.Duration
	waiters  int    // how many tests of real processes run at a time
	lint     string // the script that checks the source; empty for none
	dir      string // for binaries, logs and the list of passed tests; absolute
	history  string // the file with the times of earlier runs
	source   string // identifies the state of the source, if the run is to resume an earlier one
	again    bool   // run even the tests that have passed on that source
	out      io.Writer
}

func main() {
	if err := command(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func command() error {
	o := options{modules: []string{".", "appliance/csi"}, lint: "tools/test/lint.sh", only: regexp.MustCompile(""), out: os.Stdout}
	flag.TextVar(o.only, "only", o.only, "run the tests whose ids match this `pattern`; an id is PACKAGE.TEST, or race:PACKAGE.TEST")
	flag.StringVar((*string)(&o.needs), "needs", "", "run the tests that need this `tool`")
	flag.BoolVar(&o.strict, "strict", false, "fail if a tool is missing")
	flag.DurationVar(&o.soakTime, "soaktime", time.Hour, "the time that the tests of soak share")
	flag.IntVar(&o.waiters, "waiters", min(runtime.NumCPU()+1, 8), "how many tests of real processes run at a time, besides those with a guest")
	depsOnly := flag.Bool("deps", false, "only install the tools")
	flag.Parse()
	o.level = testenv.Level(flag.Arg(0))
	if flag.NArg() != 1 || o.waiters < 1 || !slices.Contains([]testenv.Level{testenv.LevelShort, testenv.LevelLong, testenv.LevelSoak}, o.level) {
		return errors.New("usage: go run ./tools/test [FLAGS] test|long|soak; -help lists the flags")
	}
	if !hasNamespaces() {
		o.waiters = 1 // without network namespaces, the tests would compete for ports
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	o.history = filepath.Join(cache, "petal", "times-"+string(o.level)+".json")
	if o.dir, err = filepath.Abs("bin/test"); err != nil {
		return err
	}
	if o.level == testenv.LevelLong {
		o.source = sourceState()
		o.again = o.only.String() != "" || o.needs != ""
	}
	tests, err := o.selectTests()
	if err != nil {
		return err
	}
	if err := o.installTools(tests); err != nil || *depsOnly {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	return o.run(ctx, tests)
}

// selectTests returns the tests of this run. Selecting none is an error.
func (o *options) selectTests() ([]*test, error) {
	tests, err := discover(o.modules)
	if err != nil {
		return nil, err
	}
	if o.lint != "" {
		tests = append(tests, &test{suite: &suite{dir: ".", script: o.lint}, name: "lint"})
	}
	tests = slices.DeleteFunc(tests, func(t *test) bool {
		return !o.only.MatchString(t.id()) || o.needs != "" && !t.uses[string(o.needs)] || o.level == testenv.LevelSoak && !t.soaks()
	})
	if len(tests) == 0 {
		return nil, fmt.Errorf("no test of make %s matches %q; ids look like cluster/brick.TestCrashAtEveryCall", o.level, o.only)
	}
	return tests, nil
}

// run runs the tests and prints the summary. It returns an error unless each test has passed or was skipped.
func (o *options) run(ctx context.Context, tests []*test) error {
	report, err := newReport(o)
	if err != nil {
		return err
	}
	r := &runner{options: o, report: report}
	tests = slices.DeleteFunc(tests, report.resume)
	if o.level == testenv.LevelSoak {
		r.soak(ctx, tests)
	} else {
		r.overlap(ctx, tests)
	}
	return errors.Join(report.finish(), context.Cause(ctx))
}
