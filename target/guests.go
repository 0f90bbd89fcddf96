package target

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/target/iscsi"
	"petal/target/login"
)

// question is a request from one node to another about a session that moves (see move.go). It is encoded as
// JSON. All questions are idempotent.
type question struct {
	Kind   string
	Nexus  login.Nexus
	Ticket uint64 `json:",omitempty"` // identifies one move of the nexus; 0 matches any move
	TPGT   uint16 `json:",omitempty"` // portal group tag of the portal that the host uses at the origin
	Port   uint16 `json:",omitempty"` // relative target port of that portal
	Via    uint16 `json:",omitempty"` // tag of the portal to which the host is redirected

	// The flag Arrived makes an askThere question stricter, so that the answer is yes only for a guest that is
	// logged in. If the guest's login is overdue, the answer is no. While the login is still expected, or the guest
	// is closing, the node does not answer. Older versions ignore this field.
	Arrived bool `json:",omitempty"`

	// Home is set if the reason for the move is the home of the target's units (see home.go). Origin names the
	// session's origin if another node sends the question.
	Home   bool   `json:",omitempty"`
	Origin uint32 `json:",omitempty"`
}

// These are the kinds of question. The origin of a session sends all of them except askEnded. A home also sends
// askWelcome.
const (
	askWelcome = "welcome" // Would you accept the session? Answers: yes, no, or the host already has a path through this node.
	askExpect  = "expect"  // The host is about to log in at your portal. Answers: yes, or no to refuse it.
	askRecall  = "recall"  // End the guest. Answers, sent only after it has ended: gone, or the host never logged in.
	askThere   = "there"   // Is the guest logged in or expected? A zero nexus means any guest of the sender. Answers: yes, gone.
	askEnded   = "ended"   // Sent to the origin: the guest has ended and needs no recall. Answer: yes.
)

// maxQuestion limits the size of a question in bytes. Two iSCSI names fit even if every character is escaped.
const maxQuestion = 4 << 10

// answer is the one-byte reply to a question.
type answer uint8

const (
	noAnswer answer = iota
	answerNo
	answerYes
	answerHasPath
	answerGone
	answerNeverCame
)

// isOver reports whether the answer means that the guest's commands can no longer take effect.
func (a answer) isOver() bool { return a == answerGone || a == answerNeverCame }

// guest is a session that another node has redirected to this node. The record is created when that node
// announces the session (askExpect), before the host logs in.
type guest struct {
	question           // the announcement
	origin   uint32    // the node that redirected the session
	due      time.Time // when the host's login becomes overdue
	until    time.Time // after this time the host's login is not accepted as a guest; zero after a recall
	forget   time.Time // when the record is deleted, unless the guest has arrived
	entry    *entry    // nil until the guest has arrived; guarded by moves.mu
}

// askLimit returns a context with the timeout for a question that a healthy node answers immediately.
func (s *Server) askLimit() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), s.cfg.Moving.timeout()/asksPerTimeout)
}

func (s *Server) ask(ctx context.Context, node uint32, q question) answer {
	text, err := json.Marshal(q)
	if err != nil || s.cfg.Moving.Ask == nil {
		return noAnswer
	}
	got, err := s.cfg.Moving.Ask(ctx, node, text)
	if err != nil || len(got) != 1 {
		return noAnswer
	}
	return answer(got[0])
}

func (s *Server) askAll(ctx context.Context, nodes []uint32, q question) []answer {
	answers := make([]answer, len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() { answers[i] = s.ask(ctx, node, q) })
	}
	all.Wait()
	return answers
}

// Answer handles a question that another node has sent through its Moving.Ask. from is the number of that
// node. Answer returns nil if there is no answer yet, or if the question is malformed. It does not block.
func (s *Server) Answer(from uint32, text []byte) []byte {
	var q question
	if len(text) > maxQuestion || json.Unmarshal(text, &q) != nil {
		return nil
	}
	a := noAnswer
	switch q.Kind {
	case askWelcome:
		a = s.answerWelcome(from, q)
	case askExpect:
		a = s.answerExpect(from, q)
	case askRecall, askThere:
		a = s.moves.answerAbout(from, q)
	case askEnded:
		s.moves.redirections.drop(nexus{Nexus: q.Nexus, TPGT: q.TPGT}, q.Ticket)
		a = answerYes
	}
	if a == noAnswer {
		return nil
	}
	return []byte{byte(a)}
}

// acceptsGuests reports whether the server accepts guests for the target at an open portal for which match
// returns true. The origin may redirect a guest to any portal of a group, so a group with a missing address accepts none.
func (s *Server) acceptsGuests(target string, match func(*portal) bool) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	complete := func(group uint16) bool {
		return !slices.ContainsFunc(s.portals, func(p *portal) bool { return p.TPGT == group && p.listener == nil })
	}
	return s.serves() && s.moves.currentMode() == accepting && s.targets[target] != nil &&
		slices.ContainsFunc(s.portals, func(p *portal) bool { return match(p) && complete(p.TPGT) })
}

