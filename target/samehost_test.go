package target

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"petal/target/iscsi"
	"petal/target/login"
	"petal/tools/testenv"
)

// These tests are about hosts that take a new ISID at each login, as libiscsi does.

// loginAs logs in at a node with an ISID.
func (c *nodes) loginAs(isid byte, n uint32, status iscsi.LoginStatus) *initiator {
	c.t.Helper()
	i := dial(c.t, c.at[n].address)
	i.wantLogin(isid, status)
	return i
}

// TestNewISIDDoesNotArrive checks that each failed redirection keeps exactly one login on the origin.
func TestNewISIDDoesNotArrive(t *testing.T) {
	c := newNodes(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.loginAs(1, 1, iscsi.LoginMovedTemporarily)
	c.loginAs(2, 1, iscsi.LoginSuccess)
	c.loginAs(3, 1, iscsi.LoginMovedTemporarily)
}

// TestProgramsOfOneName checks that several programs on a host with the same initiator name are all moved,
// and that none ends the session of another.
func TestProgramsOfOneName(t *testing.T) {
	c, first := sentAway(t, 2, forever)
	c.at[1].server.StepBack(true)
	c.loginAs(2, 1, iscsi.LoginMovedTemporarily)
	c.loginAs(2, 2, iscsi.LoginSuccess)
	first.wantAlive()
}

// TestStopWaitsForEachNewISID checks that a node stops once it has redirected as many logins as the host had
// sessions.
func TestStopWaitsForEachNewISID(t *testing.T) {
	c := newNodes(t, 2, forever)
	hosts := []*initiator{c.loginAs(1, 1, iscsi.LoginSuccess), c.loginAs(2, 1, iscsi.LoginSuccess)}
	old := c.at[1].server.sessions.all(func(*entry) bool { return true })
	stopped := c.stop(1)
	for _, host := range hosts {
		host.obey()
	}
	for _, e := range old {
		<-e.gone
	}
	for isid := byte(3); isid <= 4; isid++ {
		c.loginAs(isid, 1, iscsi.LoginMovedTemporarily)
		c.loginAs(isid, 2, iscsi.LoginSuccess)
	}
	select {
	case <-stopped:
	case <-time.After(hangTimeout):
		t.Fatal("the node still waits for hosts that it has sent away")
	}
}

// TestNewISIDWaitsForItsGuest checks that a login waits while the node of the host's guest does not answer,
// because the guest's commands may still take effect.
func TestNewISIDWaitsForItsGuest(t *testing.T) {
	testenv.PastLoss(t)
	const timeout = 300 * time.Millisecond
	c, _ := sentAway(t, 2, timeout)
	c.change(func() { c.silent = 2 })
	began := time.Now()
	c.loginAs(2, 1, iscsi.LoginSuccess)
	if took := time.Since(began); took < timeout {
		t.Errorf("served after %v", took)
	}
}

// TestNewISIDWaitsForOldCommands checks a host that disconnects with a write in flight, here or as a guest.
// The host retries the write as soon as it has logged in, so the old write must not take effect after later
// ones.
func TestNewISIDWaitsForOldCommands(t *testing.T) {
	testenv.PastLoss(t)
	for _, node := range []uint32{1, 2} {
		c := newNodes(t, 2, forever)
		disk := doubtfulDisk{c.at[node].disk, make(chan func(error), 1)}
		c.at[node].useUnit(disk)
		if node == 2 {
			c.at[1].server.StepBack(true)
			c.sent(1, 2)
			c.at[1].server.StepBack(false)
		}
		host := c.served(node, 1)
		host.send(host.command(0, 512, true), make([]byte, 512))
		done := <-disk.writes
		old := c.at[node].server.sessions.all(func(*entry) bool { return true })[0]
		host.conn.Close()
		for deadline := time.Now().Add(hangTimeout); !old.session.Closing(); <-time.After(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Error("the session has not noticed the end of its connection")
				break
			}
		}
		const write = 100 * time.Millisecond // how much longer it takes
		began := time.Now()
		time.AfterFunc(write, func() { done(nil) })
		c.loginAs(2, 1, iscsi.LoginSuccess)
		if took := time.Since(began); took < write {
			t.Errorf("served after %v, while a write was in flight at node %d", took, node)
		}
	}
}

