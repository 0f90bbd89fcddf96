package transfer

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta/layout"
	"petal/placement"
	"petal/tools/testenv"
)

// TestStreamWaitsForSlowWrite checks that a stream never gets more than chunksAhead chunks ahead of an
// incomplete write. An interrupted stream resumes that far before its last chunk.
func TestStreamWaitsForSlowWrite(t *testing.T) {
	testenv.PastLoss(t)
	const chunks, slow = 3 * chunksAhead, 7
	for _, c := range []struct {
		outcome error
		want    int64
	}{{nil, chunks}, {syscall.EIO, slow + chunksAhead}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, fail := context.WithCancelCause(t.Context())
			defer fail(nil)
			var begun atomic.Int64
			outcome := make(chan error)
			w := &streamWriter{fail: fail, ahead: make(chan struct{}, chunksAhead), do: func(x stream.Extent) error {
				if begun.Add(1); x.Offset == slow*placement.ChunkSize {
					return <-outcome
				}
				return nil
			}}
			w.all.Go(func() {
				for i := range uint64(chunks) {
					if w.write(ctx, stream.Extent{Offset: i * placement.ChunkSize, Length: placement.ChunkSize}) != nil {
						return
					}
				}
			})
			synctest.Wait()
			if n := begun.Load(); n != slow+chunksAhead {
				t.Errorf("%d writes have begun while write %d is not done", n, slow)
			}
			outcome <- c.outcome
			w.all.Wait()
			if n := begun.Load(); n != c.want || context.Cause(ctx) != c.outcome {
				t.Errorf("%d writes, not %d: %v", n, c.want, context.Cause(ctx))
			}
		})
	}
}

// TestPartWithGapStartsOver checks that a stream does not resume in a part that has lost a brick. The gap is listed as data, so
// the sender would skip ranges that have never arrived, and they would read as zeros.
func TestPartWithGapStartsOver(t *testing.T) {
	testenv.PastLoss(t)
	ctx, dir := t.Context(), t.TempDir()
	node, part := loneNodeIn(t, dir, "a", "b"), PartName("data", stream.Header{ID: "1"})
	if _, err := node.CreateDisk(ctx, cluster.DiskSpec{Name: part, Size: 256 << 20, BlockSize: 512, Labels: node.State().TransferLabels(nil)}); err != nil {
		t.Fatal(err)
	}
	node.Close(ctx)
	node = loneNodeIn(t, dir, "a")
	if err := node.Submit(ctx, layout.AcceptLoss(node.State().AwaitedBricks())); err != nil || node.State().Disk(part).Gaps == nil {
		t.Fatalf("the part has no gap: %v", err)
	}
	if at, err := (&Receiver{Node: node}).Reached(ctx, "data", "", api.Reached{ID: "1"}); err != nil || at.Offset != 0 {
		t.Errorf("nothing has arrived, but the stream resumes at offset %d: %v", at.Offset, err)
	}
}
