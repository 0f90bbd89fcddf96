package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"petal/tools/testenv"
)

// check runs a check of the source, and reports it like a test.
func (r *runner) check(ctx context.Context, c check) {
	began := time.Now()
	output, err := r.output(ctx, c.command)
	res := &result{id: c.name, outcome: passed, log: output, took: time.Since(began)}
	if err != nil {
		res.outcome, res.log = failed, fmt.Sprintln(output, err)
	}
	if ctx.Err() == nil {
		r.report.add(res)
	}
}

// output runs a command, and returns all that it prints.
func (r *runner) output(ctx context.Context, args []string) (string, error) {
	var text strings.Builder
	cmd := r.command(ctx, args)
	cmd.Stdout, cmd.Stderr = &text, &text
	err := cmd.Run()
	return text.String(), err
}

// command returns a command whose processes all end with the context.
func (r *runner) command(ctx context.Context, args []string, env ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Env = slices.Concat(cmd.Environ(), env)
	return cmd
}

// execute runs a job, and reports the result of each of its tests. In make soak, search is the time for its search.
func (r *runner) execute(ctx context.Context, j job, search time.Duration) {
	results := newCollector(j, r.report)
	err := r.goTest(ctx, j, search, results.read)
	if ctx.Err() == nil {
		results.end(err)
	}
}

// goTest runs go test with a temporary directory of its own, and ends any processes that the tests leave.
func (r *runner) goTest(ctx context.Context, j job, search time.Duration, read func(events io.Reader)) error {
	args := r.arguments(j, search)
	// The name is short, because the path of a socket has at most 107 bytes. It is the same in each run, or go test would cache nothing.
	sum := sha256.Sum256(fmt.Append(nil, r.logs, j[0].id(), os.Getuid()))
	temp := filepath.Join(os.TempDir(), fmt.Sprintf("%x", sum[:5]))
	const forAll = os.ModeSticky | 0o777 // some tests run programs as other users
	if err := errors.Join(os.RemoveAll(temp), os.Mkdir(temp, 0o700), os.Chmod(temp, forAll)); err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	defer endOrphans(temp)

	var complaint strings.Builder
	cmd := r.command(ctx, args, append(r.environment(j, search), "TMPDIR="+temp)...)
	cmd.Stderr = &complaint
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	read(events)
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%sgo test: %w", &complaint, err)
	}
	return nil
}

// packages returns the import paths of a job's packages. Those with the most tests come first, so that they do not start last.
func (j job) packages() (paths []string) {
	count := map[string]int{}
	for _, t := range j {
		if count[t.path]++; count[t.path] == 1 {
			paths = append(paths, t.path)
		}
	}
	slices.SortStableFunc(paths, func(a, b string) int { return count[b] - count[a] })
	return paths
}

// arguments returns the command line of a job.
func (r *runner) arguments(j job, search time.Duration) []string {
	first := j[0]
	hung := time.Hour // for a whole package, on a machine that may be slow and busy
	if testenv.LevelCI.Below(r.level) {
		hung = 6*time.Hour + search
	}
	// One package more than processors, because tests also wait.
	args := []string{"go", "-C", first.module, "test", "-json", "-vet=off", "-timeout=" + hung.String(), "-p=" + strconv.Itoa(runtime.GOMAXPROCS(0)+1)}
	// Package rapid reads its seed before go test begins to note the variables on which a result depends.
	if r.uncached || r.level == testenv.LevelSoak || os.Getenv("RAPID_SEED") != "" {
		args = append(args, "-count=1")
	}
	if first.race {
		// All timers of a synctest bubble share one context of the race detector, which crashes when two threads fire timers
		// at once (go.dev/issue/78156). The detector looks for unordered accesses, so it needs no parallelism.
		args = append(args, "-race", "-short", "-cpu=1")
	}
	switch {
	case search > 0 && first.isFuzz():
		args = append(args, "-run=^$", "-fuzz="+j.pattern(), "-fuzztime="+search.String())
	case first.processes || search > 0 || r.only.String() != "" || r.needs != "" || first.race || r.level == testenv.LevelCI:
		args = append(args, "-run="+j.pattern())
	}
	return append(args, j.packages()...)
}

// pattern matches the names of a job's tests.
func (j job) pattern() string {
	var names []string
	for _, t := range j {
		names = append(names, t.name)
	}
	slices.Sort(names)
	return "^(" + strings.Join(slices.Compact(names), "|") + ")$"
}

func (r *runner) environment(j job, search time.Duration) []string {
	level, strict := r.level, "0"
	if r.strict {
		strict = "1"
	}
	var env []string
	if j[0].race {
		env = []string{"CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0"}
		switch level {
		case testenv.LevelCI: // the detector would make the slower tests take minutes
			level = testenv.LevelTest
		case testenv.LevelSoak: // and it would break their time limits
			level = testenv.LevelLong
		}
	}
	if r.level != testenv.LevelSoak && os.Getenv("RAPID_SEED") == "" {
		env = append(env, "RAPID_SEED=1") // with fixed seeds, a new failure is always caused by a change
	}
	return append(env, testenv.LevelVariable+"="+string(level), testenv.StrictVariable+"="+strict,
		testenv.SearchVariable+"="+search.String(), testenv.RunVariable+"="+r.report.began.String())
}

// endOrphans kills the processes that have inherited a test's temporary directory. A node that the test has restarted
// is in another process group, and would outlive a crash of the test.
func endOrphans(temp string) {
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		env, _ := os.ReadFile(file) // fails for other users' processes
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil && slices.Contains(strings.Split(string(env), "\x00"), "TMPDIR="+temp) {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}
