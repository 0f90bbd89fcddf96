package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

//testenv:norace Most of the time goes to the go command.

// project is a module with a copy of package testenv, in which the runner runs real tests.
type project struct {
	t *testing.T
	options
}

// newProject creates a package for each of the sources, by its name, and makes the module the working directory.
func newProject(t *testing.T, sources map[string]string) *project {
	root := t.TempDir()
	if err := os.CopyFS(filepath.Join(root, "tools/testenv"), os.DirFS("../testenv")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(root)
	p := &project{t, options{level: testenv.LevelShort, modules: []string{"."}, only: regexp.MustCompile(`^\w+(\.|$)`), waiters: 1,
		dir: filepath.Join(root, "bin"), history: filepath.Join(root, "times.json")}}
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

// TestFailures checks that each way to fail is reported, and stops no other test, whether or not tests share a process.
func TestFailures(t *testing.T) {
	p := newProject(t, map[string]string{
		"a": `func TestPanics(t *testing.T) { go panic("boom"); select {} }
			func TestExits(t *testing.T) { os.Exit(0) }
			func TestFails(t *testing.T) {
				t.Log("a remark")
				println("--- PASS: TestFails (0.00s)")
				t.Error("the reason")
			}
			func TestPasses(t *testing.T) {}`,
		"broken": `func TestX(t *testing.T) { undefined() }`,
		"late":   `func TestMain(m *testing.M) { m.Run(); os.Exit(3) }; func TestX(t *testing.T) {}`,
		"never":  `func TestMain(m *testing.M) {}; func TestX(t *testing.T) {}`,
	})
	p.lint = "./lint.sh"
	p.write(p.lint, "#!/bin/sh\necho untidy; exit 1")
	for _, history := range []string{"damaged", `{"a.TestPanics": {}, "a.TestExits": {}, "a.TestFails": {}, "a.TestPasses": {}}`} {
		p.write(p.history, history)
		p.want(false, "\n1 passed, 7 failed, 0 skipped", `FAILED: a.TestPanics.*\npanic: boom`, `FAILED: a.TestFails.*\n.*the reason`,
			`FAILED: broken.build.*\n.*\n.*undefined`, `FAILED: lint.*\nuntidy`, "FAILED: a.TestExits", "FAILED: late.TestX", "FAILED: never.TestX")
	}
}

func TestSkipsAndResuming(t *testing.T) {
	p := newProject(t, map[string]string{"a": `
		func TestPasses(t *testing.T) {}
		func TestLong(t *testing.T) { testenv.Long(t) }
		func TestHollow(t *testing.T) { t.Run("case", func(t *testing.T) { testenv.Lacks(t, "no tape drive") }) }`})
	p.want(true, "1 passed, 0 failed, 2 skipped", "1  left to make long", `no tape drive\s+a.TestHollow/case`)
	p.level, p.source = testenv.LevelLong, "one"
	p.want(true, "2 passed, 0 failed, 1 skipped")
	p.strict = true
	p.want(false, "2 tests had already passed", "2 passed, 1 failed")
	p.source = "two"
	p.want(false, "logs.\n2 passed, 1 failed")
	p.level, p.source, p.only = testenv.LevelShort, "", regexp.MustCompile("^a.TestLong")
	p.want(false, "no test has run")
	p.only = regexp.MustCompile("Typo")
	p.want(false, "no test of make test matches")
}

func TestRaceIsFound(t *testing.T) {
	testenv.Need(t, testenv.Compiler)
	p := newProject(t, map[string]string{"a": `
		func race() { n, done := 0, make(chan int); go func() { n++; done <- 0 }(); n++; <-done }
		func TestRaces(t *testing.T) { race() }
		func TestSlow(t *testing.T) { testenv.SlowRace(t); t.Fail() }`})
	p.only = regexp.MustCompile("^race:")
	p.want(false, `FAILED: race:a.TestRaces.*\nWARNING: DATA RACE`, "0 passed, 1 failed, 1 skipped")
	p.level = testenv.LevelLong
	p.want(false, "0 passed, 2 failed")
}

func TestSoakSharesItsTime(t *testing.T) {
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

// TestMissingTool checks that a tool which a test needs through other functions stops a strict run before it begins.
func TestMissingTool(t *testing.T) {
	p := newProject(t, map[string]string{"a": `
		type rig struct{}
		func (rig) start(t *testing.T) { testenv.Need(t, testenv.Tape) }
		func TestX(t *testing.T) { rig{}.start(t) }`})
	testenv.Sources["Tape"] = testenv.Source{Script: "echo sold out >&2; false"}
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
		output := marker + "=== RUN   FuzzA\n" + c.before + marker + "--- FAIL: FuzzA (8.13s)\n" + c.message + marker + "=== NAME  \n"
		results, _ := interpret(job{{suite: &suite{}, name: "FuzzA"}}, output, os.ErrClosed)
		if got := results[0].outcome; got != c.want {
			t.Errorf("the outcome is %s, want %s:\n%s", got, c.want, output)
		}
	}
}

// FuzzInterpret checks that every test gets a result or another try, whatever it prints, and that a failed process
// fails a test.
func FuzzInterpret(f *testing.F) {
	f.Add(marker + "=== RUN   TestA/b\n    a.go:1: why\n" + marker + "--- SKIP: TestA/b (0.00s)\n" + marker + "--- PASS: TestA (1.00s)\n")
	f.Fuzz(func(t *testing.T, output string) {
		s, failures := &suite{}, 0
		results, rest := interpret(job{{suite: s, name: "TestA"}, {suite: s, name: "TestB"}}, output, os.ErrClosed)
		for _, r := range results {
			if r.outcome == failed && r.complaint() != "" {
				failures++
			}
		}
		if failures == 0 || len(results)+len(rest) != 2 {
			t.Errorf("%d results with %d failures, and %d tests are left", len(results), failures, len(rest))
		}
	})
}
