package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"petal/cluster/loop"
	"petal/journal/vfs"
)

// TestOnLoop checks, with and without AIO, that a journal on an event loop stores its records across segments, and that
// it fails instead of acknowledging a record which the kernel did not write.
func TestOnLoop(t *testing.T) {
	for _, async := range []string{"on", "off"} {
		t.Setenv("PETAL_ASYNC_IO", async)
		l, err := loop.New()
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		dir := t.TempDir()
		fsys, err := vfs.NewOS(dir)
		if err != nil {
			t.Fatal(err)
		}
		opts := Options{FS: fsys, Dir: "j", Segment: 64 << 10, Capacity: 512 << 10, Create: true, Task: l.NewTask(loop.Store)}
		j, _, err := Open(opts)
		if err != nil {
			t.Fatal(err)
		}
		store := func() error {
			done := make(chan error, 1)
			j.Append(&Record{Head: []byte("record"), Done: func(_ *Record, err error) { done <- err }})
			return <-done
		}
		const records = 20 // more than one segment holds
		for range records {
			if err := store(); err != nil {
				t.Fatal(err)
			}
		}
		makeReadOnly(t, dir)
		if err := store(); !errors.Is(err, ErrFailed) {
			t.Errorf("AIO %s: a write to a read-only descriptor ends with %v", async, err)
		}
		j.Close()
		opts.Create, opts.Task = false, nil
		if j, _, err = Open(opts); err != nil {
			t.Fatal(err)
		}
		if j.Durable() != records {
			t.Errorf("AIO %s: %d records were recovered, want %d", async, j.Durable(), records)
		}
		j.Close()
	}
}

// TestWriteFailsOnLoop checks that a write which the kernel accepts and then fails is reported as failed.
func TestWriteFailsOnLoop(t *testing.T) {
	l, err := loop.New()
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	fsys, err := vfs.NewOS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	j, _, err := Open(Options{FS: fsys, Dir: "j", Segment: 64 << 10, Capacity: 512 << 10, Create: true, Task: l.NewTask(loop.Store)})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	store := func() error {
		done := make(chan error, 1)
		j.Append(&Record{Head: []byte("record"), Done: func(_ *Record, err error) { done <- err }})
		return <-done
	}
	if err := store(); err != nil {
		t.Fatal(err)
	}
	// AIO reports a write beyond the limit on file sizes in its completion, not as an error of io_submit.
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	failure := store()
	if err := unix.Setrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(failure, ErrFailed) || !errors.Is(failure, unix.EFBIG) || j.Durable() != 1 {
		t.Errorf("the write ends with %v, and %d records are durable", failure, j.Durable())
	}
}

// makeReadOnly replaces this process's descriptors of the segments under dir with read-only ones.
func makeReadOnly(t *testing.T, dir string) {
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		path, _ := os.Readlink(link)
		if !strings.HasPrefix(path, dir) || !strings.HasSuffix(path, ".seg") {
			continue
		}
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		fd, _ := strconv.Atoi(filepath.Base(link))
		if err := errors.Join(unix.Dup3(int(f.Fd()), fd, unix.O_CLOEXEC), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
