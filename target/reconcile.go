package target

import (
	"context"
	"maps"
	"slices"
	"time"

	"petal/target/login"
)

// Messages between a session's origin and the node that serves it as a guest can be lost, and some hosts
// never log in at the origin again. The origin therefore asks about each redirected session periodically,
// until it learns that the guest has ended.

// reconcileLoop calls reconcile every Moving.Patience until ctx is done.
func (s *Server) reconcileLoop(ctx context.Context) {
	for {
		select {
		case <-time.After(s.cfg.Moving.timeout()):
			s.reconcile(ctx, time.Now())
		case <-ctx.Done():
			return
		}
	}
}

// reconcile repeats unanswered recalls, deletes the records of finished moves, checks the guests of this home, and looks for lost hosts.
func (s *Server) reconcile(ctx context.Context, now time.Time) {
	s.moves.mu.Lock()
	maps.DeleteFunc(s.moves.guests, func(_ login.Nexus, g *guest) bool { return g.entry == nil && now.After(g.forget) })
	s.moves.mu.Unlock()
	if s.isSuspended() { // a suspended node's list of peers may be out of date
		return
	}
	rs, peers, silent := &s.moves.redirections, s.peerNumbers(), map[uint32]bool{}
	for _, n := range rs.list() {
		switch {
		case n.Node != 0 && !slices.Contains(peers, n.Node):
			rs.orphan(n, now, s.cfg.Moving.timeout())
		case !silent[n.Node]:
			limit, cancel := context.WithTimeout(ctx, s.cfg.Moving.timeout()/asksPerTimeout)
			silent[n.Node] = s.askAbout(limit, n) == noAnswer
			cancel()
			if !silent[n.Node] {
				rs.update(n, func(n *redirection) { n.unanswered = time.Time{} })
			}
		}
	}
	if err := rs.flush(); err != nil {
		s.log.Debug("cannot remove finished moves from the saved list of moved sessions", "err", err)
	}
	checkHomeGuests(ctx, s, now)
	s.recorder.searchPeers(ctx)
}

// askAbout sends one question about a redirected session. If the host has logged in here again, it recalls
// the guest. Otherwise it asks whether the guest still exists. It drops the redirection if the guest has
// ended.
func (s *Server) askAbout(ctx context.Context, n redirection) answer {
	q, nodes := question{Kind: askRecall, Nexus: n.Nexus, TPGT: n.TPGT, Ticket: n.Ticket}, []uint32{n.Node}
	if n.back.IsZero() {
		q.Kind = askThere
	}
	if n.Node == 0 {
		nodes = s.peerNumbers()
	}
	result := answerGone
	for _, a := range s.askAll(ctx, nodes, q) {
		if !a.isOver() {
			return a
		}
		if a == answerNeverCame {
			result = a
		}
	}
	s.moves.redirections.drop(n.nexus(), n.Ticket)
	return result
}

func (s *Server) peerNumbers() (nodes []uint32) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.peers {
		nodes = append(nodes, p.Node)
	}
	return nodes
}

// peersUp is like peerNumbers, but omits the nodes that are down.
func peersUp(s *Server) []uint32 {
	return slices.DeleteFunc(s.peerNumbers(), func(node uint32) bool { return !s.isUp(node) })
}
