package volume

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/cache"
	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// handClock is a clock that the test advances.
type handClock struct {
	now    time.Duration
	timers []*handTimer
}

type handTimer struct {
	at      time.Duration
	f       func()
	stopped bool
}

func (t *handTimer) Stop() bool { was := !t.stopped; t.stopped = true; return was }

func (c *handClock) Now() time.Duration { return c.now }

func (c *handClock) AfterFunc(d time.Duration, f func()) times.Timer {
	t := &handTimer{at: c.now + d, f: f}
	c.timers = append(c.timers, t)
	return t
}

// step advances to the next timer, unless it is beyond limit.
func (c *handClock) step(limit time.Duration) bool {
	c.timers = slices.DeleteFunc(c.timers, func(t *handTimer) bool { return t.stopped })
	if len(c.timers) == 0 {
		return false
	}
	next := slices.MinFunc(c.timers, func(a, b *handTimer) int { return int(a.at - b.at) })
	if next.at > limit {
		return false
	}
	next.stopped = true
	c.now = max(c.now, next.at)
	next.f()
	return true
}

// bench is the coordinator of node 1, with a queue as its network, a manual clock, and members whose replies
// the test controls.
type bench struct {
	t     *testing.T
	clock handClock
	c     *Coordinator
	v     *Volume
	local *fakeMember
	node  map[placement.NodeID]func(m *wire.Message) *wire.Message // a nil result means no reply
	down  map[placement.NodeID]bool
	queue []func()
	sent  []string
	ops   []placement.OpID
}

func newBench(t *testing.T, scheme placement.Scheme, nodes ...placement.NodeID) *bench {
	b := &bench{t: t, node: map[placement.NodeID]func(*wire.Message) *wire.Message{}, down: map[placement.NodeID]bool{}, local: newFake(t)}
	b.clock.now = time.Hour
	b.local.deliver = func(f func()) { b.queue = append(b.queue, f) }
	b.c = New(1, b.local.pool, &b.clock, times.Default(), b)
	b.c.copies.grow([]placement.NodeID{1, 2, 3, 4})
	for _, s := range nodes {
		b.c.Up(s)
	}
	b.c.SetLocal(b.local, b.local)
	b.c.Start(9)
	b.v = newVolume(b.c, &disks.Disk{Size: 1 << 30, BlockSize: 512, Family: 3, Epoch: 1, FirstEpoch: 1, VVer: 5}, testRoutes(scheme, nodes...))
	return b
}

func (b *bench) Send(to placement.NodeID, m *wire.Message) bool {
	b.sent = append(b.sent, m.Kind.String())
	b.ops = append(b.ops, m.Op)
	if m.Kind == wire.Write && (m.SendBy == 0 || m.SendBy > b.clock.now+b.c.times.Current().Command) {
		b.t.Errorf("a write at %v may be sent until %v", b.clock.now, m.SendBy)
	}
	if b.down[to] {
		return false
	}
	frame, err := m.AppendFrame(nil)
	if err != nil {
		b.t.Fatal(err)
	}
	b.queue = append(b.queue, func() {
		got := new(wire.Message)
		if _, err := got.DecodeFrame(frame, b.local.pool); err != nil {
			b.t.Fatal(err)
		}
		if f := b.node[to]; f != nil {
			if reply := f(got); reply != nil {
				reply.Op = got.Op
				b.queue = append(b.queue, func() { b.receive(to, reply) })
			}
		}
		got.Data.Release()
	})
	return true
}

func (b *bench) receive(from placement.NodeID, m *wire.Message) {
	b.c.Receive(from, m)
	m.Data.Release()
}

// run processes events for the duration d.
func (b *bench) run(d time.Duration) {
	end := b.clock.now + d
	for {
		for len(b.queue) > 0 {
			f := b.queue[0]
			b.queue = b.queue[1:]
			f()
		}
		if !b.clock.step(end) {
			break
		}
	}
	b.clock.now = end
}

