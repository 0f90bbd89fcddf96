package session

import "time"

// keepalive detects a dead peer. If nothing arrives for Config.Ping, it sends a NOP-In. If nothing arrives
// for PingTimeout after that, the session fails. Each session has one timer, which is reset once per
// interval, not per command. A peer that is slowly reading a large response is also considered alive,
// because it cannot receive the ping until it has read that response.
//
//	     heard            heard
//	   .-------.        .-------.
//	   v       |        v       |
//	listening -+--> pinged -----+--> dead
//	    silent for Ping   silent for PingTimeout
type keepalive struct {
	timer  *time.Timer
	bursts uint32 // Session.bursts when the timer was set
	taken  uint32 // Session.taken when the timer was set
	pinged bool
}

// discoveryIdle is how long a discovery session may be silent before it is closed. Such a session cannot be
// pinged, because section 4.3 allows only SendTargets and logout in it.
const discoveryIdle = time.Minute

func (l *keepalive) start(s *Session) {
	if s.cfg.Ping < 0 {
		return
	}
	l.bursts, l.taken = s.bursts.Load(), s.taken.Load()
	l.timer = time.AfterFunc(l.interval(s), func() { s.post(func() { l.tick(s) }) })
}

func (l *keepalive) stop() {
	if l.timer != nil {
		l.timer.Stop()
	}
}

func (l *keepalive) interval(s *Session) time.Duration {
	switch {
	case s.nexus == nil:
		return discoveryIdle
	case l.pinged:
		return s.cfg.PingTimeout
	}
	return s.cfg.Ping
}

// tick is called with the session lock held when the timer has expired.
func (l *keepalive) tick(s *Session) {
	if s.dead {
		return
	}
	s.now = s.clock()
	heard, taken := s.bursts.Load(), s.taken.Load()
	if taken != l.taken {
		s.dataAt = s.now // restart the data timeout, because the initiator may not yet have received a queued R2T
	}
	switch {
	case s.starved():
		s.fail(ErrNoData)
		return
	case heard != l.bursts || taken != l.taken:
		l.bursts, l.taken, l.pinged = heard, taken, false
	case l.pinged || s.nexus == nil:
		s.fail(ErrDeadPeer)
		return
	case s.presence != nil:
		l.pinged = true
		s.presence.Ping()
	default:
		l.pinged = true
		s.ping(s.newTTT())
	}
	l.timer.Reset(l.interval(s))
}

// starved reports whether a command is waiting for data and no data at all has arrived for dataTimeout. A
// working initiator would have aborted the command by then. The session is then ended, so that the command's
// buffers do not stay in use indefinitely.
func (s *Session) starved() bool {
	late := s.now - int64(dataTimeout)
	if s.dataAt > late {
		return false
	}
	starved := false
	s.tasks.each(func(t *task) {
		starved = starved || t.phase == collecting && t.since <= late
	})
	return starved
}
