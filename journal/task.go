package journal

import (
	"errors"

	"petal/journal/vfs"
)

// Task lets a journal's committer run on its owner's event loop instead of a separate thread. Wake may be called from
// any goroutine. The committer calls the other methods.
type Task interface {
	// Run calls f as the task, and returns when f has returned.
	Run(f func())
	// Wait returns after a call of Wake, which may have happened at any time since the previous Wait returned.
	Wait()
	// Wake ends the current or next Wait. It must not block.
	Wake()
	// Block calls f, which may wait for the drive.
	Block(f func())
	// Watch makes each signal of an eventfd act like Wake, until stop is called. If it fails, the journal does not use
	// asynchronous writes.
	Watch(fd int) (stop func(), err error)
}

// goroutineTask is the default Task. The channel has a capacity of 1.
type goroutineTask chan struct{}

func (t goroutineTask) Run(f func())   { f() }
func (t goroutineTask) Wait()          { <-t }
func (t goroutineTask) Wake()          { signal(t) }
func (t goroutineTask) Block(f func()) { f() }

func (t goroutineTask) Watch(int) (func(), error) { return nil, errors.ErrUnsupported }

// groupWriter writes the committer's groups. On an event loop it uses kernel AIO if it can, so that the loop's thread
// serves other tasks during the write. Otherwise it waits in WriteVec. Both ways make the group equally durable.
type groupWriter struct {
	queue    *vfs.Queue // nil without AIO
	batch    vfs.Batch
	request  [1]vfs.Request
	inFlight bool
	err      error // result of the last write
}

// open tries to enable AIO, and returns the function that ends its use.
func (w *groupWriter) open(t Task) (closeQueue func()) {
	queue, err := vfs.NewQueue(1)
	if err != nil {
		return func() {}
	}
	stop, err := t.Watch(queue.Event())
	if err != nil {
		queue.Close()
		return func() {}
	}
	w.queue = queue
	w.batch = vfs.Batch{Requests: w.request[:], Write: true, Done: func(err error) { w.inFlight, w.err = false, err }}
	return func() {
		stop()
		queue.Close() // no write is in flight, so an error has no consequence
	}
}

// start begins a write. It may wait for the drive.
func (w *groupWriter) start(f vfs.File, vec [][]byte, off int64) {
	w.request[0] = vfs.Request{File: f, Vec: vec, Off: off}
	if w.queue == nil || !w.queue.Accepts(f) {
		w.writeAndWait()
		return
	}
	w.inFlight = true
	w.queue.Add(&w.batch)
	w.queue.Poll()
}

func (w *groupWriter) writeAndWait() {
	r := &w.request[0]
	_, w.err = r.File.WriteVec(r.Vec, r.Off)
}

// finish waits for the end of the write, and returns its result. It consumes calls of Wake, so the committer must check
// its queue again afterwards.
func (w *groupWriter) finish(t Task) error {
	for w.inFlight {
		t.Wait()
		w.queue.Poll()
	}
	if w.err == vfs.ErrNotDone {
		t.Block(w.writeAndWait)
	}
	clear(w.request[0].Vec)
	return w.err
}
