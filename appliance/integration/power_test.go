package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/target/initiator/load"
	"petal/tools/testenv"
)

// recoveryLimit is how long a node may take to serve again after it was killed.
const recoveryLimit = 3 * time.Second

// TestKillUnderLoad repeatedly kills the node with SIGKILL under verified load. Every acknowledged write must
// survive, no block may be torn or spurious, and the node must restart in time.
func TestKillUnderLoad(t *testing.T) {
	testenv.Long(t)
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	rounds, until := testenv.Scale(4, 12), testenv.Search(t, 10)
	var slowest time.Duration
	for round := 0; round < rounds || time.Now().Before(until); round++ {
		begin := time.Now()
		d := startDemo(t, dir, "--size", "256MiB")
		st := d.status()
		recovery := time.Duration(st.RecoveryMS * float64(time.Millisecond))
		if whole := time.Since(begin); round > 0 && (recovery > within(recoveryLimit) || whole > within(recoveryLimit+2*time.Second)) {
			t.Errorf("round %d: ready after %v (recovery %v), want %v", round, whole, recovery, within(recoveryLimit))
		}
		if round > 0 {
			slowest = max(slowest, recovery)
			d.check(state)
		}
		d.loadUntilKilled(state, round)
	}
	d := startDemo(t, dir)
	d.check(state)
	t.Logf("slowest recovery %v", slowest)
}

// check verifies the whole disk against the state file.
func (d *demo) check(state string) load.Result {
	d.t.Helper()
	o := d.petal("bench", d.url, "--state", state, "--check", "--quiet", "--json")
	var r load.Result
	if err := json.Unmarshal([]byte(o.stdout), &r); o.status != 0 || err != nil || !r.Verified.FinalRead || r.Verified.SectorsJudged == 0 {
		d.t.Fatalf("after the crash: status %d, %v\n%s%s", o.status, err, o.stdout, o.stderr)
	}
	return r
}

// loadUntilKilled writes, reads and unmaps until the node is killed under it.
func (d *demo) loadUntilKilled(state string, round int) {
	d.t.Helper()
	block := "4KiB"
	if round%2 == 1 {
		block = "64KiB" // the path of full chunks
	}
	args := []string{"--state", state, "--time", "30s", "--block", block, "--read", "30", "--unmap", "5",
		"--depth", "16", "--sessions", "2", "--reconnect", "0s", "--json"}
	if round == 0 {
		args = append(args, "--new")
	}
	stdout, ended := d.startLoad(2+round%3, args...)
	d.kill()
	<-ended // the exit status only reports the lost connection; the findings matter
	var r load.Result
	if stdout.Len() > 0 && json.Unmarshal(stdout.Bytes(), &r) == nil && r.Verified != nil && len(r.Verified.Findings) > 0 {
		d.t.Fatalf("before the crash: %+v", r.Verified.Findings)
	}
}

// progressWriter signals each write. It must not embed the buffer, because io.Copy would then use ReadFrom
// and never call Write.
type progressWriter struct {
	text  bytes.Buffer
	wrote chan string
}

func newProgress() *progressWriter { return &progressWriter{wrote: make(chan string, 1)} }

func (p *progressWriter) Write(b []byte) (int, error) {
	select {
	case p.wrote <- string(b):
	default:
	}
	return p.text.Write(b)
}

// next waits for a piece from a running program.
func (p *progressWriter) next(t testing.TB, ended <-chan struct{}) string {
	t.Helper()
	select {
	case line := <-p.wrote:
		return line
	case <-ended:
		t.Fatalf("petal debug bench ended before its time:\n%s", p.text.Bytes())
	case <-time.After(healLimit):
		t.Fatal("the progress line does not move")
	}
	return ""
}

// await waits for n updates of the progress line, which come four times a second.
func (p *progressWriter) await(t testing.TB, n int, ended <-chan struct{}) {
	t.Helper()
	for range n {
		p.next(t, ended)
	}
}

// flows waits until the progress line shows newly completed commands.
func (p *progressWriter) flows(t testing.TB, ended <-chan struct{}) {
	t.Helper()
	select {
	case <-p.wrote: // it may be old
	default:
	}
	for deadline := time.Now().Add(healLimit); !flowing.MatchString(p.next(t, ended)); {
		if time.Now().After(deadline) {
			t.Fatalf("no command ends:\n%s", ends(p.text.String()))
		}
	}
}

