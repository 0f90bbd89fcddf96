package extent

import (
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"

	"petal/journal/vfs"
)

// countedFS counts the open data files, and fails beyond a limit like a process that has run out of
// descriptors.
type countedFS struct {
	vfs.FS
	mu         sync.Mutex
	open, most int
	limit      int
}

type countedFile struct {
	vfs.File
	fs *countedFS
}

func (c *countedFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	if !strings.HasPrefix(name, "data/") {
		return c.FS.Open(name, how)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.limit > 0 && c.open >= c.limit {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE}
	}
	f, err := c.FS.Open(name, how)
	if err != nil {
		return nil, err
	}
	c.open++
	c.most = max(c.most, c.open)
	return countedFile{f, c}, nil
}

func (f countedFile) Close() error {
	f.fs.mu.Lock()
	f.fs.open--
	f.fs.mu.Unlock()
	return f.File.Close()
}

// TestOpenFiles checks that concurrent users never get a closed or wrong file when only a few may be open.
func TestOpenFiles(t *testing.T) {
	const files, most = 40, 8
	c := &countedFS{FS: vfs.NewMemory(1 << 30)}
	if err := c.MkdirAll("data"); err != nil {
		t.Fatal(err)
	}
	var x Files
	x.init(c, NewFileBudget(most))
	for i := range files {
		if err := x.create(i); err != nil {
			t.Fatal(err)
		}
		f, err := x.Get(i, vfs.Direct)
		if err != nil {
			t.Fatal(err)
		}
		b := vfs.AlignedBuffer(vfs.BlockSize)
		b[0] = byte(i)
		if _, err := f.WriteAt(b, 0); err != nil {
			t.Fatal(err)
		}
		x.Put(f)
	}
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(w), 1))
			b := vfs.AlignedBuffer(vfs.BlockSize)
			for range 2000 {
				i := rng.IntN(files)
				f, err := x.Get(i, vfs.Direct|vfs.Mode(rng.IntN(2))*vfs.DSync)
				if err != nil {
					t.Error(err)
					return
				}
				if _, err := f.ReadAt(b, 0); err != nil || b[0] != byte(i) {
					t.Errorf("file %d is %d: %v", i, b[0], err)
				}
				x.Put(f)
			}
		})
	}
	wg.Wait()
	if c.open != most || c.most > most+4 {
		t.Errorf("%d are open, %d were at once, with a limit of %d", c.open, c.most, most)
	}
	c.limit = 5 // the process needs the others
	for i := range files {
		f, err := x.Get(i, vfs.Direct)
		if err != nil {
			t.Fatal(err)
		}
		x.Put(f)
	}
	var all []*File
	for i := range 5 {
		f, err := x.Get(i, vfs.Direct)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, f)
	}
	if _, err := x.Get(7, vfs.Direct); !vfs.Full(err) {
		t.Errorf("with all in use: %v", err)
	}
	for _, f := range all {
		x.Put(f)
	}
	if err := x.Close(); err != nil || c.open != 0 {
		t.Errorf("%d are left open: %v", c.open, err)
	}
}

// TestFileBudget checks that twelve bricks together keep no more files open than their budget, although the first had all of it
// and is idle when the others start. A brick that closes returns its share.
func TestFileBudget(t *testing.T) {
	const total = 48
	c, budget, bricks := &countedFS{FS: vfs.NewMemory(1 << 30)}, NewFileBudget(total), make([]Files, 12)
	if err := c.MkdirAll("data"); err != nil {
		t.Fatal(err)
	}
	useAll := func(x *Files) {
		for i := range 2 * total {
			err := x.create(i)
			f, err2 := x.Get(i, vfs.Direct)
			if err != nil || err2 != nil {
				t.Fatal(err, err2)
			}
			x.Put(f)
		}
	}
	for i := range bricks {
		bricks[i].init(c, budget)
		useAll(&bricks[i])
	}
	if c.open != total || c.most > total+1 {
		t.Errorf("%d files are open, and %d were at most", c.open, c.most)
	}
	for i := range bricks[1:] {
		bricks[1+i].Close()
	}
	if useAll(&bricks[0]); c.open != total {
		t.Errorf("the last brick keeps %d files open", c.open)
	}
}
