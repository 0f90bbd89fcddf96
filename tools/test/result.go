package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// outcome is how a test has ended, in the words of go test -json.
type outcome string

const (
	passed  outcome = "pass"
	failed  outcome = "fail"
	skipped outcome = "skip"
)

// result is what is known about one run of a top-level test, or of a check.
type result struct {
	id      string
	outcome outcome
	took    time.Duration
	skips   map[string]string // the reasons, by the name of the subtest with a leading slash; "" is the test itself
	log     string
}

func skip(t *test, reason string) *result {
	return &result{id: t.id(), outcome: skipped, skips: map[string]string{"": reason}}
}

// event is a line of go test -json; see go doc test2json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
	ImportPath, FailedBuild       string  // the build that has printed Output, and the one that has kept the package from running
}

// collector turns the events of a job into results.
type collector struct {
	job      job
	report   *report
	packages map[string]*packageRun // by import path
	builds   map[string]string      // the output of the compiler
	failed   bool                   // a failure of the job has been reported
	excused  bool                   // go test fails for a reason that is no fault; see fuzzTimeUp
}

// packageRun is the state of a package whose tests run.
type packageRun struct {
	prefix  string                 // of the ids of its tests
	waiting map[string]bool        // the tests of the job that have not started
	running map[string]*transcript // by the name of the top-level test
	output  strings.Builder        // what no test has printed
	failed  bool
}

// transcript is the output of a top-level test. Its maps have the keys of result.skips.
type transcript struct {
	text     strings.Builder
	lastLog  map[string]string
	skips    map[string]string
	subtests int // that have ended
}

func newCollector(j job, r *report) *collector {
	c := &collector{job: j, report: r, packages: map[string]*packageRun{}, builds: map[string]string{}}
	for _, t := range j {
		if c.packages[t.path] == nil {
			c.packages[t.path] = &packageRun{prefix: strings.TrimSuffix(t.id(), t.name), waiting: map[string]bool{}, running: map[string]*transcript{}}
		}
		c.packages[t.path].waiting[t.name] = true
	}
	return c
}

// read handles the events until their end. go test prints nothing else on its standard output.
func (c *collector) read(events io.Reader) {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			c.handle(e)
		}
		if err != nil {
			return
		}
	}
}

var logLine = regexp.MustCompile(`^ +\w+\.go:\d+: (.*)`)

func (c *collector) handle(e event) {
	if e.ImportPath != "" {
		c.builds[e.ImportPath] += e.Output
	}
	p := c.packages[e.Package]
	if p == nil {
		return
	}
	end := outcome(e.Action)
	ends := end == passed || end == failed || end == skipped
	name, _, _ := strings.Cut(e.Test, "/")
	subtest := e.Test[len(name):]
	if e.Action == "run" && subtest == "" {
		delete(p.waiting, name)
		p.running[name] = &transcript{lastLog: map[string]string{}, skips: map[string]string{}}
		c.report.start(p.prefix + name)
	}
	s := p.running[name]
	switch {
	case e.Test == "" && ends:
		c.endPackage(e.Package, end, c.builds[e.FailedBuild])
	case s == nil:
		p.output.WriteString(e.Output)
	case !ends:
		s.text.WriteString(e.Output)
		if m := logLine.FindStringSubmatch(e.Output); m != nil {
			s.lastLog[subtest] = m[1]
		}
	default:
		if end == skipped {
			s.skips[subtest] = s.lastLog[subtest]
		}
		if subtest != "" {
			s.subtests++
			return
		}
		c.endTest(p, name, end, time.Duration(e.Elapsed*float64(time.Second)))
	}
}

// fuzzTimeUp matches the whole output of a fuzzer that has found nothing, and that Go 1.26 fails by chance when its time
// is up (go.dev/issue/75804). A fuzzer that was minimizing a failing input can end with the same error, but says so before.
var fuzzTimeUp = regexp.MustCompile(`^=== RUN .*\n(fuzz: elapsed: .*\n)+--- FAIL: .*\n +context deadline exceeded\n(=== NAME.*\n)?$`)

// endTest reports a test. One whose subtests were all skipped was skipped.
func (c *collector) endTest(p *packageRun, name string, end outcome, took time.Duration) {
	s := p.running[name]
	delete(p.running, name)
	switch {
	case end == passed && s.subtests > 0 && len(s.skips) == s.subtests:
		end = skipped
	case end == failed && fuzzTimeUp.MatchString(s.text.String()):
		end, c.excused = passed, true
	}
	c.add(p, &result{id: p.prefix + name, outcome: end, took: took, skips: s.skips, log: s.text.String()})
}

func (c *collector) add(p *packageRun, res *result) {
	if res.outcome == failed {
		p.failed, c.failed = true, true
	}
	c.report.add(res)
}

// endPackage reports the tests that have not ended as failed. It adds a failure of the package itself if that has failed outside
// its tests, or has not run them all.
func (c *collector) endPackage(path string, end outcome, build string) {
	p := c.packages[path]
	delete(c.packages, path)
	for _, name := range slices.Sorted(maps.Keys(p.running)) {
		fmt.Fprintf(&p.running[name].text, "%sthe process ended during the test\n", &p.output)
		c.endTest(p, name, failed, 0)
	}
	fuzzes := len(c.job) == 1 && c.excused
	if end == failed && !p.failed && !fuzzes || len(p.waiting) > 0 {
		log := fmt.Sprintf("%s%s%d tests have not run\n", build, &p.output, len(p.waiting))
		c.add(p, &result{id: p.prefix + "package", outcome: failed, log: log})
	}
	if !c.job[0].processes {
		c.report.endPackage(strings.TrimSuffix(p.prefix, "."), p.failed, strings.Contains(p.output.String(), "(cached)"))
	}
}

// end must follow read. It takes the error of go test.
func (c *collector) end(err error) {
	for _, path := range slices.Sorted(maps.Keys(c.packages)) {
		c.endPackage(path, failed, fmt.Sprintln(err))
	}
	if err != nil && !c.failed && !c.excused {
		c.report.add(&result{id: c.job[0].id(), outcome: failed, log: fmt.Sprintln(err)})
	}
}
