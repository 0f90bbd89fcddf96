package target

import (
	"context"
	"net/netip"
	"time"

	"petal/target/login"
)

// RFC 7143 requires an initiator to keep its ISID when it logs in again, so that the target can end the old
// session first. libiscsi, and therefore QEMU, chooses a new ISID for each attempt. The target cannot
// distinguish such a login from that of a second program on the same machine. A login therefore never ends a
// session with another ISID. If such a session is already closing, however, the login waits until it has
// ended.

// host is like nexus, but has the initiator's IP address in place of the ISID. The address is needed because
// all QEMU processes have the same initiator name by default.
type host struct {
	initiator, target string
	source            netip.Addr
	tpgt              uint16
}

func (e *entry) host() host { return host{e.initiator, e.target, e.source, e.nexus.TPGT} }

func (n *redirection) host() host { return host{n.Nexus.Initiator, n.Nexus.Target, n.Source, n.TPGT} }

// awaitClosing waits for those sessions of e's host that have lost their connection but may still have
// commands in flight. The host is about to retry these commands.
func (s *Server) awaitClosing(e *entry) error {
	limit := time.After(reinstateTimeout)
	for _, old := range s.sessions.of(e.pair(), func(o *entry) bool { return o.host() == e.host() && o.begun.Load() && o.session.Closing() }) {
		select {
		case <-old.gone:
		case <-limit:
			return errTooEarly
		}
	}
	return nil
}

// awaitGuests is like awaitClosing, but waits for the host's sessions that were redirected to other nodes
// under other ISIDs. The result "came" is false if one of those redirections has failed, because the host never
// arrived at the other node. The caller then does not redirect this login. Each failed redirection is reported only
// once. Otherwise a single failure would prevent all later logins of the host from being redirected.
func (s *Server) awaitGuests(e *entry) (came bool, err error) {
	rs, came := &s.moves.redirections, true
	for _, sent := range rs.others(e) {
		var got answer
		err := s.askUntilSafe(sent.unanswered, func(ctx context.Context) bool {
			got = s.ask(ctx, sent.Node, question{Kind: askThere, Nexus: sent.Nexus, TPGT: sent.TPGT, Ticket: sent.Ticket, Arrived: true})
			return got != noAnswer
		})
		switch {
		case err != nil:
			return false, err
		case got.isOver():
			rs.drop(sent.nexus(), sent.Ticket)
		case got != noAnswer:
			rs.update(sent, func(n *redirection) {
				n.unanswered = time.Time{}
				if got == answerNo && came && !n.missed {
					n.missed, came = true, false
				}
			})
		}
	}
	return came, nil
}

// others returns the redirections of e's host that have other ISIDs, and marks them as unanswered. For each of
// them, the caller must then ask the destination node whether the session still exists.
func (rs *redirections) others(e *entry) (out []redirection) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, n := range rs.all {
		if n.host() == e.host() && n.nexus() != e.nexus {
			if n.unanswered.IsZero() {
				n.unanswered = time.Now()
			}
			out = append(out, *n)
		}
	}
	return out
}

// hostReturned records that the login e has been accepted or redirected, so that Drain stops waiting for the
// host. If Drain is not waiting for the nexus of e, the host may have changed its ISID. The login is then
// assumed to replace one of the host's closing sessions, and Drain stops waiting for that session.
func (m *moves) hostReturned(e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.due[e.nexus] != nil {
		delete(m.due, e.nexus)
		return
	}
	for n, old := range m.due {
		if old.host() == e.host() && old.session.Closing() {
			delete(m.due, n)
			old.markReplaced()
			return
		}
	}
}

// canFollow reports whether a host can follow a redirection of the login e. After CHAP, libiscsi cannot: it would continue its login at the
// other node instead of starting over. A host that has kept its ISID is not libiscsi.
func (m *moves) canFollow(e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !e.isLibiscsi() || e.info.User == "" || m.due[e.nexus] != nil
}

// redirectBeforeCHAP redirects the first request of a login that could not follow later, and reports whether it has done so. Anybody can
// send such a request, so it must come from the name and address of an authenticated session that has just been asked to log in again.
// The other node then authenticates the host.
func (x *connection) redirectBeforeCHAP(initiator string, response login.Output) bool {
	s, n := x.server, login.Nexus{Initiator: initiator, ISID: x.loginAuth.isid, Target: x.auth.target}
	e := &entry{nexus: x.auth.nexus(n), initiator: initiator, target: n.Target, source: x.auth.source, portal: x.portal, auth: x.auth}
	if !e.isLibiscsi() || x.loginAuth.guest != nil {
		return false
	}
	same := func(old *entry) bool { return old.nexus == e.nexus }
	if len(s.sessions.of(e.pair(), same)) > 0 || s.moves.redirections.mayHave(e.nexus) || !s.moves.vouchFor(e) {
		return false // only an authenticated login may end a session
	}
	portal, _ := s.tryRoute(e) // after an error the login continues here
	if portal != "" {
		x.redirect(e, response, portal)
		s.moves.hostReturned(e) // only now, because a stopping server then closes the connection
	}
	return portal != ""
}

// maxVouched is the number of unauthenticated logins that may be routed in the name of one session. A host needs more than one if
// its first attempts come too early.
const maxVouched = 8

// vouchFor reports whether the login e may replace an authenticated session that is expected back under another ISID, and counts it.
func (m *moves) vouchFor(e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.due[e.nexus] != nil {
		return false
	}
	for _, old := range m.due {
		if old.host() == e.host() && old.info.User != "" && old.vouched < maxVouched {
			old.vouched++
			return true
		}
	}
	return false
}
