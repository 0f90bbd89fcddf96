package target

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"petal/target/iscsi"
	"petal/target/lun"
)

// nodes are servers that move sessions to each other. Node n has one portal, whose tag is n.
type nodes struct {
	t        *testing.T
	patience time.Duration

	mu      sync.Mutex
	at      map[uint32]*bench
	stored  map[uint32][]byte
	silent  uint32        // the node that does not answer
	noSpace bool          // redirections can't be stored
	asked   chan struct{} // gets a value for each question, if it has room
}

// forever is a patience that no test sees the end of.
const forever = 24 * time.Hour

func newNodes(t *testing.T, count uint32, patience time.Duration) *nodes {
	c := &nodes{t: t, patience: patience, at: map[uint32]*bench{}, stored: map[uint32][]byte{}}
	for n := range count {
		c.start(n + 1)
	}
	return c
}

func (c *nodes) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// start starts a node, with the redirections of its last process, and tells all nodes of each other.
func (c *nodes) start(n uint32) {
	b := newServer(c.t, Config{Moving: Moving{Patience: c.patience, Stored: c.stored[n],
		Ask: func(ctx context.Context, to uint32, q []byte) ([]byte, error) { return c.ask(ctx, n, to, q) },
		Store: func(redirections []byte) (err error) {
			c.change(func() {
				if c.stored[n] = redirections; c.noSpace {
					err = errors.New("no space")
				}
			})
			return err
		}}})
	b.address = b.listen(uint16(n))
	c.change(func() { c.at[n] = b })
	for n, b := range c.at {
		var peers []Peer
		for o := range c.at {
			if o != n {
				peers = append(peers, c.peer(o))
			}
		}
		b.server.SetPeers(peers)
	}
}

func (c *nodes) peer(n uint32) Peer {
	return Peer{Node: n, Portals: []Portal{{Advertise: c.at[n].address, TPGT: uint16(n)}}}
}

