package sim

import (
	"bytes"
	"cmp"
	"flag"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

//testenv:norace The simulator has one thread.

var (
	seedFlag   = flag.Uint64("seed", 0, "replay this seed, with a trace to -trace")
	traceFlag  = flag.String("trace", "", "file for the trace of -seed; - is the standard output")
	timeFlag   = flag.Duration("simtime", 0, "real time to spend on fresh seeds")
	schemeFlag = flag.String("scheme", "", "scheme of the disk with -seed; default: by the seed")
	parityFlag = flag.Bool("parity", false, "every disk has parity")
	classFlag  = flag.Bool("classes", false, "every cluster has two classes")
	cacheFlag  = flag.Bool("writeback", false, "every run is a write-back run")
	outageFlag = flag.Bool("outages", false, "drives have outages in every run")
	pathsFlag  = flag.Bool("paths", false, "every run has failing paths")
	faultFlag  = flag.String("faults", "", "names of the faults, with commas; default: by the seed")
	workerFlag = flag.Int("simworkers", 2, "how many fresh seeds to run at a time")
	firstFlag  = flag.Uint64("first", 0, "first of the fresh seeds; 0: by the calendar")
)

// TestSeed replays a seed: make sim SEED=n.
func TestSeed(t *testing.T) {
	if *seedFlag == 0 {
		t.Skip(testenv.Elsewhere + "make sim SEED=n")
	}
	cfg := flagged(*seedFlag, chosen(t))
	if *schemeFlag != "" {
		scheme, err := placement.ParseScheme(*schemeFlag)
		if err != nil {
			t.Fatal(err)
		}
		cfg.Scheme = scheme
	}
	cfg.Trace = traceOf(t)
	logRun(t, Run(cfg))
}

// traceOf returns the writer that -trace selects.
func traceOf(t *testing.T) io.Writer {
	switch *traceFlag {
	case "":
		return nil
	case "-":
		return os.Stdout
	}
	f, err := os.Create(*traceFlag)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func chosen(t *testing.T) (f Faults) {
	for name := range strings.SplitSeq(*faultFlag, ",") {
		i := slices.Index(faultNames[:], name)
		if i < 0 && name != "" {
			t.Fatalf("no fault is called %q: there are %v", name, faultNames)
		} else if name != "" {
			f |= 1 << i
		}
	}
	return f
}

// TestFreshSeeds runs new seeds in make soak, or for the time that -simtime gives. Otherwise it runs a fixed range of
// seeds that have all workloads.
func TestFreshSeeds(t *testing.T) {
	length := cmp.Or(*timeFlag, time.Until(testenv.Search(t, 80)))
	first, least := cmp.Or(*firstFlag, 9100000), testenv.Scale(2, 12)
	if length > 0 {
		first, least = cmp.Or(*firstFlag, uint64(time.Now().UnixMicro())), 1
	}
	t.Logf("first seed %d", first)
	var (
		mu    sync.Mutex
		wg    sync.WaitGroup
		total Report
		runs  int
		began = time.Now()
		kinds = chosen(t)
	)
	for range min(*workerFlag, runtime.GOMAXPROCS(0)) { // a run uses one thread
		wg.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			for (runs < least || time.Since(began) < length) && !t.Failed() {
				seed := first + uint64(runs)
				runs++
				mu.Unlock()
				r := Run(flagged(seed, kinds))
				mu.Lock()
				if len(r.Failures) > 0 {
					logRun(t, r)
				}
				total.add(r)
			}
		})
	}
	wg.Wait()
	t.Logf("%d runs, %v simulated, %d events, %d commands ended, %d blocks not judged, longest command %v, %+v",
		runs, total.Virtual.Round(time.Second), total.Events, total.Commands, total.Unjudged, total.Worst, total.Counts)
}

func (r *Report) add(o *Report) {
	r.Virtual += o.Virtual
	r.Events += o.Events
	r.Commands += o.Commands
	r.Attempts += o.Attempts
	r.Unjudged += o.Unjudged
	r.Worst = max(r.Worst, o.Worst)
	r.Counts.add(&o.Counts)
}

func logRun(t *testing.T, r *Report) {
	t.Helper()
	for _, f := range r.Failures {
		t.Errorf("seed %d: %s", r.Seed, f)
	}
	t.Logf("seed %d: %v simulated, %d events, %d commands, %d blocks not judged, mark %x, longest command %v, %+v", r.Seed, r.Virtual,
		r.Events, r.Commands, r.Unjudged, r.Mark, r.Worst, r.Counts)
}

