package target

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"petal/target/iscsi"
	"petal/target/login"
)

// A node that is about to stop moves the sessions of single-path hosts to other nodes. The host is configured
// with the portal of one node, which is called the session's origin. On any other node the session is a
// guest.
//
//	host                      origin                        other node
//	  <-- asked to log out --   |                               |
//	  -- logout, login ------>  | -- would you take it? ------> |  (all nodes are asked)
//	                            | -- expect it ---------------> |
//	  <-- moved temporarily --  |    stores the redirection     |
//	  -- login ---------------------------------------------->  |  a guest, with the origin's port
//	              ... the connection ends, for whatever reason ...
//	  -- login -------------->  | -- recall it ---------------> |  ends the guest
//
// A guest keeps the target port of its origin, so it remains the same I_T nexus. Its registrations stay
// valid, and VPD page 83h does not change. The same host may also have an ordinary session with the other node.
// That session uses a different target port, so the guest's login cannot reinstate and thereby end it.
//
// The host sees a single path throughout, and retries its commands as soon as it has logged in. A login
// therefore completes only when no command of the previous session can take effect any more: either the node
// that had the session confirms this, or Moving.Patience has passed.
//
// All these steps happen only after the host has authenticated, except in redirectBeforeCHAP. samehost.go handles hosts
// that change their ISID.

// Moving configures how a server moves sessions to its peers and accepts theirs.
type Moving struct {
	// Ask sends a question to Server.Answer on a peer, and retries until there is an answer or ctx is done.
	// If Ask is nil, sessions are not moved.
	Ask func(ctx context.Context, node uint32, question []byte) (answer []byte, err error)
	// Store replaces the stored list of redirected sessions. The list is durable when Store returns nil.
	// Calls are never concurrent. Stored is the list that an earlier process stored, or nil if there is none.
	// Unreadable is the error, if any, from reading that list.
	Store      func(list []byte) error
	Stored     []byte
	Unreadable error
	// Patience is how long a command may still take effect after its host has abandoned the session. It is
	// also how long a stopping server waits for a host to log in again.
	Patience time.Duration
	// PatienceFunc, if set, replaces Patience by a value that may change. It must not block.
	PatienceFunc func() time.Duration
}

func (m *Moving) timeout() time.Duration {
	if m.PatienceFunc != nil {
		return m.PatienceFunc()
	}
	return m.Patience
}

// moveMode determines whether a node accepts new sessions.
type moveMode uint8

const (
	accepting    moveMode = iota
	steppingBack          // serves only the sessions that no other node accepts
	stopping              // starts no new sessions
)

// moves holds the server's state for sessions that are away from their origin.
type moves struct {
	redirections redirections

	mu      sync.Mutex // guards the fields below
	mode    moveMode
	guests  map[login.Nexus]*guest
	due     map[nexus]*entry // sessions whose hosts were asked to log in again and have not done so yet
	settled time.Time        // commands that this node has abandoned may still take effect until this time
}

var (
	errMoved         = errors.New("redirected to another node")
	errRecalled      = errors.New("the initiator has logged in again on its original node")
	errStopping      = errors.New("this node is stopping")
	errTooEarly      = errors.New("commands of the initiator's previous session may still take effect")
	errNoDestination = errors.New("no other node accepts the session")
)

func (m *moves) currentMode() moveMode {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mode
}

// setMode changes the mode and reports whether it has changed. The mode stopping is final.
func (m *moves) setMode(next moveMode) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mode == next || m.mode == stopping {
		return false
	}
	m.mode = next
	return true
}

// markInDoubt records that commands with an unknown outcome have been abandoned.
func (s *Server) markInDoubt() {
	s.moves.mu.Lock()
	defer s.moves.mu.Unlock()
	s.moves.settled = time.Now().Add(s.cfg.Moving.timeout())
}

func (m *moves) settledAt() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.settled
}

