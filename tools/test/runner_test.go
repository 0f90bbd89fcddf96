package main

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

//testenv:norace Most of the time goes to the go command.

// project is a module with a copy of package testenv, in which the runner runs real tests.
type project struct {
	t    *testing.T
	from string // the former working directory
	options
}

// newProject creates a package for each of the sources, by its name, and makes the module the working directory.
func newProject(t *testing.T, sources map[string]string) *project {
	t.Setenv("RAPID_SEED", "") // a seed turns the cache off
	root := t.TempDir()
	if err := os.CopyFS(filepath.Join(root, "tools/testenv"), os.DirFS("../testenv")); err != nil {
		t.Fatal(err)
	}
	from, _ := os.Getwd()
	t.Chdir(root)
	p := &project{t, from, options{level: testenv.LevelTest, modules: []string{"."}, only: regexp.MustCompile(`^\w+(\.|$)`), waiters: 2,
		logs: filepath.Join(root, "bin")}}
	p.write("go.mod", "module petal\n\ngo 1.26\n")
	for name, source := range sources {
		const header = `import ("os"; "testing"; "time"; "petal/tools/testenv"); var _, _, _ = os.Exit, time.Now, testenv.Long`
		p.write(name+"/x_test.go", "package "+name+"\n"+header+"\n"+source)
	}
	return p
}

func (p *project) write(path, text string) {
	p.t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		p.t.Fatal(err)
	}
}

// want runs the tests. It checks whether the run succeeds, and that its output and error match all patterns.
func (p *project) want(success bool, patterns ...string) {
	p.t.Helper()
	var out strings.Builder
	p.out = &out
	tests, err := p.selectTests()
	if err == nil {
		err = p.run(p.t.Context(), tests)
	}
	if err != nil {
		out.WriteString(err.Error())
	}
	if success != (err == nil) {
		p.t.Fatalf("success is %t:\n%s", !success, &out)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out.String()) {
			p.t.Fatalf("the output does not match %q:\n%s", pattern, &out)
		}
	}
}

// TestFailures checks that each way to fail is reported, and stops no other package.
func TestFailures(t *testing.T) {
	testenv.CI(t)
	p := newProject(t, map[string]string{
		"a": `func TestFails(t *testing.T) { t.Error("the reason") }
			func TestPasses(t *testing.T) {}
			func TestPanics(t *testing.T) { go panic("boom"); select {} }
			func TestNotReached(t *testing.T) {}`,
		"exits":  `func TestX(t *testing.T) { os.Exit(0) }`,
		"broken": `func TestX(t *testing.T) { undefined() }`,
		"late":   `func TestMain(m *testing.M) { m.Run(); os.Exit(3) }; func TestX(t *testing.T) {}`,
		"never":  `func TestMain(m *testing.M) {}; func TestX(t *testing.T) {}`,
	})
	p.checks = []check{{"lint", []string{"sh", "-c", "echo untidy; exit 1"}}}
	p.want(false, "\n2 passed, 8 failed, 0 skipped\n", `FAIL a.TestPanics\npanic: boom`, `FAIL a.TestFails\n.*the reason`, `1 tests have not run`,
		`FAIL broken.package\n.*\n.*undefined`, `FAIL lint\nuntidy`, "FAILED: exits.TestX", "FAILED: late.package", "FAILED: never.package")
}

// TestLevelsAndCache checks which tests each target runs, and that only complete results are reused.
func TestLevelsAndCache(t *testing.T) {
	testenv.CI(t)
	const tests = `
		func TestPasses(t *testing.T) { t.TempDir() }
		func TestSlower(t *testing.T) { testenv.CI(t) }
		func TestLong(t *testing.T) { testenv.Long(t) }`
	p := newProject(t, map[string]string{"a": tests, "b": "//testenv:processes" + tests,
		"c": `func TestHollow(t *testing.T) { t.Run("case", func(t *testing.T) { testenv.Lacks(t, "no tape drive") }) }`})
	p.want(true, "2 passed, 0 failed, 5 skipped", "2  left to make ci", "2  left to make long", `no tape drive\s+c.TestHollow/case`)
	p.want(true, `ok   a \(cached\)\n`, "ok   c\n", "2 passed, 0 failed, 5 skipped")
	p.uncached = true
	p.want(true, "ok   a\n")
	p.level = testenv.LevelCI
	p.want(true, "2 passed, 0 failed, 0 skipped")
	p.level, p.strict = testenv.LevelLong, true
	p.want(false, "6 passed, 1 failed")
	p.level, p.only = testenv.LevelTest, regexp.MustCompile("^a.TestLong")
	p.want(false, "no test has run")
	p.only = regexp.MustCompile("Typo")
	p.want(false, "no test of make test matches")
}

