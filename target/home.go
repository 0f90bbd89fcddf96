package target

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"
)

// A logical unit may have a home: the node that serves it fastest (see lun.Ports.Homes). A multipath host finds the
// home through ALUA. A host with one path is redirected to the home when it logs in, and is a guest there (see
// move.go).
//
// A multipath host must keep its sessions at the nodes that it has chosen, but its first login looks like that of a
// host with one path. The home therefore checks its guests periodically. If the host of a guest has another path, or
// if the home has moved, the host is asked to log in again. That login goes to the origin, which decides again.
//
// A session at its origin is never interrupted for the sake of a home. It may be the last working path of a
// multipath host that cannot reach the home.

// homeOf returns the node that is the home of the units which an initiator sees in a target, or 0 if there is no
// such node. The result local reports whether that is this node. The caller holds s.mu.
func (s *Server) homeOf(target, initiator string) (node uint32, local bool) {
	t := s.targets[target]
	if t == nil {
		return 0, false
	}
	group, local := t.Device.Home(initiator)
	return uint32(group), local
}

// homePortals returns the portals to which a login should be redirected because its home is another node. It returns
// none if the host has a path through another node, or if a node does not answer. It omits portals outside the
// network that the host is using, because the host may be unable to reach them.
func (s *Server) homePortals(e *entry) []destination {
	s.mu.RLock()
	home, local := s.homeOf(e.target, e.initiator)
	s.mu.RUnlock()
	if home == 0 || local {
		return nil
	}
	peers, dests := s.candidates(e)
	if dests = slices.DeleteFunc(dests, func(t destination) bool { return t.node != home || t.rank >= rankOtherNetwork }); len(dests) == 0 {
		return nil
	}
	ctx, cancel := s.askLimit()
	defer cancel()
	answers := s.askAll(ctx, peers, question{Kind: askWelcome, Nexus: e.nexus.Nexus, Home: true})
	if slices.Contains(answers, answerHasPath) || slices.Contains(answers, noAnswer) {
		return nil
	}
	return dests
}

// hasOtherPath reports whether this node has a session that counts as another path of the host in an askWelcome
// question. The parameter from is the node that asks.
//
// Normally only a session whose origin is this node counts. A guest with the same initiator name may belong to a
// different program, because several single-path programs may share one name. If the question is about a home, a
// guest from another origin counts too, because a multipath host must not have all its paths redirected.
func (s *Server) hasOtherPath(from uint32, q question) bool {
	return len(s.sessions.of(pair{q.Nexus.Initiator, q.Nexus.Target}, func(e *entry) bool {
		return e.guest == nil || q.Home && e.guest.origin != cmp.Or(q.Origin, from)
	})) > 0
}

// scanTime is how long a new guest is left alone. Linux looks for a session's logical units only after its first login, so a logout during
// that scan leaves the path without a device.
const scanTime = 15 * time.Second

// checkHomeGuests asks the hosts that were redirected to this home, and should not stay, to log in again. A guest
// stays as long as its origin could not serve the login. The result is the number of sessions that it has begun to end.
func checkHomeGuests(ctx context.Context, s *Server, now time.Time) (asked int) {
	peers := peersUp(s)
	silent := map[uint32]bool{}
	for _, e := range s.sessions.all(func(e *entry) bool {
		return e.guest != nil && e.guest.Home && e.begun.Load() && now.Sub(e.info.Since) >= scanTime
	}) {
		q := question{Kind: askWelcome, Nexus: e.nexus.Nexus, Home: true, Origin: e.guest.origin}
		peers = slices.DeleteFunc(peers, func(node uint32) bool { return silent[node] })
		limit, cancel := context.WithTimeout(ctx, s.cfg.Moving.timeout()/asksPerTimeout)
		answers := map[uint32]answer{}
		for i, a := range s.askAll(limit, peers, q) {
			answers[peers[i]], silent[peers[i]] = a, a == noAnswer
		}
		cancel()
		if a := answers[q.Origin]; a != answerYes && a != answerHasPath {
			continue
		}
		delete(answers, q.Origin) // a session at the origin is no independent path
		multipath := s.hasOtherPath(0, q) || slices.Contains(slices.Collect(maps.Values(answers)), answerHasPath)
		s.mu.RLock()
		// While abandoned commands may still take effect, the host's next login would have to wait for them.
		if _, local := s.homeOf(e.target, e.initiator); (multipath || !local) && s.state == serving && time.Now().After(s.moves.settledAt()) {
			s.log.Info("asking a redirected host to log in again at its own portal", "initiator", e.initiator, "target", e.target, "multipath", multipath)
			s.busy.Go(func() { e.drain(context.Background()) })
			asked++
		}
		s.mu.RUnlock()
	}
	return asked
}