// TestPastFailures runs the seeds that have once found a bug.
func TestPastFailures(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	text, err := os.ReadFile("testdata/seeds")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		seed, err := strconv.ParseUint(line, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		if r := Run(Config{Seed: seed}); len(r.Failures) > 0 {
			logRun(t, r)
		}
	}
}

// TestSameSeedSameTrace checks that a seed always gives the same run, with or without a trace.
func TestSameSeedSameTrace(t *testing.T) {
	testenv.Long(t)
	for _, seed := range testenv.Scale([]uint64{1, 8300036}, []uint64{1, 2, 3, 8300036}) { // the last has parity, rot and scrubs
		var a, b bytes.Buffer
		ra, rb := Run(Config{Seed: seed, Trace: &a}), Run(Config{Seed: seed, Trace: &b})
		if !bytes.Equal(a.Bytes(), b.Bytes()) {
			al, bl := strings.Split(a.String(), "\n"), strings.Split(b.String(), "\n")
			for i := range al {
				if i >= len(bl) || al[i] != bl[i] {
					t.Fatalf("seed %d: line %d of the trace is\n%s\nand then\n%s", seed, i, al[i], bl[min(i, len(bl)-1)])
				}
			}
		}
		if rc := Run(Config{Seed: seed}); ra.Mark != rb.Mark || ra.Mark != rc.Mark {
			t.Fatalf("seed %d: marks %x, %x with traces, %x without", seed, ra.Mark, rb.Mark, rc.Mark)
		}
		if a.Len() < 100_000 {
			t.Fatalf("a trace of %d bytes tells nothing", a.Len())
		}
	}
}

// TestLaterFaults checks that the faults which only some seeds enable occur, and cause no failure.
func TestLaterFaults(t *testing.T) {
	testenv.Long(t)
	for _, x := range []struct {
		faults Faults
		happen func(*Counts) []int
	}{
		{MapError, func(c *Counts) []int { return []int{c.MapErrors, c.Checks} }},
		{Members | Churn, func(c *Counts) []int { return []int{c.Joins, c.Leaves, c.Churns} }},
		{RotJournal | Kill, func(c *Counts) []int { return []int{c.Kills, c.JournalRots} }},
		{Drain | Balance | Kill, func(c *Counts) []int { return []int{c.Drains, c.Balances, c.Moves} }},
		{Snapshots | Kill | LossyRaft, func(c *Counts) []int { return []int{c.Snapshots, c.Switches, c.Kills} }},
		{Schedules | Kill | ClockJump, func(c *Counts) []int { return []int{max(0, c.Scheduled-scheduleKeep), c.Kills} }},
		{Bricks | LoseBrick | Kill, func(c *Counts) []int { return []int{c.Bricks, c.LostBricks, c.Drains, c.Moves} }},
	} {
		t.Run(x.faults.String(), func(t *testing.T) {
			r := Run(Config{Seed: 1, Faults: x.faults, Scale: 0.25, Faulty: 20 * time.Second})
			logRun(t, r)
			if slices.Contains(x.happen(&r.Counts), 0) {
				t.Errorf("not all has happened: %v", x.happen(&r.Counts))
			}
		})
	}
}

// TestCheckFindsBits checks that the audit detects unexpected corruption, even if other copies hide it from
// clients.
func TestCheckFindsBits(t *testing.T) {
	s := newSim(Config{Seed: 2, Faults: Reset, Machines: 5, Faulty: 5 * time.Second})
	defer s.close()
	for _, phase := range []func(){s.form, s.runWorkload, s.quiet, s.heal, s.readAll} {
		phase()
	}
	if s.failed() {
		t.Fatal(s.report.Failures)
	}
	flipped := s.flipBits(s.machine(s.state().LinkNodes(s.linkOf(s.work.hot[0] * placement.BlocksPerChunk))[1]))
	s.audit()
	if !s.failed() || !strings.Contains(s.report.Failures[0], "is not as it was written: data") {
		t.Fatalf("%d bits flipped, and the audit says %q", flipped, s.report.Failures)
	}
}

// flagged returns the configuration that the flags give to a seed.
func flagged(seed uint64, faults Faults) Config {
	return Config{Seed: seed, Faults: faults, Parity: *parityFlag, Classes: *classFlag, Outages: *outageFlag, WriteBack: *cacheFlag, Paths: *pathsFlag}
}