// StepBack tells the server whether this node is about to be stopped. After a call with the argument true, and
// until a call with false, the server accepts no guests. It also redirects the login of each host that has no path
// through another node, if some node accepts the session. If such a host is already logged in, the server asks it
// to log in again. StepBack does not wait for that login.
func (s *Server) StepBack(on bool) {
	if !on {
		s.moves.setMode(accepting)
	} else if s.moves.setMode(steppingBack) {
		s.requestMoves()
	}
}

// requestMoves sends a logout request to each host whose session another node would accept. It also sends one to
// each guest whose origin is up. No login can be redirected as long as commands that this node has abandoned may
// still take effect. requestMoves therefore postpones the requests until those commands can no longer take effect.
func (s *Server) requestMoves() {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.state != serving || s.moves.currentMode() != steppingBack {
		return
	}
	if wait := time.Until(s.moves.settledAt()); wait > 0 {
		time.AfterFunc(wait, s.requestMoves)
		return
	}
	for _, e := range s.sessions.all(func(e *entry) bool { return e.target != "" }) {
		s.busy.Go(func() {
			if e.guest != nil && s.isUp(e.guest.origin) || e.guest == nil && len(s.destinations(e)) > 0 {
				s.moves.expectBack(e)
				e.drain(context.Background())
				time.AfterFunc(s.cfg.Moving.timeout(), func() { s.moves.expectNoMore(e) })
			}
		})
	}
}

// expectBack makes Drain wait for the host of a session to log in again, even after the session has ended.
func (m *moves) expectBack(e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.due[e.nexus] = e
}

func (m *moves) expectNoMore(e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.due[e.nexus] == e {
		delete(m.due, e.nexus)
	}
}

func (m *moves) expectedBack() []*entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.due))
}

// awaitMove waits for the host of a closing session to be redirected to another node. It returns early if the
// host cannot be redirected or ctx is done.
func (s *Server) awaitMove(ctx context.Context, e *entry) {
	if e.target == "" || e.guest != nil || len(s.destinations(e)) == 0 {
		return
	}
	select {
	case <-e.gone:
	case <-ctx.Done():
		return
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Moving.timeout())
	defer cancel()
	defer context.AfterFunc(e.replaced, cancel)()
	if !s.moves.redirections.await(ctx, e.nexus) && e.replaced.Err() == nil {
		s.log.Warn("could not move a session to another node: the initiator did not log in again in time", "initiator", e.initiator, "target", e.target)
	}
}

// route decides which node serves the session of a successful login. The entry is already registered, so this
// node has no other session of the nexus. route returns the portal to which the host must be redirected, or
// "" if the session stays here. After an error the caller must not answer the login, so that the host
// retries.
//
// libiscsi never repeats its first login, so QEMU would fail to start. It has no login timeout by default, so
// its login is held for as long as the commands of an earlier session may take effect.
func (s *Server) route(e *entry) (portal string, err error) {
	if e.guest != nil && !s.moves.arrive(e) {
		return "", errRecalled
	}
	last := time.Now().Add(2*s.cfg.Moving.timeout() + reinstateTimeout) // for a session here, and then for one on another node
	portal, err = s.tryRoute(e)
	for errors.Is(err, errTooEarly) && e.isLibiscsi() && !e.session.Closing() && time.Now().Before(last) {
		portal, err = s.tryRoute(e)
	}
	if err == nil {
		s.moves.hostReturned(e)
	}
	return portal, err
}

// tryRoute is one attempt of route. It returns errTooEarly if it has waited in vain for reinstateTimeout.
func (s *Server) tryRoute(e *entry) (portal string, err error) {
	mayMove := e.target != "" && e.guest == nil
	if err := s.awaitClosing(e); err != nil {
		return "", err
	}
	if mayMove {
		came, err := s.recall(e.nexus)
		if err != nil {
			return "", err
		}
		othersCame, err := s.awaitGuests(e)
		if err != nil {
			return "", err
		}
		// If the host never arrived at the node of an earlier redirection, it probably cannot reach that
		// node. Keep it here instead of redirecting it again and again.
		mayMove = came && othersCame && s.moves.canFollow(e)
	}
	// A redirection has to wait until the commands that this node has abandoned can no longer take effect. A
	// stopping node accepts that wait. Any other node keeps the session instead.
	if mode := s.moves.currentMode(); mayMove && (mode == stopping || time.Now().After(s.moves.settledAt())) {
		if portal, err = s.place(e, mode == accepting); !errors.Is(err, errNoDestination) {
			return portal, err
		}
	}
	if s.moves.currentMode() == stopping {
		return "", errStopping
	}
	return "", nil
}

