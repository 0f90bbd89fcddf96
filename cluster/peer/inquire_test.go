package peer

import (
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// telling returns options with which a node reports refused connections.
func (f *fleet) telling(id placement.NodeID, incarnation uint64, h Handler, refused chan<- string) Options {
	opt := f.options(id, incarnation, h)
	opt.Advertise = opt.Listeners[0].Addr().String()
	opt.Refused = func(text string) {
		select {
		case refused <- text:
		default:
		}
	}
	return opt
}

func heard(t testing.TB, refused <-chan string, words ...string) {
	t.Helper()
	select {
	case text := <-refused:
		for _, w := range words {
			if !strings.Contains(text, w) {
				t.Errorf("told %q, which does not say %q", text, w)
			}
		}
	case <-time.After(timeout):
		t.Fatalf("nothing was told with %q", words)
	}
}

// nowhere is an address in a bubble at which nobody listens.
const nowhere = "10.0.0.99:1"

// TestNobodyDials checks that the node with the lowest ID, which dials nobody, still learns that it was
// removed or that a newer process has replaced it.
func TestNobodyDials(t *testing.T) {
	both(t, func(t *testing.T, plain bool) { bubble(t, plain, nobodyDials) })
}

func nobodyDials(f *fleet) {
	t := f.t
	refused := make(chan string, 1)
	two := f.start(f.telling(2, 20, newRecorder(t), refused))
	one := f.start(f.telling(1, 10, newRecorder(t), nil))
	addr := two.Addrs()[0].String()
	two.SetPeers([]Peer{{Node: 3, Addrs: []string{nowhere}}})
	one.SetPeers([]Peer{{Node: 2, Addrs: []string{addr}}, {Node: 3, Addrs: []string{nowhere}}})
	eventually(t, func() bool { return one.Status()[0].DeniesMembership })
	heard(t, refused, "node 1 at 10.0.0.1", "no longer a member of this cluster")
	if one.Status()[1].DeniesMembership {
		t.Error("one that is not there has said something")
	}
	// A newer process of the same node has connected.
	two.SetPeers([]Peer{{Node: 1, Addrs: []string{nowhere}}})
	data := (*two.table.Load())[1].bundle[bundleData]
	data.mu.Lock()
	data.highest = 11
	data.mu.Unlock()
	eventually(t, func() bool { s := one.Status()[0]; return s.Superseded && !s.DeniesMembership })
	heard(t, refused, "runs as node 1 at 10.0.0.1", "stop one of the two")
}

// TestTwinOfTheLowest checks that a duplicate process of the node with the lowest ID is refused with that
// reason, and does not disturb the connected process.
func TestTwinOfTheLowest(t *testing.T) { bubble(t, false, twinOfTheLowest) }

func twinOfTheLowest(f *fleet) {
	t := f.t
	refused := make(chan string, 1)
	r1, r2 := newRecorder(t), newRecorder(t)
	one, two := f.start(f.telling(1, 10, r1, nil)), f.start(f.telling(2, 20, r2, refused))
	one.SetPeers(f.members)
	two.SetPeers(f.members)
	r1.want("up")
	r2.want("up")
	for range 3 { // as if they had been queued in the socket of a stalled node
		(*one.table.Load())[2].bundle[bundleRaft].inquire(two.Addrs()[0].String())
	}
	if synctest.Wait(); len(refused) > 0 {
		t.Errorf("late inquiries of the first one: %s", <-refused)
	}
	opt := f.telling(1, 0, newRecorder(t), nil) // has no incarnation yet
	opt.Listeners = []net.Listener{f.pipes.listen("10.0.0.1:2")}
	second := f.start(opt)
	second.SetPeers([]Peer{{Node: 2, Addrs: []string{two.Addrs()[0].String()}}})
	eventually(t, func() bool { return second.Status()[0].Superseded })
	heard(t, refused, "second process at 10.0.0.1", "node 1")
	if n := r1.more() + r2.more(); n > 0 || !two.Status()[0].Data {
		t.Errorf("the first one is disturbed: %v %v", r1.events, r2.events)
	}
}

// TestOneTwinVotes starts a second process of node 2. It takes over the connections to node 1, while node 3 keeps those to the first process.
func TestOneTwinVotes(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	t.Run("the twin is starting", func(t *testing.T) { bubble(t, false, func(f *fleet) { oneTwinVotes(f, 0) }) })
	t.Run("the twin has started", func(t *testing.T) { bubble(t, false, func(f *fleet) { oneTwinVotes(f, 21) }) })
}

func oneTwinVotes(f *fleet, incarnation uint64) {
	t := f.t
	start := func(id placement.NodeID) *Peers { return f.start(f.telling(id, 10*uint64(id), newRecorder(t), nil)) }
	votes := func(p *Peers, to placement.NodeID) bool { return p.Send(to, &wire.Message{Kind: wire.Raft}) }
	one, first, three := start(1), start(2), start(3)
	members := slices.Clone(f.members)
	for _, p := range []*Peers{one, first, three} {
		p.SetPeers(members)
	}
	eventually(t, func() bool { return first.Connected(1, wire.ClassRequest) && votes(first, 3) })

	opt := f.options(2, incarnation, newRecorder(t))
	opt.Listeners, opt.Advertise = []net.Listener{f.pipes.listen("10.0.0.2:2")}, "10.0.0.2:2"
	twin := f.start(opt)
	twin.sessions.Add(1e6) // as if it had started a second later
	twin.SetPeers(members)
	started := incarnation != 0
	eventually(t, func() bool {
		return twin.Status()[0].Raft && twin.Status()[1].Superseded && first.Status()[0].Superseded == started
	})
	if !votes(twin, 1) {
		t.Fatal("the twin yields after the first refusal, which a restarted node can get too")
	}
	eventually(t, (*twin.table.Load())[3].taken.Load)
	if old, next := votes(first, 3), votes(twin, 1); old == started || next != started {
		t.Fatalf("the first process takes part in raft: %t; its twin: %t", old, next)
	}
	first.Close()
	eventually(t, func() bool { return votes(twin, 3) })
}

// TestMoved checks that a node whose address has changed announces it to the nodes that should dial it.
func TestMoved(t *testing.T) {
	both(t, func(t *testing.T, plain bool) { bubble(t, plain, moved) })
}

func moved(f *fleet) {
	t := f.t
	r1, r2 := newRecorder(t), newRecorder(t)
	two := f.start(f.telling(2, 20, r2, nil))
	one := f.start(f.telling(1, 10, r1, nil))
	two.SetPeers([]Peer{{Node: 1, Addrs: []string{nowhere}}})
	one.SetPeers([]Peer{{Node: 2, Addrs: []string{two.Addrs()[0].String()}}})
	if e := r1.want("up"); e.from != 2 || e.incarnation != 20 {
		t.Errorf("up: %+v", e)
	}
	r2.want("up")
}

// TestBothMoved checks that a node also announces its address to a peer that it has found at a new one.
func TestBothMoved(t *testing.T) {
	bubble(t, false, func(f *fleet) {
		r := newRecorder(f.t)
		two, one := f.start(f.telling(2, 20, newRecorder(f.t), nil)), f.start(f.telling(1, 10, r, nil))
		two.SetPeers([]Peer{{Node: 1, Addrs: []string{nowhere}}})
		one.SetPeers([]Peer{{Node: 2, Addrs: []string{nowhere}}})
		one.recordFound(2, two.Addrs()[0].String())
		r.want("up")
	})
}

// TestGone checks that a removed node with a higher ID learns of its removal, even from nodes that have
// restarted since, and that a node that is merely unknown may use raft.
func TestGone(t *testing.T) { bubble(t, false, gone) }

func gone(f *fleet) {
	t := f.t
	refused := make(chan string, 1)
	opt := f.telling(1, 10, newRecorder(t), refused)
	opt.WasRemoved = func(id placement.NodeID) bool { return id == 2 }
	one := f.start(opt)
	one.SetPeers([]Peer{{Node: 4, Addrs: []string{nowhere}}})
	to := []Peer{{Node: 1, Addrs: []string{one.Addrs()[0].String()}}}
	two, three := f.start(f.telling(2, 20, newRecorder(t), nil)), f.start(f.telling(3, 30, newRecorder(t), nil))
	two.SetPeers(to)
	three.SetPeers(to)
	eventually(t, func() bool { return two.Status()[0].DeniesMembership && three.Status()[0].Raft })
	heard(t, refused, "node 2 at 10.0.0.2", "no longer a member of this cluster")
}
