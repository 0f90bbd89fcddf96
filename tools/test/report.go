package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"petal/tools/testenv"
)

// report collects the results of a run, and keeps what later runs need: the time of each test, and the tests that
// have passed on this source. Its methods expected and add may be called concurrently.
type report struct {
	*options
	began   time.Time
	earlier map[string]cost // by id, from earlier runs
	done    map[string]bool // the ids that an earlier run has passed on the same source
	resumed int

	mu      sync.Mutex
	results []*result
	err     error // from writing files
}

func newReport(o *options) (*report, error) {
	r := &report{options: o, began: time.Now(), earlier: map[string]cost{}, done: map[string]bool{}}
	if text, err := os.ReadFile(o.history); err == nil {
		json.Unmarshal(text, &r.earlier) // a damaged file costs only time
	}
	if text, err := os.ReadFile(r.passedFile()); err == nil {
		for line := range strings.Lines(string(text)) {
			id, whole, _ := strings.Cut(line, " ")
			r.done[id] = whole == "true\n" // the latest result counts
		}
	}
	return r, errors.Join(os.MkdirAll(filepath.Join(o.dir, "logs"), 0o755), os.MkdirAll(filepath.Dir(o.history), 0o755))
}

// sourceState returns a digest of the commit and of all changes in the work tree, or "" outside a git repository.
func sourceState() string {
	const script = "git rev-parse HEAD && git diff --binary HEAD && git ls-files -zo --exclude-standard | xargs -0r sha256sum"
	state, err := exec.Command("sh", "-c", script).Output()
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(state))
}

func (r *report) passedFile() string { return filepath.Join(r.dir, "passed-"+r.source) }

func (r *report) logFile(t *test) string {
	return filepath.Join(r.dir, "logs", strings.NewReplacer("/", "-", ":", "-").Replace(t.id())+".log")
}

// resume reports whether the test has already passed on this source, and counts it if so.
func (r *report) resume(t *test) bool {
	done := r.done[t.id()] && !r.again
	if done {
		r.resumed++
	}
	return done
}

// expected returns how long a test will probably take. It assumes that a new test is slow if it is a search.
func (r *report) expected(t *test) time.Duration {
	if c, known := r.earlier[t.id()]; known {
		return c.Time
	}
	if t.shares > 1 {
		return time.Minute
	}
	return quick
}

// add records a result, and prints it if the test has failed or was slow.
func (r *report) add(res *result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results = append(r.results, res)
	r.err = cmp.Or(r.err, os.WriteFile(r.logFile(res.test), []byte(res.log), 0o644))
	if res.outcome == failed || res.Time > 10*time.Second {
		fmt.Fprintf(r.out, "%7v  %s %s (%v)\n", time.Since(r.began).Round(time.Second), res.outcome, res.id(), res.cost)
	}
	if res.outcome == failed {
		fmt.Fprint(r.out, ends(res.log, 100))
	}
	if r.source != "" {
		r.err = cmp.Or(r.err, appendLine(r.passedFile(), fmt.Sprint(res.id(), " ", res.outcome == passed && !res.incomplete())))
	}
}

// incomplete reports whether a part of the test was skipped because the machine lacks something.
func (r *result) incomplete() bool {
	for _, reason := range r.skips {
		if !strings.HasPrefix(reason, testenv.Elsewhere) {
			return true
		}
	}
	return false
}

func appendLine(path, line string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, line)
	return errors.Join(err, f.Close())
}

// finish prints the summary and stores the times. It returns an error if a test has failed, or if none has run.
func (r *report) finish() error {
	costs, counts := maps.Clone(r.earlier), map[outcome]int{passed: r.resumed}
	for _, res := range r.results {
		costs[res.id()] = res.cost
		counts[res.outcome]++
	}
	r.printSlowest()
	r.printSkips()
	r.printFailures()
	fmt.Fprintf(r.out, "\nmake %s took %v. The log of each test is in %s.\n", r.level, time.Since(r.began).Round(time.Second), filepath.Join(r.dir, "logs"))
	if r.resumed > 0 {
		fmt.Fprintf(r.out, "%d tests had already passed on this source. To repeat them, remove %s.\n", r.resumed, r.passedFile())
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", counts[passed], counts[failed], counts[skipped])

	text, err := json.MarshalIndent(costs, "", "\t")
	err = errors.Join(r.err, err, os.WriteFile(r.history, text, 0o644))
	switch {
	case counts[failed] > 0:
		return errors.Join(err, errors.New("tests have failed"))
	case counts[passed] == 0:
		return errors.Join(err, errors.New("no test has run"))
	}
	return err
}
