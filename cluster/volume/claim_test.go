package volume

import (
	"context"
	"errors"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// claimedChanges holds each way to change one block under a claim.
var claimedChanges = map[string]func(v *Volume, claim Claim, off uint64, done func(error)){
	"write": func(v *Volume, claim Claim, off uint64, done func(error)) {
		_, loan, _ := v.Reserve(off, 4096)
		v.WriteFor(claim, loan, false, done)
	},
	"zero": func(v *Volume, claim Claim, off uint64, done func(error)) { v.ZeroFor(claim, off, 4096, true, done) },
	"compare and write": func(v *Volume, claim Claim, off uint64, done func(error)) {
		v.CompareAndWriteFor(claim, off, make([]byte, 512), make([]byte, 512), func(_ int, err error) { done(err) })
	},
}

// TestClaimsAgeCounts checks that a change is resent only until Times.Command after its host was last heard.
func TestClaimsAgeCounts(t *testing.T) {
	testenv.PastLoss(t)
	for name, change := range claimedChanges {
		b := newBench(t, placement.Mirror, 2, 3, 4)
		const age = 990 * time.Millisecond
		heard, last := b.clock.now-age, time.Duration(0)
		b.node[2] = func(m *wire.Message) *wire.Message {
			last = b.clock.now
			return status(wire.TooOld)(m)
		}
		ch := make(chan error, 1)
		change(b.v, Claim{Age: age}, b.chunkAt(2), func(err error) { ch <- err })
		b.run(10 * time.Second)
		if err := result(b, ch); !errors.Is(err, ErrBusy) || last-heard > 4*time.Second || last-heard < 3*time.Second {
			t.Errorf("%s: %v; last sent %v after the host was heard", name, err, last-heard)
		}
	}
}

// TestStallsCountTowardTheAge checks that a change is not resent for longer if its node stalls, too briefly to lose its lease.
// The first stall lies between the claim and the call.
func TestStallsCountTowardTheAge(t *testing.T) {
	testenv.PastLoss(t)
	const stall = 1200 * time.Millisecond
	for name, change := range claimedChanges {
		b := newBench(t, placement.Mirror, 2, 3, 4)
		heard, last := b.clock.now, time.Duration(0)
		b.node[2] = func(m *wire.Message) *wire.Message {
			last = b.clock.now
			return status(wire.TooOld)(m)
		}
		claim := Claim{Renew: func() (time.Duration, error) { return b.clock.now - heard, nil }}
		b.clock.now += stall
		ch := make(chan error, 1)
		change(b.v, claim, b.chunkAt(2), func(err error) { ch <- err })
		for range 20 {
			b.run(300 * time.Millisecond)
			b.clock.now += stall
		}
		if err := result(b, ch); !errors.Is(err, ErrBusy) || last == 0 || last-heard > 4*time.Second {
			t.Errorf("%s: %v; last sent %v after the host was heard", name, err, last-heard)
		}
	}
}

// TestLocalWriteHasADeadline checks that this node's replica can refuse a write that a stalled coordinator has not yet canceled.
func TestLocalWriteHasADeadline(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Mirror, 1, 2, 3)
	var left time.Duration
	b.local.answer = func(op *replica.Op) wire.Status {
		left = op.Deadline - time.Hour
		return wire.OK
	}
	run := b.local.queued(1)
	ch := volumetest.Write(b.v, b.chunkAt(1), volumetest.Pattern(1, 4096), false)
	run()
	if times := b.c.times.Current(); result(b, ch) != nil || left < times.Command || left > times.HostTimeout() {
		t.Errorf("the write may take effect for %v", left)
	}
}

// TestClaimFromBeforeRollback checks that a command that arrived before a revocation is not sent under the new version.
func TestClaimFromBeforeRollback(t *testing.T) {
	testenv.PastLoss(t)
	for name, change := range claimedChanges {
		b := newBench(t, placement.Mirror, 2, 3, 4)
		b.node[2] = status(wire.OK)
		st := *b.v.state.Load()
		st.revokedAt = 7
		b.v.state.Store(&st)
		for generation, want := range map[uint64]error{6: ErrBusy, 7: nil} {
			ch, claim := make(chan error, 1), Claim{Generation: generation}
			b.sent = nil
			change(b.v, claim, b.chunkAt(2), func(err error) { ch <- err })
			b.run(time.Second)
			if err := result(b, ch); err != want || (len(b.sent) > 0) != (want == nil) || b.v.Honours(claim, &disks.Disk{}) != (want == nil) {
				t.Errorf("%s of generation %d: %v; sent %v", name, generation, err, b.sent)
			}
		}
	}
}

