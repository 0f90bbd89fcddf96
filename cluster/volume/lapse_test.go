package volume

import (
	"errors"
	"slices"
	"testing"
	"time"

	"petal/cluster/replica"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
)

func (b *bench) lapse() {
	b.c.lapsed.Store(true)
	b.c.AbortAll()
}

func (b *bench) leased() {
	b.c.lapsed.Store(false)
	b.c.Wake()
}

// lapsed checks that a command has failed with an unknown outcome, which closes its session.
func lapsed(b *bench, what string, err error) {
	b.t.Helper()
	var busy interface{ Busy() bool }
	if err == nil || errors.As(err, &busy) {
		b.t.Errorf("%s: %v", what, err)
	}
}

// TestLapseEndsCommands checks that the end of the lease fails every command immediately, in whatever state
// its ops are (R5).
func TestLapseEndsCommands(t *testing.T) {
	b := newBench(t, placement.Mirror, 1, 2, 3)
	b.node[2] = func(*wire.Message) *wire.Message { return nil }
	b.down[3] = true
	b.local.deliverRead = b.local.deliver
	away, here, down := b.chunkAt(2), b.chunkAt(1), b.chunkAt(3)
	ends := map[string]<-chan error{
		"sent":                      volumetest.Write(b.v, away, volumetest.Pattern(1, 4096), false),
		"behind it":                 volumetest.Write(b.v, away+512, volumetest.Pattern(2, 512), false),
		"waits to be sent":          volumetest.Write(b.v, down, volumetest.Pattern(3, 4096), false),
		"with this node's member":   volumetest.Write(b.v, here, volumetest.Pattern(4, 4096), false),
		"zeros over many chunks":    volumetest.Zero(b.v, away+4*placement.ChunkSize, 300*placement.ChunkSize),
		"over chunks of two heads":  volumetest.Write(b.v, min(away, here), volumetest.Pattern(5, 2*placement.ChunkSize), false),
		"behind what a member does": volumetest.Write(b.v, here, volumetest.Pattern(6, 512), false),
	}
	reads := map[string]<-chan volumetest.ReadResult{
		"read here": volumetest.Read(b.v, here, 4096), "read away": volumetest.Read(b.v, away+8*placement.ChunkSize, 65536),
	}
	look := make(chan error, 1)
	b.v.ProvisionedAsync(0, 1<<30, func(_ bool, _ uint64, err error) { look <- err })
	before := b.clock.now
	b.lapse()
	if b.clock.now != before {
		t.Fatal("it took time")
	}
	for what, ch := range ends {
		lapsed(b, what, result(b, ch))
	}
	for what, ch := range reads {
		lapsed(b, what, result(b, ch).Err)
	}
	b.run(retryMax)
	lapsed(b, "what is mapped", result(b, look))
	lapsed(b, "a new one", result(b, volumetest.Write(b.v, down, volumetest.Pattern(7, 4096), false)))
	lapsed(b, "a new read", result(b, volumetest.Read(b.v, away, 4096)).Err)
	b.run(6 * time.Second) // no node answers
	if n := b.c.outstanding.Load(); n != 0 || b.c.orphans.n.Load() != 0 {
		t.Errorf("%d parts, %d orphans are left", n, b.c.orphans.n.Load())
	}
}

// TestNothingOvertakesAnOrphan checks that an orphan is canceled, and that no later write goes to its chunk
// until its outcome is known, so that it cannot overwrite one (R12).
func TestNothingOvertakesAnOrphan(t *testing.T) {
	for _, fate := range []wire.Status{wire.OK, wire.Canceled} {
		b := newBench(t, placement.Mirror, 2, 3, 4)
		var got []string
		answer := false
		b.node[2] = func(m *wire.Message) *wire.Message {
			got = append(got, m.Kind.String())
			switch {
			case m.Kind == wire.Write && len(got) > 1:
				return status(wire.OK)(m)
			case m.Kind == wire.Cancel && answer:
				return status(fate)(m)
			case m.Kind == wire.Cancel:
				return status(wire.NotReady)(m)
			}
			return nil
		}
		at := b.chunkAt(2)
		first := volumetest.Write(b.v, at, volumetest.Pattern(1, 4096), false)
		b.run(time.Millisecond)
		b.lapse()
		lapsed(b, "the first", result(b, first))
		b.run(time.Millisecond)
		b.leased()
		second := volumetest.Write(b.v, at, volumetest.Pattern(2, 4096), false)
		b.run(time.Second)
		pending(b, second)
		if slices.Contains(got[1:], "write") {
			t.Fatalf("%v: the second was sent before the first one's fate was known: %v", fate, got)
		}
		answer = true
		b.run(100 * time.Millisecond)
		if err := result(b, second); err != nil {
			t.Errorf("%v: the second: %v", fate, err)
		}
		if n := b.c.outstanding.Load(); n != 0 || b.c.orphans.n.Load() != 0 {
			t.Errorf("%d parts, %d orphans are left", n, b.c.orphans.n.Load())
		}
	}
}

// TestOrphanAges checks that an unanswered orphan eventually becomes too old to take effect (R13). Writes
// that waited for it then proceed, unless they have timed out too.
func TestOrphanAges(t *testing.T) {
	b := newBench(t, placement.Mirror, 2, 3, 4)
	b.node[2] = func(m *wire.Message) *wire.Message { return nil }
	at := b.chunkAt(2)
	began := b.clock.now
	first := volumetest.Write(b.v, at, volumetest.Pattern(1, 4096), false)
	b.run(time.Millisecond)
	b.lapse()
	lapsed(b, "the first", result(b, first))
	b.leased()
	b.run(2 * time.Second)
	var sent time.Duration
	b.node[2] = func(m *wire.Message) *wire.Message {
		if m.Kind == wire.Write {
			sent = b.clock.now
			return status(wire.OK)(m)
		}
		return nil
	}
	second := volumetest.Write(b.v, at, volumetest.Pattern(2, 4096), false)
	b.run(5 * time.Second)
	if err := result(b, second); err != nil {
		t.Error(err)
	}
	if age := sent - began; age < b.c.times.Current().Command+b.c.times.Current().Admission-b.c.times.Current().Command/commandTicks*2 {
		t.Errorf("the second was sent %v after the first", age)
	}
}

// TestAttemptEndsOnce checks that a lapse does not count the end of a read that is waiting for its next attempt. The node's queue would
// become negative, and its estimate would divide by zero.
func TestAttemptEndsOnce(t *testing.T) {
	c := &Coordinator{self: 1}
	c.copies.grow([]placement.NodeID{1})
	p := &chunkOp{v: &Volume{volumeCore: &volumeCore{c: c}}, node: 1}
	p.Kind = replica.Read
	c.copies.begin(p)
	c.copies.end(p, c, false) // the attempt is refused
	c.copies.end(p, c, false) // the lease lapses
	if n := c.copies.of(1).length(); n != 0 {
		t.Errorf("the queue has the length %d", n)
	}
}
