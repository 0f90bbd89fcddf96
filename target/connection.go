package target

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"slices"
	"time"

	"petal/target/iscsi"
	"petal/target/login"
	"petal/target/lun"
	"petal/target/session"
)

// connection is a TCP connection from accept to close.
type connection struct {
	server    *Server
	portal    *portal
	conn      net.Conn
	in        *iscsi.Reader
	out       iscsi.Writer
	auth      *authority
	loginAuth guestAuthority // wraps auth during the login
	resumes   bool           // the login continues a session that has lost its connection

	reader, pump session.Runner // nil unless the connection has moved to an event loop
}

// serve runs a connection until it is closed. Each connection has its own goroutine.
func (s *Server) serve(c net.Conn, p *portal) {
	defer s.busy.Done()
	defer c.Close()
	defer func() {
		// Last resort: a panic closes this connection instead of crashing the node.
		if r := recover(); r != nil {
			s.log.Error("connection dropped because of a bug in petal", "peer", c.RemoteAddr().String(), "panic", fmt.Sprint(r), "stack", string(debug.Stack()))
		}
	}()
	x := &connection{server: s, portal: p, conn: c, in: iscsi.NewReader(source(c), iscsi.LoginBuffer)}
	x.auth = &authority{server: s, portal: p, local: addrPort(c.LocalAddr()), source: addressOf(c.RemoteAddr())}
	x.loginAuth.authority = x.auth
	t := s.halfOpen.enter(c)
	if s.isSuspended() { // Suspend closes the half-open connections, but may have run before this one was added
		c.Close()
	}
	result, last := x.login()
	s.halfOpen.leave(t)
	if result == nil {
		return
	}
	if adopt := s.cfg.Adopt; adopt != nil && !result.Discovery {
		x.conn, x.reader, x.pump = adopt(c)
		defer x.conn.Close()
		x.in.SetSource(source(x.conn))
		x.limitStage()
	}
	x.session(result, last)
}

// source returns the reader for a connection. It uses readv if the connection is a socket.
func source(c net.Conn) io.Reader {
	if t, ok := c.(*net.TCPConn); ok {
		if r, err := iscsi.NewSocketReader(t); err == nil {
			return r
		}
	}
	return c
}

// login runs the login phase. On success it returns the result and the final response, which the caller must
// send. The result is nil if the login does not create a session.
func (x *connection) login() (*login.Result, login.Output) {
	m := login.New(login.Config{
		Authority: &x.loginAuth, Sessions: x.auth, Random: rand.Reader, StatSN: 1, Window: x.server.window(),
	})
	var stage iscsi.Stage
	for first := true; ; first = false {
		if first {
			x.limitStage()
		}
		h, err := x.in.Next()
		if err != nil {
			x.failed(m, err)
			return nil, login.Output{}
		}
		if csg := h.LoginRequest().CSG(); !first && csg != stage {
			x.limitStage()
			stage = csg
		} else if first {
			stage, x.loginAuth.isid = csg, h.LoginRequest().ISID()
			x.resumes = resumesSession(h.LoginRequest())
		}
		request := *h
		data, err := x.in.Data()
		if err != nil {
			x.failed(m, err)
			return nil, login.Output{}
		}
		out := m.Step(&request, data)
		if out.Verdict == login.Done || out.Verdict == login.Failed {
			x.server.attempts.record(Attempt{Initiator: m.Peer(), Target: x.auth.target, Source: x.auth.source,
				Refused: out.Verdict == login.Failed && !out.Status.Redirects(), Time: time.Now()})
		}
		switch out.Verdict {
		case login.Done:
			return m.Result(), out
		case login.Failed:
			x.refuse(m, out)
			return nil, out
		}
		if first && x.redirectBeforeCHAP(m.Peer(), out) {
			return nil, out
		}
		if err := x.send(out); err != nil {
			return nil, out
		}
	}
}

// resumesSession reports whether a first login request acknowledges the responses of an earlier connection. open-iscsi does that when
// it recovers a session (RFC 7143, section 11.12.9). A new session expects the number 0 or 1.
func resumesSession(r iscsi.LoginRequest) bool { return r.ExpStatSN() > 1 }

// limitStage starts the timeout for one stage of the login.
func (x *connection) limitStage() {
	x.server.mu.RLock()
	limit := x.server.cfg.LoginTimeout
	x.server.mu.RUnlock()
	x.conn.SetDeadline(time.Now().Add(limit))
}

// failed logs a login that was interrupted by a read error.
func (x *connection) failed(m *login.Machine, err error) {
	level := x.server.log.Debug // unauthenticated clients must not flood the log
	if e, ok := errors.AsType[*iscsi.ConnectionError](err); ok {
		level, err = x.server.log.Info, e
	}
	if !errors.Is(err, io.EOF) {
		level("login interrupted", "peer", x.conn.RemoteAddr().String(), "initiator", m.Peer(), "error", err)
	}
}

