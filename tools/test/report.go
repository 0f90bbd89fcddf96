package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/tools/testenv"
)

// report shows the progress of a run, and collects its results. It is safe for concurrent use.
type report struct {
	*options
	began time.Time

	mu      sync.Mutex
	printed time.Time       // when the last line was printed
	running map[string]bool // the ids of tests
	results []*result
	err     error // from writing logs
}

func newReport(o *options) (*report, error) {
	r := &report{options: o, began: time.Now(), running: map[string]bool{}}
	return r, errors.Join(os.RemoveAll(o.logs), os.MkdirAll(o.logs, 0o755))
}

// print prints a line of progress. The caller holds mu.
func (r *report) print(format string, args ...any) {
	r.printed = time.Now()
	fmt.Fprintf(r.out, "%7v  %s\n", time.Since(r.began).Round(time.Second), fmt.Sprintf(format, args...))
}

// begin announces a stage.
func (r *report) begin(stage string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.print("== %s", stage)
}

// showSignsOfLife says what runs whenever nothing else has been printed for a while.
func (r *report) showSignsOfLife() (stop func()) {
	silence := 20 * time.Second
	if testenv.LevelCI.Below(r.level) {
		silence = 5 * time.Minute
	}
	done := make(chan struct{})
	go func() {
		for ticks := time.Tick(time.Second); ; {
			select {
			case <-done:
				return
			case <-ticks:
			}
			r.mu.Lock()
			if ids := slices.Sorted(maps.Keys(r.running)); time.Since(r.printed) >= silence {
				r.print("...  %s", cmp.Or(strings.Join(ids[:min(len(ids), 4)], ", "), "compiling"))
			}
			r.mu.Unlock()
		}
	}()
	return func() { done <- struct{}{} }
}

func (r *report) start(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[id] = true
}

func (r *report) endPackage(name string, hasFailed, cached bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case hasFailed:
		r.print("FAIL %s", name)
	case cached:
		r.print("ok   %s (cached)", name)
	default:
		r.print("ok   %s", name)
	}
}

// slow is the time from which a test gets a line of its own.
const slow = 5 * time.Second

// add records a result, and prints it if the test has failed or was slow.
func (r *report) add(res *result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, res.id)
	r.results = append(r.results, res)
	if res.outcome == failed {
		r.err = cmp.Or(r.err, os.WriteFile(r.logFile(res), []byte(res.log), 0o644))
		r.print("FAIL %s\n%s", res.id, ends(res.log, 40))
	} else if res.took >= slow {
		r.print("ok   %s (%.0f s)", res.id, res.took.Seconds())
	}
	res.log = ""
}

func (r *report) logFile(res *result) string {
	return filepath.Join(r.logs, strings.NewReplacer("/", "-", ":", "-").Replace(res.id)+".log")
}

var errFailed = errors.New("tests have failed")

// finish prints the summary, whose last line has the counts. It returns an error if a test has failed, or if none has run.
func (r *report) finish() error {
	var times strings.Builder
	counts := map[outcome]int{}
	slices.SortStableFunc(r.results, func(a, b *result) int { return cmp.Compare(b.took, a.took) })
	r.printSkips()
	for _, res := range r.results {
		counts[res.outcome]++
		fmt.Fprintf(&times, "%.2f\t%s\n", res.took.Seconds(), res.id)
		if res.outcome == failed {
			fmt.Fprintf(r.out, "FAILED: %s (%s)\n", res.id, r.logFile(res))
		}
	}
	fmt.Fprintf(r.out, "make %s took %v.\n", r.level, time.Since(r.began).Round(time.Second))
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", counts[passed], counts[failed], counts[skipped])
	err := errors.Join(r.err, os.WriteFile(filepath.Join(r.logs, "times"), []byte(times.String()), 0o644))
	switch {
	case err != nil:
		return err
	case counts[failed] > 0:
		return errFailed
	case counts[passed] == 0:
		return errors.New("no test has run")
	}
	return nil
}

// printSkips prints each reason once, with the tests that it applies to. Tests that run elsewhere are only counted.
func (r *report) printSkips() {
	byReason := map[string][]string{}
	for _, res := range r.results {
		for subtest, reason := range res.skips {
			if strings.HasPrefix(res.id, "race:") && strings.HasPrefix(reason, testenv.Elsewhere) {
				reason = testenv.Elsewhere + "the build without the race detector"
			}
			byReason[reason] = append(byReason[reason], res.id+subtest)
		}
	}
	if len(byReason) > 0 {
		fmt.Fprintln(r.out, "\nSkipped tests and subtests:")
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		ids := byReason[reason]
		fmt.Fprintf(r.out, "  %4d  %s\n", len(ids), cmp.Or(reason, "no reason was given"))
		if !strings.HasPrefix(reason, testenv.Elsewhere) {
			const indent = "          "
			slices.Sort(ids)
			fmt.Fprintln(r.out, indent+strings.Join(ids, "\n"+indent))
		}
	}
	fmt.Fprintln(r.out)
}

// ends returns the first and the last n lines of a text, and shortens long lines.
func ends(text string, n int) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, "=== ") })
	if len(lines) > 2*n {
		lines = slices.Replace(lines, n, len(lines)-n, fmt.Sprintf("[%d more lines]", len(lines)-2*n))
	}
	var out strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&out, "%.500s\n", line)
	}
	return out.String()
}
