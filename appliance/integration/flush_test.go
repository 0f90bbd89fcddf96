package integration

import (
	"bytes"
	"syscall"
	"testing"

	"petal/tools/testenv"
)

// TestUpgradeFlush checks flushes between a node of an earlier release and an upgraded one, in both directions. The node that
// has acknowledged the writes is killed just after the flush.
func TestUpgradeFlush(t *testing.T) {
	testenv.Long(t)
	t.Run("0.4", func(t *testing.T) { upgradeFlush(t, testenv.Petal04) })
	t.Run("0.3", func(t *testing.T) { upgradeFlush(t, testenv.Petal03) })
}

func upgradeFlush(t *testing.T, from testenv.Tool) {
	d := startDemoOf(t, testenv.Need(t, from), t.TempDir(), "--nodes", "3", "--size", "64MiB")
	d.want(1, "", "disk", "create", "cached", "--open", "--size", "64MiB", "--block-size", "4096", "--scheme", "stripe", "--write-back")
	restart := func(end func(*demo, int), node int) {
		end(d, node)
		d.play("start", node)
		eventually(t, healLimit, "petal status --cluster is well", func() bool { return d.at(node, "cluster", "status").status == 0 })
	}
	restart(stopped, 1)
	for _, x := range []struct{ writer, flusher int }{{1, 2}, {2, 1}} {
		writer, flusher := d.diskNamed(x.writer, "cached"), d.diskNamed(x.flusher, "cached")
		want, got := bytes.Repeat([]byte{byte(x.writer)}, 4096), make([]byte, 4096)
		const places, step = 24, 256 // a block in each MiB
		for i := range uint64(places) {
			retryTimeouts(t, func() error { return writer.Write(t.Context(), i*step, want) })
		}
		retryTimeouts(t, func() error { return flusher.Sync(t.Context()) })
		restart(func(d *demo, node int) {
			pid := d.pidOf(node)
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil { // `petal demo kill` may take longer than the cache waits
				t.Fatal(err)
			}
			eventually(t, stopLimit, "the node has ended", func() bool { return !running(pid) })
		}, x.writer)
		for i := range uint64(places) {
			if retryTimeouts(t, func() error { return flusher.Read(t.Context(), i*step, got) }); !bytes.Equal(got, want) {
				t.Errorf("written through n%d and flushed through n%d: block %d is lost", x.writer, x.flusher, i*step)
			}
		}
	}
}

// TestWriteBackBesideHost checks that a disk does not become write-back while a host may not know that it has to flush.
func TestWriteBackBesideHost(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--size", "64MiB")
	d.well("disk", "set", "demo", "--write", "back")
	d.well("disk", "set", "demo", "--write", "through")
	d.diskNamed(1, "demo")
	d.refuses(1, 5, []string{"in use by 1 session", "--force"}, "disk", "set", "demo", "--write", "back")
	d.well("disk", "set", "demo", "--write", "back", "--force")
}
