package target

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"time"
)

// The methods in this file reconfigure a running server. A session is affected only if its portal is removed.

// SetTimers changes the corresponding fields of Config. The new values apply to later logins and their
// sessions.
func (s *Server) SetTimers(nopInterval, nopTimeout, loginTimeout time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg.NopInterval, s.cfg.NopTimeout, s.cfg.LoginTimeout = nopInterval, nopTimeout, loginTimeout
}

// ReplacePortals closes the portals whose Listen addresses are in the list "gone", and then opens the portals in
// the list "new". If a new portal cannot be opened, it restores the old portals and returns the error. Initiators
// that are connected through a closed portal are asked to log out, and are disconnected if they have not done so
// after two seconds. They must then reach their disks through other portals.
func (s *Server) ReplacePortals(gone []string, new []Portal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != serving {
		return net.ErrClosed
	}
	old := s.portals
	var closed []*portal
	s.portals = slices.DeleteFunc(slices.Clone(old), func(p *portal) bool {
		if !slices.Contains(gone, p.Listen) {
			return false
		}
		closed = append(closed, p)
		return true
	})
	for _, p := range closed { // close first, because a new portal may use the same port
		if p.listener != nil {
			p.listener.Close()
			p.listener = nil
		}
	}
	var opened []net.Listener
	for _, p := range new {
		l, err := ListenTCP(p.Listen)
		if err != nil {
			for _, l := range opened {
				l.Close()
			}
			s.portals = old
			return errors.Join(err, s.openAll())
		}
		opened = append(opened, l)
	}
	for i, l := range opened {
		s.add(l, new[i])
	}
	s.busy.Add(1)
	go s.leavePortals(closed)
	return nil
}

// leavePortals ends the sessions that use the closed portals.
func (s *Server) leavePortals(closed []*portal) {
	defer s.busy.Done()
	ctx, cancel := context.WithTimeout(context.Background(), drainGrace)
	defer cancel()
	for _, e := range s.sessions.all(func(e *entry) bool { return slices.Contains(closed, e.portal) }) {
		s.busy.Go(func() {
			e.drain(ctx)
			e.session.Close(errPortalRemoved)
		})
	}
}

// Advertise changes the address that discovery reports for a portal. listen identifies the portal by its
// Listen field. If address is empty, discovery reports the address that the portal listens on.
func (s *Server) Advertise(listen, address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.portals {
		if p.Listen == listen {
			p.address = cmp.Or(address, p.bound)
		}
	}
}
