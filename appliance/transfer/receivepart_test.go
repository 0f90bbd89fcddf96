package transfer

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"petal/appliance/stream"
	"petal/placement"
)

// TestStreamWaitsForSlowWrite checks that a stream never gets more than chunksAhead chunks ahead of an
// incomplete write. An interrupted stream resumes that far before its last chunk.
func TestStreamWaitsForSlowWrite(t *testing.T) {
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