func (c *nodes) ask(ctx context.Context, from, to uint32, question []byte) ([]byte, error) {
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for {
		var b *bench
		var silent bool
		var asked chan struct{}
		c.change(func() { b, silent, asked = c.at[to], c.silent == to, c.asked })
		select {
		case asked <- struct{}{}:
		default:
		}
		if silent {
			return nil, errors.New("no answer")
		}
		if answer := b.server.Answer(from, question); answer != nil {
			return answer, nil
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// login logs in at a node with ISID 1, and checks the status and one key of the answer.
func (c *nodes) login(n uint32, status iscsi.LoginStatus, key, value string) *initiator {
	c.t.Helper()
	i := dial(c.t, c.at[n].address)
	i.wantLogin(1, status)
	text, _ := i.in.Data()
	pairs, _ := iscsi.ParseText(text)
	if got, _ := iscsi.Lookup(pairs, key); got != value {
		c.t.Fatalf("node %d says %s=%q, want %q", n, key, got, value)
	}
	return i
}

// served logs in at node n, which must serve the session through the port of node origin.
func (c *nodes) served(n, origin uint32) *initiator {
	c.t.Helper()
	i := c.login(n, iscsi.LoginSuccess, "TargetPortalGroupTag", strconv.Itoa(int(origin)))
	i.ready()
	return i
}

// sent logs in at node n, which must redirect to another one.
func (c *nodes) sent(n, to uint32) {
	c.t.Helper()
	c.login(n, iscsi.LoginMovedTemporarily, "TargetAddress", c.at[to].address)
}

// stop stops a node. The channel is closed when it has stopped.
func (c *nodes) stop(n uint32) <-chan struct{} {
	stopped, s := make(chan struct{}), c.at[n].server
	go func() {
		defer close(stopped)
		s.Drain(context.Background())
	}()
	return stopped
}

// obey waits until the initiator is asked to log out, and hangs up.
func (i *initiator) obey() {
	i.t.Helper()
	if h := i.next(); h.Opcode() != iscsi.OpAsyncMessage || h.AsyncMessage().Event() != iscsi.AsyncLogoutRequest {
		i.t.Fatalf("got % x in place of a request to log out", h[:])
	}
	i.conn.Close()
}

// goesOn checks that the session still reads.
func (i *initiator) goesOn() {
	i.t.Helper()
	i.send(i.command(0, 512, false), nil)
	if status := i.finish(); status != 0 {
		i.t.Fatalf("status %#x", status)
	}
}

// TestMoveBeforeStop follows a session to another node and back to its restarted origin.
func TestMoveBeforeStop(t *testing.T) {
	c := newNodes(t, 2, forever)
	host := c.served(1, 1)
	stopped := c.stop(1)
	host.obey()
	c.sent(1, 2)
	<-stopped
	guest := c.served(2, 1)

	second := c.served(2, 2) // the same ISID, and yet another nexus
	guest.goesOn()

	c.start(1)
	c.served(1, 1)
	if left := c.at[2].server.Sessions(); len(left) != 1 || left[0].TPGT != 2 {
		t.Errorf("the host is served at its origin while the other node has %+v", left)
	}
	second.goesOn()
}

// TestSecondPathIsNotMoved: a stop does not wait for a host with multipath.
func TestSecondPathIsNotMoved(t *testing.T) {
	c := newNodes(t, 3, forever)
	first, second := c.served(1, 1), c.served(2, 2)
	c.at[2].server.StepBack(true)
	second.conn.Close()
	second = c.served(2, 2)
	stopped := c.stop(2)
	second.obey()
	<-stopped
	first.goesOn()
}

// TestStopWithoutTheHost: a stop ends although the host does not log in again.
func TestStopWithoutTheHost(t *testing.T) {
	c := newNodes(t, 2, 100*time.Millisecond)
	host := c.served(1, 1)
	stopped := c.stop(1)
	host.obey()
	<-stopped
}

// TestWhoTakesNoSession: a node that steps back serves what it can't send anywhere.
func TestWhoTakesNoSession(t *testing.T) {
	only := func(c *nodes, change func(*Peer)) {
		p := c.peer(2)
		change(&p)
		c.at[1].server.SetPeers([]Peer{p})
	}
	for name, spoil := range map[string]func(*nodes){
		"down":           func(c *nodes) { only(c, func(p *Peer) { p.Down = true }) },
		"other family":   func(c *nodes) { only(c, func(p *Peer) { p.Portals[0].Advertise = "[::1]:3260" }) },
		"portal is gone": func(c *nodes) { only(c, func(p *Peer) { p.Portals[0].TPGT = 7 }) },
		"steps back":     func(c *nodes) { c.at[2].server.StepBack(true) },
		"stopped":        func(c *nodes) { <-c.stop(2) },
		"no lease":       func(c *nodes) { c.at[2].server.Suspend() },
		"no such target": func(c *nodes) { c.at[2].server.RemoveTarget(testTarget) },
		"silent":         func(c *nodes) { c.change(func() { c.silent = 2 }) },
		"not stored":     func(c *nodes) { c.change(func() { c.noSpace = true }) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newNodes(t, 2, forever)
			c.at[1].server.StepBack(true)
			spoil(c)
			c.served(1, 1)
		})
	}
}

// TestStepBack: sessions go to the same site, and return to their origin when their node steps back in turn.
func TestStepBack(t *testing.T) {
	for near, far := range map[uint32]uint32{2: 3, 3: 2} {
		c := newNodes(t, 3, forever)
		peers := []Peer{c.peer(near), c.peer(far)}
		peers[1].Far = true
		c.at[1].server.SetPeers(peers)
		host := c.served(1, 1)
		c.at[1].server.StepBack(true)
		host.obey()
		c.sent(1, near)
		host = c.served(near, 1)

		c.at[near].server.StepBack(true)
		host.obey()
		c.sent(1, far)
		c.served(far, 1)

		c.at[1].server.StepBack(false)
		c.served(1, 1)
	}
}

// TestHostDoesNotArrive: a host that can't reach the other node is not sent there again and again.
func TestHostDoesNotArrive(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	c.served(1, 1)
	c.served(2, 2) // nobody is expected any more
}

// TestReturnWaitsForOldCommands: if the node of a guest can't say that its commands have ended, the
// origin lets the time pass in which they may take effect.
func TestReturnWaitsForOldCommands(t *testing.T) {
	const patience = 500 * time.Millisecond
	for name, spoil := range map[string]func(*nodes){
		"silent":   func(c *nodes) { c.change(func() { c.silent = 2 }) },
		"no lease": func(c *nodes) { c.at[2].server.Suspend() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newNodes(t, 2, patience) // c.ask answers before it looks at its time limit
			c.at[1].server.StepBack(true)
			c.sent(1, 2)
			c.served(2, 1)
			c.at[1].server.StepBack(false)
			began := time.Now()
			spoil(c)
			c.served(1, 1)
			if took := time.Since(began); took < patience {
				t.Errorf("served after %v", took)
			}
		})
	}
}

// TestNoMoveWithOpenCommands: a node that has just lost its lease may have given up commands that
// can still take effect. It keeps a host until they can't.
func TestNoMoveWithOpenCommands(t *testing.T) {
	c := newNodes(t, 2, forever)
	origin := c.at[1].server
	origin.Suspend()
	if err := origin.Resume(); err != nil {
		t.Fatal(err)
	}
	origin.StepBack(true)
	c.served(1, 1).goesOn()
}

// doubtfulDisk leaves it to the test to end its writes.
type doubtfulDisk struct {
	*lun.MemoryDisk
	writes chan func(error)
}

func (d doubtfulDisk) Write(loan any, _ bool, done func(error)) {
	d.Release(loan)
	d.writes <- done
}

// TestNoMoveAfterAbortedWriteInDoubt: a write whose outcome stays open counts also if its session
// has ended for another reason before.
func TestNoMoveAfterAbortedWriteInDoubt(t *testing.T) {
	c := newNodes(t, 2, forever)
	origin := c.at[1]
	disk := doubtfulDisk{origin.disk, make(chan func(error), 1)}
	origin.useUnit(disk)
	host := c.served(1, 1)
	host.send(host.command(0, 512, true), make([]byte, 512))
	done := <-disk.writes
	old := origin.server.endSessions(func(*entry) bool { return true }, errKilled)
	host.wantGone()
	done(errors.New("the outcome is open"))
	<-old[0].gone
	origin.server.StepBack(true)
	c.served(1, 1)
}

// TestOldRedirectionIsNoMove: a stop that finds a login waiting for its recall waits for the next move.
func TestOldRedirectionIsNoMove(t *testing.T) {
	var rs redirections
	rs.open(Moving{Store: func([]byte) error { return nil }})
	n := redirection{TPGT: 1, Node: 2}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if err := rs.add(n); err != nil || !rs.await(over, n.nexus()) {
		t.Fatal("not sent away: ", err)
	}
	if rs.comeBack(n.nexus()); rs.await(over, n.nexus()) {
		t.Error("a host that is back counts as sent away")
	}
}

// TestGuestThatEndsIsNotRecalled: its node may have stopped by the time that the host is at its origin.
func TestGuestThatEndsIsNotRecalled(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	guest := c.served(2, 1)
	stopped := c.stop(2)
	guest.obey()
	<-stopped
	c.change(func() { c.silent = 2 })
	c.served(1, 1)
}

// TestRefusedLoginRecallsNothing: knowing a host's name and ISID is not enough to end its session.
func TestRefusedLoginRecallsNothing(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	guest := c.served(2, 1)
	c.at[1].set(Target{CHAP: CHAP{User: "me", Secret: "secret of mine"}})
	dial(t, c.at[1].address).wantLogin(1, iscsi.LoginAuthFailure)
	guest.goesOn()
}

// FuzzMoves gives a server any text as a question, and as its stored redirections.
func FuzzMoves(f *testing.F) {
	const nexus = `"Nexus":{"Initiator":"a","ISID":[1,2,3,4,5,6],"Target":"` + testTarget + `"}`
	for _, kind := range []string{askWelcome, askExpect, askRecall, askThere, askEnded, "other"} {
		f.Add([]byte(`{"Kind":"` + kind + `",` + nexus + `,"Ticket":7,"Via":1}`))
	}
	f.Add([]byte(`[null,{` + nexus + `,"Node":2}]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		s := New(Config{Moving: Moving{Stored: text}})
		defer s.Close()
		if got := s.Answer(2, text); len(got) > 1 {
			t.Errorf("answered % x", got)
		}
	})
}

// sentAway returns nodes of which the first has sent a session to the second, and that session.
func sentAway(t *testing.T, count uint32, patience time.Duration) (*nodes, *initiator) {
	c := newNodes(t, count, patience)
	for n := uint32(3); n <= count; n++ {
		c.at[n].server.StepBack(true)
	}
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	c.at[1].server.StepBack(false)
	return c, c.served(2, 1)
}

// wantStored lets node 1 tidy up, and checks how many redirections it has stored then.
func (c *nodes) wantStored(count int) {
	c.t.Helper()
	c.at[1].server.tidy(c.t.Context(), time.Now())
	var list []redirection
	c.change(func() {
		if err := json.Unmarshal(c.stored[1], &list); err != nil || len(list) != count {
			c.t.Errorf("%s is stored, want %d redirections", c.stored[1], count)
		}
	})
}

// TestRecallIsRepeated: a guest whose node was silent when its host came back ends later.
func TestRecallIsRepeated(t *testing.T) {
	c, guest := sentAway(t, 2, 50*time.Millisecond)
	c.change(func() { c.silent = 2 })
	host := c.served(1, 1)
	c.change(func() { c.silent = 0 })
	guest.wantGone()
	host.goesOn()
}

// TestNothingStaleStays: a move is forgotten when it is over, although its host never comes back.
func TestNothingStaleStays(t *testing.T) {
	t.Run("the guest ends unheard", func(t *testing.T) {
		c, guest := sentAway(t, 2, forever)
		c.wantStored(1)
		guest.goesOn()
		c.change(func() { c.silent = 1 })
		c.at[2].server.Close()
		c.wantStored(0)
	})
	t.Run("the host never arrives", func(t *testing.T) {
		c := newNodes(t, 2, forever)
		c.at[1].server.StepBack(true)
		c.sent(1, 2)
		c.at[2].server.tidy(t.Context(), time.Now().Add(2*guestTimeout))
		c.wantStored(1)
		c.at[2].server.tidy(t.Context(), time.Now().Add(2*guestMemory))
		c.wantStored(0)
	})
	t.Run("its node is removed", func(t *testing.T) {
		c, _ := sentAway(t, 2, forever)
		c.at[1].server.SetPeers(nil)
		c.change(func() { c.silent = 2 })
		c.wantStored(1) // its commands may still take effect
		c.at[1].server.tidy(t.Context(), time.Now().Add(2*forever))
		c.wantStored(0)
	})
}

// TestDamagedList: an origin that does not know where its sessions are recalls them from all nodes,
// also after another restart.
func TestDamagedList(t *testing.T) {
	for _, damaged := range []string{"", `[{"Nexus":`} {
		c, guest := sentAway(t, 3, forever)
		other := c.served(2, 2)
		c.at[1].server.Close()
		c.stored[1] = []byte(damaged)
		c.start(1)
		c.at[1].server.tidy(t.Context(), time.Now())
		if err := c.at[1].server.moves.redirections.add(redirection{TPGT: 9, Node: 3, Ticket: 1}); err != nil {
			t.Fatal(err)
		}
		c.wantStored(1)
		guest.goesOn()
		c.at[1].server.Close()
		c.start(1)
		c.served(1, 1)
		if left := c.at[2].server.Sessions(); len(left) != 1 {
			t.Fatalf("the host is served at its origin while the other node has %+v", left)
		}
		other.goesOn()
		c.wantStored(0)
	}
}

// TestStopBetweenTwoLogins: a stop waits for a host that a step back has just had log out.
func TestStopBetweenTwoLogins(t *testing.T) {
	c := newNodes(t, 2, forever)
	origin := c.at[1].server
	host := c.served(1, 1)
	old := origin.sessions.all(func(*entry) bool { return true })[0]
	origin.StepBack(true)
	host.obey()
	<-old.gone
	asked := make(chan struct{}, 8)
	c.change(func() { c.asked = asked })
	stopped := c.stop(1)
	select {
	case <-stopped:
		t.Fatal("the node has stopped without the host")
	case <-asked: // whether another node would take it
	}
	c.sent(1, 2)
	<-stopped
}
