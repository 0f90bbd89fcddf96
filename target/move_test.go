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
	"petal/tools/testenv"
)

// nodes are servers that move sessions to each other. Node n has one portal, whose tag is n.
type nodes struct {
	t       *testing.T
	timeout time.Duration

	mu      sync.Mutex
	at      map[uint32]*bench
	stored  map[uint32][]byte
	silent  uint32        // the node that does not answer
	storing func()        // if set, it is called when a node stores its redirections
	noSpace bool          // redirections can't be stored
	asked   chan struct{} // gets a value for each question, if it has room
}

// forever is a Moving.Patience that outlasts every test.
const forever = 24 * time.Hour

func newNodes(t *testing.T, count uint32, timeout time.Duration) *nodes {
	c := &nodes{t: t, timeout: timeout, at: map[uint32]*bench{}, stored: map[uint32][]byte{}}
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

// start starts a node with the redirections that its previous process stored, and updates the peers of all
// nodes.
func (c *nodes) start(n uint32) {
	b := newServer(c.t, Config{Moving: Moving{Patience: c.timeout, Stored: c.stored[n],
		Ask: func(ctx context.Context, to uint32, q []byte) ([]byte, error) { return c.ask(ctx, n, to, q) },
		Store: func(redirections []byte) (err error) {
			c.change(func() {
				if c.storing != nil {
					c.storing()
				}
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
		c.t.Fatalf("node %d answered %s=%q, want %q", n, key, got, value)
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

// obey waits until the initiator is asked to log out, and closes the connection.
func (i *initiator) obey() {
	i.t.Helper()
	if h := i.next(); h.Opcode() != iscsi.OpAsyncMessage || h.AsyncMessage().Event() != iscsi.AsyncLogoutRequest {
		i.t.Fatalf("got % x in place of a request to log out", h[:])
	}
	i.conn.Close()
}

// wantAlive checks that the session can still read.
func (i *initiator) wantAlive() {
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
	guest.wantAlive()

	c.start(1)
	c.served(1, 1)
	if left := c.at[2].server.Sessions(); len(left) != 1 || left[0].TPGT != 2 {
		t.Errorf("the host is served at its origin while the other node has %+v", left)
	}
	second.wantAlive()
}

// TestSecondPathIsNotMoved checks that a stopping node does not wait for a multipath host.
func TestSecondPathIsNotMoved(t *testing.T) {
	c := newNodes(t, 3, forever)
	first, second := c.served(1, 1), c.served(2, 2)
	c.at[2].server.StepBack(true)
	second.conn.Close()
	second = c.served(2, 2)
	stopped := c.stop(2)
	second.obey()
	<-stopped
	first.wantAlive()
}

// TestStopWithoutTheHost checks that a node stops even if the host does not log in again.
func TestStopWithoutTheHost(t *testing.T) {
	c := newNodes(t, 2, 100*time.Millisecond)
	host := c.served(1, 1)
	stopped := c.stop(1)
	host.obey()
	<-stopped
}

// TestNoNodeAcceptsSession checks that a node that steps back still serves the sessions that it cannot move.
func TestNoNodeAcceptsSession(t *testing.T) {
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

// TestStepBack checks that sessions move within the site, and return to their origin when their new node
// steps back too.
func TestStepBack(t *testing.T) {
	for near, far := range map[uint32]uint32{2: 3, 3: 2} {
		c := newNodes(t, 3, forever)
		peers := []Peer{c.peer(near), c.peer(far)}
		peers[1].Far = true
		c.at[1].server.SetPeers(peers)
		host := c.served(1, 1)
		c.at[1].server.StepBack(true)
		host.obey()
		c.at[1].wantSessions(0)
		c.sent(1, near)
		if s := c.at[1].server; s.ExpectedHosts()[testTarget] != 1 || len(s.LostHosts()) > 0 {
			t.Errorf("while the host moves, %v are expected and %v lost", s.ExpectedHosts(), s.LostHosts())
		}
		host = c.served(near, 1)

		c.at[near].server.StepBack(true)
		host.obey()
		c.sent(1, far)
		c.served(far, 1)

		c.at[1].server.StepBack(false)
		c.served(1, 1)
	}
}

// TestHostDoesNotArrive checks that a host that cannot reach the other node is not redirected there
// repeatedly.
func TestHostDoesNotArrive(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	c.served(1, 1)
	c.served(2, 2) // the guest is no longer expected
}

// TestReturnWaitsForOldCommands checks that the origin waits for Moving.Patience if the guest's node cannot
// confirm that its commands have ended.
func TestReturnWaitsForOldCommands(t *testing.T) {
	const timeout = 500 * time.Millisecond
	for name, spoil := range map[string]func(*nodes){
		"silent":   func(c *nodes) { c.change(func() { c.silent = 2 }) },
		"no lease": func(c *nodes) { c.at[2].server.Suspend() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newNodes(t, 2, timeout) // c.ask answers before it looks at its time limit
			c.at[1].server.StepBack(true)
			c.sent(1, 2)
			c.served(2, 1)
			c.at[1].server.StepBack(false)
			began := time.Now()
			spoil(c)
			c.served(1, 1)
			if took := time.Since(began); took < timeout {
				t.Errorf("served after %v", took)
			}
		})
	}
}

// TestNoMoveWithOpenCommands checks that a node that has just lost its lease keeps a host until the commands
// that it abandoned can no longer take effect.
func TestNoMoveWithOpenCommands(t *testing.T) {
	c := newNodes(t, 2, forever)
	origin := c.at[1].server
	origin.Suspend()
	if err := origin.Resume(); err != nil {
		t.Fatal(err)
	}
	origin.StepBack(true)
	c.served(1, 1).wantAlive()
}

// doubtfulDisk lets the test complete its writes.
type doubtfulDisk struct {
	*lun.MemoryDisk
	writes chan func(error)
}

func (d doubtfulDisk) Write(loan any, _ bool, done func(error)) {
	d.Release(loan)
	d.writes <- done
}

// TestNoMoveAfterAbortedWriteInDoubt checks that a write with an unknown outcome prevents a move, even if its
// session had already ended for another reason.
func TestNoMoveAfterAbortedWriteInDoubt(t *testing.T) {
	testenv.PastLoss(t)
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

// TestOldRedirectionIsNoMove checks that a stopping node waits for a new redirection while the host's login
// is still recalling the old one.
func TestOldRedirectionIsNoMove(t *testing.T) {
	var rs redirections
	rs.open(Moving{Store: func([]byte) error { return nil }})
	n := redirection{TPGT: 1, Node: 2}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if err := rs.add(n); err != nil || !rs.await(over, n.nexus()) {
		t.Fatal("not redirected: ", err)
	}
	if rs.comeBack(n.nexus()); rs.await(over, n.nexus()) {
		t.Error("a host that has come back is treated as redirected")
	}
}

// TestGuestThatEndsIsNotRecalled checks that the origin needs no recall for a guest that has ended, whose
// node may have stopped since.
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

// TestRefusedLoginRecallsNothing checks that knowing a host's name and ISID is not enough to end its session.
func TestRefusedLoginRecallsNothing(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	guest := c.served(2, 1)
	c.at[1].set(Target{CHAP: CHAP{User: "me", Secret: "secret of mine"}})
	dial(t, c.at[1].address).wantLogin(1, iscsi.LoginAuthFailure)
	guest.wantAlive()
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
func sentAway(t *testing.T, count uint32, timeout time.Duration) (*nodes, *initiator) {
	c := newNodes(t, count, timeout)
	for n := uint32(3); n <= count; n++ {
		c.at[n].server.StepBack(true)
	}
	c.at[1].server.StepBack(true)
	c.sent(1, 2)
	c.at[1].server.StepBack(false)
	return c, c.served(2, 1)
}

// wantStored runs reconcile on node 1, and then checks how many redirections it has stored.
func (c *nodes) wantStored(count int) {
	c.t.Helper()
	c.at[1].server.reconcile(c.t.Context(), time.Now())
	var list []redirection
	c.change(func() {
		if err := json.Unmarshal(c.stored[1], &list); err != nil || len(list) != count {
			c.t.Errorf("%s is stored, want %d redirections", c.stored[1], count)
		}
	})
}

// TestRecallIsRepeated checks that a guest is ended later if its node did not answer the first recall.
func TestRecallIsRepeated(t *testing.T) {
	c, guest := sentAway(t, 2, 50*time.Millisecond)
	c.change(func() { c.silent = 2 })
	host := c.served(1, 1)
	c.change(func() { c.silent = 0 })
	guest.wantGone()
	host.wantAlive()
}

// TestNothingStaleStays checks that a finished move is forgotten even if its host never comes back.
func TestNothingStaleStays(t *testing.T) {
	t.Run("the guest ends unheard", func(t *testing.T) {
		c, guest := sentAway(t, 2, forever)
		c.wantStored(1)
		guest.wantAlive()
		c.change(func() { c.silent = 1 })
		c.at[2].server.Close()
		c.wantStored(0)
	})
	t.Run("the host never arrives", func(t *testing.T) {
		c := newNodes(t, 2, forever)
		c.at[1].server.StepBack(true)
		c.sent(1, 2)
		c.at[2].server.reconcile(t.Context(), time.Now().Add(2*guestTimeout))
		c.wantStored(1)
		c.at[2].server.reconcile(t.Context(), time.Now().Add(2*guestMemory))
		c.wantStored(0)
	})
	t.Run("its node is removed", func(t *testing.T) {
		c, _ := sentAway(t, 2, forever)
		c.at[1].server.SetPeers(nil)
		c.change(func() { c.silent = 2 })
		c.wantStored(1) // its commands may still take effect
		c.at[1].server.reconcile(t.Context(), time.Now().Add(2*forever))
		c.wantStored(0)
	})
}

// TestDamagedList checks that an origin that has lost its list of redirections recalls sessions from all
// nodes, even after another restart.
func TestDamagedList(t *testing.T) {
	for _, damaged := range []string{"", `[{"Nexus":`} {
		c, guest := sentAway(t, 3, forever)
		other := c.served(2, 2)
		c.at[1].server.Close()
		c.stored[1] = []byte(damaged)
		c.start(1)
		c.at[1].server.reconcile(t.Context(), time.Now())
		if err := c.at[1].server.moves.redirections.add(redirection{TPGT: 9, Node: 3, Ticket: 1}); err != nil {
			t.Fatal(err)
		}
		c.wantStored(1)
		guest.wantAlive()
		c.at[1].server.Close()
		c.start(1)
		c.served(1, 1)
		if left := c.at[2].server.Sessions(); len(left) != 1 {
			t.Fatalf("the host is served at its origin while the other node has %+v", left)
		}
		other.wantAlive()
		c.wantStored(0)
	}
}

// TestStopBetweenTwoLogins checks that a stopping node waits for a host that has just logged out because of
// StepBack.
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
		t.Fatal("the node has stopped without waiting for the host")
	case <-asked: // whether another node would take it
	}
	c.sent(1, 2)
	<-stopped
}
