package brick

import (
	"bytes"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// TestProbeOfAMapThatHangs checks that a probe does not complete while a read of the map hangs, even if the
// drive accepts writes.
func TestProbeOfAMapThatHangs(t *testing.T) {
	o := realOptions(t)
	k := placement.Key{Family: 1, Node: 1, Chunk: 3}
	b := openNew(t, o)
	r := record(b, rand.New(rand.NewPCG(1, 2)), k, 3, Write)
	written := make(chan error, 1)
	r.Done = func(r *Record, err error) { b.Commit(r); written <- err }
	if err := b.Append(r); err != nil {
		t.Fatal(err)
	}
	r.Buf.Release()
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}

	var hangs atomic.Bool
	reached, release := make(chan struct{}), make(chan struct{})
	o.MapFS = errorfs.Wrap(pebblefs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		// Pebble has goroutines of its own that read.
		if op.Kind == errorfs.OpFileReadAt && hangs.Load() && bytes.Contains(debug.Stack(), []byte("(*Map).Lookup(")) && hangs.CompareAndSwap(true, false) {
			close(reached)
			<-release
		}
		return nil
	}))
	b = reopen(t, o)
	defer b.Close()
	defer b.pmap.Cache.Reserve(1 << 40)() // nothing is cached
	hangs.Store(true)
	looked := make(chan error, 1)
	go func() {
		var s Sums
		looked <- b.Sums(k, &s)
	}()
	<-reached
	answered, flushed := make(chan struct{}), make(chan struct{})
	b.Probe(func(error) { close(answered) })
	b.Flush(func(error) { close(flushed) })
	<-flushed
	select {
	case <-answered:
		t.Error("the probe completed although a read hangs")
	default:
	}
	close(release)
	if err := <-looked; err != nil {
		t.Fatal(err)
	}
	<-answered
}

// TestHangWatch checks when an old request counts as hanging, depending on what else the drive does in each interval.
func TestHangWatch(t *testing.T) {
	batch := func(requests int, err error, reads int64) func(*hangWatch) {
		return func(w *hangWatch) { w.endQueued(w.begin(), make([]vfs.Request, requests), err, reads) }
	}
	for _, c := range []struct {
		name            string
		other           func(*hangWatch)
		overdue, silent bool
	}{
		{"nothing", func(*hangWatch) {}, true, true},
		{"reads from memory", batch(0, nil, asyncDepth+1), true, true},
		{"refused reads", batch(1, vfs.ErrNotDone, asyncDepth+1), true, true},
		{"later requests", batch(1, nil, asyncDepth), true, false},
		{"a backlog", batch(1, nil, asyncDepth+1), false, false},
	} {
		var w hangWatch
		old := w.begin()
		for age := time.Duration(0); age < 2*overdueAfter; age += hangWatchInterval {
			c.other(&w)
			if overdue, silent := w.advance(); overdue != (c.overdue && age >= overdueAfter) || silent != (c.silent && age > 0) {
				t.Fatalf("beside %s, at the age of %v: overdue is %t and silent is %t", c.name, age, overdue, silent)
			}
		}
		w.end(old)
		if overdue, silent := w.advance(); overdue || silent {
			t.Errorf("beside %s, after the request: overdue is %t and silent is %t", c.name, overdue, silent)
		}
	}
}

// TestProbeOfADestagerThatHangs checks that a probe does not complete while the destager hangs, even when the brick begins to close.
func TestProbeOfADestagerThatHangs(t *testing.T) {
	for name, hangs := range map[string]func(vfs.Op) bool{
		"in a flush of the map": func(op vfs.Op) bool { return op.Kind == vfs.OpRead },
		"in a write":            func(op vfs.Op) bool { return op.Kind == vfs.OpWrite && strings.HasPrefix(op.Name, "data/") },
	} {
		t.Run(name, func(t *testing.T) {
			o := realOptions(t)
			virtual(t, func(t *testing.T) {
				var opened, answered atomic.Bool
				drive := make(chan struct{})
				fsys := vfs.NewFault(vfs.NewMemory(1<<30), nil, 0)
				fsys.OnOp = func(op vfs.Op) error {
					if opened.Load() && hangs(op) {
						<-drive
					}
					return nil
				}
				o.FS, o.MapFS = fsys, pebblefs.NewMem()
				o.OnCheckpoint = func(journal.LSN) { fsys.OnOp(vfs.Op{Kind: vfs.OpRead}) }
				b := openNew(t, o)
				opened.Store(true)
				writeAndWait(t, b, 0, 1, new(atomic.Int64))
				<-time.After(2 * overdueAfter)
				b.Probe(func(error) { answered.Store(true) })
				closed := make(chan error)
				go func() { closed <- b.Close() }()
				if <-time.After(10 * hangWatchInterval); answered.Load() {
					t.Error("the probe has completed")
				}
				close(drive)
				if err := <-closed; err != nil {
					t.Error(err)
				}
			})
		})
	}
}
