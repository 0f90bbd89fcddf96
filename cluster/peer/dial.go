package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"petal/cluster/peer/pki"
	"petal/cluster/wire"
)

// dialAlways dials whenever the bundle is idle, until it is stopped.
func (b *bundle) dialAlways() {
	first, most := b.opt().backoff()
	wait, logged := first, "" // logged is the last error that was logged, to avoid repeating it
	for attempt := 0; ; attempt++ {
		s, ok := b.beginDial()
		if !ok {
			return
		}
		if err := b.dial(s, attempt); err != nil {
			b.fail(s, err)
			if err.Error() != logged {
				logged = err.Error()
				b.opt().Log.Info("can't connect", "peer", b.peer.id, "bundle", b.name(), "err", err)
			}
		}
		wasUp := b.waitIdle()
		if b.peer.all.ctx.Err() != nil {
			return
		}
		switch {
		case wasUp:
			wait, logged = first, ""
		case b.pause(wait/2 + rand.N(wait/2+1)): // jitter keeps the nodes that lost a peer from redialling in step
			wait = min(2*wait, most)
		default:
			wait = first
		}
	}
}

// wanted reports whether the bundle should be dialled now. The caller holds mu.
func (b *bundle) wanted() bool {
	p := b.peer.all
	return b.state == idle && (b.which == bundleRaft || p.incarnation.Load() != 0) && len(p.addrs(b.peer.id)) > 0
}

// beginDial waits until a session should be dialled, and begins it.
func (b *bundle) beginDial() (session, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for !b.stopped {
		if b.wanted() {
			s := session{number: b.peer.all.sessions.Add(1)}
			b.begin(s)
			return s, true
		}
		b.awaitChange()
	}
	return session{}, false
}

// waitIdle waits for the session to close, and reports whether it had been up.
func (b *bundle) waitIdle() (wasUp bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.state != idle {
		wasUp = wasUp || b.state == up || b.state == closing
		b.awaitChange()
	}
	return wasUp
}

// wake makes all goroutines that are waiting on the bundle recheck its state.
func (b *bundle) wake() {
	b.mu.Lock()
	b.wakeAll()
	b.mu.Unlock()
}

// pause waits for d. It returns false if skipPause or Close interrupts the wait.
func (b *bundle) pause(d time.Duration) bool {
	done := make(chan struct{})
	t := b.opt().Clock.AfterFunc(d, func() { close(done) })
	defer t.Stop()
	select {
	case <-done:
		return true
	case <-b.dialNow:
		return false
	case <-b.peer.all.ctx.Done():
		return false
	}
}

// skipPause interrupts the current pause, or the next one.
func (b *bundle) skipPause() {
	select {
	case b.dialNow <- struct{}{}:
	default:
	}
}

// dial opens all connections of a session concurrently. If it returns nil, the bundle is up or its last
// connections are being installed.
func (b *bundle) dial(s session, attempt int) error {
	ctx, cancel := context.WithTimeout(b.peer.all.ctx, b.opt().handshake())
	defer cancel()
	addrs := b.peer.all.addrs(b.peer.id)
	if len(addrs) == 0 {
		return errors.New("no address")
	}
	addr := addrs[attempt%len(addrs)]
	var wg sync.WaitGroup
	errs := make([]error, len(b.classes)*widthMax)
	for i, class := range b.classes {
		open := func(index int) (answered session) {
			err := &errs[i*widthMax+index]
			if answered, *err = b.dialOne(ctx, s, class, index, addr); *err != nil {
				cancel() // the other connections are useless without this one
			}
			return answered
		}
		wg.Go(func() {
			answered := open(0)
			for index := 1; index < answered.connections(class); index++ {
				wg.Go(func() { open(index) })
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return errors.Join(errs...)
}

// dialOne opens and installs one connection. It returns the session as the peer has answered it, or else the zero session.
func (b *bundle) dialOne(ctx context.Context, s session, class wire.Class, index int, addr string) (session, error) {
	raw, err := b.opt().Dial(ctx, addr)
	if err != nil {
		return session{}, err
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	c, err := b.greet(ctx, raw, &s, class, index)
	if !stop() { // ctx was cancelled and has closed the connection
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		return session{}, fmt.Errorf("%s: %w", addr, err)
	}
	b.install(s, c)
	return s, nil
}

// greet sends a Hello and reads the answer, from which it completes s.
func (b *bundle) greet(ctx context.Context, raw net.Conn, s *session, class wire.Class, index int) (*conn, error) {
	opt := b.opt()
	c := &conn{bundle: b, class: class, index: index, raw: raw, net: raw, window: windows[class]}
	if !opt.Plain {
		c.gather = &gather{Conn: raw}
		t := tls.Client(c.gather, opt.TLS.ClientConfig(protocolPeer, pki.Name{Cluster: opt.Cluster, Node: b.peer.id}))
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		c.net = t
	}
	t0 := opt.Clock.Now()
	hello := b.peer.all.greeting(b.peer.id, class)
	hello.Session, hello.Index = s.number, uint8(index)
	if err := writeHandshake(c.net, hello.message(wire.Hello, t0, 0)); err != nil {
		return nil, err
	}
	var m wire.Message
	g, err := readHandshake(c.net, &m, wire.Welcome)
	if err != nil {
		return nil, err
	}
	c.offsets.sample(m.At, m.Sent, opt.Clock.Now())
	if g.Refusal != welcome {
		b.peer.all.handleRefusal(b.peer.id, class, &g)
		return nil, fmt.Errorf("node %d %w", b.peer.id, g.Refusal)
	}
	if why := b.peer.all.acceptable(&g, b.peer.id, class); why != welcome {
		return nil, fmt.Errorf("node %d %v", b.peer.id, why)
	}
	s.incarnation, s.width = g.Incarnation, opt.agreedWidth(&g)
	if err := b.setAnswer(*s); err != nil {
		return nil, err
	}
	c.incarnation, c.release, c.announced, c.queue = g.Incarnation, g.Release, g.Addr, newQueue(int64(g.Window))
	return c, writeHandshake(c.net, &wire.Message{Kind: wire.Ready, Sent: opt.Clock.Now(), At: m.Sent})
}
