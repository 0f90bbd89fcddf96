//go:build !race

package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestAsyncReadDoesNotAllocate checks the path of a host's read that misses the cache.
func TestAsyncReadDoesNotAllocate(t *testing.T) {
	o := realOptions(t)
	o.Loop, o.Cache = newLoop(t), nil
	b, _ := withChunks(t, o, 1)
	if b.reader.async.queue == nil {
		testenv.Lacks(t, "the temporary directory does not support O_DIRECT, or the kernel lacks AIO")
	}
	done := make(chan error, 1)
	op := &ReadOp{Family: 1, Lineage: []placement.Epoch{1}, Count: 1, Done: func(op *ReadOp) { done <- op.Err }}
	read := func() {
		b.Read(op)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		op.Bufs.Release()
	}
	// The count includes other goroutines, and Pebble allocates some hundred times after it is opened. One clean series is proof.
	for range 1000 {
		if testing.AllocsPerRun(1, func() { read(); read(); read() }) == 0 {
			return
		}
	}
	t.Error("every series of reads has allocated")
}
