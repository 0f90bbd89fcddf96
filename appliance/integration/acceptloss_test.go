package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// stopNode shuts down a node of an unsupervised demo, which makes the node forget its cache.
func (d *demo) stopNode(node int) {
	d.t.Helper()
	pid := d.pidOf(node)
	syscall.Kill(pid, syscall.SIGTERM)
	eventually(d.t, healLimit, "a node stops", func() bool { return syscall.Kill(pid, 0) != nil })
}

// isMediumError reports whether a read of 4 KiB at an offset fails with MEDIUM ERROR.
func isMediumError(t *testing.T, disk *initiator.Disk, offset uint64) bool {
	t.Helper()
	err := disk.Read(t.Context(), offset/512, make([]byte, 4096))
	if err != nil && !strings.Contains(strings.ToUpper(err.Error()), "MEDIUM ERROR") {
		t.Fatal(err)
	}
	return err != nil
}

// lossReport is the part of `petal status --cluster --json` that concerns losses.
type lossReport struct {
	Lost       []api.LostData
	Conditions []api.Condition
	Scrub      api.Scrub
}

func (d *demo) awaitLoss(what string, ok func(lossReport) bool) (r lossReport) {
	d.t.Helper()
	for began := time.Now(); ; backOff(began) {
		r = lossReport{}
		if json.Unmarshal([]byte(d.at(1, "cluster", "status", "--json").stdout), &r) == nil && ok(r) {
			return r
		}
		if time.Since(began) > healLimit {
			d.t.Fatalf("not within %v: %s: %+v", healLimit, what, r)
		}
	}
}

