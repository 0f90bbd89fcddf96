package brick

import (
	"sync/atomic"
	"time"

	"petal/placement"
)

// Probe checks that the brick's drives respond. It is like Flush, but also waits for the map lookups in flight, and for
// a test read of the data drive if the journal is elsewhere. Calls must not overlap.
func (b *Brick) Probe(done func(error)) {
	b.Flush(func(err error) {
		if err != nil {
			done(err)
			return
		}
		b.pmap.AwaitLookups(func() { b.testReads.await(func() { done(nil) }) })
	})
}

// testReadInterval is long enough that the seeks take about 1 % of a hard disk's time.
const testReadInterval = 2 * time.Second

// testReads reads the superblock while the drive completes no other requests. If the journal is on another drive, a flush
// says nothing about the data drive, which could otherwise hang unnoticed.
type testReads struct {
	inFlight atomic.Pointer[chan struct{}] // closed when the read has returned; nil between reads
}

// run reads until the brick closes or fails.
func (r *testReads) run(b *Brick) {
	tick := time.NewTicker(testReadInterval)
	defer tick.Stop()
	for superCopy := int64(0); ; {
		select {
		case <-b.stop:
			return
		case <-tick.C:
		}
		if b.Failed() != nil {
			return
		}
		if b.o.Share.TakeResponded() { // behind the queue of a busy hard disk, the read would look like a stall
			continue
		}
		buf, returned := b.o.Pool.Get(placement.BlockSize), make(chan struct{})
		r.inFlight.Store(&returned)
		// An error is a response too; readWatch judges a drive whose reads fail.
		if _, err := b.superFile.ReadAt(buf.Bytes(), superCopy*superStride); err != nil {
			superCopy = (superCopy + 1) % superCopies // each read of a bad sector can take seconds
		}
		r.inFlight.Store(nil)
		close(returned)
		buf.Release()
	}
}

// await calls f when the read in flight has returned, or at once if there is none. It does not block.
func (r *testReads) await(f func()) {
	if returned := r.inFlight.Load(); returned != nil {
		go func() { <-*returned; f() }()
		return
	}
	f()
}
