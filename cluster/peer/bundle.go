package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// peer is another node and the two bundles of connections to it.
type peer struct {
	all    *Peers
	id     placement.NodeID
	bundle [2]*bundle // bundleData, bundleRaft

	distance atomic.Int64 // see Contact

	// taken is set when the peer keeps reporting a connection to another process of this node, and cleared when it is known to have none.
	taken atomic.Bool
	// Start and end of the latest series of duplicateProcess refusals, sent or received. Guarded by all.mu.
	duplicateSince, duplicateLast time.Duration
}

const (
	bundleData = 0
	bundleRaft = 1
)

var bundleOf = [wire.Classes]int{
	wire.ClassReplicate: bundleData, wire.ClassRequest: bundleData, wire.ClassBackground: bundleData, wire.ClassRaft: bundleRaft,
}

var bundleClasses = [2][]wire.Class{
	bundleData: {wire.ClassReplicate, wire.ClassRequest, wire.ClassBackground},
	bundleRaft: {wire.ClassRaft},
}

// state is the state of a bundle: see the package comment.
type state uint8

const (
	idle state = iota
	forming
	up
	closing
)

// session is one lifetime of a bundle, from forming to closing.
type session struct {
	number      uint64 // chosen by the dialling node; zero means no session
	incarnation uint64 // incarnation of the peer
	width       int    // see width.go; the dialling node learns it with the incarnation
}

// bundle is a set of connections that are either all up or all down.
//
// Invariant: the field "alive" counts the reader and writer goroutines of conns. The state is idle only if alive
// is zero, no callback is running and conns is empty.
type bundle struct {
	peer    *peer
	which   int
	classes []wire.Class

	dialNow chan struct{} // sending on this channel interrupts the pause between two dials; capacity 1

	// ready holds the connections that Send uses; nil unless the bundle is up.
	ready [wire.Classes]atomic.Pointer[[]*conn]

	counters [wire.Classes][widthMax]counters

	mu        sync.Mutex
	state     state
	session   session
	highest   uint64 // highest incarnation seen from the peer
	conns     []*conn
	alive     int
	changed   chan struct{} // closed and replaced when the bundle becomes idle or may need dialling
	timer     times.Timer
	reason    error         // why the last session ended, or why no new one could be formed
	since     time.Duration // when the bundle came up
	release   string        // release of the peer's program
	announced string        // the peer's address, as of the last connection
	stopped   bool
	resets    uint64
}

func newBundle(p *peer, which int) *bundle {
	return &bundle{peer: p, which: which, classes: bundleClasses[which], changed: make(chan struct{}), dialNow: make(chan struct{}, 1)}
}

func (b *bundle) opt() *Options { return &b.peer.all.opt }

// later reports whether session s supersedes session t.
func (b *bundle) later(s, t session) bool {
	// Raft must work before a node has an incarnation, so the raft bundle compares only session numbers.
	// Session numbers start from the time of day, so they normally increase across restarts. If the peer's
	// clock was set back, the peer must wait until the old session times out.
	if b.which == bundleData && s.incarnation != t.incarnation {
		return s.incarnation > t.incarnation
	}
	return s.number > t.number
}

var errLater = errors.New("a newer connection has replaced this one")

// acceptSession reserves a place for an incoming connection of session s. If s supersedes the current
// session, acceptSession closes that session and waits until all its messages have been handled (R13).
func (b *bundle) acceptSession(ctx context.Context, s session, class wire.Class, index int) refusal {
	for {
		b.mu.Lock()
		switch {
		case b.stopped: // the peer learns the reason when it tries again
			b.mu.Unlock()
			return busy
		case b.which == bundleData && s.incarnation < b.highest:
			b.mu.Unlock()
			return oldIncarnation
		case b.state == idle:
			b.begin(s)
			b.mu.Unlock()
			return welcome
		case b.session == s && b.state == forming && !b.has(class, index):
			b.mu.Unlock()
			return welcome
		case !b.later(s, b.session):
			b.mu.Unlock()
			return oldSession
		}
		changed := b.changed
		b.end(errLater)
		if b.state == idle { // the old session was still forming, so there is nothing to wait for
			b.mu.Unlock()
			continue
		}
		b.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return busy
		}
	}
}

// begin starts forming session s. The caller holds mu, and state is idle.
func (b *bundle) begin(s session) {
	b.state, b.session = forming, s
	b.highest = max(b.highest, s.incarnation)
	b.timer = b.opt().Clock.AfterFunc(b.opt().handshake(), func() { b.fail(s, errors.New("timed out waiting for all connections")) })
}

func (b *bundle) has(class wire.Class, index int) bool {
	return slices.ContainsFunc(b.conns, func(c *conn) bool { return c.class == class && c.index == index })
}

// setAnswer records the incarnation and the width with which the peer answered a session dialled by this node. It
// returns an error if another incarnation has answered an earlier connection of the session. For the data bundle, it
// also returns an error if a newer incarnation of the peer has already been seen.
func (b *bundle) setAnswer(s session) error {
	number, incarnation := s.number, s.incarnation
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state != forming || b.session.number != number:
		return errLater
	case b.which == bundleData && incarnation < b.highest:
		return fmt.Errorf("an old process of the other node answered (start number %d, but the latest is %d)", incarnation, b.highest)
	case b.session.incarnation != 0 && b.session != s:
		return fmt.Errorf("two processes of the other node answered (start numbers %d and %d)", b.session.incarnation, incarnation)
	}
	b.session, b.highest = s, max(b.highest, incarnation)
	return nil
}