// recall ends the session of nexus n on the node to which it was redirected, if any. The result "came" is false if
// that node reports that the host never logged in there. If the node does not answer, reconcile repeats the recall
// later.
func (s *Server) recall(n nexus) (came bool, err error) {
	sent, ok := s.moves.redirections.comeBack(n)
	if !ok {
		return true, nil
	}
	var got answer
	err = s.askUntilSafe(sent.back, func(ctx context.Context) bool {
		got = s.askAbout(ctx, sent)
		return got.isOver()
	})
	return got != answerNeverCame, err
}

// askUntilSafe waits until the commands of a guest can no longer take effect, and then returns nil. The wait ends
// when the function "ask" returns true, or when Moving.Patience has passed since the host logged in here again. The
// parameter "back" is the time of that login. askUntilSafe returns errTooEarly if neither happens within
// reinstateTimeout.
func (s *Server) askUntilSafe(back time.Time, ask func(context.Context) bool) error {
	safe := back.Add(s.cfg.Moving.timeout())
	ctx, cancel := context.WithTimeout(context.Background(), min(time.Until(safe), reinstateTimeout))
	defer cancel()
	if ask(ctx) {
		return nil
	}
	if <-ctx.Done(); time.Now().Before(safe) {
		return errTooEarly
	}
	return nil
}

// place announces the session to another node, stores the redirection, and returns that node's portal. If home is
// true, only the home of the session's units is considered.
func (s *Server) place(e *entry, home bool) (portal string, err error) {
	find := (*Server).destinations
	if home {
		find = (*Server).homePortals
	}
	dests := find(s, e)
	if len(dests) == 0 {
		return "", errNoDestination
	}
	if wait := time.Until(s.moves.settledAt()); wait > 0 {
		if <-time.After(min(wait, reinstateTimeout)); wait > reinstateTimeout {
			return "", errTooEarly
		}
	}
	for _, to := range dests {
		q := question{Kind: askExpect, Nexus: e.nexus.Nexus, Ticket: rand.Uint64(), TPGT: e.portal.TPGT, Port: e.portal.Port, Via: to.Group, Home: home}
		ctx, cancel := s.askLimit()
		got := s.ask(ctx, to.node, q)
		cancel()
		if got != answerYes {
			continue
		}
		sent := redirection{Nexus: q.Nexus, TPGT: q.TPGT, Source: e.source, Node: to.node, Ticket: q.Ticket}
		if err := s.moves.redirections.add(sent); err != nil {
			s.log.Error("cannot move a session to another node: saving the list of moved sessions failed",
				"initiator", e.initiator, "target", e.target, "err", err)
			break
		}
		return to.Address, nil
	}
	return "", errNoDestination
}

// destination is a portal of another node to which a session may be redirected.
type destination struct {
	login.Portal
	node uint32
	rank int // the lowest is tried first
}

// rankOtherNetwork is added to the rank of a destination outside the network that the host uses.
const rankOtherNetwork = 2

// destinations asks all nodes that are up, and returns the portals that would accept the session, best first.
// It returns none if the host already has another path through a node that is not stopping.
func (s *Server) destinations(e *entry) []destination {
	peers, dests := s.candidates(e)
	if len(dests) == 0 {
		return nil
	}
	ctx, cancel := s.askLimit()
	defer cancel()
	answers := s.askAll(ctx, peers, question{Kind: askWelcome, Nexus: e.nexus.Nexus})
	if slices.Contains(answers, answerHasPath) {
		return nil
	}
	return slices.DeleteFunc(dests, func(t destination) bool { return answers[slices.Index(peers, t.node)] != answerYes })
}