var flowing = regexp.MustCompile(`: [1-9]\d* IOPS`)

// startLoad starts petal debug bench and waits until its progress line has moved n
// times. The channel is closed when it has ended.
func (d *demo) startLoad(n int, args ...string) (stdout *bytes.Buffer, ended <-chan struct{}) {
	d.t.Helper()
	stdout, progress, ended := d.startBench(args...)
	progress.await(d.t, n, ended)
	progress.flows(d.t, ended)
	return stdout, ended
}

func (d *demo) startBench(args ...string) (stdout *bytes.Buffer, progress *progressWriter, ended <-chan struct{}) {
	d.t.Helper()
	awaitLogin(d.t, d.url)
	cmd := command(d.t, binary, append([]string{"bench", d.url, "--progress", "--overwrite"}, args...)...)
	done := make(chan struct{})
	progress = newProgress()
	stdout = &bytes.Buffer{}
	cmd.Stdout, cmd.Stderr = stdout, progress
	if err := cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	go func() { cmd.Wait(); close(done) }()
	return stdout, progress, done
}

// TestDrain checks that every command gets a response after SIGTERM under load, and that the next start has
// every write and needs almost no recovery.
func TestDrain(t *testing.T) {
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	d := startDemo(t, dir, "--size", "256MiB")
	_, ended := d.startLoad(3, "--state", state, "--new", "--time", "30s", "--read", "30", "--depth", "32", "--reconnect", "0s")
	d.stop()
	<-ended
	if log := d.log(); !strings.Contains(log, "msg=stopped") || strings.Contains(log, "not all commands completed in time") ||
		strings.Contains(log, "level=ERROR") {
		t.Errorf("not stopped in order:\n%s", log)
	}
	d = startDemo(t, dir)
	d.check(state)
}

// TestSecondServe checks that only one process can use a directory, whatever its socket and port.
func TestSecondServe(t *testing.T) {
	d := startDemo(t, t.TempDir())
	other := filepath.Join(t.TempDir(), "petal.toml")
	text := fmt.Sprintf("[node]\ndir = %q\n[[portal]]\nlisten = \"127.0.0.1:%d\"\n[[brick]]\npath = %q\n[admin]\nsocket = %q\n",
		filepath.Join(d.dir, "n1"), freePort(t), filepath.Join(d.dir, "n1", "brick"), filepath.Join(t.TempDir(), "admin.sock"))
	if err := os.WriteFile(other, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o := run(t, runLimit, binary, "serve", "--config", other)
	if o.status == 0 || !strings.Contains(o.stderr, "hint: ") || !strings.Contains(o.stderr, filepath.Join(d.dir, "n1")) {
		t.Errorf("second serve: status %d\n%s", o.status, o.stderr)
	}
	// Offer the brick of a running node to a different node.
	text = strings.Replace(text, fmt.Sprintf("dir = %q", filepath.Join(d.dir, "n1")), fmt.Sprintf("dir = %q", t.TempDir()), 1)
	if err := os.WriteFile(other, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o = run(t, runLimit, binary, "serve", "--config", other)
	if o.status == 0 || !strings.Contains(o.stderr, "hint: ") || !strings.Contains(o.stderr, filepath.Join(d.dir, "n1", "brick")) {
		t.Errorf("a brick in use: status %d\n%s", o.status, o.stderr)
	}
	if d.pid(); d.status().State != "ok" {
		t.Error("the first node suffered")
	}
}

// TestSecondSignal checks that the first SIGTERM drains the node and the second kills it.
func TestSecondSignal(t *testing.T) {
	testenv.Long(t)
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	d := startDemo(t, dir, "--size", "256MiB")
	if o := d.petal("bench", d.url, "--new", "--state", state, "--time", "1s", "--quiet"); o.status != 0 {
		t.Fatalf("bench: status %d\n%s", o.status, o.stderr)
	}
	pid := d.pid()
	syscall.Kill(pid, syscall.SIGTERM)
	syscall.Kill(pid, syscall.SIGTERM)
	<-d.ended
	d = startDemo(t, dir)
	d.check(state)
}
