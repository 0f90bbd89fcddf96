package target

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"petal/target/lun"
	"petal/target/session"
	"petal/tools/testenv"
)

// TestConformance runs libiscsi's iscsi-test-cu, each test separately against a new server with a
// disk in memory. testdata/libiscsi-skips.txt lists the tests that skip, with the reason. A test
// that is not listed must not skip, and a listed one must. The file also lists tests that fail
// because the tool is wrong.
func TestConformance(t *testing.T) {
	testenv.CI(t)
	tool := testenv.Need(t, testenv.Libiscsi)
	exceptions := readExceptions(t, "testdata/libiscsi-skips.txt")
	tests := listTests(t, tool)
	if len(tests) < 230 {
		t.Errorf("iscsi-test-cu lists %d tests of family ALL, want at least 230", len(tests))
	}
	for name := range exceptions {
		if !tests[name] {
			t.Errorf("testdata/libiscsi-skips.txt names %s, which is not a test", name)
		}
	}
	for name := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := "passes"
			if e, ok := exceptions[name]; ok {
				want = e
			}
			conform(t, tool, name, want)
		})
	}
}

// testLimit only detects hangs. The slowest test needs seconds.
const testLimit = 5 * time.Minute

// hurried lists the suites in which the tool gives the target a real-time limit. Their result is meaningless
// if this process was stalled for longer than that.
var hurried = map[string]time.Duration{"iSCSIcmdsn": 3 * time.Second, "iSCSITMF": 5 * time.Second}

func conform(t *testing.T, tool, name, want string) {
	suite, _, _ := strings.Cut(name, ".")
	limit := hurried[suite]
	for {
		watch := watchStalls()
		got, out := runTool(t, tool, name)
		stall := watch.stop()
		if got == want {
			return
		}
		if limit == 0 || stall < limit/2 {
			t.Errorf("%s, but according to testdata/libiscsi-skips.txt it %s\n%s", got, want, out)
			return
		}
		t.Logf("%s, but the test was stalled for %v, so the result is ignored", got, stall)
	}
}

// stalls measures how long a runnable goroutine was not scheduled.
type stalls struct {
	quit    chan struct{}
	longest chan time.Duration
}

func watchStalls() *stalls {
	s := &stalls{make(chan struct{}), make(chan time.Duration)}
	go s.watch()
	return s
}

func (s *stalls) watch() {
	const every = 20 * time.Millisecond
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	var longest time.Duration
	for last := time.Now(); ; {
		over := false
		select {
		case <-ticker.C:
		case <-s.quit:
			over = true
		}
		now := time.Now()
		longest = max(longest, now.Sub(last)-every)
		if last = now; over {
			s.longest <- longest
			return
		}
	}
}

// stop ends the measurement and returns the longest stall.
func (s *stalls) stop() time.Duration {
	close(s.quit)
	return <-s.longest
}

// runTool runs one test against a new server, and returns whether it passes, skips or fails.
func runTool(t *testing.T, tool, name string) (got string, out []byte) {
	b := newBench(t, Config{NopInterval: session.DefaultPing})
	if on4Kn[name] {
		b.useDisk(lun.NewMemoryDisk(64<<20, 4096))
	}
	if strings.HasPrefix(name, "ReadOnly.") {
		b.disk.SetReadOnly(true)
	}
	second := b.listen(2)
	path := "/" + testTarget + "/0"
	ctx, cancel := context.WithTimeout(context.Background(), testLimit)
	defer cancel()
	tests, pattern := "1", name
	if name == "iSCSITMF.LUNResetSimpleAsync" {
		// The test relies on a variable that the previous test in the suite sets.
		tests, pattern = "2", "iSCSITMF"
	}
	args := []string{"--dataloss", "--allow-sanitize", "--normal", "--test=ALL." + pattern, "iscsi://" + b.address + path}
	if strings.HasPrefix(name, "MultipathIO.") {
		args = append(args, "iscsi://"+second+path)
	}
	out, err := exec.CommandContext(ctx, tool, args...).CombinedOutput()
	if ctx.Err() != nil {
		t.Fatalf("hangs: no result after %v\n%s", testLimit, out)
	}
	ran := summary.FindSubmatch(out)
	if ran == nil || string(ran[1]) != tests {
		t.Fatalf("no result: %v\n%s", err, out)
	}
	switch {
	case string(ran[3]) != "0":
		return "fails", out
	case bytes.Contains(out, []byte("[SKIPPED]")):
		return "skips", out
	}
	return "passes", out
}

// on4Kn lists the tests that need logical blocks as large as the physical ones. They check for a
// granularity that this target makes finer by reading whole blocks.
var on4Kn = map[string]bool{"GetLBAStatus.UnmapSingle": true}

// summary finds how many tests ran, passed and failed:
//
//	Run Summary:    Type  Total    Ran Passed Failed Inactive
//	               tests      1      1      1      0        0
var summary = regexp.MustCompile(`(?m)^\s+tests\s+\d+\s+(\d+)\s+(\d+)\s+(\d+)\s`)

// listTests returns the tests of family ALL as Suite.Test.
func listTests(t *testing.T, tool string) map[string]bool {
	out, err := exec.Command(tool, "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	tests := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		name, ok := strings.CutPrefix(strings.TrimSpace(line), "ALL.")
		if ok && strings.Contains(name, ".") {
			tests[name] = true
		}
	}
	return tests
}

// readExceptions reads lines of "Suite.Test skips|fails reason"; # begins a
// comment.
func readExceptions(t *testing.T, file string) map[string]string {
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	exceptions := map[string]string{}
	for s := bufio.NewScanner(f); s.Scan(); {
		line, _, _ := strings.Cut(s.Text(), "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if len(words) < 4 || words[1] != "skips" && words[1] != "fails" {
			t.Errorf("%s: %q is not of the form: Suite.Test skips|fails reason", file, line)
			continue
		}
		exceptions[words[0]] = words[1]
	}
	return exceptions
}
