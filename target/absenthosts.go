package target

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"
)

// absentHosts is a set of hosts that have no session with a target on this node, but may reconnect at any time and retry their queued
// writes, even if the target's LUNs have changed. The zero value is an empty set.
type absentHosts struct {
	mu    sync.Mutex
	hosts map[absentHost]time.Time // when the session ended
}

type absentHost struct{ target, initiator string }

// maxAbsentHosts limits the size of absentHosts. Beyond the limit, an arbitrary host is forgotten.
const maxAbsentHosts = 4 * MaxSessions

// add records that a session has ended now.
func (c *absentHosts) add(e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hosts == nil {
		c.hosts = map[absentHost]time.Time{}
	}
	if len(c.hosts) >= maxAbsentHosts {
		for h := range c.hosts {
			delete(c.hosts, h)
			break
		}
	}
	c.hosts[absentHost{e.target, e.initiator}] = time.Now()
}

// remove drops the host of a session.
func (c *absentHosts) remove(e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.hosts, absentHost{e.target, e.initiator})
}

// forget drops the hosts of a deleted target. The administrator who deleted it was warned that these hosts
// may have queued writes.
func (c *absentHosts) forget(target string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.hosts, func(h absentHost, _ time.Time) bool { return h.target == target })
}

// count returns, for each target, the number of hosts that have been absent for less than period.
func (c *absentHosts) count(period time.Duration) map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := map[string]int{}
	for h, ended := range c.hosts {
		if time.Since(ended) < period {
			count[h.target]++
		}
	}
	return count
}

// drain asks the host to log out, and waits until the session has ended. The host keeps its disks mounted, and logs in again.
func (e *entry) drain(ctx context.Context) {
	e.drained.Store(true)
	e.session.Drain(ctx, drainGrace)
}

// LostHosts returns, for each target, the number of hosts whose last session on this server ended without a
// logout. Targets without such hosts are omitted. The numbers are not kept across restarts.
func (s *Server) LostHosts() map[string]int { return s.lostHosts.count(math.MaxInt64) }

// ExpectedHosts is like LostHosts, but counts only sessions that ended less than period ago. It includes the hosts that have logged out
// at the server's request, and those that it has since redirected to another node. It is safe for concurrent use.
func (s *Server) ExpectedHosts(period time.Duration) map[string]int {
	return s.expectedHosts.count(period)
}