const longZeroChunks = 1000

// slowZeroBench returns a bench whose one head lists all chunks as mapped, and answers each Zero after 250 ms. It counts
// them, and records when the last arrived.
func slowZeroBench(t *testing.T) (b *bench, zeros *int, last *time.Duration) {
	b, zeros, last = newBench(t, placement.Stripe, 2), new(int), new(time.Duration)
	b.node[2] = func(m *wire.Message) *wire.Message {
		switch m.Kind {
		case wire.Mapped:
			var chunks []replica.MappedChunk
			for c := m.Key.Chunk; c <= placement.Chunk(m.Index); c++ {
				chunks = append(chunks, replica.MappedChunk{Chunk: c, Mask: 1})
			}
			return &wire.Message{Kind: wire.MappedReply, Body: replica.AppendMapped(nil, chunks)}
		case wire.Zero:
			*zeros++
			*last = b.clock.now
			reply := &wire.Message{Kind: wire.Reply, Op: m.Op}
			b.clock.AfterFunc(250*time.Millisecond, func() { b.receive(2, reply) })
			return nil
		}
		return status(wire.OK)(m)
	}
	return b, zeros, last
}

// TestLongZeroNeedsItsHost checks that a long Zero goes on only while its host is heard, and completes if it is.
func TestLongZeroNeedsItsHost(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct {
		name    string
		silence time.Duration // begins after one second
		err     error         // returned by Renew during the silence
		want    error
	}{
		{"the path works", 0, nil, nil},
		{"the path returns", 3 * time.Second, nil, nil},
		{"the path falls silent", time.Hour, nil, ErrBusy},
		{"the path is closed", time.Hour, context.Canceled, context.Canceled},
	} {
		b, zeros, last := slowZeroBench(t)
		lost := b.clock.now + time.Second
		renew := func() (time.Duration, error) {
			if since := b.clock.now - lost; since >= 0 && since < c.silence {
				return since, c.err
			}
			return 0, nil
		}
		ch := make(chan error, 1)
		b.v.ZeroFor(Claim{Renew: renew}, 0, longZeroChunks*placement.ChunkSize, true, func(err error) { ch <- err })
		if b.run(6 * time.Second); c.want == nil {
			b.run(time.Minute)
		}
		switch err := result(b, ch); {
		case err != c.want, err == nil && *zeros != longZeroChunks:
			t.Errorf("%s: %v after %d chunks", c.name, err, *zeros)
		case err != nil && *last > lost+time.Second:
			t.Errorf("%s: a chunk was zeroed %v later", c.name, *last-lost)
		}
	}
}

// TestWriteAgesBehindLongZero checks that a write expires while it waits for a long Zero that has no op in flight.
func TestWriteAgesBehindLongZero(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, placement.Stripe, 2)
	b.node[2] = func(m *wire.Message) *wire.Message {
		if m.Kind != wire.Mapped {
			t.Errorf("a %v is sent", m.Kind)
			return status(wire.OK)(m)
		}
		reply := &wire.Message{Kind: wire.MappedReply, Op: m.Op}
		b.clock.AfterFunc(6*time.Second, func() { b.receive(2, reply) })
		return nil
	}
	zero := volumetest.Zero(b.v, 0, longZeroChunks*placement.ChunkSize)
	write := volumetest.Write(b.v, 0, volumetest.Pattern(1, 4096), false)
	b.run(time.Minute)
	if zeroed, written := result(b, zero), result(b, write); zeroed != nil || written != ErrBusy {
		t.Errorf("zero: %v; write: %v", zeroed, written)
	}
}

// TestLongZeroCountsItsAge is TestClaimsAgeCounts for the parts of a long Zero, which get their age from Renew.
func TestLongZeroCountsItsAge(t *testing.T) {
	testenv.PastLoss(t)
	b, _, last := slowZeroBench(t)
	heard, head := b.clock.now-990*time.Millisecond, b.node[2]
	b.node[2] = func(m *wire.Message) *wire.Message {
		if m.Kind != wire.Zero {
			return head(m)
		}
		*last = b.clock.now
		return status(wire.TooOld)(m)
	}
	ch, claim := make(chan error, 1), Claim{Renew: func() (time.Duration, error) { return b.clock.now - heard, nil }}
	b.v.ZeroFor(claim, 0, longZeroChunks*placement.ChunkSize, true, func(err error) { ch <- err })
	b.run(10 * time.Second)
	if err := result(b, ch); !errors.Is(err, ErrBusy) || *last-heard > 4*time.Second || *last-heard < 3*time.Second {
		t.Errorf("%v; last sent %v after the host was heard", err, *last-heard)
	}
}
