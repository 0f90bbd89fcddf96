package vfs

import (
	"sync"
	"time"
)

// Device models the timing of a drive with one head. It holds no data and never waits: its caller reports each
// operation, for example from [Fault.OnOp], and learns when it is complete.
//
// The device serves requests one at a time, in the order of their arrival. It has no write cache, and neither sorts nor merges
// requests. A read or write pays a seek unless it begins where the previous one ended, in the same file. Files are thus
// assumed to be unfragmented. A write also pays a seek if it finds the device idle, because its sector has passed the head.
// Changes to names and to allocation cost one seek together, at the next sync.
//
// Set the exported fields before use. The methods are safe for concurrent use.
type Device struct {
	Seek time.Duration // includes the wait for the platter's rotation
	Rate int64         // bytes per second

	mu       sync.Mutex
	idleAt   time.Time // when the last request is complete
	name     string    // the file under the head; empty if there is none
	off      int64     // the head's position in that file
	metadata bool      // the next sync must write the file system's metadata
	seeks    int64
}

// NewHardDisk returns a device that takes 8 ms for a seek, and transfers 200 MB/s.
func NewHardDisk() *Device { return &Device{Seek: 8 * time.Millisecond, Rate: 200e6} }

// Submit queues an operation that arrives at the time now, and returns the time of its completion.
func (d *Device) Submit(now time.Time, op Op) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch op.Kind {
	case OpRead, OpWrite:
		return d.transfer(now, op)
	case OpSync, OpSyncDir:
		if d.metadata {
			d.metadata = false
			return d.transfer(now, Op{Len: BlockSize})
		}
	case OpCreate, OpRemove, OpRename, OpAllocate, OpPunch, OpTruncate:
		d.metadata = true
	}
	return now
}

// transfer queues a request for the head. The caller holds d.mu.
func (d *Device) transfer(now time.Time, op Op) time.Time {
	idle := now.After(d.idleAt)
	if idle {
		d.idleAt = now
	}
	if op.Name == "" || op.Name != d.name || op.Off != d.off || idle && op.Kind == OpWrite {
		d.idleAt = d.idleAt.Add(d.Seek)
		d.seeks++
	}
	d.idleAt = d.idleAt.Add(time.Duration(float64(op.Len) * float64(time.Second) / float64(d.Rate)))
	d.name, d.off = op.Name, op.Off+op.Len
	return d.idleAt
}

// Seeks returns the number of seeks so far.
func (d *Device) Seeks() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seeks
}