func status(s wire.Status) func(*wire.Message) *wire.Message {
	return func(m *wire.Message) *wire.Message {
		if m.Kind == wire.Cancel {
			return &wire.Message{Kind: wire.CancelReply, Status: s}
		}
		return &wire.Message{Kind: wire.Reply, Status: s, From: m.From, To: m.To}
	}
}

// chunkAt returns the offset of a chunk with the given head.
func (b *bench) chunkAt(head placement.NodeID) uint64 {
	r := b.v.state.Load().routes
	for c := placement.Chunk(0); ; c++ {
		if r.linkOf(3, c).head() == head {
			return uint64(c) * placement.ChunkSize
		}
	}
}

func result[T any](b *bench, ch <-chan T) T {
	b.t.Helper()
	select {
	case x := <-ch:
		return x
	default:
		b.t.Fatalf("no end by %v; sent %v", b.clock.now-time.Hour, b.sent)
		panic("unreachable")
	}
}

func pending[T any](b *bench, ch <-chan T) {
	b.t.Helper()
	if len(ch) > 0 {
		b.t.Fatalf("it has ended: %v; sent %v", <-ch, b.sent)
	}
}

// TestWriteAtHead checks that a write is sent to the head once, and completes with the head's reply.
func TestWriteAtHead(t *testing.T) {
	b := newBench(t, placement.Mirror, 1, 2, 3)
	data := volumetest.Pattern(1, 5*512)
	b.node[2] = func(m *wire.Message) *wire.Message {
		if m.Kind != wire.Write || m.From != 512 || m.To != 6*512 || !m.Verify() || m.VVer != 5 || m.Ver != 1 ||
			m.Key != (placement.Key{Family: 3, Node: 1, Chunk: m.Key.Chunk}) || m.Code != 0 {
			t.Errorf("%v: %+v", m, m)
		}
		if got := slices.Concat(bytesOf(m.Data)...); !bytes.Equal(got, data) {
			t.Error("other data")
		}
		return status(wire.OK)(m)
	}
	ch := volumetest.Write(b.v, b.chunkAt(2)+512, data, false)
	pending(b, ch)
	b.run(time.Millisecond)
	if err := result(b, ch); err != nil || len(b.sent) != 1 {
		t.Errorf("%v, sent %v", err, b.sent)
	}
}

func bytesOf(refs cache.Refs) (out [][]byte) {
	for _, r := range refs {
		out = append(out, r.Bytes())
	}
	return out
}

// TestResendKeepsTheIdentity checks that an op that fails transiently is resent with the same ID and with
// Again set, and that it follows redirects.
func TestResendKeepsTheIdentity(t *testing.T) {
	b := newBench(t, placement.Mirror, 1, 2, 3)
	n := 0
	b.node[2] = func(m *wire.Message) *wire.Message {
		n++
		if (m.Code == replica.CodeAgain) != (n > 1) {
			t.Errorf("attempt %d: code %d", n, m.Code)
		}
		switch n {
		case 1:
			return status(wire.NotReady)(m)
		case 2:
			return status(wire.Damaged)(m)
		case 3:
			return nil // then the connection breaks
		}
		r := status(wire.Redirect)(m)
		r.Head = 3
		return r
	}
	b.node[3] = status(wire.OK)
	ch := volumetest.Write(b.v, b.chunkAt(2), volumetest.Pattern(1, 4096), false)
	b.run(200 * time.Millisecond)
	pending(b, ch)
	b.c.Down(2)
	b.run(200 * time.Millisecond)
	if err := result(b, ch); err != nil {
		t.Error(err)
	}
	if slices.ContainsFunc(b.ops, func(id placement.OpID) bool { return id != b.ops[0] }) || len(b.ops) != 5 {
		t.Errorf("identities %v", b.ops)
	}
}

