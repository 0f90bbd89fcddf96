package brick

import (
	"syscall"
	"testing"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestFullFileSystemAfterCrash crashes on a file system that is full up to the reserve, with the last
// acknowledged chunks only in the journal. It checks that they can be destaged and that the brick has as much
// space as before.
func TestFullFileSystemAfterCrash(t *testing.T) {
	testenv.CI(t)
	const left = 20
	g := newRig(12, func(o *Options) { o.CapacityBytes = 0 })
	g.mem = vfs.NewMemory(112 << 20)
	g.options(func(o *Options) { o.CapacityBytes = 0 })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(c int, m placement.Mask) error {
		k := placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}
		return g.append(&modelRecord{r: &Record{Key: k}, mask: m})
	}
	total := 0
	for ; ; total++ {
		if err := put(total, placement.Full); err == syscall.ENOSPC {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		for g.b.Step() {
		}
		if total%100 == 0 {
			g.b.StepDestage(0)
		}
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	for c := range left { // give some back, and take them again in the journal only
		r := &Record{Kind: Zero, Key: placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}}
		if err := g.append(&modelRecord{r: r, mask: placement.Full}); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	for c := range left {
		if err := put(total+c, 1); err != nil {
			t.Fatalf("chunk %d of %d: %v", c, left, err)
		}
		for g.b.Step() {
		}
	}
	g.crash()
	change := func(o *Options) { o.CapacityBytes = 0 }
	if err := g.restart(change); err != nil {
		t.Fatal(err)
	}
	if err := g.destageAll(); err != nil {
		t.Fatalf("acknowledged records cannot be destaged: %v", err)
	}
	for c := range left {
		if err := g.verify(1, placement.Chunk(total+c)); err != nil {
			t.Fatal(err)
		}
	}
	g.b.Kill() // and let go of the memory
}

// TestDestageWaitsForSpace restarts a brick while another program takes every byte that becomes free in the file
// system. The brick must keep serving the records in its journal, and destage them when space is freed.
func TestDestageWaitsForSpace(t *testing.T) {
	const chunks = 20
	plain := func(o *Options) { o.CapacityBytes = 0 }
	g := newRig(14, plain)
	g.mem = vfs.NewMemory(112 << 20)
	g.options(plain)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for c := range placement.Chunk(chunks) {
		mask := []placement.Mask{placement.Full &^ 1, 7}[c%2] // for an extent, or for slots
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: mask}); err != nil {
			t.Fatal(err)
		}
		for g.b.Step() {
		}
	}
	g.crash()
	drive := g.remains().mem
	other, err := drive.Create("other", 0)
	if err != nil {
		t.Fatal(err)
	}
	greedy := true
	fill := func() {
		if !greedy {
			return
		}
		if err := other.Allocate(0, 1<<30, false); !vfs.Full(err) {
			t.Errorf("the file system is not full: %v", err)
		}
	}
	fill()
	err = g.restart(func(o *Options) {
		plain(o)
		o.FS = greedyFS{o.FS, fill}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer g.b.Kill()
	destage := func(waits bool) int {
		t.Helper()
		if err := g.destageAll(); err != nil {
			t.Fatal(err)
		}
		for c := range placement.Chunk(chunks) {
			if err := g.verify(1, c); err != nil {
				t.Fatal(err)
			}
		}
		st := g.b.Stats()
		if st.WaitsForSpace != waits || (st.PendingChunks > 0) != waits || g.b.alloc.Counts().Reserved != int64(st.PendingChunks) {
			t.Fatalf("%d extents are reserved, and the brick reports %+v", g.b.alloc.Counts().Reserved, st)
		}
		return st.PendingChunks
	}
	before := destage(true)
	greedy = false
	if err := other.Punch(0, 3*extent.Size); err != nil {
		t.Fatal(err)
	}
	if left := destage(true); left >= before {
		t.Errorf("%d chunks still wait although there was room for some", left)
	}
	if err := other.Punch(0, 1<<30); err != nil {
		t.Fatal(err)
	}
	destage(false)
}

// greedyFS calls fill whenever a file has given space back.
type greedyFS struct {
	vfs.FS
	fill func()
}

func (g greedyFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := g.FS.Open(name, how)
	if err != nil {
		return nil, err
	}
	return &greedyFile{f, g.fill}, nil
}

type greedyFile struct {
	vfs.File
	fill func()
}

func (f *greedyFile) Punch(off, n int64) error {
	defer f.fill()
	return f.File.Punch(off, n)
}
