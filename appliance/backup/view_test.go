package backup

import (
	"bytes"
	"context"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/tools/testenv"
)

// distant is a backend that counts its requests, each of which takes 20 ms.
type distant struct {
	backend
	requests, objects atomic.Int64
}

func (d *distant) request(key string) {
	if d.requests.Add(1); strings.HasSuffix(key, ".age") {
		d.objects.Add(1)
	}
	time.Sleep(20 * time.Millisecond)
}

func (d *distant) get(ctx context.Context, v version) (io.ReadCloser, error) {
	d.request(v.key)
	return d.backend.get(ctx, v)
}

func (d *distant) list(ctx context.Context, prefix string) iter.Seq2[version, error] {
	d.request("")
	return d.backend.list(ctx, prefix)
}

// TestReadsWithSeveralBatches measures, in virtual time, the first read in each region of a chain whose backups have a batch for each region.
func TestReadsWithSeveralBatches(t *testing.T) {
	testenv.SlowRace(t)
	increments := testenv.Scale(20, 180)
	r := onDirectory(t)
	r.batchSize = 1
	r.snapshot(24, upTo(24)...)
	for n := range increments + 1 {
		r.write()
		changes := []int{2, 3, 4, 8, 9, 10, 14, 15, 16, 20, 21, 22}
		if n == increments-5 {
			changes[8] = 17
		}
		r.snapshot(24, changes...)
	}
	synctest.Test(t, func(t *testing.T) {
		store, began := must(Open(r.config)), time.Now()
		far := &distant{backend: store.backend}
		store.backend = far
		catalog := must(store.List(t.Context(), Filter{}))
		c := must(store.OpenChain(t.Context(), catalog, catalog.Backups[increments], ChainOptions{Keys: r.keys}))
		must(c.Header(t.Context()))
		read := func(what string, number, maxRequests int) {
			got, at, began := make([]byte, block), (number-1)*block, time.Now()
			far.requests.Store(0)
			far.objects.Store(0)
			err := c.ReadAt(t.Context(), got, uint64(at))
			t.Logf("%s: %d requests in %v", what, far.requests.Load(), time.Since(began))
			if err != nil || !bytes.Equal(got, r.snapshots[increments][at:][:block]) || far.objects.Load() != 1 || far.requests.Load() > int64(maxRequests) {
				t.Errorf("%s: other data, too many requests or %d objects; error %v", what, far.objects.Load(), err)
			}
		}
		read("the first block, from the full backup", 1, 6*(increments+1)+1)
		read("the last block, from the full backup", 24, 4*(increments+1)+1)
		if t.Log("the login has taken ", time.Since(began)); time.Since(began) > 10*time.Second {
			t.Error("that is too long")
		}
		read("a block of the newest backup", 9, 4+1)
		read("a block of the fifth backup from the end", 17, 4*9+1)
	})
}