// install adds a connection to the session that is forming. The last connection brings the
// bundle up. If the session has ended, install closes the connection.
func (b *bundle) install(s session, c *conn) {
	b.mu.Lock()
	if b.stopped || b.state != forming || b.session != s || b.has(c.class, c.index) {
		b.mu.Unlock()
		c.raw.Close()
		return
	}
	c.counters = &b.counters[c.class][c.index]
	b.conns = append(b.conns, c)
	table, complete := connsByClass(s, b.classes, b.conns)
	if !complete {
		b.mu.Unlock()
		return
	}
	b.timer.Stop()
	b.peer.taken.Store(false)
	b.state, b.reason, b.since, b.release, b.announced = up, nil, b.opt().Clock.Now(), c.release, c.announced
	conns := slices.Clone(b.conns)
	b.alive = 2 * len(conns)
	for _, c := range conns {
		c.moveToLoop()
		c.lastReceive, c.lastBytes = b.since, c.counters.recvBytes.Load()
		c.bytesBefore = [2]uint64{c.counters.sentBytes.Load(), c.lastBytes}
		b.ready[c.class].Store(&table[c.class])
	}
	b.mu.Unlock()
	b.startSession(s, conns)
}

// startSession reports that the bundle is up and starts its goroutines. No message is received before
// Handler.Up returns.
func (b *bundle) startSession(s session, conns []*conn) {
	b.opt().Log.Info("connected", "peer", b.peer.id, "bundle", b.name(), "incarnation", s.incarnation, "connections", len(conns))
	for _, c := range conns {
		go b.run(s, c.write)
	}
	if b.which == bundleData {
		b.opt().Handler.Up(b.peer.id, s.incarnation)
	} else {
		go b.peer.all.findDevice(conns[0].raw.LocalAddr())
		b.peer.bundle[bundleData].skipPause() // if raft can reach the node, the data connections probably can too
	}
	for _, c := range conns {
		go b.run(s, c.read)
	}
	b.tick(s)
}

// run runs a connection's reader or writer. The last one to exit reports the disconnection.
func (b *bundle) run(s session, f func() error) {
	b.fail(s, f())
	b.mu.Lock()
	b.alive--
	last := b.alive == 0
	reason := b.reason
	b.mu.Unlock()
	if !last {
		return
	}
	level := slog.LevelWarn
	if errors.Is(reason, errKeysDue) {
		level = slog.LevelInfo
	}
	b.opt().Log.Log(context.Background(), level, "disconnected", "peer", b.peer.id, "bundle", b.name(), "reason", reason)
	if b.which == bundleData {
		b.opt().Handler.Down(b.peer.id)
	}
	b.mu.Lock()
	b.becomeIdle()
	b.mu.Unlock()
}

// becomeIdle resets the bundle after a session. The caller holds mu.
func (b *bundle) becomeIdle() {
	b.state, b.session, b.conns = idle, session{}, nil
	b.wakeAll()
}

// awaitChange releases mu, which the caller holds, until the next wakeAll.
func (b *bundle) awaitChange() {
	changed := b.changed
	b.mu.Unlock()
	<-changed
	b.mu.Lock()
}

func (b *bundle) wakeAll() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// fail closes session s if it is still the current session.
func (b *bundle) fail(s session, why error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.session.number == s.number {
		b.end(why)
	}
}

// end closes the connections of the current session, which makes their goroutines exit. The caller holds mu.
func (b *bundle) end(why error) {
	if b.state == idle || b.state == closing {
		return
	}
	b.reason = why
	b.timer.Stop()
	for _, c := range b.conns {
		b.ready[c.class].Store(nil)
		c.queue.close()
		c.raw.Close()
	}
	if b.state == forming {
		b.becomeIdle()
		return
	}
	b.state = closing
	b.resets++
}

// tick periodically checks the connections of a session that is up.
func (b *bundle) tick(s session) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state != up || b.session != s {
		return
	}
	now := b.opt().Clock.Now()
	for _, c := range b.conns {
		if err := c.tick(now); err != nil {
			b.end(err)
			return
		}
	}
	b.timer = b.opt().Clock.AfterFunc(b.opt().pingEvery(), func() { b.tick(s) })
}

// recheck closes the session if the peer's certificate is no longer trusted.
func (b *bundle) recheck() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range b.conns {
		if t, ok := c.net.(*tls.Conn); ok {
			if err := b.opt().TLS.Verify(t.ConnectionState()); err != nil {
				b.end(fmt.Errorf("the other node's certificate is no longer trusted: %w", err))
				return
			}
		}
	}
}

func (b *bundle) send(class wire.Class, m *wire.Message) bool {
	conns := b.ready[class].Load()
	if conns == nil {
		return false
	}
	c := (*conns)[m.Connection(len(*conns))]
	switch c.queue.push(m) {
	case queued:
		return true
	case overfull:
		if b.which == bundleData { // a full raft queue only drops the message, because raft tolerates lost messages
			b.mu.Lock()
			if slices.Contains(b.conns, c) {
				b.end(fmt.Errorf("%v: more than %d bytes or %d messages are waiting to be sent", class, queueLimit(class), queueMessagesMax))
			}
			b.mu.Unlock()
		}
	}
	return false
}

// stop closes the bundle permanently, and waits for its goroutines and callbacks to finish.
func (b *bundle) stop() {
	b.mu.Lock()
	b.stopped = true
	b.end(errors.New("this node no longer needs the connection"))
	b.wakeAll()
	for b.state != idle {
		b.awaitChange()
	}
	b.mu.Unlock()
}

func (b *bundle) name() string {
	if b.which == bundleRaft {
		return "raft"
	}
	return "data"
}
