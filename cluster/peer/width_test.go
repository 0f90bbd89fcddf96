package peer

import (
	"crypto/tls"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/peer/pki"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// bubbleOfWidths is a bubble with nodes 1 and 2, which offer the given widths and are connected.
func bubbleOfWidths(t *testing.T, first, second int, test func(f *fleet, one, two *Peers, r1, r2 *recorder)) {
	bubbleOfTwo(t, false, func(f *fleet, _ *pipes, start func(placement.NodeID, uint64) (*Peers, *recorder)) {
		f.width = first
		one, r1 := start(1, 10)
		f.width = second
		two, r2 := start(2, 20)
		r1.want("up")
		r2.want("up")
		synctest.Wait()
		test(f, one, two, r1, r2)
	})
}

// TestLowerWidthIsUsed checks that both nodes use the lower offer, and only in the classes that are divided by link.
func TestLowerWidthIsUsed(t *testing.T) {
	for _, c := range []struct{ first, second, want int }{{1, 4, 1}, {4, 1, 1}, {2, 3, 2}, {4, 3, 3}, {99, 99, widthMax}} {
		bubbleOfWidths(t, c.first, c.second, func(f *fleet, one, two *Peers, _, _ *recorder) {
			for class, want := range [wire.Classes]int{c.want, c.want, 1, 1} {
				if a, b := len(connsOf(one, 2, wire.Class(class))), len(connsOf(two, 1, wire.Class(class))); a != want || b != want {
					f.t.Errorf("%+v: %d and %d connections for %v", c, a, b, wire.Class(class))
				}
			}
		})
	}
}

// TestLinksKeepTheirOrder checks that the messages of each link arrive in order (R3) although the connections advance at
// different speeds, and that all background messages do. It also checks that every connection carries messages.
func TestLinksKeepTheirOrder(t *testing.T) {
	bubbleOfWidths(t, 4, 4, func(f *fleet, one, two *Peers, r1, _ *recorder) {
		type stream struct {
			class wire.Class
			link  placement.LinkID
		}
		var mu sync.Mutex
		last, overtaken, newest := map[stream]uint64{}, false, map[wire.Class]uint64{}
		r1.handle(func(_ placement.NodeID, m *wire.Message) {
			pass(time.Duration(m.Op.Number%7) * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			s := stream{m.Kind.Class(), m.Link}
			if s.class == wire.ClassBackground {
				s.link = placement.LinkID{}
			}
			if m.Op.Number <= last[s] {
				f.t.Errorf("%v arrived after number %d", m, last[s])
			}
			overtaken = overtaken || m.Op.Number < newest[s.class]
			last[s], newest[s.class] = m.Op.Number, m.Op.Number
		})
		const each = 320
		for n := range uint64(each) {
			link := placement.LinkID{GMap: 1, Position: uint32(n % 32 * 4)} // like the links that one of four nodes heads
			for _, kind := range []wire.Kind{wire.Ack, wire.Cancel, wire.Fetch} {
				if !two.Send(1, &wire.Message{Kind: kind, Link: link, Op: placement.OpID{Number: n + 1}}) {
					f.t.Fatalf("%v was not sent", kind)
				}
			}
		}
		pass(time.Minute)
		if r1.more() != 3*each || !overtaken {
			f.t.Errorf("%d of %d messages arrived; links overtook each other: %t", r1.more(), 3*each, overtaken)
		}
		for _, class := range bundleClasses[bundleData] {
			if got := one.Status()[0].Class[class].RecvMessages; got != each {
				f.t.Errorf("the status counts %d messages for %v", got, class)
			}
			for _, c := range connsOf(one, 2, class) {
				if n := c.counters.recvMessages.Load(); n < each/8 {
					f.t.Errorf("connection %d for %v carried only %d messages", c.index, class, n)
				}
			}
		}
	})
}

// TestAllConnectionsFallTogether checks that the loss of the last connection closes all others, and that Down waits for
// a message that another connection has delivered (R13).
func TestAllConnectionsFallTogether(t *testing.T) {
	bubbleOfWidths(t, 4, 4, func(f *fleet, one, two *Peers, r1, r2 *recorder) {
		m := &wire.Message{Kind: wire.Cancel}
		for m.Connection(4) != 2 {
			m.Link.Position++
		}
		leave := make(chan struct{})
		r1.handle(func(placement.NodeID, *wire.Message) { <-leave })
		two.Send(1, m)
		synctest.Wait()
		connsOf(two, 1, wire.ClassReplicate)[3].raw.Close()
		r2.want("down")
		if pass(time.Minute); r1.more()+r2.more() > 0 || one.Connected(2, wire.ClassBackground) {
			f.t.Errorf("while a message is being handled: %v, %v", r1.events, r2.events)
		}
		close(leave)
		for _, what := range []string{"cancel", "down", "up"} {
			r1.want(what)
		}
		if r2.want("up"); len(connsOf(two, 1, wire.ClassRequest)) != 4 {
			f.t.Error("the new session has fewer connections")
		}
	})
}

// TestOneSilentConnection checks that traffic on the other connections of a class does not hide a connection that
// delivers nothing.
func TestOneSilentConnection(t *testing.T) {
	bubbleOfWidths(t, 4, 4, func(f *fleet, _, two *Peers, r1, _ *recorder) {
		c, began := connsOf(two, 1, wire.ClassReplicate)[2], time.Now()
		c.raw.(*pipeConn).lose.Store(true)
		c.bundle.mu.Lock()
		c.lastReceive += time.Hour // leave the detection to the other node
		c.bundle.mu.Unlock()
		if r1.want("down"); time.Since(began) > times.Default().Lease+2*times.Default().Renewal {
			f.t.Errorf("noticed after %v", time.Since(began))
		}
	})
}

// TestIndexBeyondWidth checks that a Hello for a connection that the session does not have is refused.
func TestIndexBeyondWidth(t *testing.T) {
	f := newFleet(t, false)
	f.width = 2
	one := f.start(f.options(1, 10, newRecorder(t)))
	one.SetPeers([]Peer{{Node: 2}})
	id, err := f.authority.Issue(pki.Name{Cluster: clusterID, Node: 2}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range []struct {
		class        wire.Class
		extra, index uint8
		want         refusal
	}{
		{wire.ClassRequest, 15, 1, welcome}, {wire.ClassRequest, 15, 2, oldSession}, {wire.ClassReplicate, 15, 15, oldSession},
		{wire.ClassRequest, 0, 1, oldSession}, {wire.ClassBackground, 1, 1, oldSession}, {wire.ClassRaft, 1, 1, oldSession},
	} {
		conn := tls.Client(dialRaw(t, one), id.ClientConfig(protocolPeer, pki.Name{Cluster: clusterID, Node: 1}))
		g := greeting{Cluster: clusterID, From: 2, To: 1, Incarnation: 20, Session: uint64(i + 1), Least: 1, Most: 1, Window: 32 << 20}
		g.Class, g.Extra, g.Index = c.class, c.extra, c.index
		if err := writeHandshake(conn, g.message(wire.Hello, 0, 0)); err != nil {
			t.Fatal(err)
		}
		if got, err := readHandshake(conn, new(wire.Message), wire.Welcome); err != nil || got.Refusal != c.want {
			t.Errorf("%+v: %v, %v", c, got.Refusal, err)
		}
	}
}
