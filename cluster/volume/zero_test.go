package volume

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLongZeroInOrder checks that a Zero of many chunks waits for earlier writes, and that later writes wait
// for it only if they overlap it.
func TestLongZeroInOrder(t *testing.T) {
	testenv.SlowRace(t)
	for seed := range uint64(10) {
		f := newFake(t)
		run := f.queued(seed)
		const size, half = 300 * placement.ChunkSize, 150 * placement.ChunkSize
		v := testVolume(f, size, 512, seed%2 == 0)
		data := volumetest.Pattern(1, 8192)
		if err := await(t, run, volumetest.Write(v, 299*placement.ChunkSize, data, true)); err != nil {
			t.Fatal(err)
		}
		before := volumetest.Write(v, 100*placement.ChunkSize, data, true)
		long := volumetest.Zero(v, 512, 200*placement.ChunkSize)
		second := volumetest.Zero(v, 150*placement.ChunkSize, 149*placement.ChunkSize)
		after := volumetest.Write(v, 150*placement.ChunkSize, data, true)
		beside := volumetest.Write(v, 299*placement.ChunkSize+8192, data, true)
		for _, ch := range []<-chan error{beside, before, long, second, after} {
			if err := await(t, run, ch); err != nil {
				t.Fatal(err)
			}
		}
		want := make([]byte, size)
		copy(want[150*placement.ChunkSize:], data)
		copy(want[299*placement.ChunkSize:], data)
		copy(want[299*placement.ChunkSize+8192:], data)
		if got := await(t, run, volumetest.Read(v, 0, half)); got.Err != nil || !bytes.Equal(got.Data, want[:half]) {
			t.Fatalf("seed %d: not in the order of the calls (%v)", seed, got.Err)
		}
		if got := await(t, run, volumetest.Read(v, half, size-half)); got.Err != nil || !bytes.Equal(got.Data, want[half:]) {
			t.Fatalf("seed %d: what lies beside was touched (%v)", seed, got.Err)
		}
		if err := await(t, run, volumetest.Flush(v)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestZeroOfNothingWritesNothing checks that holes stay holes, even for partial blocks.
func TestZeroOfNothingWritesNothing(t *testing.T) {
	f := newFake(t)
	v := testVolume(f, 1<<30, 512, false)
	if err := <-volumetest.Zero(v, 512, 1024); err != nil || f.records != 0 {
		t.Errorf("part of a block in a hole: %v, %d records", err, f.records)
	}
	// One record is for the whole blocks of the first chunk, which is not looked up.
	if err := <-volumetest.Zero(v, 512, 1<<30-512); err != nil || f.records > 1 {
		t.Errorf("a long hole: %v, %d records", err, f.records)
	}
	if err := <-volumetest.Write(v, 4096, volumetest.Pattern(1, 512), false); err != nil {
		t.Fatal(err)
	}
	if err := <-volumetest.Zero(v, 4096, 512); err != nil || len(f.blocks) != 0 {
		t.Errorf("the last bytes of a block: %v, %d blocks are left", err, len(f.blocks))
	}
}

func TestTrimBeyondEnd(t *testing.T) {
	f := newFake(t)
	big := testVolume(f, 1<<40, 4096, false)
	for _, off := range []uint64{0, 1<<20 - 4096, 1 << 20, 1<<20 + 4096, 1 << 39} {
		if err := <-volumetest.Write(big, off, volumetest.Pattern(off, 4096), false); err != nil {
			t.Fatal(err)
		}
	}
	v := volumeOver(f, f.pool, 1<<20, 4096, false)
	v.c = big.c
	done := make(chan error, 1)
	v.TrimBeyondEnd(func(err error) { done <- err })
	if err := <-done; err != nil || len(f.blocks) != 2 {
		t.Errorf("%v, %d blocks are left, want 2", err, len(f.blocks))
	}
}

// TestTrimBeyondTheEndOfATinyDisk checks a disk with a single chunk.
func TestTrimBeyondTheEndOfATinyDisk(t *testing.T) {
	f := newFake(t)
	big := testVolume(f, 1<<40, 512, false)
	for _, off := range []uint64{0, 512, 8192, 1 << 39} {
		if err := <-volumetest.Write(big, off, volumetest.Pattern(off, 512), false); err != nil {
			t.Fatal(err)
		}
	}
	v := volumeOver(f, f.pool, 512, 512, false)
	v.c = big.c
	done := make(chan error, 1)
	v.TrimBeyondEnd(func(err error) { done <- err })
	if err := <-done; err != nil || len(f.blocks) != 1 {
		t.Errorf("%v, %d blocks are left, want 1", err, len(f.blocks))
	}
	got := <-volumetest.Read(big, 0, 1024)
	if got.Err != nil || !bytes.Equal(got.Data[:512], volumetest.Pattern(0, 512)) || !volumetest.OnlyZeros(got.Data[512:]) {
		t.Errorf("the first block: %v", got.Err)
	}
}

// TestProvisionedLooksNoFurther checks that the number of chunks examined depends on the length of the run,
// not on the data after it.
func TestProvisionedLooksNoFurther(t *testing.T) {
	const chunks = 1500
	f := newFake(t)
	v := testVolume(f, chunks*placement.ChunkSize, 512, false)
	for c := range uint64(chunks) {
		n := 4096
		if c >= chunks/2 {
			n = placement.ChunkSize
		}
		if err := <-volumetest.Write(v, c*placement.ChunkSize, volumetest.Pattern(1, n), false); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ off, run, looked uint64 }{
		{0, 4096, 16}, {4096, placement.ChunkSize - 4096, 16}, {chunks / 2 * placement.ChunkSize, 512 * placement.ChunkSize, 600},
	} {
		f.listed = 0
		_, run, err := v.Provisioned(c.off, chunks*placement.ChunkSize)
		if err != nil || run != c.run || f.listed > c.looked {
			t.Errorf("at %d: a run of %d, %v, after %d chunks; want %d after %d", c.off, run, err, f.listed, c.run, c.looked)
		}
	}
}

// TestProvisionedTwin compares Provisioned with a block-by-block scan.
func TestProvisionedTwin(t *testing.T) {
	const blocks = 20 * placement.BlocksPerChunk
	for seed := range uint64(20) {
		f := newFake(t)
		v := testVolume(f, blocks*4096, 512, false)
		r := rand.New(rand.NewPCG(seed, 3))
		var mapped [blocks]bool
		for range r.IntN(12) {
			b, n := r.IntN(blocks), 1+r.IntN(40)
			n = min(n, blocks-b)
			if err := <-volumetest.Write(v, uint64(b)*4096, volumetest.Pattern(1, n*4096), false); err != nil {
				t.Fatal(err)
			}
			for i := range n {
				mapped[b+i] = true
			}
		}
		for range 200 {
			off := uint64(r.IntN(blocks*8)) * 512
			limit := 512 * (1 + r.Uint64N(blocks*9))
			end := min(off+limit, blocks*4096)
			at := off/4096*4096 + 4096
			for at < end && mapped[at/4096] == mapped[off/4096] {
				at += 4096
			}
			want := min(at, end) - off
			got, run, err := v.Provisioned(off, limit)
			if err != nil || got != mapped[off/4096] || run != want {
				t.Fatalf("seed %d: Provisioned(%d, %d) = %t %d %v, want %t %d", seed, off, limit, got, run, err, mapped[off/4096], want)
			}
		}
	}
}