func (s *Server) answerWelcome(from uint32, q question) answer {
	if !s.acceptsGuests(q.Nexus.Target, func(*portal) bool { return true }) {
		return answerNo
	}
	if s.hasOtherPath(from, q) {
		return answerHasPath
	}
	return answerYes
}

// answerExpect records an announced guest. It refuses a guest whose login would be indistinguishable from
// that of another session.
func (s *Server) answerExpect(from uint32, q question) answer {
	if !s.acceptsGuests(q.Nexus.Target, func(p *portal) bool { return p.TPGT == q.Via }) ||
		len(s.sessions.of(pair{q.Nexus.Initiator, q.Nexus.Target}, func(e *entry) bool { return e.nexus.Nexus == q.Nexus })) > 0 {
		return answerNo
	}
	m, now := &s.moves, time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	expired := func(_ login.Nexus, g *guest) bool { return g.entry == nil && now.After(g.until) }
	if len(m.guests) >= MaxSessions {
		maps.DeleteFunc(m.guests, expired)
	}
	switch g := m.guests[q.Nexus]; {
	case g != nil && g.Ticket == q.Ticket:
		return answerYes
	case g != nil && !expired(q.Nexus, g) && (g.entry != nil || g.TPGT != q.TPGT), len(m.guests) >= MaxSessions:
		return answerNo
	}
	m.guests[q.Nexus] = &guest{question: q, origin: from, due: now.Add(guestDelay), until: now.Add(guestTimeout), forget: now.Add(guestMemory)}
	return answerYes
}

// find returns the guest that q refers to, or nil. from is the origin that sent q. The caller holds mu.
func (m *moves) find(from uint32, q question) *guest {
	if q.Nexus == (login.Nexus{}) {
		for _, g := range m.guests {
			if g.origin == from {
				return g
			}
		}
	}
	if g := m.guests[q.Nexus]; g != nil && g.TPGT == q.TPGT && (q.Ticket == 0 || q.Ticket == g.Ticket) {
		return g
	}
	return nil
}

func (m *moves) answerAbout(from uint32, q question) answer {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch g := m.find(from, q); {
	case g == nil:
		if time.Now().After(m.settled) {
			return answerGone
		}
	case q.Kind == askThere && !q.Arrived:
		return answerYes
	case q.Kind == askThere:
		if g.entry == nil && time.Now().After(g.due) {
			return answerNo
		}
		if g.entry != nil && !g.entry.session.Closing() {
			return answerYes
		}
	case g.entry == nil:
		g.until = time.Time{} // keep the record, so that a repeated question gets the same answer
		return answerNeverCame
	default:
		g.entry.session.Close(errRecalled)
	}
	return noAnswer
}

// expected returns the announced guest that matches a login at the given portal, or nil.
func (m *moves) expected(n login.Nexus, at *portal) *guest {
	m.mu.Lock()
	defer m.mu.Unlock()
	if g := m.guests[n]; g != nil && g.entry == nil && g.Via == at.TPGT && time.Now().Before(g.until) {
		return g
	}
	return nil
}

// arrive attaches the session to its guest record. It returns false if the guest was recalled during its
// login.
func (m *moves) arrive(e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	g := e.guest
	if m.guests[g.Nexus] != g || g.entry != nil || g.until.IsZero() {
		return false
	}
	g.entry = e
	return true
}

// depart is called when a session has ended. If the session was a guest, depart deletes the guest record and
// notifies the origin. Without that notice, the origin would have to recall the guest at the host's next login. By
// then this node might have stopped, and the login would have to wait for an answer that never comes.
func (s *Server) depart(e *entry) {
	m, g := &s.moves, e.guest
	m.mu.Lock()
	arrived := g != nil && g.entry == e
	if arrived {
		delete(m.guests, g.Nexus)
	}
	settled := time.Now().After(m.settled)
	m.mu.Unlock()
	if arrived && settled && s.isUp(g.origin) {
		ctx, cancel := s.askLimit()
		defer cancel()
		s.ask(ctx, g.origin, question{Kind: askEnded, Nexus: g.Nexus, TPGT: g.TPGT, Ticket: g.Ticket})
	}
}

// guestAuthority wraps the authority of a connection, so that a guest receives the portal group tag of its
// origin.
type guestAuthority struct {
	*authority
	isid  iscsi.ISID // from the first login request
	guest *guest     // set by Authorize; nil if the login is not a guest
}

// Authorize implements login.Authority.
func (r *guestAuthority) Authorize(initiator, target string) login.Authorization {
	a := r.authority.Authorize(initiator, target)
	n := login.Nexus{Initiator: initiator, ISID: r.isid, Target: target}
	if r.guest = r.server.moves.expected(n, r.portal); r.guest != nil {
		a.PortalGroup = r.guest.TPGT
	}
	return a
}
