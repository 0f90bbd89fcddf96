package volume

import (
	"errors"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/times"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

func (b *bench) writeBackOver(r *routes) *Volume {
	return newVolume(b.c, &disks.Disk{Size: 1 << 30, BlockSize: 512, Family: 3, Epoch: 1, FirstEpoch: 1, WriteBack: true}, r)
}

func flushReply(s wire.Status) func(*wire.Message) *wire.Message {
	return func(*wire.Message) *wire.Message { return &wire.Message{Kind: wire.FlushReply, Status: s} }
}

// TestFlushMessages counts the messages for one flush of each of 300 disks. Only the first flush has a request to itself.
func TestFlushMessages(t *testing.T) {
	mixed := testRoutes(placement.Stripe, 1, 2, 3, 4)
	mixed.oldCachers = []placement.NodeID{2, 3}
	for _, x := range []struct {
		name      string
		routes    *routes
		writeBack bool
		want      int
	}{
		{"write-through on another node, which may just have cached", testRoutes(placement.Stripe, 2), false, 2},
		{"write-through and spread", testRoutes(placement.Stripe, 2, 3), false, 0},
		{"mirror", testRoutes(placement.Mirror, 1, 2, 3), true, 0},
		{"spread", testRoutes(placement.Stripe, 1, 2, 3), true, 0},
		{"on this node", testRoutes(placement.Stripe, 1), true, 0},
		{"on another node", testRoutes(placement.Stripe, 2), true, 2},
		{"spread over two nodes of 0.3", mixed, true, 4},
	} {
		b := newBench(t, placement.Stripe, 1, 2, 3, 4)
		b.node[2], b.node[3] = flushReply(wire.OK), flushReply(wire.OK)
		var flushes []<-chan error
		for range 300 {
			v := newVolume(b.c, &disks.Disk{Size: 1 << 30, BlockSize: 512, WriteBack: x.writeBack}, x.routes)
			flushes = append(flushes, volumetest.Flush(v))
		}
		b.run(0)
		for _, ch := range flushes {
			if err := result(b, ch); err != nil {
				t.Fatalf("%s: %v", x.name, err)
			}
		}
		if len(b.sent) != x.want {
			t.Errorf("%s: %d messages, want %d", x.name, len(b.sent), x.want)
		}
	}
}

// TestFlushWithoutAnswer checks how a passed flush ends if the caching node is silent, returns, or has failed.
func TestFlushWithoutAnswer(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Stripe, 2)
	v, limit := b.writeBackOver(testRoutes(placement.Stripe, 2)), times.Default().Command
	first := volumetest.Flush(v)
	b.run(limit / 2)
	second := volumetest.Flush(v)
	pending(b, first)
	b.down[2] = true
	b.run(limit / 2)
	if err := result(b, first); err != ErrBusy {
		t.Errorf("a silent node: %v", err)
	}
	pending(b, second)
	b.down[2], b.node[2] = false, flushReply(wire.OK)
	b.run(retryMax)
	if err := result(b, second); err != nil {
		t.Errorf("the node has returned: %v", err)
	}
	b.node[2] = flushReply(wire.Failed)
	third := volumetest.Flush(v)
	b.run(0)
	if err := result(b, third); !Unavailable(err) || errors.Is(err, ErrBusy) {
		t.Errorf("its drive has failed: %v", err)
	}
	b.node[2] = nil
	fourth := volumetest.Flush(v)
	b.c.SetLapsed(true)
	b.c.AbortAll()
	if err := result(b, fourth); err != errLapsed {
		t.Errorf("the lease has ended: %v", err)
	}
}

// TestFormerCacheIsFlushed checks that flushes reach a node that has stopped caching, until it has confirmed one.
func TestFormerCacheIsFlushed(t *testing.T) {
	testenv.PastLoss(t)
	for name, stop := range map[string]func(*Volume){
		"write-through": func(v *Volume) { changeDisk(v, func(d *disks.Disk) { d.WriteBack = false }) },
		"links move":    func(v *Volume) { v.update(&disks.Disk{WriteBack: true}, testRoutes(placement.Stripe, 2, 3)) },
	} {
		b := newBench(t, placement.Stripe, 2, 3)
		v := b.writeBackOver(testRoutes(placement.Stripe, 2))
		b.node[2] = flushReply(wire.NotReady)
		stop(v)
		if !slices.Equal(b.sent, []string{"flush"}) {
			t.Errorf("%s: the change sent %v", name, b.sent)
		}
		b.run(time.Minute)
		flush := volumetest.Flush(v)
		b.run(time.Second)
		pending(b, flush)
		b.node[2] = flushReply(wire.OK)
		b.run(time.Second)
		b.sent = nil
		if err := errors.Join(result(b, flush), result(b, volumetest.Flush(v))); err != nil || len(b.sent) > 0 {
			t.Errorf("%s: %v; sent %v after the confirmation", name, err, b.sent)
		}
	}
}

