package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/placement"
)

// A drive may stop responding at any time, and a call that waits for it cannot be interrupted. Voting, lease renewal,
// status and shutdown must therefore never wait for a brick without a timeout. This file defines those timeouts, and
// detects the drives that hang.

// These intervals are multiples of Times.Lease.
const (
	stallLeases = 2  // after this, a drive is stalled, and its links continue with their other copies
	hangLeases  = 5  // after this, the brick is reported as failed until the drive responds
	aloneLeases = 15 // a node without peers waits this long for its bricks, because no other node serves its hosts
)

var errHangs = errors.New("its drive does not respond")

// onDrive runs f, which may wait for a drive, in the background. The returned channel is closed when f has returned.
func (b *base) onDrive(f func()) <-chan struct{} {
	done := make(chan struct{})
	b.run(func() { defer close(done); f() })
	return done
}

// awaitDrives waits until all channels are closed, the node closes, or the given number of lease times has
// passed. A Manual node does not wait.
func (b *base) awaitDrives(leases time.Duration, all ...<-chan struct{}) {
	if b.env.Manual {
		return
	}
	limit := time.NewTimer(leases * b.times.Current().Lease)
	defer limit.Stop()
	for _, done := range all {
		select {
		case <-done:
		case <-limit.C:
			return
		case <-b.ctx.Done():
			return
		}
	}
}

// driveProbe measures how long a brick's drive has not responded.
type driveProbe struct {
	failure atomic.Pointer[metapb.Command] // the proposed report of a stall, until this node has applied it

	inFlight atomic.Bool
	// waited is how long the probe in flight has been waiting. It is counted in timer intervals instead of
	// being read from a clock, so that a pause of the whole process is not blamed on the drive.
	waited atomic.Int64
	speed  driveSpeed
}

// watch probes the drives once per Times.Renewal until the node closes, and reports their states to the replica.Server.
func (l *brickList) watch() {
	if l.ctx.Err() != nil {
		return
	}
	st, every := l.storage.Load(), l.times.Current().Renewal
	for _, b := range st.bricks {
		l.probe(b, every)
		state := replica.DriveWorks
		if l.silentFor(b, stallLeases) {
			state = replica.DriveStalled
		} else if b.probe.speed.isAside() {
			state = replica.DriveSlow
		}
		st.replica.SetDrive(b.number, state)
	}
	l.env.Clock.AfterFunc(every, l.watch)
}

// probe starts the next probe of a drive, unless the last one is still in flight. every is the time since the last call.
func (l *brickList) probe(b openBrick, every time.Duration) {
	p := b.probe
	if p.inFlight.Swap(true) {
		p.waited.Add(int64(every))
		return
	}
	if p.speed.add(time.Duration(p.waited.Swap(0)), every, l.times.Current().Complain) {
		l.setAsideUnlessOverloaded(b)
	}
	if p.speed.isAside() {
		// A probe only waits for earlier writes, and a brick that is set aside may have none. Touch adds a write for
		// the probe to measure.
		b.Touch(func(error) {})
	}
	b.Probe(func(error) { p.inFlight.Store(false) }) // a failed brick needs no handling here: its links exclude it
}

// silentFor reports whether a brick's drive has not responded for the given number of lease times.
func (l *brickList) silentFor(b openBrick, leases time.Duration) bool {
	return b.probe.inFlight.Load() && time.Duration(b.probe.waited.Load()) >= leases*l.times.Current().Lease
}

// outOfService returns why an open brick serves nothing, or nil. A slow brick stays in service while data depends on it.
func (l *brickList) outOfService(b openBrick) error {
	switch err := b.Failed(); {
	case err != nil:
		return err
	case l.silentFor(b, hangLeases):
		return errHangs
	case b.probe.speed.isAside() && isSpared(l.State(), placement.Brick{Server: l.self, Number: b.number}):
		return errSlow
	}
	return nil
}

// stallReport returns the command that records that a slow or hanging drive has taken its brick out of service, or that
// the brick has returned. It returns nil if the state s is up to date.
func (l *brickList) stallReport(s *meta.State, b openBrick) *metapb.Command {
	node, incarnation := s.Node(l.self), l.incarnation.Load()
	recorded := !node.Brick(b.number).Failed.IsZero()
	switch why := l.outOfService(b); {
	case !s.Supports(change.EqualBricks) || node.Absent(b.number):
	case (why == errHangs || why == errSlow) && !recorded:
		return meta.Command(&metapb.BrickFailed{Node: uint32(l.self), Incarnation: incarnation, Brick: b.number, Why: why.Error(), Stalled: true})
	case why == nil && recorded:
		return meta.Command(&metapb.BrickResponds{Node: uint32(l.self), Incarnation: incarnation, Brick: b.number})
	}
	return nil
}

// mayHang reports whether a brick has failed, or has not answered its last probe.
func (b openBrick) mayHang() bool { return b.Failed() != nil || b.probe.inFlight.Load() }

// anyMayHang reports whether any brick may be waiting for a drive that hangs. Besides the bricks for which
// mayHang is true, this includes those that are being opened, or closed after their removal.
func (l *brickList) anyMayHang() bool {
	var open []openBrick
	if st := l.storage.Load(); st != nil {
		open = st.bricks
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.list, func(c *configuredBrick) bool {
		if at := slices.IndexFunc(open, func(b openBrick) bool { return b.conf == c }); at >= 0 {
			return !c.closed && open[at].mayHang()
		}
		return c.failed == nil || c.closing
	})
}

// awaitUnlessHanging calls f and waits for it, and reports whether f has returned. It gives up at the
// deadline of ctx. It also gives up if f is slow while a drive may be hanging, but not before the bricks on
// the working drives have been flushed.
func (l *brickList) awaitUnlessHanging(ctx context.Context, f func()) bool {
	if l.env.Manual {
		f()
		return true
	}
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	check := time.NewTicker(stallLeases * l.times.Current().Lease)
	defer check.Stop()
	for {
		select {
		case <-done:
			return true
		case <-check.C:
		}
		if errors.Is(ctx.Err(), context.DeadlineExceeded) || l.flushing.Load() == 0 && l.anyMayHang() {
			return false
		}
	}
}

// closeAll closes bricks concurrently, so that a drive that hangs does not keep the others from being flushed.
func (l *brickList) closeAll(bricks []openBrick) error {
	errs := make([]error, len(bricks))
	var all sync.WaitGroup
	for i, b := range bricks {
		closeOne := func() {
			if !b.mayHang() {
				l.flushing.Add(1)
				defer l.flushing.Add(-1)
			}
			errs[i] = b.Close()
			l.mu.Lock()
			defer l.mu.Unlock()
			b.conf.closed = true
		}
		if l.env.Manual {
			closeOne()
		} else {
			all.Go(closeOne)
		}
	}
	all.Wait()
	return errors.Join(errs...)
}
