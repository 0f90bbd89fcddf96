package backup

import (
	"bytes"
	"io"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"petal/appliance/api"
)

// stalledWriter stops at its first write, until resume is closed.
type stalledWriter struct {
	stall   sync.Once
	stalled *sync.WaitGroup
	resume  chan struct{}
}

func (w *stalledWriter) Write(b []byte) (int, error) {
	w.stall.Do(func() { w.stalled.Done(); <-w.resume })
	return len(b), nil
}

// TestSlowReaders checks that readers who do not read take little memory, and do not hold up another one.
func TestSlowReaders(t *testing.T) {
	const readers, size, eachMayTake = 16, 4<<20 + 5, 512 << 10
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	r := onDirectory(t)
	data := make([]byte, size)
	r.random.Read(data)
	f := api.StoredFile{Key: dataTree + strings.Repeat("0", 32) + "/file", Size: size}
	r.ok(r.Store.put(t.Context(), f.Key, hash(data), data, time.Time{}))

	var stalled, done sync.WaitGroup
	resume, before := make(chan struct{}), heap()
	stalled.Add(readers)
	for range readers {
		done.Go(func() {
			if err := r.Store.RelayFile(t.Context(), f, &stalledWriter{stalled: &stalled, resume: resume}); err != nil {
				t.Error(err)
			}
		})
	}
	stalled.Wait()
	if grown := heap() - before; grown > readers*eachMayTake {
		t.Errorf("%d slow readers take %d bytes", readers, grown)
	}
	var got bytes.Buffer
	if err := r.Store.RelayFile(t.Context(), f, &got); err != nil || !bytes.Equal(got.Bytes(), data) {
		t.Errorf("another reader gets %d bytes: %v", got.Len(), err)
	}
	close(resume)
	done.Wait()

	f.Size++
	if err := r.Store.RelayFile(t.Context(), f, io.Discard); !api.IsKind(err, api.Unavailable) {
		t.Errorf("a file that is too short gives %v", err)
	}
	f.Key += "-gone"
	got.Reset()
	if err := r.Store.RelayFile(t.Context(), f, &got); err != nil || got.Len() > 0 {
		t.Errorf("a missing file gives %d bytes: %v", got.Len(), err)
	}
}