// TestPastLossStaysInCI checks that the test of a past loss cannot be moved beyond CI.
func TestPastLossStaysInCI(t *testing.T) {
	for _, declaration := range []string{"testenv.Long(t)", "_ = testenv.Need(t, testenv.MinIO)"} {
		p := newProject(t, map[string]string{"a": "func TestX(t *testing.T) { testenv.PastLoss(t); " + declaration + " }"})
		p.want(false, "a.TestX guards against a past loss")
		t.Chdir(p.from)
	}
	p := newProject(t, map[string]string{"a": `func start(t *testing.T) { testenv.Long(t) }
		func TestX(t *testing.T) { testenv.PastLoss(t); start(t) }`})
	p.want(false, `FAIL a.TestX\n.*guards against a past loss`)
}

// TestChosenByName checks that go test does not skip a test that somebody has named, unless a level is given.
func TestChosenByName(t *testing.T) {
	testenv.CI(t)
	newProject(t, map[string]string{"a": `func TestX(t *testing.T) { testenv.Long(t) }`})
	for _, c := range []struct{ level, pattern, want string }{{"", "", "SKIP"}, {"", "TestX", "PASS"}, {"ci", "TestX", "SKIP"}} {
		t.Setenv(testenv.LevelVariable, c.level)
		out, err := exec.Command("go", "test", "-v", "-run="+c.pattern, "./a").CombinedOutput()
		if !strings.Contains(string(out), "--- "+c.want) {
			t.Errorf("%+v: %v\n%s", c, err, out)
		}
	}
}

func TestRaceIsFound(t *testing.T) {
	testenv.Need(t, testenv.Compiler)
	p := newProject(t, map[string]string{"a": `
		func race() { n, done := 0, make(chan int); go func() { n++; done <- 0 }(); n++; <-done }
		func TestRaces(t *testing.T) { race() }
		func TestSlow(t *testing.T) { testenv.SlowRace(t); t.Fail() }
		func TestSlower(t *testing.T) { if testenv.CI(t); !testenv.Soaking() { race() } }`})
	p.level, p.only = testenv.LevelCI, regexp.MustCompile("^race:")
	p.want(false, `FAIL race:a.TestRaces\n=+\nWARNING: DATA RACE`, "0 passed, 1 failed, 1 skipped")
	p.level = testenv.LevelLong
	p.want(false, "0 passed, 2 failed")
	p.level = testenv.LevelSoak
	p.want(false, "FAIL race:a.TestSlower", "0 passed, 1 failed")
}

func TestSoakSharesItsTime(t *testing.T) {
	testenv.CI(t)
	p := newProject(t, map[string]string{"a": `
		func TestOther(t *testing.T) { t.Fail() }
		func TestTimed(t *testing.T) { if testenv.Timed(t); !testenv.Soaking() { t.Fail() } }
		func TestSmall(t *testing.T) { t.Error("small", time.Until(testenv.Search(t, 1)).Round(time.Hour)) }
		func TestLarge(t *testing.T) { t.Error("large", time.Until(testenv.Search(t, 3)).Round(time.Hour)) }`,
		"b": `//testenv:processes
		func TestLast(t *testing.T) { t.Error("last", time.Until(testenv.Search(t, 4)).Round(time.Hour)) }`})
	p.level, p.soakTime = testenv.LevelSoak, 40*time.Hour
	p.want(false, "1 passed, 3 failed", "large 15h", "small 8h", "last 40h") // each has returned its time
	p.soakTime = 0
	p.want(false, "4  SOAKTIME=0s leaves no time", "no test has run")
}

