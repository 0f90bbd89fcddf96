package demo

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestProcess checks that the end of a process is noticed, that signalling an ended process is not an error, and
// that an unused process ID gives os.ErrProcessDone.
func TestProcess(t *testing.T) {
	cmd := exec.Command("cat") // until its input ends
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := openProcess(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	if p.wait(10 * time.Millisecond) {
		t.Error("it has ended before it was killed")
	}
	if err := p.signal(syscall.SIGKILL); err != nil {
		t.Error(err)
	}
	if !p.wait(time.Minute) { // it is a zombie at this point
		t.Error("it does not end")
	}
	cmd.Wait()
	if err := p.signal(syscall.SIGTERM); err != nil {
		t.Errorf("a signal to an ended process: %v", err)
	}
	if _, err := openProcess(cmd.Process.Pid); !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("an unused process ID: %v", err)
	}
}

// TestDemoIsFound checks that Find locates a running demo, whether or not its directory is temporary.
func TestDemoIsFound(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("PETAL_ADMIN", "")
	start := func(dir string) *Demo {
		t.Helper()
		d, err := Open(Config{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	dir := t.TempDir()
	d := start(dir)
	if found, err := Find(""); found != dir {
		t.Errorf("found %q, %v; want %s", found, err, dir)
	}
	d.Close()
	if found, err := Find(""); err == nil || !strings.Contains(err.Error(), "no petal demo is running") {
		t.Errorf("found %q, %v", found, err)
	}
	d = start("")
	defer d.Close()
	if found, err := Find(""); found != d.Dir {
		t.Errorf("found %q, %v; want %s", found, err, d.Dir)
	}
}
