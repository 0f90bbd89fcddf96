package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"petal/tools/testenv"
)

// runner runs tests, and gives their results to the report.
type runner struct {
	*options
	report *report
}

// job is the tests that one go test runs. They belong to one module and one build.
type job []*test

// hasNamespaces reports whether each test of processes can have a network of its own.
var hasNamespaces = sync.OnceValue(func() bool { return exec.Command("unshare", "--net", "true").Run() == nil })

// stages runs one kind of work after the other, so that no node has to renew its lease while a compiler uses the processors.
func (r *runner) stages(ctx context.Context, tests []*test) error {
	if r.build != nil {
		r.report.begin("building petal; that takes about 3 minutes the first time")
		if output, err := r.output(ctx, r.build); err != nil {
			return fmt.Errorf("%s%w", output, err)
		}
	}
	for _, c := range r.checks {
		r.report.begin(c.name)
		r.check(ctx, c)
	}
	if r.level == testenv.LevelSoak {
		r.runModules(ctx, only(tests, func(t *test) bool { return t.race }))
		r.soak(ctx, only(tests, func(t *test) bool { return !t.race }))
		return nil
	}
	r.runModules(ctx, only(tests, func(t *test) bool { return !t.processes }))
	r.runProcesses(ctx, only(tests, func(t *test) bool { return t.processes }))
	return nil
}

// runModules runs the tests that compute, first without the race detector and then with it.
func (r *runner) runModules(ctx context.Context, tests []*test) {
	for _, module := range r.modules {
		for _, race := range []bool{false, true} {
			r.runUnits(ctx, only(tests, func(t *test) bool { return t.module == module && t.race == race }))
		}
	}
}

// runUnits runs the tests that compute, of one module and one build.
func (r *runner) runUnits(ctx context.Context, j job) {
	if len(j) == 0 {
		return
	}
	if j[0].race && testenv.Compiler.Fetch() != nil {
		for _, t := range j {
			r.report.add(skip(t, "the race detector needs a C compiler"))
		}
		return
	}
	r.report.begin(j.describe())
	r.execute(ctx, j, 0)
}

// compile puts the packages of some tests into Go's cache. A package that does not compile fails later, in its jobs.
func (r *runner) compile(ctx context.Context, tests []*test) {
	for _, module := range r.modules {
		if j := job(only(tests, func(t *test) bool { return t.module == module })); len(j) > 0 {
			r.output(ctx, append([]string{"go", "-C", module, "test", "-vet=off", "-run=^$"}, j.packages()...))
		}
	}
}

func only(tests []*test, keep func(*test) bool) []*test {
	return slices.DeleteFunc(slices.Clone(tests), func(t *test) bool { return !keep(t) })
}

func (j job) describe() string {
	text := fmt.Sprintf("the tests of %d packages", len(j.packages()))
	if j[0].module != "." {
		text += " in " + j[0].module
	}
	if j[0].race {
		text += ", under the race detector"
	}
	return text
}

// runProcesses runs the tests of real processes, several jobs at a time.
func (r *runner) runProcesses(ctx context.Context, tests []*test) {
	for _, t := range only(tests, func(t *test) bool { return r.level.Below(t.level) }) {
		r.report.add(skip(t, testenv.Elsewhere+"make "+string(t.level)))
	}
	tests = only(tests, func(t *test) bool { return !r.level.Below(t.level) })
	if len(tests) == 0 {
		return
	}
	r.report.begin(fmt.Sprintf("%d tests of real processes", len(tests)))
	r.compile(ctx, tests) // each job would otherwise compile the same package
	places := semaphore.NewWeighted(int64(r.waiters))
	var running sync.WaitGroup
	for _, j := range r.divide(tests) {
		weight := int64(1)
		if j[0].hasGuest() {
			weight = int64(min(2, r.waiters))
		}
		if places.Acquire(ctx, weight) != nil {
			break
		}
		running.Go(func() {
			defer places.Release(weight)
			r.execute(ctx, j, 0)
		})
	}
	running.Wait()
}

// hasGuest reports whether a test may boot a kernel, which can use a whole processor.
func (t *test) hasGuest() bool {
	return t.uses[string(testenv.Guest)] || t.uses[string(testenv.Machine)]
}

// jobSize is the number of tests of processes that share the cost of linking their program.
const jobSize = 4

// divide makes jobs of the tests of processes. Searches and tests with guests take longest, so they come first and alone. The jobs depend only
// on the list of tests, so that go test finds their results in its cache.
func (r *runner) divide(tests []*test) (jobs []job) {
	isSlow := func(t *test) bool { return t.shares > 0 || t.hasGuest() }
	slow := only(tests, isSlow)
	slices.SortStableFunc(slow, func(a, b *test) int { return b.shares - a.shares })
	for _, t := range slow {
		jobs = append(jobs, job{t})
	}
	for _, t := range only(tests, func(t *test) bool { return !isSlow(t) }) {
		if last := len(jobs) - 1; last >= len(slow) && len(jobs[last]) < jobSize && jobs[last][0].suite == t.suite {
			jobs[last] = append(jobs[last], t)
		} else {
			jobs = append(jobs, job{t})
		}
	}
	return jobs
}

// soakStage orders the tests of make soak, so that those which overrun most come last. One case of a search on real processes
// can take half an hour, and must not take the time of the fuzzers, which make long does not run.
func (t *test) soakStage() int {
	switch {
	case t.shares == 0:
		return 0
	case t.isFuzz():
		return 1
	case !t.processes:
		return 2
	}
	return 3
}

// soak runs one test at a time. Its time begins after the tests that are too slow for make long. The tests of time limits then get at
// most a quarter of it if there are searches. Each search gets its share of what is left, so that later ones make up for an overrun.
func (r *runner) soak(ctx context.Context, tests []*test) {
	slices.SortStableFunc(tests, func(a, b *test) int { return cmp.Or(a.soakStage()-b.soakStage(), b.shares-a.shares) })
	r.compile(ctx, tests)
	isSlow := func(t *test) bool { return t.needsSoak() && t.shares == 0 }
	for _, t := range only(tests, isSlow) {
		r.report.begin(t.id())
		r.execute(ctx, job{t}, 0)
	}
	tests = slices.DeleteFunc(tests, isSlow)
	shares, end := 0, time.Now().Add(r.soakTime)
	for _, t := range tests {
		shares += t.shares
	}
	for _, t := range tests {
		left := time.Until(end)
		if t.shares > 0 {
			left = max(left/time.Duration(shares)*time.Duration(t.shares), min(left, time.Second))
			shares -= t.shares
		} else if shares > 0 {
			left -= r.soakTime * 3 / 4
		}
		if t.needsSoak() {
			left = max(left, time.Second)
		}
		if left < time.Second {
			r.report.add(skip(t, fmt.Sprintf("SOAKTIME=%v leaves no time for it", r.soakTime)))
			continue
		}
		r.report.begin(t.id())
		r.execute(ctx, job{t}, left.Truncate(time.Second))
	}
}
