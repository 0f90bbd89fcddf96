package vfs

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// TestQueue checks a write, and reads of no, one and many requests in a queue that is smaller than they are, and that a short or
// rejected request fails only its own read.
func TestQueue(t *testing.T) {
	fsys, err := NewOS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	q, err := NewQueue(2)
	if err != nil || !fsys.Direct() {
		testenv.Lacks(t, "no AIO or no O_DIRECT: %v", err)
	}
	defer q.Close()
	const blocks = 5
	data := AlignedBuffer(blocks * BlockSize)
	for i := range data {
		data[i] = byte(i/BlockSize + 1)
	}
	f, err := fsys.Create("f", Direct|DSync)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if !q.Accepts(f) || q.Accepts(Borrow(0, "buffered")) {
		t.Fatal("the queue must accept exactly the files that bypass the page cache")
	}
	left := 0
	finish := func() {
		for q.Poll(); left > 0; q.Poll() {
			if n, err := unix.Poll([]unix.PollFd{{Fd: int32(q.Event()), Events: unix.POLLIN}}, 60_000); n == 0 && err == nil {
				t.Fatalf("%d batches have not completed", left)
			}
			unix.Read(q.Event(), make([]byte, 8))
		}
	}
	write := func(vec ...[]byte) (err error) {
		left++
		q.Add(&Batch{Write: true, Requests: []Request{{File: f, Vec: vec}}, Done: func(e error) { left, err = left-1, e }})
		finish()
		return err
	}
	if err := write(data[:BlockSize], data[BlockSize:]); err != nil {
		t.Fatal(err)
	}
	if err := write(data[1:BlockSize]); err == ErrNotDone { // some file systems accept unaligned writes
		t.Error("a write that has failed is reported as repeatable")
	} else if err == nil {
		write(data)
	}
	add := func(file File, want bool, at ...int) {
		r := new(Batch)
		for _, i := range at {
			r.Requests = append(r.Requests, Request{File: file, Vec: [][]byte{AlignedBuffer(BlockSize)}, Off: int64(i) * BlockSize})
		}
		r.Done = func(err error) {
			ok := err == nil
			if left--; (ok != want || !ok && err != ErrNotDone) && q.Accepts(f) {
				t.Errorf("blocks %v: %v", at, err)
			}
			for _, request := range r.Requests {
				if ok && !bytes.Equal(request.Vec[0], data[request.Off:][:BlockSize]) {
					t.Errorf("blocks %v: wrong data at offset %d", at, request.Off)
				}
			}
		}
		left++
		q.Add(r)
	}
	add(f, true)
	add(f, true, 4, 0, 3, 1, 2)
	add(f, false, 0, blocks, 1)
	add(&osFile{fd: -1, direct: true}, false, 0, 1, 2)
	add(f, true, 2)
	add(f, true)
	finish()
}