// candidates returns the peers that are up, and the portals of these peers that discovery reports to the
// session's host. The portals are sorted by preference: first by whether they are in the network that the
// host uses, and then by whether they are in this node's site.
func (s *Server) candidates(e *entry) (peers []uint32, dests []destination) {
	if s.cfg.Moving.Ask == nil {
		return nil, nil
	}
	network := s.networkOf(e.auth.local.Addr().Unmap())
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.peers {
		if !p.Down {
			peers = append(peers, p.Node)
		}
	}
	for _, reported := range e.auth.addresses(e.initiator, e.target) {
		i := slices.IndexFunc(s.peers, func(p Peer) bool {
			return !p.Down && slices.ContainsFunc(p.Portals, func(v Portal) bool { return v.TPGT == reported.Group })
		})
		if i < 0 {
			continue
		}
		t := destination{Portal: reported, node: s.peers[i].Node}
		if at, err := netip.ParseAddrPort(reported.Address); err != nil || !network.Contains(at.Addr()) {
			if err == nil && mayHangWithoutRoute(e, network) {
				continue
			}
			t.rank += rankOtherNetwork
		}
		if s.peers[i].Far {
			t.rank++
		}
		dests = append(dests, t)
	}
	slices.SortStableFunc(dests, func(x, y destination) int { return x.rank - y.rank })
	return peers, dests
}

// mayHangWithoutRoute reports whether the session's host could hang if it were redirected to an address outside the
// given network, which is the network of the host's current portal. A host inside that network might have no route
// to other networks. Its attempt to connect then fails immediately, and libiscsi never retries after such a
// failure.
func mayHangWithoutRoute(e *entry, network netip.Prefix) bool {
	return e.isLibiscsi() && network.Contains(e.source)
}

// isLibiscsi recognizes libiscsi by its ISIDs, which have the random format (RFC 7143, section 11.12.5), unlike those of
// Linux, Windows and ESXi.
func (e *entry) isLibiscsi() bool {
	const formatRandom = 0b10
	return e.nexus.ISID[0]>>6 == formatRandom
}

func (s *Server) isUp(node uint32) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.peers, func(p Peer) bool { return p.Node == node && !p.Down })
}

// redirectOrDrop ends a login whose session does not start on this node. If the parameter "why" is nil, it
// redirects the host to the given portal. Otherwise it sends no response.
func (x *connection) redirectOrDrop(e *entry, last login.Output, portal string, why error) {
	if why == nil {
		x.redirect(e, last, portal)
		why = errMoved
	} else {
		x.server.log.Debug("login not answered", "initiator", e.initiator, "target", e.target, "peer", e.info.Remote, "why", why)
	}
	e.session.Close(why)
	e.session.Serve() // returns immediately, and wakes any goroutine that waits for this session
}

// redirect sends the host to a portal, in place of the given response.
func (x *connection) redirect(e *entry, out login.Output, portal string) {
	l := out.Header.LoginResponse()
	l.SetTransit(false)
	l.SetNSG(0)
	l.SetTSIH(0)
	l.SetStatus(iscsi.LoginMovedTemporarily)
	out.Data = iscsi.AppendPair(nil, "TargetAddress", portal)
	// No node has a session of the host until it arrives. An unknown host that is sent to its home is assumed to have no queued writes.
	if s := x.server; s.moves.currentMode() != accepting || s.lostHosts.has(e.byName()) || s.expectedHosts.has(e.byISID()) {
		hostFound(s, e.byName())
		s.expectedHosts.add(e.byISID())
	}
	x.send(out)
	x.server.log.Info("login sent to another node", "initiator", e.initiator, "target", e.target, "peer", x.conn.RemoteAddr().String(), "to", portal)
}