// TestCachingBeginsAndEnds checks that a node caches only when the others pass their flushes to it.
func TestCachingBeginsAndEnds(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Stripe, 1)
	cached := func(start func() <-chan error) bool {
		b.local.lazy = 0
		ch := start()
		b.run(0)
		if err := result(b, ch); err != nil {
			t.Fatal(err)
		}
		return b.local.lazy > 0
	}
	v := b.writeBackOver(oneNode())
	write := func() <-chan error { return volumetest.Write(v, 0, volumetest.Pattern(1, 4096), false) }
	if cached(write) {
		t.Error("a write was cached while other nodes may take the disk for write-through")
	}
	b.run(times.Default().Guard)
	for name, start := range map[string]func() <-chan error{
		"write":     write,
		"zero":      func() <-chan error { return volumetest.Zero(v, 0, 4096) },
		"long zero": func() <-chan error { return volumetest.Zero(v, 0, 1<<29) },
	} {
		if cached(write); !cached(start) {
			t.Errorf("a %s was not cached", name)
		}
		cached(write)
		// The disk becomes write-through, and is flushed, just before the op reaches the cache.
		b.local.answer = func(*replica.Op) wire.Status {
			b.local.mu.Unlock()
			defer b.local.mu.Lock()
			changeDisk(v, func(d *disks.Disk) { d.WriteBack = false })
			return wire.OK
		}
		if cached(start) {
			t.Errorf("a %s was acknowledged from the cache of a write-through disk", name)
		}
		b.local.answer = nil
		changeDisk(v, func(d *disks.Disk) { d.WriteBack = true })
		b.run(times.Default().Guard)
	}
	v = newVolume(b.c, &disks.Disk{Size: 1 << 30, BlockSize: 512, Family: 3, FirstEpoch: 1, WriteBack: true, Copy: &disks.DiskCopy{}}, oneNode())
	if b.run(time.Minute); cached(func() <-chan error { return volumetest.Zero(v, 0, 4096) }) {
		t.Error("a copy job's write was cached")
	}
}

// TestCachedWriteWaitsForRoom checks that the reply to a cached write waits for a drive that is behind, but not for ever.
func TestCachedWriteWaitsForRoom(t *testing.T) {
	b := newBench(t, placement.Stripe, 1)
	v := b.writeBackOver(oneNode())
	b.run(times.Default().Guard)
	var room func()
	b.local.awaitRoom = func(done func()) { room = done }
	write := func(fua bool) <-chan error {
		defer b.run(paceMax / 2)
		return volumetest.Write(v, 0, volumetest.Pattern(1, 4096), fua)
	}
	if len(write(true)) == 0 {
		t.Error("a durable write waits for room in the cache")
	}
	for name, end := range map[string]func(){"room": func() { room() }, "a timeout": func() { b.run(paceMax) }} {
		reply := write(false)
		if len(reply) > 0 {
			t.Fatal("a write was acknowledged although the drive is behind")
		}
		if end(); len(reply) == 0 || <-reply != nil {
			t.Fatalf("a write has not succeeded after %s", name)
		}
		room()
		if b.run(paceMax); len(reply) > 0 {
			t.Errorf("a write was acknowledged twice after %s", name)
		}
	}
}

// TestFirstFlushAfterOpening checks that only the first flush of a write-through disk goes to the node that may have
// cached it before the volume was opened, and that a node whose lease has expired unnoticed confirms no flush.
func TestFirstFlushAfterOpening(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Stripe, 2)
	b.node[2] = flushReply(wire.OK)
	for i, leased := range []bool{true, true, false} {
		b.c.Leased = func() bool { return leased }
		flush := volumetest.Flush(b.v)
		b.run(0)
		if err := result(b, flush); (err == nil) != leased || len(b.sent) != 1 {
			t.Errorf("flush %d: %v; sent %v", i, err, b.sent)
		}
	}
}