// TestCommandsAgeEndsIt checks that an op that no node accepts times out, with an error that reflects whether
// its outcome is known (R13).
func TestCommandsAgeEndsIt(t *testing.T) {
	for _, c := range []struct {
		name    string
		server  func(*wire.Message) *wire.Message
		down    bool
		want    error // nil means neither ErrBusy nor success
		success bool
		cancels bool
	}{
		{"never sent", nil, true, ErrBusy, false, false},
		{"never taken", status(wire.TooOld), false, ErrBusy, false, false},
		{"no answer, not even to the cancellation", func(*wire.Message) *wire.Message { return nil }, false, nil, false, true},
		{"cancelled", func(m *wire.Message) *wire.Message {
			if m.Kind == wire.Cancel {
				return status(wire.Canceled)(m)
			}
			return nil
		}, false, ErrBusy, false, true},
		{"had been done", func(m *wire.Message) *wire.Message {
			if m.Kind == wire.Cancel {
				return status(wire.OK)(m)
			}
			return status(wire.NotReady)(m)
		}, false, nil, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, placement.Mirror, 2, 3, 4)
			b.node[2], b.down[2] = c.server, c.down
			var last time.Duration // time of the last write message
			if c.server != nil {
				b.node[2] = func(m *wire.Message) *wire.Message {
					if m.Kind == wire.Write {
						last = b.clock.now
					}
					return c.server(m)
				}
			}
			began := b.clock.now
			ch := volumetest.Write(b.v, b.chunkAt(2), volumetest.Pattern(1, 4096), false)
			b.run(3 * time.Second)
			pending(b, ch)
			b.run(3 * time.Second)
			err := result(b, ch)
			switch {
			case c.success && err != nil, c.want != nil && !errors.Is(err, c.want):
				t.Errorf("%v", err)
			case !c.success && c.want == nil && (err == nil || errors.Is(err, ErrBusy)):
				t.Errorf("%v, though nothing is certain", err)
			}
			if last-began > b.c.times.Current().Command {
				t.Errorf("sent again after %v", last-began)
			}
			if got := slices.Contains(b.sent, wire.Cancel.String()); got != c.cancels {
				t.Errorf("cancelled: %t", got)
			}
			if b.c.outstanding.Load() != 0 {
				t.Errorf("%d ops are left", b.c.outstanding.Load())
			}
		})
	}
}

// TestWaitingForALockAges checks that an op keeps aging while it waits for another command's blocks. It must
// not be sent late, because its initiator may have continued over another path (R13).
func TestWaitingForALockAges(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Mirror, 2, 3, 4)
	b.node[2] = func(m *wire.Message) *wire.Message {
		if m.Kind == wire.Cancel {
			return status(wire.Canceled)(m)
		}
		return nil // the first one is never answered
	}
	at := b.chunkAt(2)
	first := volumetest.Write(b.v, at, volumetest.Pattern(1, 512), false)
	second := volumetest.Write(b.v, at+512, volumetest.Pattern(2, 512), false) // another sector of the same block
	b.run(6 * time.Second)
	if err := result(b, first); !errors.Is(err, ErrBusy) {
		t.Errorf("the first: %v", err)
	}
	if err := result(b, second); !errors.Is(err, ErrBusy) {
		t.Errorf("the second: %v", err)
	}
	if slices.ContainsFunc(b.ops, func(id placement.OpID) bool { return id != b.ops[0] }) {
		t.Errorf("the second was sent: %v", b.sent)
	}
	if b.c.outstanding.Load() != 0 {
		t.Errorf("%d ops are left", b.c.outstanding.Load())
	}
}

// TestLateAnswers checks that a late reply to an abandoned attempt does not affect the next attempt.
func TestLateAnswers(t *testing.T) {
	b := newBench(t, placement.Mirror, 2, 3, 4)
	ch := volumetest.Write(b.v, b.chunkAt(2), volumetest.Pattern(1, 4096), false)
	b.run(time.Millisecond)
	late := &wire.Message{Kind: wire.Reply, Op: b.ops[0], Status: wire.NoSpace}
	b.receive(3, late) // never asked
	b.c.Down(2)
	b.receive(2, late)
	pending(b, ch)
	b.node[2] = status(wire.OK)
	b.c.Up(2)
	b.run(time.Millisecond)
	if err := result(b, ch); err != nil {
		t.Error(err)
	}
	b.receive(2, late)
	other := &wire.Message{Kind: wire.Reply, Op: b.ops[0], Status: wire.OK}
	other.Op.Incarnation++
	b.receive(2, other)
}

