package operator

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/health"
	"petal/cluster/brick"
	"petal/tools/testenv"
)

//testenv:norace The simulator has one thread.

var (
	seedFlag  = flag.Uint64("seed", 0, "run only this seed, and show what the operator does")
	nodesFlag = flag.Bool("nodes", false, "with -seed or in TestScenarios: show the logs of the nodes, too")
	firstFlag = flag.Uint64("first", HomesFrom-150, "the first seed of TestSoak")
	countFlag = flag.Uint64("seeds", 200, "the least number of seeds of TestSoak")
	childFlag = flag.Bool("child", false, "TestSoak runs its seeds in this process, and prints their results")
)

func TestMain(m *testing.M) {
	// Commands that wait watch for signals. The goroutines for that must not start within a synctest bubble.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGUSR1)
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}

var simTimeouts = Timeouts{Poll: time.Second, Safe: 5 * time.Second, Lossy: 15 * time.Second, GiveUp: 400 * time.Second,
	Marker: 2*brick.MarkerTick + time.Millisecond}

// result is the result of a simulated run.
type result struct {
	Outcome
	Seed    uint64
	Mark    uint64 // equal runs have equal marks
	Virtual time.Duration
	Error   string
	Log     []string
}

// simulate carries out a plan in the simulator.
func simulate(t *testing.T, p Plan, logf func(string, ...any)) (r result) {
	defer runtime.GC() // Pebble pools channels, which must not leave their bubble; two collections empty every sync.Pool
	defer runtime.GC()
	if logf == nil {
		logf = func(format string, args ...any) { r.Log = append(r.Log, fmt.Sprintf(format, args...)) }
	}
	synctest.Test(t, func(*testing.T) {
		w := newSimWorld(p, logf, *nodesFlag)
		outcome, err := Run(w, p, simTimeouts, logf)
		r.Outcome, r.Seed, r.Mark, r.Virtual = outcome, p.Seed, w.lab.Mark(), w.Now()
		if err != nil {
			r.Error = err.Error()
		}
		w.close()
	})
	return r
}

// TestSeeds checks a few fixed seeds, or the one that -seed names.
func TestSeeds(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	runSeeds(t, NewPlan, 1, 2, 6, 24, 74, 120, 369, 734, 843, HomesFrom)
}

// TestLossSeeds does the same with plans in which an administrator goes on working between a loss and its repair.
func TestLossSeeds(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	runSeeds(t, NewLossPlan, 1, 5, 27, 116, 243, 20032, 20140, 700156, 700292, 1140280, 1250289)
}

func runSeeds(t *testing.T, newPlan func(uint64, []Kind) Plan, seeds ...uint64) {
	if *seedFlag != 0 {
		r := simulate(t, newPlan(*seedFlag, Kinds), func(format string, args ...any) { fmt.Printf(format+"\n", args...) })
		if t.Logf("%+v", r.Outcome); r.Error != "" {
			t.Fatal(r.Error)
		}
		return
	}
	for _, seed := range seeds {
		if r := simulate(t, newPlan(seed, Kinds), nil); r.Error != "" {
			t.Errorf("%s\n%s", strings.Join(r.Log, "\n"), r.Error)
		}
	}
}

// TestSameSeedSameRun checks that a seed replays.
func TestSameSeedSameRun(t *testing.T) {
	testenv.CI(t)
	a, b := simulate(t, NewPlan(7, Kinds), nil), simulate(t, NewPlan(7, Kinds), nil)
	if a.Mark != b.Mark || !slices.Equal(a.Log, b.Log) {
		t.Errorf("two runs differ:\n%s\n\n%s", strings.Join(a.Log, "\n"), strings.Join(b.Log, "\n"))
	}
}

// TestSoak runs many seeds, and checks that they and the scenarios raise and clear every condition.
func TestSoak(t *testing.T) {
	testenv.Soak(t)
	results := search(t, NewPlan, *firstFlag, *countFlag, testenv.Search(t, 20))
	if !*childFlag {
		summarize(t, append(results, runScenarios(t)...))
	}
}