// refuse sends the response to a failed login. If the initiator fails too often, the response is delayed or
// dropped.
func (x *connection) refuse(m *login.Machine, out login.Output) {
	if x.server.isSuspended() {
		return // send nothing, so that the initiator retries; some initiators never retry after a refusal
	}
	if out.Status.Redirects() {
		x.send(out)
		return
	}
	if out.Status == iscsi.LoginAuthFailure && x.auth.outdated() {
		out.Status, out.Why = iscsi.LoginUnavailable, "the access settings changed during the login; the initiator can try again"
		out.Header.LoginResponse().SetStatus(out.Status)
	}
	if x.resumes && (out.Status == iscsi.LoginForbidden || out.Status == iscsi.LoginNotFound) {
		x.server.retryingHosts.expire(time.Now())
		x.server.retryingHosts.add(login.Nexus{Initiator: x.auth.initiator, Target: x.auth.target})
	}
	who := m.Peer()
	if who == "" {
		who = addressOf(x.conn.RemoteAddr()).String()
	}
	pause, answer := x.server.refusals.wait(who+"\x00"+x.auth.target, time.Now())
	if pause == 0 {
		text, fixable := explain(out.Status, m.Peer(), x.auth.target, out.Why)
		x.server.log.Warn("login refused", "peer", x.conn.RemoteAddr().String(), "initiator", m.Peer(),
			"target", x.auth.target, "status", out.Status.String(), "why", text)
		if report := x.server.cfg.Refused; report != nil && fixable {
			report(Refusal{Host: addressOf(x.conn.RemoteAddr()).String(), Text: text})
		}
	}
	if !answer {
		return
	}
	if pause > 0 && !x.idle(pause) {
		return
	}
	x.send(out)
}

// idle waits for the duration d. It returns false early if either side closes the connection.
func (x *connection) idle(d time.Duration) bool {
	x.conn.SetReadDeadline(time.Now().Add(d))
	var b [1]byte
	_, err := x.conn.Read(b[:])
	ne, ok := errors.AsType[net.Error](err)
	return err == nil || ok && ne.Timeout()
}

func (x *connection) send(out login.Output) error {
	x.out.AppendBytes(&out.Header, out.Data)
	return x.out.Flush(x.conn)
}

// session registers the new session, completes the login and runs the session.
func (x *connection) session(r *login.Result, last login.Output) {
	s := x.server
	e := x.entry(r)
	attached := func() {}
	if e.device != nil { // if this login replaces an old session, the nexus must keep its RESERVE reservations in between
		attached = e.device.Reinstate(x.nexusConfig(e, r))
	}
	if !s.sessions.add(e) {
		attached()
		s.sessions.freeTSIH(r.TSIH)
		l := last.Header.LoginResponse()
		l.SetTransit(false)
		l.SetStatus(iscsi.LoginUnavailable)
		s.log.Warn("login refused: the initiator's previous session has not ended yet", "initiator", r.Initiator, "target", r.Target)
		x.send(last)
		return
	}
	// On every return path, unregister the session so that its nexus can log in again.
	defer s.depart(e)
	defer s.recorder.changed()
	defer s.sessions.remove(e)
	portal, err := "", errAccessLost
	if x.stillAllowed(e) { // check first, because route may end the host's session on another node
		portal, err = s.route(e)
		x.limitStage() // the time in which the login was held does not count against the host
	}
	if portal != "" || err != nil {
		attached()
		x.redirectOrDrop(e, last, portal, err)
		return
	}
	x.run(e, r, last, attached)
}

// run completes the login of a session that stays on this node, and runs the session. It calls the function
// "attached" as soon as the session has been attached to its device.
func (x *connection) run(e *entry, r *login.Result, last login.Output, attached func()) {
	s := x.server
	e.begun.Store(true)
	var observer SessionObserver
	if s.cfg.Observe != nil && !r.Discovery {
		observer = s.cfg.Observe(r.Target, r.Initiator)
	}
	if observer != nil {
		defer observer.Closed()
	}
	x.prepare(e, r, observer)
	attached()
	if !x.stillAllowed(e) {
		e.session.Close(errAccessLost)
	} else if err := x.send(last); err != nil {
		e.session.Close(err)
	}
	x.conn.SetDeadline(time.Time{})
	log := s.log.With("initiator", r.Initiator, "target", r.Target, "tsih", r.TSIH, "peer", e.info.Remote)
	log.Info("session started", "portal", e.info.Portal, "headerDigest", r.Params.HeaderDigest, "dataDigest", r.Params.DataDigest)
	hostFound(s, e.byName())
	s.expectedHosts.remove(e.byISID())
	err := e.session.Serve()
	if !r.Discovery && (err != nil || e.drained.Load()) {
		s.expectedHosts.expire(time.Now())
		s.expectedHosts.add(e.byISID())
	} else {
		s.expectedHosts.remove(e.byISID())
	}
	if e.session.InDoubt() {
		s.markInDoubt()
	}
	if !r.Discovery && (errors.Is(err, errReinstated) || errors.Is(err, errRecalled)) {
		s.rivalries.replaced(e)
	}
	if err != nil {
		if !r.Discovery && !errors.Is(err, errRecalled) {
			s.lostHosts.add(e.byName())
		}
		log.Info("session ended", "why", err)
		return
	}
	if !r.Discovery && e.drained.Load() && e.guest == nil { // a guest returns to its origin
		s.lostHosts.add(e.byName())
	} else {
		s.lostHosts.remove(e.byName())
	}
	log.Info("session ended", "why", "logout")
}