func TestSoakRunsWhatLongLeaves(t *testing.T) {
	testenv.CI(t)
	p := newProject(t, map[string]string{"a": `
		func TestQuick(t *testing.T) {}
		func TestSlow(t *testing.T) { testenv.Soak(t); t.Fail() }
		func TestSearch(t *testing.T) { testenv.Soak(t); testenv.Search(t, 1); t.Fail() }`})
	p.level = testenv.LevelLong
	p.want(true, "1 passed, 0 failed")
	p.level, p.soakTime = testenv.LevelSoak, 0
	p.want(false, "0 passed, 2 failed")
}

// TestMissingTool checks that a tool which a test needs through other functions stops a strict run before it begins.
func TestMissingTool(t *testing.T) {
	p := newProject(t, map[string]string{"a": `
		type rig struct{}
		func (rig) start(t *testing.T) { testenv.Need(t, testenv.Tape) }
		func TestX(t *testing.T) { rig{}.start(t) }`})
	testenv.Sources["Tape"] = testenv.Source{Script: "echo sold out >&2; false", From: testenv.LevelTest}
	defer delete(testenv.Sources, "Tape")
	p.out, p.strict = t.Output(), true
	tests, err := p.selectTests()
	if err == nil {
		err = p.installTools(tests)
	}
	if err == nil || !strings.Contains(err.Error(), "Tape is missing: sold out") {
		t.Errorf("the error is %v", err)
	}
}

// collect passes the output of go test -json for the tests of a package a to a collector, and returns the results.
func collect(t *testing.T, events string, err error, names ...string) []*result {
	r, _ := newReport(&options{out: io.Discard, logs: t.TempDir()})
	s := &suite{dir: "a", path: "a"}
	var j job
	for _, name := range names {
		j = append(j, &test{suite: s, name: name})
	}
	c := newCollector(j, r)
	c.read(strings.NewReader(events))
	c.end(err)
	return r.results
}

// TestFuzzerAtItsDeadline checks that the deadline alone does not fail a fuzzer, and that it hides no finding.
func TestFuzzerAtItsDeadline(t *testing.T) {
	const progress, deadline = "fuzz: elapsed: 8s, execs: 163469 (14862/sec)\n", "    context deadline exceeded\n"
	for _, c := range []struct {
		before, message string
		want            outcome
	}{
		{progress, deadline, passed},
		{progress + "fuzz: minimizing 31-byte failing input file\nfuzz: elapsed: 8s, minimizing\n", deadline, failed},
		{progress, "    x_test.go:9: context deadline exceeded\n", failed},
		{progress, deadline + "    no space left on device\n", failed},
	} {
		output := "=== RUN   FuzzA\n" + c.before + "--- FAIL: FuzzA (8.13s)\n" + c.message
		var events strings.Builder
		for _, action := range []string{"run", "output", "fail"} {
			e := event{Action: action, Package: "a", Test: "FuzzA"}
			if action == "output" {
				e.Output = output
			}
			json.NewEncoder(&events).Encode(e)
		}
		events.WriteString(`{"Action":"fail","Package":"a"}`)
		if got := collect(t, events.String(), os.ErrClosed, "FuzzA"); len(got) != 1 || got[0].outcome != c.want {
			t.Errorf("there are %d results, the first is %s, want %s:\n%s", len(got), got[0].outcome, c.want, output)
		}
	}
}

// FuzzCollector checks that a failure of go test fails a test, whatever it has printed.
func FuzzCollector(f *testing.F) {
	f.Add(`{"Action":"run","Package":"a","Test":"TestA"}` + "\n" + `{"Action":"pass","Package":"a","Test":"TestA"}` + "\n" + `{"Action":"pass","Package":"a"}`)
	f.Fuzz(func(t *testing.T, events string) {
		if !slices.ContainsFunc(collect(t, events, os.ErrClosed, "TestA"), func(r *result) bool { return r.outcome == failed }) {
			t.Error("no test has failed")
		}
	})
}
