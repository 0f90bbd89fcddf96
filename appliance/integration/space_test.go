package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// TestFull checks that a full brick rejects writes that need new space, with sense data that initiators
// understand, serves all other commands, and recovers when data is deleted.
func TestFull(t *testing.T) {
	testenv.Long(t)
	dir := t.TempDir()
	n := startNode(t, fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"\ncapacity = \"600MiB\"", filepath.Join(dir, "brick")))
	n.createDisk(t, "thin", 1<<30)
	o := run(t, runLimit, binary, "bench", n.url("thin"), "--fill", "--read", "100", "--depth", "4", "--time", "100ms", "--quiet")
	if o.status != 1 || !strings.Contains(o.stdout, "DATA PROTECT 27/07") {
		t.Errorf("overfilling: status %d\n%s%s", o.status, ends(o.stdout), o.stderr)
	}
	if st := n.status(t); st.State != "degraded" || !strings.Contains(strings.Join(st.Problems, "\n"), "brick is full") {
		t.Errorf("status: %s %q", st.State, st.Problems)
	}
	hearsOfThreshold(t, initiator.URL{Host: n.portals[0], Target: "iqn.2026-11.petal:thin"})
	if o := run(t, runLimit, binary, "bench", n.url("thin"), "--size", "64MiB", "--read", "50", "--time", "500ms", "--quiet"); o.status != 0 {
		t.Errorf("reads and overwrites on a full brick: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	eventually(t, healLimit, "the session of the exited initiator has ended", func() bool {
		return n.client().DeleteDisk(context.Background(), "thin", api.DeleteDisk{Permanently: true}) == nil
	})
	eventually(t, healLimit, "the space is free again", func() bool { return n.status(t).State == "ok" })
	n.createDisk(t, "next", 1<<30)
	if o := run(t, runLimit, binary, "bench", n.url("next"), "--size", "64MiB", "--fill", "--verify", "--time", "500ms", "--quiet"); o.status != 0 {
		t.Errorf("after the deletion: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}

// hearsOfThreshold waits until a new session is notified that the pool is nearly full.
func hearsOfThreshold(t *testing.T, at initiator.URL) {
	t.Helper()
	ctx := context.Background()
	s, err := initiator.Dial(ctx, at, initiator.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	eventually(t, healLimit, "THIN PROVISIONING SOFT THRESHOLD REACHED", func() bool {
		probe := initiator.Task{LUN: s.LUN(), CDB: initiator.TestUnitReady()}
		s.Do(ctx, &probe)
		sense, ok := scsi.ParseSense(probe.Sense)
		return ok && sense.Key == scsi.KeyUnitAttention && sense.Code == scsi.CodeSoftThreshold
	})
}

// tmpfs mounts a small file system in memory, or skips the test with a visible message.
func tmpfs(t *testing.T, size string) string {
	t.Helper()
	return mountTmpfs(t, t.TempDir(), size)
}

// mountTmpfs mounts a tmpfs on a directory until the test ends, and returns the directory.
func mountTmpfs(t *testing.T, dir, size string) string {
	t.Helper()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		testenv.Lacks(t, "cannot mount a tmpfs (%v): needs root", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// TestNoSpaceAtStart checks that a lack of space for the journal is reported at startup.
func TestNoSpaceAtStart(t *testing.T) {
	testenv.Long(t)
	small := tmpfs(t, "16m")
	n := &node{dir: t.TempDir()}
	n.writeConfig(t, fmt.Sprintf("[[brick]]\npath = %q", filepath.Join(small, "brick")))
	o := run(t, runLimit, binary, "serve", "--config", n.file())
	if o.status == 0 || !strings.Contains(o.stderr, small) || !strings.Contains(o.stderr, "hint: ") {
		t.Errorf("status %d\n%s", o.status, o.stderr)
	}
	if strings.Contains(o.stderr, "panic") {
		t.Errorf("a panic:\n%s", ends(o.stderr))
	}
}

// TestFileSystemFull fills the brick's file system with other files. Writes that need space must fail with
// the right sense data, and other writes must succeed.
func TestFileSystemFull(t *testing.T) {
	testenv.Long(t)
	fs := tmpfs(t, "768m")
	n := startNode(t, fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"", filepath.Join(fs, "brick")))
	n.createDisk(t, "thin", 1<<30)
	if o := run(t, runLimit, binary, "bench", n.url("thin"), "--size", "64MiB", "--fill", "--read", "100", "--time", "100ms", "--quiet"); o.status != 0 {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	hog, err := os.Create(filepath.Join(fs, "hog"))
	if err != nil {
		t.Fatal(err)
	}
	defer hog.Close()
	piece := make([]byte, 1<<20)
	for err == nil {
		_, err = hog.Write(piece)
	}
	o := run(t, runLimit, binary, "bench", n.url("thin"), "--offset", "64MiB", "--fill", "--read", "100", "--time", "100ms", "--quiet")
	if o.status != 1 || !strings.Contains(o.stdout, "DATA PROTECT 27/07") {
		t.Errorf("writing to new places: status %d\n%s%s", o.status, ends(o.stdout), o.stderr)
	}
	if o := run(t, runLimit, binary, "bench", n.url("thin"), "--size", "64MiB", "--read", "50", "--time", "500ms", "--quiet"); o.status != 0 {
		t.Errorf("reads and overwrites: status %d\n%s%s", o.status, ends(o.stdout), o.stderr)
	}
	st := n.status(t)
	t.Logf("direct: %v, state %s, problems %q", st.Bricks[0].Direct, st.State, st.Problems)
	if st.Bricks[0].State != "ok" {
		t.Errorf("a full file system failed the brick: %s", st.Bricks[0].Error)
	}
}
