package integration

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
)

// TestSnapshots writes a counter to two disks through two nodes, always to the first disk before the second.
// Every snapshot of both disks must show that order. Clones, rollbacks and snapshot deletions must survive a
// restart of all nodes.
func TestSnapshots(t *testing.T) {
	dir := t.TempDir()
	d := startDemo(t, dir, "--nodes", "3", "--scale", "3")
	petal := func(args ...string) {
		t.Helper()
		if o := d.petal(args...); o.status != 0 {
			t.Fatalf("petal %v: status %d\n%s", args, o.status, o.stderr)
		}
	}
	// number reads a disk's counter through a node.
	number := func(node int, disk string) int {
		t.Helper()
		opened, block := d.diskNamed(node, disk), make([]byte, 4096)
		retryTimeouts(t, func() error { return opened.Read(context.Background(), 0, block) })
		n, err := strconv.Atoi(string(bytes.TrimRight(block, "\x00")))
		if err != nil {
			t.Fatalf("disk %s: %v", disk, err)
		}
		return n
	}
	petal("disk", "create", "log", "--open", "--size", "64MiB")

	first, second := d.disk(1), d.diskNamed(2, "log")
	var written atomic.Int64
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for n := 1; ; n++ {
			retryTimeouts(t, func() error { return first.Write(context.Background(), 0, blockOf(strconv.Itoa(n))) })
			retryTimeouts(t, func() error { return second.Write(context.Background(), 0, blockOf(strconv.Itoa(n))) })
			written.Store(int64(n))
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	const cuts = 4
	var least [cuts]int // the last value acknowledged before each snapshot
	for i := range cuts {
		before := written.Load()
		eventually(t, healLimit, "the writer goes on", func() bool { return written.Load() >= before+5 })
		least[i] = int(written.Load())
		petal("snapshot", "create", "demo,log", "--name", fmt.Sprint("s", i))
	}
	close(stop)
	<-stopped
	last := int(written.Load())

	var at [cuts]int
	for i := range cuts {
		a, b := fmt.Sprint("a", i), fmt.Sprint("b", i)
		petal("snapshot", "clone", fmt.Sprint("demo@s", i), a, "--open")
		petal("snapshot", "clone", fmt.Sprint("log@s", i), b, "--open")
		at[i] = number(3, a)
		if second := number(1, b); second != at[i] && second != at[i]-1 || second < least[i] || at[i] > last {
			t.Errorf("snapshot %d has %d on the first disk and %d on the second; %d was acknowledged before it", i, at[i], second, least[i])
		}
	}

	petal("snapshot", "rollback", "demo@s1", "--keep-as", "end", "--force")
	petal("snapshot", "clone", "demo@end", "end", "--open")
	petal("snapshot", "delete", "demo@s0", "demo@s1", "log@s3")
	petal("disk", "rename", "log", "journal")
	d.stop()
	d = startDemo(t, dir, "--nodes", "3", "--scale", "3")
	for disk, want := range map[string]int{"demo": at[1], "end": last, "a0": at[0], "a3": at[3], "log": last} {
		if got := number(2, disk); got != want {
			t.Errorf("disk %s counts to %d after the restart, want %d", disk, got, want)
		}
	}
	petal("disk", "delete", "journal", "--snapshots", "--force") // number is logged in
	if list, err := d.client().Snapshots(t.Context(), ""); err != nil || len(list) != 3 {
		t.Errorf("%d snapshots are left, %v; want demo@s2, @s3 and @end", len(list), err)
	}
}