// TestOldVVer checks a disk that changes during a command (R1). The command continues under the new state if
// that permits it, and fails if a host's access was revoked.
func TestOldVVer(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(d *disks.Disk)
		want   error
	}{
		{"grown", func(d *disks.Disk) { d.Size *= 2 }, nil},
		{"cut off", func(d *disks.Disk) { d.Size = 4096 }, syscall.EINVAL},
		{"read-only", func(d *disks.Disk) { d.ReadOnly = true }, syscall.EROFS},
		{"yielded", func(d *disks.Disk) { d.Replica = true }, syscall.EROFS}, // its next snapshot would undo the write
		{"revoked", func(d *disks.Disk) { d.Revoked = 6 }, ErrBusy},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, placement.Mirror, 2, 3, 4)
			vver := uint64(6)
			b.node[2] = func(m *wire.Message) *wire.Message {
				switch {
				case m.Kind == wire.Cancel:
					return status(wire.Canceled)(m)
				case m.VVer == vver:
					return status(wire.OK)(m)
				}
				r := status(wire.OldVVer)(m)
				r.VVer = vver
				return r
			}
			ch := volumetest.Write(b.v, b.chunkAt(2)+1<<28, volumetest.Pattern(1, 4096), false)
			b.run(100 * time.Millisecond)
			pending(b, ch) // until this node applies the state too
			changeDisk(b.v, func(d *disks.Disk) { d.VVer = vver; c.change(d) })
			b.c.Wake()
			b.run(100 * time.Millisecond)
			if err := result(b, ch); !errors.Is(err, c.want) {
				t.Errorf("%v, want %v", err, c.want)
			}
		})
	}
}

// TestReadTriesTheOtherCopy checks that a read moves to a copy that can serve it, and rejects damaged data.
func TestReadTriesTheOtherCopy(t *testing.T) {
	b := newBench(t, placement.Mirror, 2, 3, 4)
	data := volumetest.Pattern(7, 4096)
	serve := func(m *wire.Message) *wire.Message {
		r := status(wire.OK)(m)
		buf := b.local.pool.Get(4096)
		copy(buf.Bytes(), data)
		r.Data.Add(buf, 0, 4096)
		buf.Release()
		r.Mask, r.Zeros = 1<<3, wire.SpanMask(m.From, m.To)&^(1<<3)
		r.SetSums()
		return r
	}
	damaged := func(m *wire.Message) *wire.Message {
		r := serve(m)
		r.Sum[0] ^= 1
		return r
	}
	for name, first := range map[string]func(*wire.Message) *wire.Message{
		"not ready": status(wire.NotReady), "no lease": status(wire.NoLease), "missing": status(wire.MissingHere), "damaged": damaged,
		"short": func(m *wire.Message) *wire.Message { r := serve(m); r.Zeros &^= 1 << 5; return r },
	} {
		tried := 0
		b.node[2], b.node[3] = first, serve
		other := b.node[2]
		b.node[2] = func(m *wire.Message) *wire.Message { tried++; return other(m) }
		for range 20 {
			ch := volumetest.Read(b.v, b.chunkAt(2)+512, 16*4096-1024)
			b.run(20 * time.Millisecond)
			got := result(b, ch)
			want := make([]byte, 16*4096-1024)
			copy(want[3*4096-512:], data)
			if got.Err != nil || !bytes.Equal(got.Data, want) {
				t.Fatalf("%s: %v", name, got.Err)
			}
		}
		if tried == 0 {
			t.Errorf("%s: the first copy was never asked", name)
		}
	}
}

