package target

import (
	"errors"
	"net"
)

// errSuspended ends the sessions of a node that may not serve.
var errSuspended = errors.New("this node may not serve the disks now; others may")

// serves reports whether the server accepts logins. The caller holds mu.
func (s *Server) serves() bool { return s.state == serving && !s.suspended }

func (s *Server) isSuspended() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.suspended
}

// Suspend closes all portals and all connections without telling the initiators. They should try
// another node, and anything that this node said might be false. Suspend does not wait for
// commands that the disks are carrying out; their results are discarded. Portals that are added
// later stay closed until Resume. It is safe to call Suspend again.
func (s *Server) Suspend() {
	s.unsettle()
	s.mu.Lock()
	s.suspended = true
	var open []net.Listener
	for _, p := range s.portals {
		if p.listener != nil {
			open = append(open, p.listener)
			p.listener = nil
		}
	}
	s.mu.Unlock()
	for _, l := range open {
		l.Close()
	}
	s.halfOpen.closeAll()
	s.endSessions(func(*entry) bool { return true }, errSuspended)
}

// Resume reopens the portals at their former addresses. If some can't be opened, the others
// serve, the error names those that failed, and the caller must call Resume again. It is safe to
// call Resume when nothing was suspended.
func (s *Server) Resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != serving {
		return nil
	}
	s.suspended = false
	return s.openAll()
}

// openAll opens the portals that are not open. The caller holds mu.
func (s *Server) openAll() error {
	if s.suspended {
		return nil
	}
	var all []error
	for _, p := range s.portals {
		if p.listener != nil {
			continue
		}
		l, err := ListenTCP(p.bound)
		if p.err = err; err != nil {
			all = append(all, err)
			continue
		}
		s.open(p, l)
	}
	return errors.Join(all...)
}

// open accepts connections for a portal. The caller holds mu.
func (s *Server) open(p *portal, l net.Listener) {
	p.listener = l
	s.busy.Add(1)
	go s.accept(p, l)
}

// PortalInfo describes a portal.
type PortalInfo struct {
	Address   string // where it listens, or should listen
	TPGT      uint16
	Listening bool
	Err       error // why it could not be opened; also nil while suspended
}

// Portals describes this node's portals, in the order in which they were added.
func (s *Server) Portals() []PortalInfo {
	s.mu.RLock()
	defer s.mu.RUnlock()
	out := make([]PortalInfo, len(s.portals))
	for i, p := range s.portals {
		out[i] = PortalInfo{Address: p.bound, TPGT: p.TPGT, Listening: p.listener != nil, Err: p.err}
	}
	return out
}
