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
	// Ping sends a ping. If the initiator answers, the session must pass the tag to Presence.Answered.
	Ping func(tag uint32)
	// Now returns the time since a fixed point. The default is the machine's monotonic clock.
	Now func() time.Duration
}

// Presence keeps the proof that an initiator still waits for the commands of one session. A command starts a change
// of data only while that proof is recent, because an initiator that has given up a path writes the same blocks
// through another one.
//
// Anything that the initiator sends is proof, unless it follows a silence of more than the window. Such data may have
// been held up in the network while the initiator gave up. Only a prompt answer to a ping ends that doubt:
//
//	        silent for more than the window
//	trusted -------------------------------> doubted
//	        <-------------------------------
//	          a ping is answered, with no such silence since it was sent
//
// Data can also be held up without any such silence: a host's kernel goes on sending what is left in a closed socket,
// however slow the link is. Data is therefore proof only up to one window after the last ping that was answered.
//
// The boot code of iPXE and UEFI ignores pings. Presence therefore sends one at the start, and never doubts an
// initiator that has answered none.
//
// It is safe for concurrent use, and no method blocks. A nil *Presence always has proof.
type Presence struct {
	cfg PresenceConfig

	mu       sync.Mutex
	heard    time.Duration // when something last arrived
	proven   time.Duration // when the initiator was last known to be present
	echoed   time.Duration // when the last ping was sent that was answered before the next
	doubted  bool
	answers  bool          // the initiator has answered a ping
	sent     uint32        // the tag of the latest ping; tags count from 1
	sentAt   time.Duration // when that ping was sent
	answered bool          // that ping has been answered
	prompt   uint32        // the lowest tag whose answer would still be prompt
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
	return &Presence{cfg: cfg, heard: now, proven: now, echoed: now}
}

// Heard records that something has arrived from the initiator. It may resume waiting commands.
func (p *Presence) Heard() {
	if p == nil {
		return
	}
	p.mu.Lock()
	now, window := p.cfg.Now(), p.cfg.Window()
	if now-p.heard > window {
		p.doubted, p.prompt = p.answers, p.sent
		if now-p.sentAt > window {
			p.prompt++
		}
	}
	p.heard = now
	p.proceed(now, window)
}

// Answered records the answer to a ping, after Heard has recorded its arrival. It may resume waiting commands.
func (p *Presence) Answered(tag uint32) {
	if p == nil {
		return
	}
	p.mu.Lock()
	if tag > 0 && tag <= p.sent {
		p.answers, p.answered = true, p.answered || tag == p.sent
		p.doubted = p.doubted && tag < p.prompt
		if tag == p.sent {
			p.echoed = p.sentAt
		}
	}
	p.proceed(p.cfg.Now(), p.cfg.Window())
}

// proceed resumes the waiting commands if there is proof, and otherwise asks for it. It is called with mu held, and
// unlocks it.
func (p *Presence) proceed(now, window time.Duration) {
	if !p.answers {
		p.proven = p.heard
	} else if !p.doubted {
		p.proven = max(p.proven, min(p.heard, p.echoed+window))
	}
	var resumed []waiter
	if now-p.proven <= window {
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

// Age returns the age of the proof, and whether it is recent. It also asks for new proof from half the window on, or
// when arriving data no longer counts, so that commands on a working path seldom have to wait.
func (p *Presence) Age() (age time.Duration, recent bool) {
	if p == nil {
		return 0, true
	}
	p.mu.Lock()
	now, window := p.cfg.Now(), p.cfg.Window()
	age = now - p.proven
	p.unlockAndPing(age > window/2 || p.answers && p.heard > p.echoed+window, now, window)
	return age, age <= window
}

// Await calls resume once, from any goroutine, when the proof is recent or the flag aborted is set. That may be before
// Await returns. A caller that sets the flag later must then call Aborted. Callers are resumed in order.
func (p *Presence) Await(aborted *atomic.Bool, resume func()) {
	p.mu.Lock()
	now, window := p.cfg.Now(), p.cfg.Window()
	if aborted.Load() || now-p.proven <= window {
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
	return len(p.waiting) > 0 && p.cfg.Now()-p.proven > p.cfg.Window()
}
