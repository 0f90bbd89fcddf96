package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// outcome is how a test has ended, in the words of package testing. It is empty while the test runs.
type outcome string

const (
	passed  outcome = "PASS"
	failed  outcome = "FAIL"
	skipped outcome = "SKIP"
)

// result is what is known about one run of a test.
type result struct {
	*test
	cost
	outcome outcome
	skips   map[string]string // the reasons, by the name of the subtest with a leading slash; "" is the test itself
	log     string
}

// cost is the time that a test has taken. CPU is zero if the test has shared its process.
type cost struct{ Time, CPU time.Duration }

func skip(t *test, reason string) *result {
	return &result{test: t, outcome: skipped, skips: map[string]string{"": reason}}
}

// marker begins the lines that package testing itself prints with -test.v=test2json, so that a test's output cannot
// be mistaken for them.
const marker = "\x16"

var (
	switchLine = regexp.MustCompile(marker + `=== (?:RUN|CONT|NAME) +(\S+)`)
	endLine    = regexp.MustCompile(marker + ` *--- (PASS|FAIL|SKIP): (\S+) \((\S+)\)`)
	logLine    = regexp.MustCompile(`^ +(\w+\.go):(\d+): (.*)`)

	// fuzzTimeUp matches the whole output of a fuzzer that has found nothing, and that Go 1.26 fails by chance when its time
	// is up (go.dev/issue/75804). A fuzzer that was minimizing a failing input can end with the same error, but says so before.
	fuzzTimeUp = regexp.MustCompile(`^=== RUN .*\n(fuzz: elapsed: .*\n)+--- FAIL: .*\n +context deadline exceeded\n=== NAME`)
)

// interpret returns the results of a job from the output and the error of its process. If the process has crashed,
// rest has the tests that it did not reach. There is always at least one result.
func interpret(j job, output string, err error) (results []*result, rest job) {
	if text := strings.ReplaceAll(output, marker, ""); fuzzTimeUp.MatchString(text) {
		return []*result{{test: j[0], outcome: passed, log: text}}, j[1:]
	}
	transcripts := split(output)
	for _, t := range j {
		if s := transcripts[t.name]; s != nil {
			results = append(results, s.result(t))
		} else {
			rest = append(rest, t)
		}
	}
	if len(results) == 0 {
		end := failed // a test that has not started must not pass
		if j[0].script != "" && err == nil {
			end = passed
		}
		return []*result{{test: j[0], outcome: end, log: fmt.Sprintf("%sthe error of the process: %v\n", output, err)}}, j[1:]
	}
	if err != nil && !slices.ContainsFunc(results, func(r *result) bool { return r.outcome == failed }) {
		for _, r := range results { // any of them may have caused it
			r.outcome = failed
			r.log = fmt.Sprintf("%sthe process failed outside a test: %v\n", strings.ReplaceAll(output, marker, ""), err)
		}
	}
	return results, rest
}

// transcript is the output of a top-level test. Its maps have the keys of result.skips.
type transcript struct {
	text     strings.Builder
	outcomes map[string]outcome
	lastLog  map[string]string
	took     time.Duration
}

// split divides the output of a test binary by its top-level tests.
func split(output string) map[string]*transcript {
	all := map[string]*transcript{}
	var current *transcript
	var subtest string
	enter := func(name string) {
		top, _, _ := strings.Cut(name, "/")
		if all[top] == nil {
			all[top] = &transcript{outcomes: map[string]outcome{}, lastLog: map[string]string{}}
		}
		current, subtest = all[top], name[len(top):]
	}
	for line := range strings.Lines(output) {
		if m := switchLine.FindStringSubmatch(line); m != nil {
			enter(m[1])
		} else if m := endLine.FindStringSubmatch(line); m != nil {
			enter(m[2])
			current.outcomes[subtest] = outcome(m[1])
			took, _ := time.ParseDuration(m[3]) // only for the order of the next run
			current.took = max(current.took, took)
		} else if m := logLine.FindStringSubmatch(line); m != nil && current != nil {
			current.lastLog[subtest] = m[3]
		}
		if current != nil && !strings.HasPrefix(line, marker+"=== NAME") {
			current.text.WriteString(strings.ReplaceAll(line, marker, ""))
		}
	}
	return all
}

// result judges a test. A test that has not ended has failed, and one whose subtests were all skipped was skipped.
func (s *transcript) result(t *test) *result {
	r := &result{test: t, cost: cost{Time: s.took}, outcome: s.outcomes[""], skips: map[string]string{}, log: s.text.String()}
	for name, end := range s.outcomes {
		if end == skipped {
			r.skips[name] = s.lastLog[name]
		}
	}
	switch {
	case r.outcome == "":
		r.outcome = failed
		r.log += "the process ended during the test\n"
	case r.outcome == passed && len(r.skips) > 0 && len(r.skips) == len(s.outcomes)-1:
		r.outcome = skipped
	}
	return r
}
