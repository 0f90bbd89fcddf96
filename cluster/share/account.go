package share

import (
	"time"

	"petal/cluster/waits"
)

const chunkBytes = 64 << 10

// Use describes requests that a drive has in flight. The zero value describes none.
type Use struct {
	cost int64 // in bytes
	job  bool
	slot *userSlot // may be nil
}

// Begin reports that requests have been sent to the drive, for a job or for a host. The caller must pass the result to End.
// The number of requests is 0 for data that shares its request with others. Begin does not block.
func (s *Scheduler) Begin(user waits.User, requests, bytes int) Use {
	if s == nil {
		return Use{}
	}
	u := Use{cost: int64(requests)*s.medium().request + int64(bytes), job: user.Work != waits.Host}
	switch {
	case u.cost == 0:
	case u.job:
		u.slot = s.jobUsers.enter(user, u.cost)
	default:
		u.slot = s.hostUsers.enter(user, u.cost)
	}
	s.add(u.job, u.cost)
	return u
}

// End reports that the requests have completed. It does not block.
func (s *Scheduler) End(u Use) {
	if u.slot != nil {
		u.slot.cost.Store(0)
	}
	s.add(u.job, -u.cost)
}

func (s *Scheduler) add(job bool, cost int64) {
	if cost == 0 {
		return
	}
	if job || s.engaged.Load() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.advance()
	}
	if job {
		s.engaged.Store(true)
		s.jobs += cost
		return
	}
	s.hosts.Add(cost)
	s.hostAt.Store(int64(s.clock.Now()) + 1)
}

// Contended reports whether hosts have used the drive recently.
func (s *Scheduler) Contended() bool { return s != nil && s.contended() }

func (s *Scheduler) contended() bool {
	at := time.Duration(s.hostAt.Load())
	return at != 0 && (s.hosts.Load() > 0 || s.clock.Now()-at < contendedFor)
}

// repayment returns the time that hosts are owed for each unit that jobs take.
func (s *Scheduler) repayment() float64 {
	c := s.class
	if len(s.waiting[Repair]) > 0 {
		c = Repair
	}
	return (1 - guaranteed[c]) / guaranteed[c]
}

// advance brings the accounts up to the present. It precedes each change of the requests in flight. The mutex is held.
func (s *Scheduler) advance() {
	now, m := s.clock.Now(), s.medium()
	passed, hosts := now-s.at, s.hosts.Load()
	switch {
	case s.jobs > 0 && s.running == 0 && len(s.waiting[Repair]) > 0: // work that did not wait for its turn must not hold up repairs
		s.debt -= passed
	case s.jobs > 0:
		jobs := max(s.jobs, m.request)
		if hosts > 0 {
			hosts = max(hosts, m.request)
		}
		own := time.Duration(float64(passed) * float64(jobs) / float64(jobs+hosts))
		if s.running > 0 {
			s.spent += own
		}
		s.debt += time.Duration(float64(own)*s.repayment()) - (passed - own)
	case hosts > 0:
		s.debt -= passed
	default:
		idle := min(max(now-time.Duration(s.hostAt.Load())-m.anticipation, 0), passed, debtMax)
		s.debt -= passed + (idleFactor-1)*idle
	}
	if s.at, s.debt = now, min(max(s.debt, 0), debtMax); !s.contended() {
		s.debt = 0
	}
	s.resting = s.debt > debtQuantum || s.resting && s.debt > 0
	if _, waits := s.nextClass(); s.debt == 0 && s.jobs == 0 && s.running == 0 && !waits {
		s.engaged.Store(false)
	}
}
