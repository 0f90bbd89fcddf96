package shard

import (
	"testing"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// TestPassFollowsMerges checks that a pass reads the blocks that merges move to older epochs after it has listed them.
func TestPassFollowsMerges(t *testing.T) {
	w := newWorld(t)
	at := w.holder(0).Brick
	b, next := w.bricks[at], w.state.GMap(w.ID.GMap).Chunks(w.family, w.ID.Position)
	apply := func(r *brick.Record, c placement.Chunk, epoch placement.Epoch) {
		r.Key, r.Mask = placement.Key{Family: w.family, Node: epoch, Chunk: c}, placement.Full
		r.Link, r.Bucket = w.ID, placement.BucketOf(w.family, c)
		r.Done = func(r *brick.Record, err error) { w.must(err); b.Commit(r) }
		w.must(b.Append(r))
		w.settle()
	}
	first, second := next(0), next(next(0)+1)
	for _, c := range []placement.Chunk{first, second} {
		r := &brick.Record{Kind: brick.Write, Buf: w.pool.Get(placement.ChunkSize)}
		clear(r.Buf.Bytes())
		for i := range r.Sum {
			r.Sum[i] = wire.Sum(r.Buf.Bytes()[:placement.BlockSize])
		}
		apply(r, c, 3)
		r.Buf.Release()
	}
	var read uint64
	step := func() (done bool) {
		w.Verify(at, placement.Key{Family: w.family}, VerifyStep{Chunks: 1}, func(v Verified, st wire.Status) {
			w.ok(st)
			read, done = read+v.Bytes, v.Done
		})
		w.settle()
		return done
	}
	step()
	apply(&brick.Record{Kind: brick.Move, Child: 3}, second, 2)
	step()
	apply(&brick.Record{Kind: brick.Move, Child: 2}, second, 1)
	done := step()
	if done = done || step(); !done || read != 2*placement.ChunkSize {
		t.Errorf("the pass has read %d bytes, and is done: %t; want %d and true", read, done, 2*placement.ChunkSize)
	}
}

// FuzzBookmark checks that a brick completes a pass with any bookmark.
func FuzzBookmark(f *testing.F) {
	for _, part := range []string{`"Position":0,"Place":-1`, `"Position":8,"Place":-1`, `"Position":0,"Place":2`, `"Position":0,"Place":-2`} {
		f.Add([]byte(`[{"BeganMs":999999999000,"GMap":1,"Parts":[{"Place":-1,"Round":{}},{` + part +
			`}],"Positions":{"1":{"Set":1}},"Damaged":[{}]},{"GMap":1}]`))
	}
	w := newWorld(f)
	f.Fuzz(func(t *testing.T, bookmark []byte) {
		at, h := w.holder(0).Brick, &w.s.holder
		clear(h.passes.of)
		h.passes.resume(&request{h: h, b: w.bricks[at]}, w.state, bookmark)
		var done bool
		w.Verify(at, placement.Key{Family: w.family}, VerifyStep{Chunks: 1}, func(v Verified, st wire.Status) { done = v.Done && st == wire.OK })
		if w.settle(); !done {
			t.Error("the pass of an empty brick is not done after one step")
		}
	})
}