// TestAcceptLoss corrupts a block of a mirror on one node and loses the node with its other copy, together with a part of a
// striped disk. It follows the advice of the status, under a verified load, until the node is removed and the cluster is healthy.
func TestAcceptLoss(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const size, every = 8 << 20, 1 << 20
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--scale", "3", "--size", "64MiB", "--unsupervised")
	d.well("disk", "create", "data", "--size", "8MiB", "--scheme", "mirror", "--open")
	d.well("disk", "create", "single", "--size", "8MiB", "--scheme", "stripe", "--open")
	data := d.diskNamed(1, "data")
	content := func(offset uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "offset %08d ", offset), 256) }
	var damaged []api.LostRange
	for offset := uint64(0); offset < size; offset += every {
		if err := data.Write(t.Context(), offset/512, content(offset)); err != nil {
			t.Fatal(err)
		}
	}
	// A member destages a write only when it knows of the commit. If n3 did not know, n2 would copy the block again at its return.
	var stored [3][]uint64
	eventually(t, healLimit, "both copies of each block are in the data files", func() bool {
		for i := range stored {
			text, _ := os.ReadFile(filepath.Join(d.dir, fmt.Sprint("n", i+1), "brick", "data", "00000000"))
			stored[i] = nil
			for offset := uint64(0); offset < size; offset += every {
				if bytes.Contains(text, content(offset)) {
					stored[i] = append(stored[i], offset)
				}
			}
		}
		return len(slices.Concat(stored[:]...)) == 2*size/every
	})
	d.stopNode(2)
	for _, offset := range stored[1] { // those that n1 does not have stay lost
		flipBit(t, filepath.Join(d.dir, "n2", "brick", "data"), content(offset))
		damaged = append(damaged, api.LostRange{Offset: offset, Length: 4096})
	}
	d.play("start", 2)
	d.awaitHealthy()
	l := d.loadOn(1, 2, scaledLoad())
	d.play("kill", 3)
	d.awaitHealth(1, "n3 is down", func(h api.Health) bool { return h.State == api.DiskDegraded })
	d.well("node", "drain", "n3")

	var awaited api.Condition
	d.awaitLoss("the status reports the damage", func(r lossReport) bool {
		i := slices.IndexFunc(r.Conditions, func(c api.Condition) bool { return c.Code == "copy-awaited" })
		if i >= 0 {
			awaited = r.Conditions[i]
		}
		return i >= 0 && r.Scrub.Lost > 0 && len(r.Lost) > 0 && slices.Equal(r.Lost[0].Awaited, []string{"node n3"})
	})
	if text := d.at(1, "cluster", "status").stdout; strings.Contains(text, "replace its drive") || !strings.Contains(text, "waiting for node n3") {
		t.Errorf("the status is\n%s", text)
	}
	command := strings.Fields(awaited.Fixes[len(awaited.Fixes)-1].Command)[1:]
	if plan := d.well(append(command, "--dry-run")...); !strings.Contains(plan, "of disk single (8") || !strings.Contains(plan, "copies are damaged") {
		t.Errorf("the forecast is\n%s", plan)
	}
	d.refuses(1, 5, []string{"nothing to give up on node"}, "cluster", "accept-loss", "n2")
	d.refuses(1, 1, []string{"nothing was changed", "--yes"}, command...)
	d.well(append(command, "--yes")...)
	d.well("node", "drain", "n3", "--wait")
	d.refuses(1, 5, []string{"may still return", "--away-copies n3"}, "node", "remove", "n3")
	d.well("cluster", "accept-loss", "--away-copies", "n3", "--yes")
	d.well("node", "remove", "n3")
	l.flows()

	data, single := d.diskNamed(1, "data"), d.diskNamed(1, "single")
	lost := slices.DeleteFunc(damaged, func(r api.LostRange) bool { return !isMediumError(t, data, r.Offset) })
	r := d.awaitLoss("the status lists the final loss", func(r lossReport) bool {
		return len(r.Lost) == 2 && r.Lost[0].Awaited == nil && slices.Equal(r.Lost[0].Ranges, lost) && r.Scrub.Awaited == 0
	})
	d.well("snapshot", "create", "data", "--name", "lossy")
	file := filepath.Join(t.TempDir(), "stream")
	eventually(t, healLimit, "the snapshot is sent", func() bool { return d.at(1, "snapshot", "send", "data@lossy", "--output", file).status == 6 })
	d.refuses(1, 6, []string{"permanently lost"}, "snapshot", "receive", file, "received", "--open")
	received := d.diskNamed(1, "received")
	for offset := uint64(0); offset < size; offset += every {
		if isMediumError(t, received, offset) != slices.Contains(lost, api.LostRange{Offset: offset, Length: 4096}) {
			t.Errorf("the received disk differs at offset %d", offset)
		}
	}
	d.refuses(1, 1, []string{"--zero-lost"}, "disk", "export", "single", filepath.Join(t.TempDir(), "single.img"))
	o := d.at(1, "disk", "export", "single", filepath.Join(t.TempDir(), "single.img"), "--zero-lost")
	if first := r.Lost[1].Ranges[0]; o.status != 0 || !strings.Contains(o.stderr, fmt.Sprintf("%d bytes at offset %d", first.Length, first.Offset)) {
		t.Errorf("the export has status %d, and does not report the lost range %v: %s", o.status, first, o.stderr)
	}
	d.awaitLoss("the status lists the loss of the received disk", func(r lossReport) bool {
		return slices.ContainsFunc(r.Lost, func(x api.LostData) bool { return x.Disk == "received" && x.Snapshot == "" })
	})
	d.refuses(1, 5, []string{"nothing was changed"}, "disk", "set", "received", "--clear-loss")
	eventually(t, healLimit, "the received snapshot is shown as lost", func() bool {
		return strings.Contains(d.well("snapshot", "show", "received@lossy", "--json"), `"lost"`)
	})
	d.refuses(1, 1, []string{"of received@lossy cannot be read"}, "disk", "export", "received@lossy", filepath.Join(t.TempDir(), "lossy.img"))
	if o := d.at(1, "snapshot", "clone", "received@lossy", "clone", "--open"); o.status != 6 ||
		!strings.Contains(o.stderr, "the data that received@lossy has lost") {
		t.Errorf("the clone is made without a warning: %+v", o)
	}
	d.well("disk", "delete", "clone", "--force", "--permanently")
	o = d.at(1, "snapshot", "rollback", "received@lossy", "--force", "--permanently")
	if o.status != 0 || !strings.Contains(o.stderr, "which the disk now lacks too") {
		t.Errorf("the rollback does not warn of the loss: %+v", o)
	}
	d.well("disk", "delete", "received", "--snapshots", "--force", "--permanently")
	d.well("snapshot", "delete", "data@lossy")

	for i, disk := range []*initiator.Disk{data, single} {
		for _, x := range r.Lost[i].Ranges {
			if !isMediumError(t, disk, x.Offset) {
				t.Errorf("disk %s is readable at offset %d", r.Lost[i].Disk, x.Offset)
			}
			for at := x.Offset; at < x.Offset+x.Length; at += every / 4 {
				if err := disk.Write(t.Context(), at/512, make([]byte, min(every/4, x.Offset+x.Length-at))); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	d.awaitLoss("nothing is lost", func(r lossReport) bool { return len(r.Lost) == 0 && r.Scrub.Lost == 0 })
	l.finish()
	eventually(t, healLimit, "all disks are healthy", func() bool { return len(d.status().Unhealthy) == 0 })
}

// TestSendWhileGoodCopyIsAway damages a block next to one that a scrub has found lost, and stops the node with its good copy. A stream
// must not mark that block as lost, because it would stay lost at the receiver.
func TestSendWhileGoodCopyIsAway(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--scale", "3", "--size", "64MiB", "--unsupervised")
	d.well("disk", "create", "data", "--size", "1MiB", "--scheme", "mirror", "--open")
	lost, damaged := bytes.Repeat([]byte("is lost "), 512), bytes.Repeat([]byte("damaged "), 512)
	if err := d.diskNamed(1, "data").Write(t.Context(), 0, slices.Concat(lost, damaged)); err != nil {
		t.Fatal(err)
	}
	d.well("snapshot", "create", "data", "--name", "s")
	dataDir := func(node int) string { return filepath.Join(d.dir, fmt.Sprint("n", node), "brick", "data") }
	var holders []int
	eventually(t, healLimit, "both copies are in the data files", func() bool {
		holders = slices.DeleteFunc(others(3), func(node int) bool {
			text, _ := os.ReadFile(filepath.Join(dataDir(node), "00000000"))
			return !bytes.Contains(text, damaged)
		})
		return len(holders) == 2
	})
	damage := func(block []byte, nodes ...int) {
		for _, node := range nodes {
			d.stopNode(node)
			flipBit(t, dataDir(node), block)
		}
		d.play("start", nodes...)
		d.awaitHealthyAt(nodes[0])
	}
	damage(lost, holders...)
	d.at(1, "cluster", "scrub", "now", "--wait")
	d.awaitLoss("the scrub has found the loss", func(r lossReport) bool { return r.Scrub.Lost > 0 && r.Scrub.Awaited == 0 })
	damage(damaged, holders[0])

	d.stopNode(holders[1])
	file := filepath.Join(t.TempDir(), "stream")
	d.refuses(holders[0], 1, []string{"they are damaged", "bring it back"}, "snapshot", "send", "data@s", "--output", file)
	d.play("start", holders[1])
	eventually(t, healLimit, "the snapshot is sent", func() bool { return d.at(1, "snapshot", "send", "data@s", "--output", file).status == 6 })
	d.refuses(1, 6, []string{"permanently lost"}, "snapshot", "receive", file, "received", "--open")
	if received := d.diskNamed(1, "received"); !isMediumError(t, received, 0) || isMediumError(t, received, 4096) {
		t.Error("the received disk must lack the first block, and have the second")
	}
}

// TestSendOutlastsReadErrors overwrites a block that a scrub has found lost, and lets the drive fail for a moment while the new version
// is sent. The scrub's finding concerns only the older snapshot, so the stream must not mark the block as lost.
func TestSendOutlastsReadErrors(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	withoutAsyncIO(t)
	d := startDemo(t, t.TempDir(), "--size", "1MiB")
	d.well("disk", "create", "data", "--size", "1MiB", "--open")
	dataDir := filepath.Join(d.dir, "n1", "brick", "data")
	dataFile := filepath.Join(dataDir, "00000000")
	storeAndStop := func(snapshot string, block []byte) {
		if err := d.diskNamed(1, "data").Write(t.Context(), 0, block); err != nil {
			t.Fatal(err)
		}
		d.well("snapshot", "create", "data", "--name", snapshot)
		eventually(t, healLimit, "the block is in the data file", func() bool {
			text, _ := os.ReadFile(dataFile)
			return bytes.Contains(text, block)
		})
		d.stop() // the node forgets its cache
	}
	lost, rewritten := bytes.Repeat([]byte("is lost "), 512), bytes.Repeat([]byte("is whole"), 512)
	storeAndStop("old", lost)
	flipBit(t, dataDir, lost)
	d = startDemo(t, d.dir)
	d.at(1, "cluster", "scrub", "now", "--wait")
	d.awaitLoss("the scrub has found the loss", func(r lossReport) bool { return r.Scrub.Lost > 0 })
	storeAndStop("new", rewritten)
	d = startDemo(t, d.dir)

	endOutage := inject(t, d.pidOf(1), "pread64,preadv,preadv2", "error=EIO", dataFile)
	file, sent := filepath.Join(t.TempDir(), "stream"), make(chan outcome, 1)
	go func() { sent <- d.at(1, "snapshot", "send", "data@new", "--output", file) }()
	eventually(t, healLimit, "the block is read repeatedly", func() bool { return len(sent) > 0 || d.status().Bricks[0].ChecksumErrors >= 4 })
	endOutage()
	if got := <-sent; got.status != 0 {
		t.Fatalf("the stream has failed: %+v", got)
	}
	d.well("snapshot", "receive", file, "received", "--open")
	got := make([]byte, len(rewritten))
	if err := d.diskNamed(1, "received").Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, rewritten) {
		t.Errorf("the received disk lacks the block: %v", err)
	}
}

// TestSendSkipsBadSectors checks that a stream gives up the blocks whose read errors last, and that it waits for all of them together. If
// it waited for each in turn, its receiver would time out. Reads beyond the end of a shortened data file stand in for bad sectors.
func TestSendSkipsBadSectors(t *testing.T) {
	testenv.Long(t)
	const size = 16 << 20
	args := []string{"--size", "1MiB", "--set", `time.replace="1m"`}
	d := startDemo(t, t.TempDir(), args...)
	d.well("disk", "create", "data", "--size", "16MiB", "--open")
	dataDir := filepath.Join(d.dir, "n1", "brick", "data")
	dataFile := filepath.Join(dataDir, "00000000")
	store := func(offset uint64, data []byte) (at int64) {
		if err := d.diskNamed(1, "data").Write(t.Context(), offset/512, data); err != nil {
			t.Fatal(err)
		}
		eventually(t, healLimit, "the block is in the data file", func() bool {
			text, _ := os.ReadFile(dataFile)
			at = int64(bytes.Index(text, data))
			return at >= 0
		})
		return at
	}
	store(1<<20, bytes.Repeat([]byte("is whole"), 1<<17))
	offsets, cut := []uint64{0, 2 << 16, size - 4096}, int64(size<<10)
	content := func(offset uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "%16d", offset), 256) }
	for _, offset := range offsets {
		cut = min(cut, store(offset, content(offset)))
	}
	d.well("snapshot", "create", "data", "--name", "s")
	d.stop()
	for _, offset := range offsets {
		flipBit(t, dataDir, content(offset))
	}
	d = startDemo(t, d.dir, args...)
	d.at(1, "cluster", "scrub", "now", "--wait")
	d.awaitLoss("the scrub has found the loss", func(r lossReport) bool { return r.Scrub.Lost == 3*4096 })

	whole := good(os.Stat(dataFile))(t).Size()
	good(0, os.Truncate(dataFile, cut))(t)
	file, began := filepath.Join(t.TempDir(), "stream"), time.Now()
	if got := d.at(1, "snapshot", "send", "data@s", "--output", file); got.status != 6 || time.Since(began) < 3*time.Minute {
		t.Fatalf("the stream has ended after %v: %+v", time.Since(began), got)
	}
	good(0, os.Truncate(dataFile, whole))(t)
	d.refuses(1, 6, []string{"permanently lost"}, "snapshot", "receive", file, "received", "--open")
	received := d.diskNamed(1, "received")
	for _, offset := range append(offsets, 1<<20) {
		if lost := isMediumError(t, received, offset); lost != slices.Contains(offsets, offset) {
			t.Errorf("the block at %d is lost: %v", offset, lost)
		}
	}
}
