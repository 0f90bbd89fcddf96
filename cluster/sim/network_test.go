package sim

import (
	"testing"
	"time"

	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// talker is a process that only has connections.
type talker struct{ up map[placement.NodeID]bool }

func (t *talker) Receive(placement.NodeID, uint64, *wire.Message) {}
func (t *talker) Up(p placement.NodeID, _ uint64)                 { t.up[p] = true }
func (t *talker) Down(p placement.NodeID)                         { delete(t.up, p) }

// talkers returns a simulator, and a function that starts a talker on machine 1 or 2.
func talkers(t *testing.T) (*Sim, func(placement.NodeID) *talker) {
	s := newSim(Config{Seed: 1})
	pool := slab.New(1 << 20)
	t.Cleanup(func() { pool.Discard() })
	return s, func(id placement.NodeID) *talker {
		m, o := s.machine(id), &talker{map[placement.NodeID]bool{}}
		m.life = &life{}
		m.ends = s.net.attach(m, m.life, id, pool, o)
		m.ends.setPeers([]placement.NodeID{1, 2})
		m.ends.SetIncarnation(1)
		return o
	}
}

// TestRestartWhileDialling checks that a restarted process gets a connection although a peer is still
// dialling its predecessor.
func TestRestartWhileDialling(t *testing.T) {
	s, start := talkers(t)
	start(1)
	two := start(2)
	s.machine(1).end("while it is dialled", time.Second, 2*time.Second)
	one := start(1)
	s.e.run(s.e.now + 10*time.Second)
	if !one.up[2] || !two.up[1] {
		t.Fatalf("1 has a connection with %v, 2 with %v", one.up, two.up)
	}
}

// TestLateDial checks that the dial of an old connection does not displace a newer connection. If it did, the end of
// the displaced connection would be reported after the start of its successor.
func TestLateDial(t *testing.T) {
	s, start := talkers(t)
	start(1)
	two := start(2)
	old := s.net.conns[pair(1, 2)]
	s.net.teardown(old, 0, 0)
	s.e.run(s.e.now + time.Second)
	s.machine(1).end("before the old dial is repeated", 5*time.Second, 6*time.Second)
	s.net.greet(old)
	s.e.run(s.e.now + time.Second)
	one := start(1)
	s.e.run(s.e.now + 10*time.Second)
	if !one.up[2] || !two.up[1] {
		t.Fatalf("1 has a connection with %v, 2 with %v", one.up, two.up)
	}
}

// TestSendBeforeConnection checks that a restarted process cannot send on the connection of its predecessor. The
// message would be lost, and the sender would never be notified.
func TestSendBeforeConnection(t *testing.T) {
	s, start := talkers(t)
	start(1)
	start(2)
	s.e.run(s.e.now + time.Second)
	s.machine(1).end("unnoticed for a while", time.Second, 2*time.Second)
	start(1)
	if s.machine(1).ends.Send(2, &wire.Message{Kind: wire.Flush}) {
		t.Error("the message was accepted")
	}
}
