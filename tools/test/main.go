// Command test runs petal's tests for make test, ci, long and soak. It must run in the root of the repository.
//
// go test builds and runs the tests, and caches their results. This program adds what go test lacks: it installs the tools that the tests
// declare through package testenv, runs several tests of real processes at once after those that compute, shows the progress, and counts
// the results. It continues after a failure, and never repeats a test. docs/internals/testing.md describes its use.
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
	uncached bool           // tests run even if go test has their results
	soakTime time.Duration
	waiters  int      // how many tests of real processes run at a time; one with a guest counts twice
	build    []string // the command that builds the program under test; nil for none
	checks   []check
	logs     string // the directory for the logs of failed tests; absolute
	out      io.Writer
}

// check is a command that examines the source. Its name is its id.
type check struct {
	name    string
	command []string
}

// checksOf has the checks of each target.
var checksOf = map[testenv.Level][]check{
	testenv.LevelTest: {{"vet", []string{"go", "vet", "./..."}}},
	testenv.LevelCI:   {{"lint", []string{"tools/test/lint.sh"}}},
	testenv.LevelLong: {{"lint", []string{"tools/test/lint.sh"}}},
}

func main() {
	if err := command(); errors.Is(err, errFailed) {
		os.Exit(1) // the counts have said it
	} else if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func command() (err error) {
	o := options{modules: []string{".", "appliance/csi"}, build: []string{"make", "-s", "build"}, only: regexp.MustCompile(""), out: os.Stdout}
	flag.TextVar(o.only, "only", o.only, "run the tests whose ids match this `pattern`; an id is PACKAGE.TEST, or race:PACKAGE.TEST")
	flag.StringVar((*string)(&o.needs), "needs", "", "run the tests that need this `tool`, or the fuzzers if it is "+fuzzTest)
	flag.BoolVar(&o.strict, "strict", false, "fail if a tool is missing")
	flag.BoolVar(&o.uncached, "uncached", false, "also run the tests that have passed on the same source")
	flag.DurationVar(&o.soakTime, "soaktime", time.Hour, "the time that the tests of soak share")
	depsOnly := flag.Bool("deps", false, "only install the tools")
	flag.Parse()
	o.level = testenv.Level(flag.Arg(0))
	if flag.NArg() != 1 || !slices.Contains(testenv.Levels, o.level) {
		return errors.New("usage: go run ./tools/test [FLAGS] test|ci|long|soak; -help lists the flags")
	}
	o.waiters = min(2*runtime.GOMAXPROCS(0), 8)
	if !hasNamespaces() {
		o.waiters = 1 // without network namespaces, the tests would compete for ports
	}
	if o.logs, err = filepath.Abs(filepath.Join("bin/test", string(o.level))); err != nil {
		return err
	}
	if o.level == testenv.LevelTest {
		o.modules = o.modules[:1] // the driver would need the libraries of Kubernetes
	}
	o.checks = checksOf[o.level]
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

// selectTests returns the tests of this run, and drops the checks that are not selected. Selecting nothing is an error.
func (o *options) selectTests() ([]*test, error) {
	tests, err := discover(o.modules)
	if err != nil {
		return nil, err
	}
	tests = slices.DeleteFunc(tests, func(t *test) bool {
		return !t.belongsTo(o.level) || !o.only.MatchString(t.id()) || o.needs != "" && !t.uses[string(o.needs)]
	})
	o.checks = slices.DeleteFunc(slices.Clone(o.checks), func(c check) bool { return !o.only.MatchString(c.name) || o.needs != "" })
	if len(tests)+len(o.checks) == 0 {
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
	stop := report.showSignsOfLife()
	err = r.stages(ctx, tests)
	stop()
	if err != nil {
		return err
	}
	return errors.Join(report.finish(), context.Cause(ctx))
}