// TestFirstLoginOfLibiscsiIsHeld restarts an origin whose guest's node cannot yet confirm that the guest has ended. QEMU does
// not start if its first login is closed, so that login must be answered, however long the time scale makes the wait.
func TestFirstLoginOfLibiscsiIsHeld(t *testing.T) {
	const timeout = 2 * DefaultLoginTimeout
	stored, err := json.Marshal([]redirection{{Nexus: login.Nexus{Initiator: testInitiator, Target: testTarget}, TPGT: 1, Node: 2}})
	if err != nil {
		t.Fatal(err)
	}
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b, l := newServer(t, Config{Moving: Moving{Patience: timeout, Stored: stored, Store: func([]byte) error { return nil },
				Ask: func(context.Context, uint32, []byte) ([]byte, error) { return nil, errors.New("no answer") }}}), make(pipeListener)
			b.server.Serve(l, Portal{TPGT: 1})
			near, far := net.Pipe()
			defer near.Close()
			l <- far
			host, began := newInitiator(t, near, iscsi.LoginBuffer), time.Now()
			if !stops {
				if host.wantLogin(1, iscsi.LoginSuccess); time.Since(began) != timeout {
					t.Errorf("served after %v, want %v", time.Since(began), timeout)
				}
				return
			}
			host.sendLogin(1)
			synctest.Wait()
			if b.server.Close(); time.Since(began) > reinstateTimeout {
				t.Errorf("the login has delayed the server's stop by %v", time.Since(began))
			}
		})
	}
}

// negotiate sends a request of the security stage with the given keys and values. It returns the status and the text of the answer.
func (i *initiator) negotiate(isid byte, last bool, keys ...string) (iscsi.LoginStatus, []iscsi.Pair) {
	i.t.Helper()
	var h iscsi.BHS
	h.Reset(iscsi.OpLoginRequest)
	h.SetImmediate(true)
	l := h.LoginRequest()
	l.SetISID(iscsi.ISID{0x80, 5: isid})
	l.SetCmdSN(1)
	if i.cmdSN = 1; last {
		l.SetTransit(true)
		l.SetNSG(iscsi.StageFullFeature)
	}
	var text []byte
	for pair := range slices.Chunk(keys, 2) {
		text = iscsi.AppendPair(text, pair[0], pair[1])
	}
	i.send(&h, text)
	status := i.next().LoginResponse().Status()
	text, _ = i.in.Data()
	pairs, _ := iscsi.ParseText(text)
	return status, pairs
}

// offerCHAP sends the first request of a login with CHAP to a node, and reports whether it was redirected.
func (c *nodes) offerCHAP(isid byte, n uint32) (i *initiator, redirected bool) {
	i = dial(c.t, c.at[n].address)
	status, _ := i.negotiate(isid, false, "InitiatorName", testInitiator, "TargetName", testTarget, "AuthMethod", "CHAP")
	return i, status == iscsi.LoginMovedTemporarily
}

// servedWithCHAP logs in at a node, which must serve the session.
func (c *nodes) servedWithCHAP(isid byte, n uint32, account CHAP) *initiator {
	c.t.Helper()
	i, _ := c.offerCHAP(isid, n)
	_, pairs := i.negotiate(isid, false, "CHAP_A", "5")
	idText, _ := iscsi.Lookup(pairs, "CHAP_I")
	challengeText, _ := iscsi.Lookup(pairs, "CHAP_C")
	id, _ := strconv.Atoi(idText)
	challenge, _ := hex.DecodeString(challengeText[len("0x"):])
	sum := md5.Sum(slices.Concat([]byte{byte(id)}, []byte(account.Secret), challenge))
	if status, _ := i.negotiate(isid, true, "CHAP_N", account.User, "CHAP_R", "0x"+hex.EncodeToString(sum[:])); status != iscsi.LoginSuccess {
		c.t.Fatal("login:", status)
	}
	i.ready()
	return i
}

// TestRedirectionBeforeCHAP checks what a program without the secret can do while a host with its name and address is expected back.
// It cannot end a guest, and it causes only a few redirections.
func TestRedirectionBeforeCHAP(t *testing.T) {
	c, account := newNodes(t, 2, forever), CHAP{User: "me", Secret: "secret of mine"}
	for _, b := range c.at {
		b.set(Target{CHAP: account})
	}
	origin := c.at[1].server
	origin.moves.setMode(steppingBack) // StepBack would also end the session, after some time
	c.servedWithCHAP(1, 1, account)
	if _, redirected := c.offerCHAP(2, 1); redirected {
		t.Fatal("a login was redirected before any host was asked to move")
	}
	origin.moves.expectBack(origin.sessions.all(func(*entry) bool { return true })[0])
	for isid := byte(2); isid < 2+maxVouched; isid++ {
		if _, redirected := c.offerCHAP(isid, 1); !redirected {
			t.Fatalf("the login with ISID %d was not redirected", isid)
		}
		guest := c.servedWithCHAP(isid, 2, account)
		if _, redirected := c.offerCHAP(isid, 1); redirected {
			t.Fatal("an unauthenticated login has replaced a guest")
		}
		guest.wantAlive()
	}
	if _, redirected := c.offerCHAP(99, 1); redirected {
		t.Errorf("one session has allowed more than %d redirections", maxVouched)
	}
}
