// Package integration tests bin/petal as real processes with real initiators: a Linux kernel, libiscsi's
// tools, QEMU and petal debug bench. It uses only the command line, the admin socket and files, and is meant for
// behaviour that a unit test cannot show. As root it runs in its own network namespace.
//
//testenv:processes
package integration

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

var binary string // bin/petal

func TestMain(m *testing.M) {
	if err := moveToOwnNetwork(); err != nil {
		fmt.Fprintln(os.Stderr, "a network namespace for the tests:", err)
		os.Exit(1)
	}
	if !testenv.Soaking() {
		os.Setenv("GOGC", "300") // small nodes would otherwise spend up to a fifth of their processor time on garbage collection
	}
	code, err := withBinary(testenv.WithoutNode{M: m}.Run)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// useShippedCollector makes the programs that a test starts collect garbage as they do for users. A test that measures
// memory or speed calls it first.
func useShippedCollector(t testing.TB) { t.Setenv("GOGC", "") }

// withBinary runs f with the binary that PETAL_BIN names, or with a freshly built one.
func withBinary(f func() int) (int, error) {
	if binary = os.Getenv("PETAL_BIN"); binary != "" {
		return f(), nil
	}
	dir, err := os.MkdirTemp("", "petal-integration-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "petal")
	build := exec.Command("go", "build", "-o", binary, "petal/appliance/cmd/petal")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("go build: %w\n%s", err, out)
	}
	return f(), nil
}

// Time limits. runLimit bounds one run of a program, so that a test cannot hang. Timing guarantees are tested
// with slack, because on a shared machine a process or the drive may stall for seconds. make soak, which
// needs an idle machine, checks them exactly.
const (
	runLimit = 10 * time.Minute
	slack    = 10 * time.Second
)

// within returns the time limit that tests apply to a guarantee.
func within(promise time.Duration) time.Duration {
	if testenv.Soaking() {
		return promise
	}
	return promise + slack
}

// freePort returns a port that is free on every address that a node may use. It is below the kernel's
// ephemeral range, so that an outgoing connection cannot take it while the node is down.
func freePort(t testing.TB) int {
	t.Helper()
	for range 1000 {
		if port := 10000 + rand.IntN(20000); !portsGiven[port] && portFree(port) {
			portsGiven[port] = true
			return port
		}
	}
	t.Fatal("no free port")
	return 0
}

var portsGiven = map[int]bool{}

func portFree(port int) bool {
	for net1 := range 2 {
		for host := 1; host <= 9; host++ {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.%d.%d:%d", net1, host, port))
			if err != nil {
				return false
			}
			l.Close()
		}
	}
	return true
}

// readSources lists the directories of petal's source. go test then repeats the tests after a change there, which it cannot
// otherwise know to concern them. It notices only what is read while a test runs.
var readSources = sync.OnceFunc(func() {
	for _, top := range []string{"appliance", "cluster", "journal", "packaging", "placement", "target", "tools"} {
		filepath.WalkDir(filepath.Join(packageDir, "../..", top), func(string, fs.DirEntry, error) error { return nil })
	}
	os.Stat(filepath.Join(packageDir, "../../go.mod"))
})

var packageDir, _ = os.Getwd()

// command is like exec.Command, but the process cannot outlive the test.
func command(t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	readSources()
	cmd := exec.Command(name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// outcome is the result of a program.
type outcome struct {
	stdout, stderr string
	status         int
}

// run runs a program to its end, within limit.
func run(t testing.TB, limit time.Duration, name string, args ...string) outcome {
	t.Helper()
	readSources()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if ctx.Err() != nil {
		t.Fatalf("%s %v: still running after %v\n%s%s", name, args, limit, &stdout, &stderr)
	}
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("%s %v: %v", name, args, err)
	}
	return outcome{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

// must is run for programs that have to succeed.
func must(t testing.TB, limit time.Duration, name string, args ...string) string {
	t.Helper()
	o := run(t, limit, name, args...)
	if o.status != 0 {
		t.Fatalf("%s %v: status %d\n%s%s", filepath.Base(name), args, o.status, o.stdout, o.stderr)
	}
	return o.stdout
}

// longLeases is a setting for tests that are not about leases. A node that stalls for less than 10 s keeps its
// lease and its sessions.
const longLeases = "time.scale=5"

// demo is a running `petal demo` without --exec.
type demo struct {
	t      testing.TB
	cmd    *exec.Cmd
	dir    string
	port   int
	url    string
	stderr *bytes.Buffer
	ended  chan struct{}
	once   sync.Once
}

// startDemo starts a demo of one node, unless args say otherwise, on dir and
// waits for its ready line.
func startDemo(t testing.TB, dir string, args ...string) *demo {
	t.Helper()
	return startDemoOf(t, binary, dir, args...)
}

// startDemoOf is like startDemo, with a different binary.
func startDemoOf(t testing.TB, program, dir string, args ...string) *demo {
	t.Helper()
	if !slices.Contains(args, "--nodes") {
		args = append([]string{"--nodes", "1", "--set", longLeases}, args...)
	}
	d := &demo{t: t, dir: dir, stderr: &bytes.Buffer{}, ended: make(chan struct{})}
	if _, err := os.Stat(filepath.Join(dir, "n2")); err != nil && !slices.Contains(args, "--port") { // nodes of a cluster keep their addresses
		args = append(args, "--port", strconv.Itoa(freePort(t)))
	}
	d.cmd = command(t, program, append([]string{"demo", "--dir", dir}, args...)...)
	d.cmd.Stderr = d.stderr
	stdout, err := d.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.stop)
	lines := bufio.NewScanner(stdout)
	ok := lines.Scan()
	go func() {
		io.Copy(io.Discard, stdout)
		d.cmd.Wait()
		close(d.ended)
	}()
	url, ready := strings.CutPrefix(lines.Text(), "ready ")
	if !ok || !ready {
		<-d.ended
		t.Fatalf("petal demo: %q, %s\n%s\n%s", lines.Text(), d.cmd.ProcessState, d.stderr, d.log())
	}
	d.url = url
	at, err := initiator.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(at.Host)
	if d.port, err = strconv.Atoi(port); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *demo) log() string { return d.logOf(1) }

func (d *demo) logOf(node int) string {
	text, _ := os.ReadFile(filepath.Join(d.dir, fmt.Sprintf("n%d", node), "log"))
	return string(text)
}

// stop ends the demo as Ctrl-C does.
func (d *demo) stop() {
	d.once.Do(func() {
		for i := 1; d.t.Failed() && d.logOf(i) != ""; i++ { // the logs do not show which copies were current
			events, err := exec.Command(binary, "events", "--last", "40", "--admin", filepath.Join(d.dir, fmt.Sprintf("n%d", i), "admin.sock")).Output()
			if err == nil {
				d.t.Logf("the last events, from node %d:\n%s", i, events)
				break
			}
		}
		d.cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-d.ended:
		case <-time.After(stopLimit):
			d.t.Errorf("the demo did not stop within %v", stopLimit)
			syscall.Kill(d.pid(), syscall.SIGQUIT) // dumps all goroutine stacks
			<-d.ended
		}
		if d.t.Failed() {
			for i := 1; d.logOf(i) != ""; i++ {
				d.t.Logf("node %d's log:\n%s", i, ends(d.logOf(i)))
			}
		}
	})
}

// ends shortens a text to its beginning and its end.
func ends(s string) string {
	const most = 6000
	if len(s) <= most {
		return s
	}
	return s[:most/2] + "\n[...]\n" + s[len(s)-most/2:]
}

// pid is the first node's process id, from DIR/n1/pid.
func (d *demo) pid() int {
	d.t.Helper()
	return d.pidOf(1)
}

func (d *demo) pidOf(node int) int {
	d.t.Helper()
	text, err := os.ReadFile(filepath.Join(d.dir, fmt.Sprintf("n%d", node), "pid"))
	if err != nil {
		d.t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		d.t.Fatal(err)
	}
	return pid
}

// kill kills the node with SIGKILL and waits until the demo has noticed.
func (d *demo) kill() {
	d.t.Helper()
	if err := syscall.Kill(d.pid(), syscall.SIGKILL); err != nil {
		d.t.Fatal(err)
	}
	<-d.ended
	d.once.Do(func() {})
}

func (d *demo) client() *api.Client { return d.clientOf(1) }

func (d *demo) clientOf(node int) *api.Client {
	return api.NewClient(filepath.Join(d.dir, fmt.Sprintf("n%d", node), "admin.sock"))
}

func (d *demo) status() api.Status {
	d.t.Helper()
	st, err := d.client().Status(context.Background())
	if err != nil {
		d.t.Fatal(err)
	}
	return st
}

// petal runs a petal command against the demo. For bench it inserts the URL as the first argument.
func (d *demo) petal(args ...string) outcome {
	d.t.Helper()
	switch args[0] {
	case "bench":
		awaitLogin(d.t, args[1])
		args = append(slices.Clip(args), "--overwrite") // the test may have written to the disk, or damaged it
	case "demo":
	default:
		args = append(args, "--admin", filepath.Join(d.dir, "n1", "admin.sock"))
	}
	return run(d.t, runLimit, binary, args...)
}

// well is like petal, for commands that must succeed. It returns their output.
func (d *demo) well(args ...string) string {
	d.t.Helper()
	o := d.petal(args...)
	if o.status != 0 {
		d.t.Fatalf("petal %v: status %d\n%s", args, o.status, o.stderr)
	}
	return o.stdout
}

// awaitLogin waits until a portal accepts logins, because petal debug bench does not retry its first login. A node
// closes its portal briefly after stalling for longer than its lease, and learns of a new target slightly
// later than the node that created it.
func awaitLogin(t testing.TB, url string) {
	t.Helper()
	at, err := initiator.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, url+" lets initiators in", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), healLimit)
		defer cancel()
		s, err := initiator.Dial(ctx, at, initiator.Options{})
		if err == nil {
			s.Logout(ctx)
		}
		return err == nil
	})
}

// eventually polls a condition that another process brings about.
func eventually(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); backOff(began) {
		if time.Since(began) > limit {
			t.Fatalf("not within %v: %s", limit, what)
		}
	}
}

// backOff pauses between two polls of a wait that started at the given time. The pauses grow with the wait, because
// polling takes processor time from the nodes.
func backOff(began time.Time) {
	time.Sleep(min(5*time.Millisecond+time.Since(began)/8, 250*time.Millisecond))
}

// running reports whether a process has a thread that has not ended. The first thread can be a zombie while the others still hold the
// process's sockets.
func running(pid int) bool {
	if threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)); len(threads) > 1 {
		return true
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	_, rest, _ := bytes.Cut(stat, []byte(") "))
	return len(rest) > 0 && rest[0] != 'Z' && rest[0] != 'X'
}
