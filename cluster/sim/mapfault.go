package sim

import (
	"os"
	"sync/atomic"
	"syscall"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
)

// mapFS is the file system of a brick's map as a process sees it. Pebble uses it from its own goroutines,
// whose timing no seed controls. Faults are therefore injected only where the brick waits for Pebble: in the
// writes of a flush, and in the first access by Open. Compactions never fail.
type mapFS struct {
	pebblefs.FS
	fault *mapFault
}

// mapFault is a fault of a map. It lasts until the process ends.
type mapFault struct {
	flush  atomic.Int32 // the mapOp that fails in every flush; 0 if none
	unread atomic.Bool  // no file can be opened
	tries  atomic.Int32
}

// mapOp is an operation on a table that a flush writes.
type mapOp int32

const (
	mapCreate mapOp = 1 + iota
	mapWrite
	mapSync
	mapOps = iota
)

// flushCategory is Pebble's category for the files that a flush writes.
const flushCategory pebblefs.DiskWriteCategory = "pebble-memtable-flush"

// fails returns the injected error of an operation, or nil. It delays every failure after the first, because
// Pebble retries a failed flush in real time until the process ends, and would otherwise spin.
func (f *mapFault) fails(op mapOp, name string) error {
	if mapOp(f.flush.Load()) != op {
		return nil
	}
	if f.tries.Add(1) > 1 {
		time.Sleep(10 * time.Millisecond)
	}
	return &os.PathError{Op: "flush", Path: name, Err: syscall.EIO}
}

func (m mapFS) Unwrap() pebblefs.FS { return m.FS }

func (m mapFS) Open(name string, opts ...pebblefs.OpenOption) (pebblefs.File, error) {
	if m.fault.unread.Load() {
		return nil, &os.PathError{Op: "open", Path: name, Err: syscall.EIO}
	}
	return m.FS.Open(name, opts...)
}

func (m mapFS) Create(name string, category pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	if category != flushCategory {
		return m.FS.Create(name, category)
	}
	if err := m.fault.fails(mapCreate, name); err != nil {
		return nil, err
	}
	f, err := m.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return mapFile{f, name, m.fault}, nil
}

// mapFile is a table that a flush writes.
type mapFile struct {
	pebblefs.File
	name  string
	fault *mapFault
}

func (f mapFile) Write(p []byte) (int, error) {
	if err := f.fault.fails(mapWrite, f.name); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f mapFile) Sync() error {
	if err := f.fault.fails(mapSync, f.name); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f mapFile) SyncData() error {
	if err := f.fault.fails(mapSync, f.name); err != nil {
		return err
	}
	return f.File.SyncData()
}

// mapFails injects a fault into the map of a machine's first brick. Either every flush of the map fails, or the
// machine's process is restarted and cannot open the map. The brick then fails, and the node keeps serving without
// it.
func (n *nemesis) mapFails() {
	m := n.target()
	if !m.alive() {
		return
	}
	n.failMap(m, m.brick)
}

func (n *nemesis) failMap(m *machine, b *store) {
	n.s.report.Counts.MapErrors++
	if n.rng.IntN(4) == 0 {
		m.kill("to find its map unreadable")
		b.mapFault.unread.Store(true)
		m.start()
	} else {
		op := mapOp(1 + n.rng.IntN(mapOps))
		n.s.tracef("faults: the map of %d can't be flushed, operation %d", m.id, op)
		b.mapFault.flush.Store(int32(op))
	}
	fault := b.mapFault
	n.later(n.long(), func() {
		if b.mapFault == fault { // otherwise the process that had the fault has already ended
			m.kill("for its map has failed it")
		}
		m.start()
	})
}

// hurt reports whether a fault has been injected.
func (f *mapFault) hurt() bool { return f.flush.Load() != 0 || f.unread.Load() }