// stillAllowed repeats the access check after the session has been registered. When the access rules change,
// the server ends the registered sessions that have lost access. A session that was still logging in at that
// moment was not yet registered, so it must check for itself.
func (x *connection) stillAllowed(e *entry) bool {
	if x.auth.differs(x.auth.decide(x.auth.initiator, x.auth.target)) {
		return false // the rules changed during the login
	}
	s := x.server
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.serves() || !slices.Contains(s.portals, x.portal) {
		return false
	}
	t := s.targets[e.target]
	return e.target == "" || t != nil && t.keeps(e)
}

func (x *connection) entry(r *login.Result) *entry {
	s := x.server
	e := &entry{
		nexus: x.auth.nexus(r.Nexus()), tsih: r.TSIH, cid: r.CID, account: r.Account,
		initiator: r.Initiator, target: r.Target, source: addressOf(x.conn.RemoteAddr()), portal: x.portal, gone: make(chan struct{}),
		info: SessionInfo{
			Target: r.Target, Initiator: r.Initiator, ISID: r.ISID, TSIH: r.TSIH, TPGT: x.portal.TPGT, User: r.User,
			Remote: x.conn.RemoteAddr().String(), Portal: x.conn.LocalAddr().String(),
			HeaderDigest: r.Params.HeaderDigest, DataDigest: r.Params.DataDigest, Params: r.Params, Since: time.Now(),
		},
	}
	e.replaced, e.markReplaced = context.WithCancel(context.Background())
	if e.auth, e.guest = x.auth, x.loginAuth.guest; e.guest != nil {
		e.nexus.TPGT, e.info.TPGT = e.guest.TPGT, e.guest.TPGT
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if t := s.targets[r.Target]; t != nil {
		e.device = t.Device
	}
	window := s.cfg.ProofWindow
	if r.Discovery || isPXE(r.ISID) {
		window = nil // a discovery session must not be pinged
	}
	e.session = session.New(session.Config{
		Conn: x.conn, In: x.in, Params: r.Params, CID: r.CID, ExpCmdSN: r.CmdSN, StatSN: r.StatSN,
		Text: login.NewText(x.auth, r), Log: s.log, Depth: s.cfg.Depth, Budget: s.cfg.Budget, Shared: s.shared,
		Ping: s.cfg.NopInterval, PingTimeout: s.cfg.NopTimeout, ProofWindow: window, HoldPings: mayBeLibiscsi(r.ISID),
		Reader: x.reader, Pump: x.pump,
		Reset: func() {
			s.endSessions(func(o *entry) bool { return o.target == r.Target }, errTargetReset)
		},
	})
	return e
}

// isPXE reports whether an ISID has the enterprise number of gPXE and iPXE, 10019. Neither answers a ping, and gPXE and early
// iPXE fail the command during which one arrives. An operating system that takes over from them logs in with its own ISID.
func isPXE(isid iscsi.ISID) bool { return [4]byte(isid[:]) == [4]byte{0x40, 0x00, 0x27, 0x23} }

// mayBeLibiscsi reports whether an ISID has the random format (RFC 7143, section 11.12.5), which libiscsi uses. The initiators of
// Linux, Windows and ESXi use other formats. They answer pings ahead of their data, so a delay would only slow them on a busy link.
func mayBeLibiscsi(isid iscsi.ISID) bool { return isid[0]>>6 == 2 }

// prepare sets the session's observer and attaches the session to its device.
func (x *connection) prepare(e *entry, r *login.Result, o SessionObserver) {
	if o != nil {
		e.session.SetObserver(o)
	}
	if e.device == nil {
		return
	}
	x.in.Grow(iscsi.ReadBuffer)
	e.session.SetNexus(e.device.Attach(x.nexusConfig(e, r)))
}

func (x *connection) nexusConfig(e *entry, r *login.Result) lun.NexusConfig {
	cfg := lun.NexusConfig{
		Initiator: r.Initiator, ISID: r.ISID, TargetPort: x.portal.Port, TPGT: x.portal.TPGT,
		AbortAll: e.session.AbortAll, Drop: func() { e.session.Close(errTargetReset) }, Ending: e.session.Closing,
		Host: lun.Origin{Address: e.source, Credentials: r.Proof}, Presence: e.session.Presence(),
	}
	if g := e.guest; g != nil {
		cfg.TargetPort, cfg.TPGT, cfg.Origin, cfg.LocalPort = g.Port, g.TPGT, uint16(g.origin), x.portal.Port
	}
	return cfg
}
