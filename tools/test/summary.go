package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"petal/tools/testenv"
)

func (c cost) String() string {
	if c.CPU == 0 {
		return fmt.Sprintf("%.1f s", c.Time.Seconds())
	}
	return fmt.Sprintf("%.1f s, CPU %.1f s", c.Time.Seconds(), c.CPU.Seconds())
}

func (r *report) printSlowest() {
	slices.SortStableFunc(r.results, func(a, b *result) int { return cmp.Compare(b.Time, a.Time) })
	fmt.Fprintln(r.out, "\nThe slowest tests:")
	for _, res := range r.results[:min(20, len(r.results))] {
		fmt.Fprintf(r.out, "  %-24v%s\n", res.cost, res.id())
	}
}

// printSkips prints each reason once, with the tests that it applies to. Tests that run elsewhere are only counted.
func (r *report) printSkips() {
	byReason := map[string][]string{}
	for _, res := range r.results {
		for subtest, reason := range res.skips {
			if res.race && strings.HasPrefix(reason, testenv.Elsewhere+"make") {
				reason += ", under the race detector"
			}
			byReason[reason] = append(byReason[reason], res.id()+subtest)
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
}

func (r *report) printFailures() {
	for _, res := range r.results {
		if res.outcome == failed {
			fmt.Fprintf(r.out, "\nFAILED: %s (%s)\n%s", res.id(), r.logFile(res.test), res.complaint())
		}
	}
}

var (
	crashLine = regexp.MustCompile(`^(panic: |fatal error: |WARNING: DATA RACE)`)
	remark    = regexp.MustCompile(`\.(Log|Skip)f?\(|testenv\.(Timed|Search|Long)\(`)
)

// complaint returns the first lines of a test's first failure. In verbose output a failure looks like any other
// message, so it is recognized by the line of source that it names.
func (r *result) complaint() string {
	lines := slices.Collect(strings.Lines(r.log))
	first := slices.IndexFunc(lines, func(line string) bool {
		m := logLine.FindStringSubmatch(line)
		if m == nil {
			return crashLine.MatchString(line)
		}
		text, _ := os.ReadFile(filepath.Join(r.dir, m[1]))
		source := strings.Split(string(text), "\n")
		number, _ := strconv.Atoi(m[2])
		return number < 1 || number > len(source) || !remark.MatchString(source[number-1])
	})
	if first < 0 {
		return ends(r.log, 4)
	}
	return ends(strings.Join(lines[first:min(first+8, len(lines))], ""), 4)
}

// ends returns the first and the last n lines of a text, and shortens long lines.
func ends(text string, n int) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(lines) > 2*n {
		lines = slices.Replace(lines, n, len(lines)-n, fmt.Sprintf("[%d more lines]", len(lines)-2*n))
	}
	var out strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&out, "%.500s\n", line)
	}
	return out.String()
}
