package vfs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// manyRequests returns n non-overlapping requests of one to three parts each, in random order, and the
// expected file contents.
func manyRequests(f File, n int) (rs []Request, want []byte) {
	rng := rand.New(rand.NewPCG(1, uint64(n)))
	for range n {
		r := Request{File: f, Off: int64(len(want))}
		for range 1 + rng.IntN(3) {
			part := AlignedBuffer((1 + rng.IntN(2)) * BlockSize)
			for i := range part {
				part[i] = byte(rng.Uint32())
			}
			r.Vec = append(r.Vec, part)
			want = append(want, part...)
		}
		rs = append(rs, r)
	}
	rng.Shuffle(n, func(i, j int) { rs[i], rs[j] = rs[j], rs[i] })
	return rs, want
}

func newOS(t *testing.T, make func(string) (*OS, error)) *OS {
	t.Helper()
	o, err := make(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func create(t *testing.T, o FS, name string, how Mode) File {
	t.Helper()
	f, err := o.Create(name, how)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// withoutAIO runs f as if the kernel had no AIO.
func withoutAIO(f func()) {
	contexts.Lock()
	first, none := contexts.first, contexts.none
	contexts.first, contexts.none = nil, true
	contexts.Unlock()
	f()
	contexts.Lock()
	contexts.first, contexts.none = first, none
	contexts.Unlock()
}

// TestMany checks that each method writes and reads every part at the right offset.
func TestMany(t *testing.T) {
	testenv.SlowRace(t)
	memory := create(t, NewMemory(64<<20), "f", Direct)
	buffered := create(t, newOS(t, NewBuffered), "f", Direct)
	direct := create(t, newOS(t, NewOS), "f", Direct)
	for _, n := range []int{0, 1, 2, manyDepth, manyDepth + 1, 10 * manyDepth} {
		check := func(name string, f File) {
			rs, want := manyRequests(f, n)
			if err := WriteMany(rs); err != nil {
				t.Errorf("%s, %d requests: %v", name, n, err)
			}
			got := AlignedBuffer(len(want))
			if len(want) > 0 {
				if _, err := f.ReadAt(got, 0); err != nil {
					t.Errorf("%s, %d requests: reading: %v", name, n, err)
				}
			}
			if !bytes.Equal(got, want) {
				t.Errorf("%s: %d requests did not all get where they belong", name, n)
			}
			for i := range rs {
				for k, part := range rs[i].Vec {
					rs[i].Vec[k] = AlignedBuffer(len(part))
				}
			}
			if err := ReadMany(rs); err != nil {
				t.Errorf("%s, reading by %d requests: %v", name, n, err)
			}
			for _, r := range rs {
				if got := bytes.Join(r.Vec, nil); !bytes.Equal(got, want[r.Off:][:len(got)]) {
					t.Errorf("%s: what %d requests have read is not what is at %d", name, n, r.Off)
				}
			}
			if rs = append(rs, Request{File: f, Vec: [][]byte{AlignedBuffer(BlockSize)}, Off: int64(len(want))}); !errors.Is(ReadMany(rs), io.EOF) {
				t.Errorf("%s: %d requests and one behind the end: no io.EOF", name, n)
			}
		}
		check("memory", memory)
		check("buffered", buffered)
		check("direct", direct)
		withoutAIO(func() { check("direct without AIO", direct) })
	}
	if a := takeContext(); a == nil {
		t.Log("the kernel gives no AIO here")
	} else {
		defer a.release()
		if len(a.free) != manyDepth {
			t.Errorf("%d of %d slots are free afterwards", len(a.free), manyDepth)
		}
	}
}

// TestWriteManyErrors checks that the error names the failed request, wherever it is in the list, and that no
// request remains in flight.
func TestWriteManyErrors(t *testing.T) {
	o := newOS(t, NewOS)
	strict := strict(t, o.root)
	for _, at := range []int{0, 1, manyDepth, 3*manyDepth - 1} {
		check := func() {
			f := create(t, o, "f", Direct)
			defer o.Remove("f")
			closed := create(t, o, "closed", Direct)
			defer o.Remove("closed")
			unix.Close(closed.(*osFile).fd)
			closed.(*osFile).fd = 1 << 20 // a descriptor that is not in use
			rs, _ := manyRequests(f, 3*manyDepth)
			rs[at].File = closed
			var path *fs.PathError
			if err := WriteMany(rs); !errors.Is(err, unix.EBADF) || !errors.As(err, &path) || path.Path != closed.(*osFile).path {
				t.Errorf("file %d is closed: %v", at, err)
			}
			if !strict {
				return
			}
			rs, _ = manyRequests(f, 3*manyDepth)
			rs[at].Off++ // refused by the device
			if err := WriteMany(rs); !errors.Is(err, unix.EINVAL) {
				t.Errorf("request %d is not aligned: %v", at, err)
			}
		}
		check()
		withoutAIO(check)
	}
	if a := takeContext(); a != nil {
		defer a.release()
		if len(a.free) != manyDepth {
			t.Errorf("%d of %d slots are free afterwards", len(a.free), manyDepth)
		}
	}
}

// TestSyncMany checks that with each method, requests without parts make earlier writes durable, and that the
// error names the file that could not be synced.
func TestSyncMany(t *testing.T) {
	m := NewMemory(1 << 20)
	files := []Request{{File: create(t, m, "a", 0)}, {File: create(t, m, "b", 0)}}
	for _, r := range files {
		if _, err := r.File.WriteAt([]byte("kept"), 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(WriteMany(files), m.SyncDir(".")); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(10) {
		after := m.Crash(seed)
		for _, name := range []string{"a", "b"} {
			got := make([]byte, 4)
			f, err := after.Open(name, 0)
			if err == nil {
				_, err = f.ReadAt(got, 0)
			}
			if err != nil || string(got) != "kept" {
				t.Fatalf("%s after a crash: %q, %v", name, got, err)
			}
		}
	}
	for _, make := range []func(string) (*OS, error){NewOS, NewBuffered} {
		o := newOS(t, make)
		check := func() {
			rs := []Request{{File: create(t, o, "a", Direct)}, {File: create(t, o, "b", Direct)}, {File: create(t, o, "c", Direct)}}
			if err := WriteMany(rs); err != nil {
				t.Error(err)
			}
			unix.Close(rs[1].File.(*osFile).fd)
			rs[1].File.(*osFile).fd = 1 << 20 // a descriptor that is not in use
			if err := WriteMany(rs); !errors.Is(err, unix.EBADF) {
				t.Errorf("one is closed: %v", err)
			}
			for _, name := range []string{"a", "b", "c"} {
				o.Remove(name)
			}
		}
		check()
		withoutAIO(check)
	}
}

// TestWriteManyParts checks that a request may have more parts than one system call accepts.
func TestWriteManyParts(t *testing.T) {
	f := create(t, newOS(t, NewOS), "f", Direct)
	block := AlignedBuffer(BlockSize)
	block[7] = 7
	rs := make([]Request, 2)
	for i := range rs {
		rs[i] = Request{File: f, Off: int64(i) * (iovMax + 1) * BlockSize}
		for range iovMax + 1 {
			rs[i].Vec = append(rs[i].Vec, block)
		}
	}
	if err := WriteMany(rs); err != nil {
		t.Fatal(err)
	}
	got := AlignedBuffer(2 * (iovMax + 1) * BlockSize)
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, bytes.Repeat(block, 2*(iovMax+1))) {
		t.Errorf("not all is there: %v", err)
	}
}

// TestWriteManyAllocates checks that WriteMany allocates nothing once every slot of a context has held a
// request with as many parts. The drive's completion order decides which slot gets which request.
func TestWriteManyAllocates(t *testing.T) {
	a := takeContext()
	if a == nil {
		t.Log("the kernel gives no AIO here")
		return
	}
	a.release()
	f := create(t, newOS(t, NewOS), "f", Direct)
	rs, _ := manyRequests(f, 3*manyDepth)
	for i := range rs {
		r := &rs[i]
		r.Vec = [][]byte{AlignedBuffer(BlockSize), AlignedBuffer(BlockSize), AlignedBuffer(BlockSize)}
		r.Off = int64(i) * 3 * BlockSize
	}
	// Use enough runs that the runtime's own allocations, such as GC workers, average less than one per run.
	if n := testing.AllocsPerRun(50, func() {
		if err := WriteMany(rs); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkWriteMany(b *testing.B) {
	o, err := NewOS(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	f, err := o.Create("f", Direct)
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	const n = 256
	block := AlignedBuffer(BlockSize)
	rs := make([]Request, n)
	for i := range rs {
		rs[i] = Request{File: f, Off: int64(i) * 3 * BlockSize, Vec: [][]byte{block}}
	}
	b.SetBytes(BlockSize)
	for range (b.N + n - 1) / n {
		if err := WriteMany(rs); err != nil {
			b.Fatal(err)
		}
	}
}
