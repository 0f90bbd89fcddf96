package transfer

import (
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// stallingWriter calls stall when it gets its first frame with data.
type stallingWriter struct {
	once  sync.Once
	begun *atomic.Int64
	stall func()
}

func (w *stallingWriter) Write(b []byte) (int, error) {
	if w.begun.Load() > 0 {
		w.once.Do(w.stall)
	}
	return len(b), nil
}

// TestSlowReadersOfStreams checks that only a few of many stalled streams hold frames in advance, and that another stream still ends.
func TestSlowReadersOfStreams(t *testing.T) {
	testenv.SlowRace(t)
	const readers, size = 24, framesAhead * stream.MaxData
	node, ctx := loneNode(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: size, BlockSize: 512}))
	c, err := openContents(node, "data", api.Contents{})
	must(c, err)
	for at := uint64(0); at < size; at += stream.MaxData {
		must(nil, <-volumetest.Write(c.volume, at, volumetest.Pattern(1, stream.MaxData), false))
	}
	must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "s"}}, nil))

	var stalled, done sync.WaitGroup
	var begun [readers]atomic.Int64 // frames
	resume, of := make(chan struct{}), api.Contents{Snapshot: "s"}
	stalled.Add(readers)
	for i := range readers {
		done.Go(func() {
			to := &stallingWriter{begun: &begun[i], stall: func() { stalled.Done(); <-resume }}
			if err := Send(ctx, node, "data", of, 0, false, to, func(uint64, int) { begun[i].Add(1) }); err != nil {
				t.Error(err)
			}
		})
	}
	stalled.Wait()
	if err := Send(ctx, node, "data", of, 0, false, io.Discard, nil); err != nil {
		t.Error(err)
	}
	ahead := 0
	for i := range begun {
		if begun[i].Load() > 1 {
			ahead++
		}
	}
	if ahead > 8 {
		t.Errorf("%d of %d stalled streams hold several frames", ahead, readers)
	}
	close(resume)
	done.Wait()
}
