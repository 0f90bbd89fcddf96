package session

import "petal/target/serial"

// firstPing finds out when the initiator has received the first ping of its lun.Presence. The ping precedes the response to
// the first command, so a command that acknowledges that response shows it.
type firstPing struct {
	sent, seen bool
	next       serial.StatSN // of the first response after the ping
}

// heard tells the Presence that a PDU has arrived. The session lock is held.
func (s *Session) heard() {
	if s.presence.Heard(); s.presence != nil && !s.firstPing.sent {
		s.run() // sends the ping that Heard has posted
		s.firstPing = firstPing{sent: true, next: s.statSN}
	}
}

// acknowledged handles the ExpStatSN of a command. The session lock is held.
func (s *Session) acknowledged(expected serial.StatSN) {
	if p := &s.firstPing; p.sent && !p.seen && expected.After(p.next) {
		p.seen = true
		s.presence.PingSeen()
	}
}