// TestLossSoak runs many seeds of TestLossSeeds. In make soak they are fresh.
func TestLossSoak(t *testing.T) {
	testenv.Long(t)
	first, count := *firstFlag, *countFlag
	if !*childFlag {
		count /= 5
		if testenv.Soaking() {
			first = uint64(time.Now().Unix())
		}
	}
	results := search(t, NewLossPlan, first, count, testenv.Search(t, 20))
	t.Logf("%d seeds from %d", len(results), first)
}

// search runs at least count seeds, and more until a deadline. It starts one process for each core, because a process
// cannot run two simulations concurrently. Such a child runs the same test, and prints its results.
func search(t *testing.T, newPlan func(uint64, []Kind) Plan, next, count uint64, until time.Time) (results []result) {
	if *childFlag {
		for i := range count {
			json.NewEncoder(os.Stdout).Encode(simulate(t, newPlan(next+i, Kinds), nil))
		}
		return nil
	}
	const batch = 10
	var mu sync.Mutex
	var all sync.WaitGroup
	end := next + count
	for range runtime.GOMAXPROCS(0) {
		all.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			for next < end || time.Now().Before(until) {
				first, last := next, next+batch
				for next = last; first < last; {
					mu.Unlock()
					some := runChild(t.Name(), first, last)
					mu.Lock()
					results, first = append(results, some...), first+uint64(len(some))
					for _, r := range some {
						if r.Error != "" {
							t.Errorf("seed %d:\n%s\n%s", r.Seed, strings.Join(r.Log, "\n"), r.Error)
						}
					}
				}
			}
		})
	}
	all.Wait()
	return results
}

// runChild runs seeds in another process. If that crashes, the last result describes the crash.
func runChild(test string, first, end uint64) (results []result) {
	cmd := exec.Command(os.Args[0], "-test.run=^"+test+"$", "-test.timeout=1h", "-child", fmt.Sprint("-first=", first), fmt.Sprint("-seeds=", end-first))
	var errs bytes.Buffer
	cmd.Env, cmd.Stderr, cmd.SysProcAttr = append(os.Environ(), "GOMAXPROCS=1"), &errs, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.Output()
	lines := bufio.NewScanner(bytes.NewReader(out))
	for lines.Buffer(nil, len(out)+1); lines.Scan(); {
		var r result
		if json.Unmarshal(lines.Bytes(), &r) == nil {
			results = append(results, r)
		}
	}
	if seed := first + uint64(len(results)); seed < end {
		results = append(results, result{Seed: seed, Error: fmt.Sprintf("the simulation has crashed: %v\n%.3000s", err, &errs)})
	}
	return results
}

// raisedBy names the tests that raise and clear the conditions which need dm-crypt, a host that behaves like ransomware, or a second cluster.
var raisedBy = map[health.Code]string{"brick-locked": "TestEncryption", "disk-overwritten": "TestLocks",
	"cluster-replaced": "TestClusterRestore", "backup-inherited": "TestClusterRestore",
	"address-unavailable": "TestLateAddresses", "state-not-saved": "TestFullSystemDrive", "retention-short": "TestStoredShortRetention"}

func summarize(t *testing.T, results []result) {
	var failed []uint64
	var fixes, lossy, hidden int
	codes := map[string]int{}
	for _, r := range results {
		if r.Error != "" {
			failed = append(failed, r.Seed)
		}
		fixes, lossy, hidden = fixes+r.Fixes, lossy+min(r.Lost, 1), hidden+min(r.Hidden, 1)
		for code := range r.Codes {
			codes[code]++
		}
	}
	slices.Sort(failed)
	t.Logf("%d runs with %d fixes; %d have lost blocks that had no good copy, and %d have needed an outdated copy; failed: %v",
		len(results), fixes, lossy, hidden, failed)
	for _, code := range health.Codes() {
		switch n := codes[string(code)]; {
		case n > 0:
			t.Logf("%-24s raised and cleared in %d runs", code, n)
		case slices.Contains(ProcessCodes, string(code)):
			t.Logf("%-24s left to TestOperatorScenarios in package integration", code)
		case raisedBy[code] != "":
			t.Logf("%-24s left to %s in package integration", code, raisedBy[code])
		case strings.HasPrefix(string(code), "drive-"):
			t.Logf("%-24s needs a drive that reports its health; packages drive and health test it", code)
		default:
			t.Errorf("%-24s was not raised and cleared in any run", code)
		}
	}
}
