package target

import (
	"cmp"
	"errors"
	"net"
	"strings"
)

// errSuspended is the reason for ending the sessions of a suspended node.
var errSuspended = errors.New("this node cannot serve disks at present; hosts should use another node")

// serves reports whether the server accepts logins. The caller holds mu.
func (s *Server) serves() bool { return s.state == serving && !s.suspended }

func (s *Server) isSuspended() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.suspended
}

// Suspend closes all portals and connections without notifying the initiators. It is meant for a node whose
// responses might be wrong, so that the initiators try another node. Suspend does not wait for commands that
// the disks are executing; their results are discarded. Portals that are added later stay closed until
// Resume. Suspend is idempotent.
func (s *Server) Suspend() {
	s.markInDoubt()
	s.mu.Lock()
	s.suspended = true
	s.expectedHosts.pause()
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

// AddClosed adds a portal that cannot be opened at present, for the given reason. Resume tries to open it.
func (s *Server) AddClosed(p Portal, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	bound := p.Listen
	if strings.HasPrefix(bound, ":") {
		bound = "[::]" + bound
	}
	p.Port = cmp.Or(p.Port, p.TPGT)
	s.portals = append(s.portals, &portal{Portal: p, address: cmp.Or(p.Advertise, bound), bound: bound, err: why})
}

// Resume reopens the portals at their previous addresses. If some cannot be opened, the others still serve,
// the error names those that failed, and the caller must call Resume again. It is safe to call Resume on a
// server that is not suspended.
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

// open starts accepting connections for a portal. The caller holds mu.
func (s *Server) open(p *portal, l net.Listener) {
	p.listener = l
	s.expectedHosts.resume()
	s.busy.Add(1)
	go s.accept(p, l)
}

// PortalInfo describes a portal.
type PortalInfo struct {
	Address   string // the address where the portal listens, or should listen
	TPGT      uint16
	Listening bool
	Err       error // why the portal could not be opened; nil if it is only suspended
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
