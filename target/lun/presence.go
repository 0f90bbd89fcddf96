package lun

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// PresenceConfig configures a Presence. None of its functions may block.
type PresenceConfig struct {
	// Window returns the age up to which proof is recent. It must be longer than a round trip to the initiator.
	Window func() time.Duration
	// Ping sends a ping, now or later. If the initiator answers, the session must pass the tag to Presence.Answered.
	Ping func(tag uint32)
	// Now returns the time since a fixed point. The default is the machine's monotonic clock.
	Now func() time.Duration
}

// Presence keeps the proof that an initiator still waits for the commands of one session. A command starts a change
// of data only while that proof is recent, because an initiator that has given up a path writes the same blocks
// through another one.
//
// The proof is the answer to a request of the target: a ping, or a request for data (R2T). It dates from the moment at which
// the request was sent. A command or data is no proof of the time of its arrival: it may have been held up in the network,
// and a host's kernel even goes on sending from a closed socket.
//
// The boot code of iPXE and UEFI ignores pings, and sends nothing while it waits for a command. Presence therefore
// sends a ping at the start, and tells three kinds of initiators apart:
//
//	the initiator                                  its proof
//	has answered any ping                          its latest answer to a request
//	has continued without an answer (PingSeen)     none is needed, so its commands run as long as the session lasts
//	has done neither yet                           anything that arrives
//
// It is safe for concurrent use, and no method blocks. A nil *Presence always has proof.
type Presence struct {
	cfg PresenceConfig

	mu       sync.Mutex
	proven   time.Duration // when the latest request was sent that the initiator has answered
	heard    time.Duration // when anything last arrived; kept only until the initiator answers a ping
	answers  bool          // the initiator has answered a ping
	seen     bool          // the initiator has received a ping
	sent     uint32        // the tag of the latest ping; tags count from 1
	sentAt   time.Duration // when that ping was sent
	answered bool          // that ping has been answered
	waiting  []waiter      // oldest first; empty while the proof is recent
}

type waiter struct {
	aborted *atomic.Bool
	resume  func()
}

// NewPresence returns the Presence of a session that has just logged in.
func NewPresence(cfg PresenceConfig) *Presence {
	if cfg.Now == nil {
		epoch := time.Now()
		cfg.Now = func() time.Duration { return time.Since(epoch) }
	}
	now := cfg.Now()
	return &Presence{cfg: cfg, proven: now, heard: now}
}

// Heard records that something has arrived from the initiator. It may resume waiting commands.
func (p *Presence) Heard() {
	if p == nil {
		return
	}
	p.mu.Lock()
	if p.answers && len(p.waiting) == 0 {
		p.mu.Unlock()
		return
	}
	if !p.answers {
		p.heard = p.cfg.Now()
	}
	p.proceed()
}

// Answered records the answer to a ping. It may resume waiting commands.
func (p *Presence) Answered(tag uint32) {
	if p == nil {
		return
	}
	p.mu.Lock()
	p.answers = p.answers || tag > 0 && tag <= p.sent
	if tag == p.sent && tag > 0 { // the answer to an earlier ping would be too old
		p.answered, p.proven = true, max(p.proven, p.sentAt)
	}
	p.proceed()
}

// Delivered records that the initiator has begun to send data for which the target asked at the given time, on the clock
// PresenceConfig.Now. That does not show that it answers pings. Delivered may resume waiting commands.
func (p *Presence) Delivered(askedAt time.Duration) {
	if p == nil {
		return
	}
	p.mu.Lock()
	p.proven = max(p.proven, askedAt)
	p.proceed()
}

// PingSeen records that the initiator has sent a command after it had received a ping. It may resume waiting commands.
func (p *Presence) PingSeen() {
	p.mu.Lock()
	p.seen = true
	p.proceed()
}

// ageAt returns the age of the proof. The caller holds mu.
func (p *Presence) ageAt(now time.Duration) time.Duration {
	switch {
	case p.answers:
		return now - p.proven
	case p.seen:
		return 0
	}
	return now - p.heard
}

// proceed resumes the waiting commands if there is proof, and otherwise asks for it. It is called with mu held, and
// unlocks it.
func (p *Presence) proceed() {
	now, window := p.cfg.Now(), p.cfg.Window()
	var resumed []waiter
	if p.ageAt(now) <= window {
		resumed, p.waiting = p.waiting, nil
	}
	p.unlockAndPing(p.sent == 0 || len(p.waiting) > 0, now, window)
	for _, w := range resumed {
		w.resume()
	}
}

// unlockAndPing unlocks mu. If wanted is set it then sends a ping, unless the answer to a recent one is still to come.
func (p *Presence) unlockAndPing(wanted bool, now, window time.Duration) {
	if !wanted || p.sent > 0 && !p.answered && now-p.sentAt <= window {
		p.mu.Unlock()
		return
	}
	p.sent++
	p.sentAt, p.answered = now, false
	tag := p.sent
	p.mu.Unlock()
	p.cfg.Ping(tag)
}

// Ping sends a ping, unless the answer to a recent one is still to come.
func (p *Presence) Ping() {
	p.mu.Lock()
	p.unlockAndPing(true, p.cfg.Now(), p.cfg.Window())
}

// Age returns the age of the proof, and whether it is recent. From a quarter of the window on it also asks for new proof,
// so that commands on a working path seldom have to wait, and keep nearly all of their time for retries.
func (p *Presence) Age() (age time.Duration, recent bool) {
	if p == nil {
		return 0, true
	}
	p.mu.Lock()
	now, window := p.cfg.Now(), p.cfg.Window()
	age = p.ageAt(now)
	p.unlockAndPing(age > window/4, now, window)
	return age, age <= window
}

// Await calls resume once, from any goroutine, when the proof is recent or the flag aborted is set. That may be before
// Await returns. A caller that sets the flag later must then call Aborted. Callers are resumed in order.
func (p *Presence) Await(aborted *atomic.Bool, resume func()) {
	p.mu.Lock()
	now, window := p.cfg.Now(), p.cfg.Window()
	if aborted.Load() || p.ageAt(now) <= window {
		p.mu.Unlock()
		resume()
		return
	}
	p.waiting = append(p.waiting, waiter{aborted, resume})
	p.unlockAndPing(true, now, window)
}

// Aborted resumes the callers of Await whose flag is set.
func (p *Presence) Aborted() {
	if p == nil {
		return
	}
	var resumed []waiter
	p.mu.Lock()
	p.waiting = slices.DeleteFunc(p.waiting, func(w waiter) bool {
		aborted := w.aborted.Load()
		if aborted {
			resumed = append(resumed, w)
		}
		return aborted
	})
	p.mu.Unlock()
	for _, w := range resumed {
		w.resume()
	}
}

// awaited reports whether a command is waiting for proof.
func (p *Presence) awaited() bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting) > 0 && p.ageAt(p.cfg.Now()) > p.cfg.Window()
}
