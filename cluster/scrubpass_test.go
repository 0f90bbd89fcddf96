package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestScrubPasses checks that the links of a mirror share long reads, that each round reads everything once and within
// its rate, and that a brick which restarts during a round is still read completely.
func TestScrubPasses(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, scrubPasses)
}

func scrubPasses(t *testing.T) {
	const size = modelledLinks << 20
	const last = size/placement.ChunkSize - 1
	d := newModelled(t, 2, "mirror", size, 0)
	d.takes(2*size, 0)
	var requests, bytes atomic.Int64
	watched := d.nodes[1]
	watched.spy(func(kind vfs.Kind, n int) {
		if kind == vfs.OpRead {
			requests.Add(1)
			bytes.Add(int64(n))
		}
	})
	check := func(what string, mostRequests int64) {
		t.Helper()
		if r, b := requests.Swap(0), bytes.Swap(0); r > mostRequests || b != size {
			t.Errorf("%s: %d requests have read %d bytes, want at most %d for %d", what, r, b, mostRequests, size)
		}
	}
	d.scrub(0)
	check("on request", modelledLinks-1)

	d.propose(&metapb.SetScrub{Rate: new(int64(1 << 20))})
	began := time.Now()
	d.scrub(0)
	if took, least := time.Since(began), size>>20*time.Second*3/4; took < least { // each of the two heads has the rate
		t.Errorf("the scrub at 1 MiB/s took %v, want at least %v", took, least)
	}
	// Each step reads 1 MiB, and needs a second request if the destager happened to leave a gap in it.
	check("at a low rate", 2*modelledLinks)

	// After that slow round, the links still become due together.
	d.propose(&metapb.SetScrub{Rate: new(int64(64 << 20)), EveryS: new(uint32(60))})
	for range 2 {
		began = time.Now()
		<-time.After(30 * time.Second)
		eventually(t, d.nodes[0].Node, func(s *meta.State) bool {
			return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return !s.Scrubbed(id).Began.After(began) })
		})
		check("after the interval", modelledLinks-1)
	}

	d.propose(&metapb.SetScrub{Rate: new(int64(1 << 20)), EveryS: new(uint32(0))})
	for chunk := last; chunk > 0; chunk -= 16 { // in every link
		d.flip(watched, d.block(chunk, 3))
	}
	d.scrub(modelledLinks)

	asked := d.propose(&metapb.SetScrub{Now: true}).Scrub().Asked
	<-time.After(3 * time.Second)
	d.kill(1)
	d.flip(watched, d.block(0, 9))
	d.start(1)
	eventually(t, d.nodes[0].Node, func(s *meta.State) bool { x := s.Scrubbed(d.link()); return x.Asked == asked && x.Repaired == 1 })
}

// TestPassOutlivesItsHead checks that a brick reads nothing twice if links get new heads during a round.
func TestPassOutlivesItsHead(t *testing.T) { virtual(t, passOutlivesItsHead) }

func passOutlivesItsHead(t *testing.T) {
	const size = modelledLinks << 20
	d := newModelled(t, 3, "mirror3", size, 0)
	d.takes(3*size, 0)
	var bytes atomic.Int64
	d.nodes[1].spy(func(kind vfs.Kind, n int) {
		if kind == vfs.OpRead {
			bytes.Add(int64(n))
		}
	})
	asked := d.propose(&metapb.SetScrub{Rate: new(int64(1 << 20)), Now: true}).Scrub().Asked
	<-time.After(time.Second)
	if read := bytes.Load(); read == 0 || read >= size {
		t.Fatalf("the brick has read %d of %d bytes before the change", read, size)
	}
	d.kill(2)
	d.until("all links are scrubbed", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return s.Scrubbed(id).Asked < asked })
	})
	if read := bytes.Load(); read != size {
		t.Errorf("the brick has read %d bytes, want %d", read, size)
	}
}

// TestPassOutlivesItsBrick checks that a pass continues after a power failure of all nodes, and that it still knows the
// damage that it had found before.
func TestPassOutlivesItsBrick(t *testing.T) {
	testenv.Long(t)
	virtual(t, passOutlivesItsBrick)
}

func passOutlivesItsBrick(t *testing.T) {
	const batch, chunks, each = 4096, 4608, 4 * placement.BlockSize // the first batch takes 64 s
	d := emptyModelledIn(newMemCluster(t, 2, 1), "mirror", chunks*placement.ChunkSize)
	for chunk := range chunks {
		d.write(chunk*placement.ChunkSize, each)
	}
	d.takes(2*chunks*each, 0)
	d.flip(d.nodes[1], d.block(0, 1))
	d.flip(d.nodes[1], d.block(batch+1, 1))
	var bytes atomic.Int64
	count := func(kind vfs.Kind, n int) {
		if kind == vfs.OpRead {
			bytes.Add(int64(n))
		}
	}
	d.nodes[1].spy(count)
	began := time.Now()
	asked := d.propose(&metapb.SetScrub{Rate: new(int64(1 << 20)), Now: true}).Scrub().Asked
	for bytes.Load() < (batch+64)*each {
		<-time.After(100 * time.Millisecond)
	}
	d.kill(0)
	d.kill(1)
	d.start(0)
	d.start(1)
	bytes.Store(0)
	d.nodes[1].spy(count)
	var repaired uint64
	d.until("all links are scrubbed", func(s *meta.State) bool {
		repaired = 0
		return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool {
			x := s.Scrubbed(id)
			repaired += x.Repaired
			return x.Asked < asked || x.Partial
		})
	})
	if read := bytes.Load(); repaired != 2 || read > chunks*each/2 {
		t.Errorf("%d blocks were repaired, want 2; %d of %d bytes were read after the restart", repaired, read, chunks*each)
	}
	if dated := d.nodes[0].State().Scrubbed(d.link()).Began; dated.After(began.Add(10 * time.Second)) {
		t.Errorf("the result is dated %v after the start of its pass", dated.Sub(began))
	}
}
