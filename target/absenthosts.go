package target

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/target/login"
)

// absentHosts is a set of hosts that have no session with a target on this node, but may reconnect at any time and retry their queued
// writes, even if the target's LUNs have changed. The zero value is an empty set.
type absentHosts struct {
	mu     sync.Mutex
	hosts  map[login.Nexus]time.Time // when the session or the latest pause ended
	swept  time.Time                 // when expire last went through the set
	limit  int                       // if it is not zero, it replaces maxAbsentHosts
	paused bool                      // no host can reconnect, so none expires
}

// byName identifies the host of a session by its name alone, because it may return with another ISID.
func (e *entry) byName() login.Nexus { return login.Nexus{Initiator: e.initiator, Target: e.target} }

// byISID is like byName, but tells programs apart that share a name, as QEMU and qemu-img do.
func (e *entry) byISID() login.Nexus { return e.nexus.Nexus }

// ReconnectWithin is how long a host is expected back. It covers an outage of some seconds, and the pause between a host's logins.
const ReconnectWithin = 15 * time.Second

// maxAbsentHosts limits the size of absentHosts. Beyond the limit, an arbitrary host is forgotten.
const maxAbsentHosts = 4 * MaxSessions

// maxRetryingHosts is a lower limit for the set to which any client can add names.
const maxRetryingHosts = 2048

// add records that a session has ended now.
func (c *absentHosts) add(who login.Nexus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hosts == nil {
		c.hosts = map[login.Nexus]time.Time{}
	}
	if _, known := c.hosts[who]; !known && len(c.hosts) >= cmp.Or(c.limit, maxAbsentHosts) {
		for h := range c.hosts {
			delete(c.hosts, h)
			break
		}
	}
	c.hosts[who] = time.Now()
}

func (c *absentHosts) has(who login.Nexus) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.hosts[who]
	return ok
}

func (c *absentHosts) all() []login.Nexus {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.hosts))
}

func (c *absentHosts) remove(who login.Nexus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.hosts, who)
}

// forget drops the hosts of a deleted target. The administrator who deleted it was warned that these hosts
// may have queued writes.
func (c *absentHosts) forget(target string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.hosts, func(h login.Nexus, _ time.Time) bool { return h.Target == target })
}

// expire drops the hosts that have been absent for ReconnectWithin. It goes through the set at most ten times a second.
func (c *absentHosts) expire(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.paused && now.Sub(c.swept) >= time.Second/10 {
		maps.DeleteFunc(c.hosts, func(_ login.Nexus, ended time.Time) bool { return now.Sub(ended) >= ReconnectWithin })
		c.swept = now
	}
}

// pause keeps the hosts that have not yet expired, and those that are added later, until resume is called.
func (c *absentHosts) pause() {
	c.expire(time.Now())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = true
}

// resume ends a pause, if there is one, and gives each host the whole of ReconnectWithin again.
func (c *absentHosts) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.paused {
		c.paused = false
		for h := range c.hosts {
			c.hosts[h] = time.Now()
		}
	}
}

// countByTarget returns the number of hosts for each target.
func countByTarget(hosts []login.Nexus) map[string]int {
	count := map[string]int{}
	for _, h := range hosts {
		count[h.Target]++
	}
	return count
}

// namesByTarget returns the initiator names of the hosts of each target.
func namesByTarget(hosts []login.Nexus) map[string][]string {
	names := map[string][]string{}
	for _, h := range hosts {
		names[h.Target] = append(names[h.Target], h.Initiator)
	}
	return names
}

// shutsOut reports whether the access list of a host's target omits that host.
func shutsOut(s *Server, host login.Nexus) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.targets[host.Target]
	return t != nil && t.acl != nil && !t.acl[host.Initiator]
}

// drain asks the host to log out, and waits until the session has ended. The host keeps its disks mounted, and logs in again.
func (e *entry) drain(ctx context.Context) {
	e.drained.Store(true)
	e.session.Drain(ctx, drainGrace)
}

// hostFound records that a host, given by its name, has logged in here or at another node.
func hostFound(s *Server, host login.Nexus) {
	s.lostHosts.remove(host)
	s.retryingHosts.remove(host)
	s.expectedHosts.remove(host) // the HostRecord has no ISIDs
	s.recorder.inherited.remove(host)
	s.recorder.changed()
}

// LostHosts returns, for each target, the number of hosts whose last session on this server ended without a
// logout of their own accord. Targets without such hosts are omitted. Config.Hosts keeps the numbers across restarts.
func (s *Server) LostHosts() map[string]int { return countByTarget(s.lostHosts.all()) }

// ShutOutHosts returns, for each target, the names of those LostHosts that cannot return, because the access list omits them.
func (s *Server) ShutOutHosts() map[string][]string {
	return namesByTarget(slices.DeleteFunc(s.lostHosts.all(), func(h login.Nexus) bool { return !shutsOut(s, h) }))
}

// ExpectedHosts is like LostHosts, but counts only sessions that ended within ReconnectWithin. It includes the hosts that have logged out
// at the server's request, those that it has redirected when they returned, and a host whose login is held. It omits those that are shut out.
// After New or Suspend, that time begins again when a portal opens. ExpectedHosts is safe for concurrent use.
func (s *Server) ExpectedHosts() map[string]int {
	held := s.sessions.all(func(e *entry) bool { return e.target != "" && !e.begun.Load() })
	s.expectedHosts.expire(time.Now())
	count := countByTarget(slices.DeleteFunc(s.expectedHosts.all(), func(h login.Nexus) bool { return shutsOut(s, h) }))
	for _, e := range held {
		count[e.target] = max(count[e.target], 1) // it may be in the set too
	}
	return count
}

// RetryingHosts returns, for each target, the initiators that have tried to resume a session within ReconnectWithin, although the
// target excludes them or no longer exists. Such a host has not restarted. It goes on writing as soon as it is admitted.
// The names are those that the initiators have claimed. RetryingHosts is safe for concurrent use.
func (s *Server) RetryingHosts() map[string][]string {
	s.retryingHosts.expire(time.Now())
	return namesByTarget(s.retryingHosts.all())
}
