package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"time"

	"petal/tools/testenv"
)

// runner builds and runs tests, and gives their results to the report.
type runner struct {
	*options
	report *report
}

// job is the tests that one process runs. They belong to one suite.
type job []*test

// quick is the time below which the tests of a suite share a process, because starting one would cost as much.
const quick = 500 * time.Millisecond

// lane is a kind of test that has its own queue and workers.
type lane int

const (
	computing lane = iota // gets the time that the other lanes leave
	waiting               // tests of real processes, which mostly wait
	hosting               // those of them with a guest, which can use a whole processor
)

// hasNamespaces reports whether each test of processes can have a network of its own.
var hasNamespaces = sync.OnceValue(func() bool { return exec.Command("unshare", "--net", "true").Run() == nil })

func (t *test) lane() lane {
	switch {
	case !t.processes:
		return computing
	case t.uses[string(testenv.Guest)] && hasNamespaces():
		return hosting
	}
	return waiting
}

// overlap runs the tests of all lanes at the same time. Each build's tests start as soon as it is ready.
func (r *runner) overlap(ctx context.Context, tests []*test) {
	var queues []chan job
	var workers sync.WaitGroup
	for _, width := range []int{computing: runtime.NumCPU() + 1, waiting: r.waiters, hosting: max(1, runtime.NumCPU()/2)} {
		queue := make(chan job, len(tests))
		queues = append(queues, queue)
		for range width {
			workers.Go(func() {
				for j := range queue {
					r.execute(ctx, j, 0)
				}
			})
		}
	}
	for _, together := range builds(tests) {
		for _, j := range r.jobs(r.build(ctx, together)) {
			queues[j[0].lane()] <- j
		}
	}
	for _, queue := range queues {
		close(queue)
	}
	workers.Wait()
}

// builds divides tests into those that one go command can build, in the order in which they should start.
func builds(tests []*test) (all [][]*test) {
	// The lint script follows the unit tests, because it reuses their compiled packages.
	rank := func(t *test) int {
		return slices.Index([]bool{t.processes, !t.race && t.script == "", !t.race, true}, true)
	}
	order := func(a, b *test) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.module, b.module)) }
	tests = slices.SortedStableFunc(slices.Values(tests), order)
	for i, t := range tests {
		if i == 0 || order(tests[i-1], t) != 0 {
			all = append(all, nil)
		}
		all[len(all)-1] = append(all[len(all)-1], t)
	}
	return all
}

// jobs gives each slow or unknown test a process of its own, slowest first, and then one process to the quick tests
// of each suite.
func (r *runner) jobs(tests []*test) (jobs []job) {
	shared := map[*suite]int{}
	slices.SortStableFunc(tests, func(a, b *test) int { return cmp.Compare(r.report.expected(b), r.report.expected(a)) })
	for _, t := range tests {
		if i, ok := shared[t.suite]; ok {
			jobs[i] = append(jobs[i], t)
			continue
		}
		if r.report.expected(t) < quick && !t.processes {
			shared[t.suite] = len(jobs)
		}
		jobs = append(jobs, job{t})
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

// soak runs one test at a time. The tests of time limits come first, and get at most a quarter of the time if there
// are searches. Each search then gets its share of the time that is left, so that later ones make up for an overrun.
func (r *runner) soak(ctx context.Context, tests []*test) {
	var built []*test
	for _, together := range builds(tests) {
		built = append(built, r.build(ctx, together)...)
	}
	slices.SortStableFunc(built, func(a, b *test) int { return cmp.Or(a.soakStage()-b.soakStage(), b.shares-a.shares) })
	shares, end := 0, time.Now().Add(r.soakTime)
	for _, t := range built {
		shares += t.shares
	}
	for _, t := range built {
		left := time.Until(end)
		if t.shares > 0 {
			left = left / time.Duration(shares) * time.Duration(t.shares)
			shares -= t.shares
		} else if shares > 0 {
			left -= r.soakTime * 3 / 4
		}
		if left < time.Second {
			r.report.add(skip(t, fmt.Sprintf("SOAKTIME=%v leaves no time for it", r.soakTime)))
			continue
		}
		r.execute(ctx, job{t}, left.Truncate(time.Second))
	}
}
