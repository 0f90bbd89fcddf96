package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"petal/tools/testenv"
)

// binary returns the path of a suite's test binary.
func (r *runner) binary(s *suite) string {
	build := "plain"
	if s.race {
		build = "race"
	}
	return filepath.Join(r.dir, build, s.module, filepath.Base(s.dir)+".test")
}

// build compiles tests with one go command, and returns those that can run. It reports the others.
func (r *runner) build(ctx context.Context, tests []*test) (built []*test) {
	first := tests[0]
	if first.script != "" {
		return tests
	}
	args := []string{"go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", filepath.Dir(r.binary(first.suite)) + "/"}
	switch {
	case first.race:
		if err := testenv.Compiler.Fetch(); err != nil {
			for _, t := range tests {
				r.report.add(skip(t, "the race detector cannot be built: "+err.Error()))
			}
			return nil
		}
		args = slices.Concat([]string{"env", "CGO_ENABLED=1"}, args, []string{"-race"})
	case !first.processes: // these test bin/petal, and share its compiled packages
		args = append(args, "-tags=invariants")
	}
	bySuite := map[*suite][]*test{}
	for _, t := range tests {
		if bySuite[t.suite] == nil {
			dir, _ := filepath.Rel(t.module, t.dir) // both are relative to the root
			args = append(args, "./"+dir)
		}
		bySuite[t.suite] = append(bySuite[t.suite], t)
	}
	output, _, err := r.spawn(ctx, first.module, args, false)
	switch {
	case err == nil:
		return tests
	case ctx.Err() != nil:
	case len(bySuite) == 1:
		r.report.add(&result{test: &test{suite: first.suite, name: "build"}, outcome: failed, log: fmt.Sprintln(output, err)})
	default: // find out which packages are broken
		for _, some := range bySuite {
			built = append(built, r.build(ctx, some)...)
		}
	}
	return built
}

// execute runs a job, and reports the result of each of its tests. In make soak, search is the time for its search.
func (r *runner) execute(ctx context.Context, j job, search time.Duration) {
	for len(j) > 0 {
		began := time.Now()
		output, cpu, err := r.spawn(ctx, j[0].dir, r.arguments(j, search), j[0].processes, testenv.SearchVariable+"="+search.String())
		if ctx.Err() != nil {
			return
		}
		results, rest := interpret(j, output, err)
		for _, res := range results {
			if len(j) == 1 {
				res.Time, res.CPU = time.Since(began), cpu
			}
			r.report.add(res)
		}
		j = rest
	}
}

// arguments returns the command line of a job.
func (r *runner) arguments(j job, search time.Duration) []string {
	first := j[0]
	if first.script != "" {
		return []string{first.script}
	}
	var names []string
	for _, t := range j {
		names = append(names, t.name)
	}
	pattern := "^(" + strings.Join(names, "|") + ")$"
	if search > 0 && first.isFuzz() { // fuzzing needs a build with coverage
		return []string{"go", "test", "-vet=off", "-v=test2json", "-run=^$", "-fuzz=" + pattern, "-fuzztime=" + search.String()}
	}
	hung := 30 * time.Minute
	if r.level != testenv.LevelShort {
		hung = 6*time.Hour + search // a large simulation gets little of the processors for the first two hours
	}
	args := []string{r.binary(first.suite), "-test.v=test2json", "-test.paniconexit0", "-test.timeout=" + hung.String(), "-test.run=" + pattern}
	if first.race {
		args = append(args, "-test.short")
	}
	if first.race && first.synctest {
		// All timers of a bubble share one context of the race detector, which crashes when two threads fire timers
		// at once (go.dev/issue/78156). The detector looks for unordered accesses, so it needs no parallelism.
		args = append(args, "-test.cpu=1")
	}
	return args
}

// spawn runs a command with a temporary directory of its own, and returns its output and its CPU time. It ends any
// processes that the command leaves.
//
// A command that mostly waits has nodes that must renew their leases in time. It gets a session of its own, because
// Linux can divide the processors among sessions, so that another test's load does not starve it. Other commands yield.
func (r *runner) spawn(ctx context.Context, dir string, args []string, waits bool, env ...string) (output string, cpu time.Duration, err error) {
	if !waits {
		args = append([]string{"nice", "-n", "5"}, args...)
		env = append(env, "GOGC=300", "GODEBUG=madvdontneed=0,"+os.Getenv("GODEBUG")) // fewer collections and page faults
	}
	temp, err := os.MkdirTemp("", "") // a short name, because the path of a socket has at most 107 bytes
	if err != nil {
		return "", 0, err
	}
	defer os.RemoveAll(temp)
	if err := os.Chmod(temp, os.ModeSticky|0o777); err != nil { // some tests run programs as other users
		return "", 0, err
	}
	log, err := os.CreateTemp(r.dir, "running-") // unlike a pipe, a file is not held open by orphans
	if err != nil {
		return "", 0, err
	}
	defer os.Remove(log.Name())
	defer log.Close()

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: waits, Setpgid: !waits, Pdeathsig: syscall.SIGKILL}
	cmd.Env = slices.Concat(cmd.Environ(), r.environment(), env, []string{"TMPDIR=" + temp})
	if err := cmd.Start(); err != nil {
		return "", 0, err
	}
	err = cmd.Wait()
	syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // fails if no process is left
	if waits {
		endOrphans(temp)
	}
	text, readErr := os.ReadFile(log.Name())
	if readErr != nil {
		return "", 0, readErr
	}
	return string(text), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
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

func (r *runner) environment() []string {
	env := []string{testenv.LevelVariable + "=" + string(r.level), testenv.StrictVariable + "=0", "GORACE=atexit_sleep_ms=0"}
	if r.strict {
		env[1] = testenv.StrictVariable + "=1"
	}
	if r.level != testenv.LevelSoak && os.Getenv("RAPID_SEED") == "" {
		env = append(env, "RAPID_SEED=1") // with fixed seeds, a new failure is always caused by a change
	}
	return env
}
