package target

import (
	"maps"
	"sync"
)

// lostHosts holds the hosts whose last session with a target on this node ended without a logout. Such a host
// may reconnect at any time and retry its queued writes, even if the target's LUNs have changed. The zero
// value is an empty set.
type lostHosts struct {
	mu    sync.Mutex
	hosts map[lostHost]struct{}
}

type lostHost struct{ target, initiator string }

// maxLostHosts limits the size of lostHosts. Beyond the limit, an arbitrary host is forgotten.
const maxLostHosts = 4 * MaxSessions

// lost records that a session has ended without a logout.
func (c *lostHosts) lost(target, initiator string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hosts == nil {
		c.hosts = map[lostHost]struct{}{}
	}
	if len(c.hosts) >= maxLostHosts {
		for h := range c.hosts {
			delete(c.hosts, h)
			break
		}
	}
	c.hosts[lostHost{target, initiator}] = struct{}{}
}

// returned records that the host has logged in again or has logged out.
func (c *lostHosts) returned(target, initiator string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.hosts, lostHost{target, initiator})
}

// forget drops the hosts of a deleted target. The administrator who deleted it was warned that these hosts
// may have queued writes.
func (c *lostHosts) forget(target string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.hosts, func(h lostHost, _ struct{}) bool { return h.target == target })
}

// LostHosts returns, for each target, the number of hosts whose last session on this server ended without a
// logout. Targets without such hosts are omitted. The numbers are not kept across restarts.
func (s *Server) LostHosts() map[string]int {
	s.lostHosts.mu.Lock()
	defer s.lostHosts.mu.Unlock()
	count := map[string]int{}
	for h := range s.lostHosts.hosts {
		count[h.target]++
	}
	return count
}
