package brick

import (
	"bytes"
	"math/rand/v2"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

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
	for _, c := range []struct {
		name            string
		other           func(*hangWatch)
		overdue, silent bool
	}{
		{"nothing", func(*hangWatch) {}, true, true},
		{"later requests", func(w *hangWatch) { w.endQueued(w.begin(), asyncDepth) }, true, false},
		{"a backlog", func(w *hangWatch) { w.endQueued(w.begin(), asyncDepth+1) }, false, false},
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