// TestSlowCopyIsLeft checks that reads avoid a copy that is far slower than the other, and probe it again
// later.
func TestSlowCopyIsLeft(t *testing.T) {
	b := newBench(t, placement.Mirror, 2, 3, 4)
	count := map[placement.NodeID]int{}
	late := map[placement.NodeID]time.Duration{2: 100 * time.Millisecond, 3: time.Millisecond}
	for _, s := range []placement.NodeID{2, 3} {
		b.node[s] = func(m *wire.Message) *wire.Message {
			count[s]++
			r := status(wire.OK)(m)
			r.Zeros, r.Op = wire.SpanMask(m.From, m.To), m.Op
			b.clock.AfterFunc(late[s], func() { b.receive(s, r) })
			return nil
		}
	}
	reads := func(n int) {
		clear(count)
		for range n {
			ch := volumetest.Read(b.v, b.chunkAt(2), 4096)
			b.run(150 * time.Millisecond)
			if got := result(b, ch); got.Err != nil {
				t.Fatal(got.Err)
			}
		}
	}
	reads(50)
	reads(100)
	if count[2] > 10 || count[3] < 90 {
		t.Errorf("the slow copy got %d of 100 reads", count[2])
	}
	late[2], late[3] = time.Millisecond, 20*time.Millisecond
	reads(300) // probes find that it has recovered
	reads(100)
	if count[2] < 90 {
		t.Errorf("the copy is well again and gets %d of 100 reads", count[2])
	}
}

// TestLocalMemberHangs checks that a command times out if this node's member never answers, and that the op's
// memory is released when the member finally does.
func TestLocalMemberHangs(t *testing.T) {
	b := newBench(t, placement.Mirror, 1, 2, 3)
	var held []func()
	b.local.deliver = func(f func()) { held = append(held, f) }
	b.local.deliverRead = b.local.deliver
	b.node[2] = func(*wire.Message) *wire.Message { return nil }
	w := volumetest.Write(b.v, b.chunkAt(1), volumetest.Pattern(1, 4096), false)
	r := volumetest.Read(b.v, b.chunkAt(1)+8192, 4096)
	b.run(6 * time.Second)
	if err := result(b, w); err == nil || errors.Is(err, ErrBusy) {
		t.Errorf("a write that the member has: %v", err)
	}
	if got := result(b, r); !errors.Is(got.Err, ErrBusy) {
		t.Errorf("a read: %v", got.Err)
	}
	if b.c.outstanding.Load() != 0 {
		t.Errorf("%d ops are left", b.c.outstanding.Load())
	}
	for _, f := range held {
		f()
	}
	again := volumetest.Write(b.v, b.chunkAt(1), volumetest.Pattern(2, 4096), false) // the blocks are unlocked
	held[len(held)-1]()
	if err := result(b, again); err != nil {
		t.Error(err)
	}
}

// TestLongZeroFollowsHeads checks that a long Zero asks every head, and starts over when a head changes.
func TestLongZeroFollowsHeads(t *testing.T) {
	b := newBench(t, placement.Stripe, 2, 3, 4)
	zeroed := map[placement.Chunk]int{}
	asked := 0
	var moved bool
	for _, s := range []placement.NodeID{2, 3, 4} {
		b.node[s] = func(m *wire.Message) *wire.Message {
			if m.Kind != wire.Mapped {
				zeroed[m.Key.Chunk]++
				return status(wire.OK)(m)
			}
			asked++
			if asked == 2 && !moved {
				moved = true
				st := *b.v.state.Load()
				r := *st.routes
				r.links = slices.Clone(r.links)
				r.links[0].Ver++
				st.routes = &r
				b.v.state.Store(&st)
			}
			var list []replica.MappedChunk
			for c := m.Key.Chunk; c <= placement.Chunk(m.Index) && len(list) < 3; c++ {
				if b.v.state.Load().linkOf(c).link == m.Link && c%5 == 0 {
					list = append(list, replica.MappedChunk{Chunk: c, Mask: 1})
				}
			}
			r := &wire.Message{Kind: wire.MappedReply, Body: replica.AppendMapped(nil, list)}
			if len(list) == 3 {
				r.Flags = wire.FlagMore
			}
			return r
		}
	}
	ch := volumetest.Zero(b.v, 0, 200*placement.ChunkSize)
	b.run(time.Second)
	if err := result(b, ch); err != nil {
		t.Fatal(err)
	}
	for c := placement.Chunk(0); c < 200; c += 5 {
		if zeroed[c] == 0 {
			t.Errorf("chunk %d is left", c)
		}
	}
	if !moved || asked < 2*3 {
		t.Errorf("asked %d times", asked)
	}
}

var _ = slab.Large
