package brick

import (
	"fmt"
	"testing"

	"petal/cluster/brick/pmap"
	"petal/cluster/cache"
	"petal/journal/vfs"
	"petal/placement"
)

// startFaultRig starts a rig that has a cache of 32 MiB and a drive that can fail. The function must ends the test at an error.
func startFaultRig(t *testing.T) (g *rig, fault *vfs.Fault, must func(error)) {
	g = newRig(7, func(o *Options) {
		fault = vfs.NewFault(o.FS, nil, 1)
		o.FS, o.Cache = fault, cache.New(o.Pool, 32<<20)
	})
	must = func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(g.start())
	return g, fault, must
}

// TestReadOfARow checks that a row takes one request, and that a damaged or unreadable chunk fails only its own read.
func TestReadOfARow(t *testing.T) {
	g, fault, must := startFaultRig(t)
	key := func(i int) placement.Key { return placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i)} }
	for i := range RunChunks {
		must(g.append(&modelRecord{r: &Record{Key: key(i), Ahead: RunChunks - 1 - i}, mask: placement.Full}))
		must(g.append(&modelRecord{r: &Record{Key: key(100 + i)}, mask: placement.Full}))
	}
	must(g.destageAll())
	read := func(bad int) (requests uint64) {
		g.o.Cache.DropFamily(1)
		before := g.b.Stats().Reads
		g.b.Prefetch(Prefetch{Family: 1, Lineage: []placement.Epoch{1}, Count: RunChunks, Awaited: true})
		var ops [RunChunks]ReadOp
		left := RunChunks
		for i := range ops {
			ops[i] = ReadOp{Family: 1, Lineage: []placement.Epoch{1}, Chunk: key(i).Chunk, Count: placement.BlocksPerChunk, Done: func(*ReadOp) { left-- }}
			g.b.Read(&ops[i])
		}
		for g.b.Step() {
		}
		for i := range ops {
			op := &ops[i]
			blocks, err := op.Bad()
			if must(err); left != 0 || (blocks != 0) != (i == bad) || blocks&^1 != 0 {
				t.Fatalf("chunk %d is bad, and chunk %d reads with %v; %d reads are left", bad, i, op.Err, left)
			}
			if id, _ := identify(block(op.Bufs[0].Bytes(), 0)); i != bad && id != g.model.chunk(key(i)).committed()[0] {
				t.Errorf("chunk %d holds write %d", i, id)
			}
			op.Bufs.Release()
		}
		return g.b.Stats().Reads - before
	}
	if n := read(-1); n != 1 {
		t.Errorf("an intact row takes %d requests", n)
	}
	var e pmap.Entry
	must(g.b.pmap.Lookup(key(5), &e))
	plan, err := vfs.ParsePlan(fmt.Sprintf("read data/* at=%d+512 fail EIO", e.Place(0).Offset()))
	must(err)
	fault.SetPlan(plan)
	read(5)
	fault.SetPlan(nil)
	must(g.mem.Damage("data/00000000", e.Place(0).Offset(), func(p []byte) { p[0]++ }, 1))
	if n := read(5); n != 3 { // a chunk is read twice before it is declared bad
		t.Errorf("a row with a damaged chunk takes %d requests", n)
	}
}

// TestRowUnderOverwrites checks that small writes after a snapshot do not split the request that reads the snapshot's row.
func TestRowUnderOverwrites(t *testing.T) {
	g := newRig(7, func(o *Options) { o.Cache = cache.New(o.Pool, 32<<20) })
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(g.start())
	key := func(epoch placement.Epoch, i int) placement.Key {
		return placement.Key{Family: 1, Node: epoch, Chunk: placement.Chunk(i)}
	}
	for i := range RunChunks {
		must(g.append(&modelRecord{r: &Record{Key: key(1, i), Ahead: RunChunks - 1 - i}, mask: placement.Full}))
	}
	overwritten := map[int]placement.Mask{2: 1 << 7, 3: 1<<1 | 1<<15, 4: 1, 9: placement.Span(5, maxGap)}
	for i := range RunChunks {
		if m := overwritten[i]; m != 0 {
			must(g.append(&modelRecord{r: &Record{Key: key(2, i)}, mask: m}))
		}
	}
	must(g.destageAll())
	g.o.Cache.DropFamily(1)
	before, lineage := g.b.Stats().Reads, []placement.Epoch{2, 1}
	g.b.Prefetch(Prefetch{Family: 1, Lineage: lineage, Count: RunChunks, Awaited: true})
	for g.b.Step() {
	}
	if n := g.b.Stats().Reads - before; n > 2 {
		t.Errorf("the row and the adjacent slots take %d requests", n)
	}
	for i := range RunChunks {
		cached := false
		op := ReadOp{Family: 1, Lineage: lineage, Chunk: placement.Chunk(i), Count: placement.BlocksPerChunk, Done: func(*ReadOp) { cached = true }}
		if g.b.Read(&op); !cached {
			t.Fatalf("chunk %d was not prefetched", i)
		}
		var data []byte
		for _, r := range op.Bufs {
			data = append(data, r.Bytes()...)
		}
		for k := range placement.BlocksPerChunk {
			epoch := 1 + placement.Epoch(overwritten[i]>>k&1)
			if id, _ := identify(block(data, k)); id != g.model.chunk(key(epoch, i)).committed()[k] {
				t.Errorf("block %d of chunk %d holds write %d", k, i, id)
			}
		}
		op.Bufs.Release()
	}
}
