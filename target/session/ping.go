package session

import "petal/target/iscsi"

// Before version 1.20, libiscsi gives its answer to a ping the CmdSN of the first PDU in its queue. If that PDU is a Data-Out,
// the number is out of date, and libiscsi drops the connection when it notices. It can have a Data-Out in its queue only while
// the target expects one, and an R2T that follows the ping does no harm. Config.HoldPings therefore delays pings.
//
// The delay takes no proof of presence away, because the answer to an R2T is proof too. If those answers come too late, commands
// wait for proof. The initiator then runs out of commands, sends its remaining data, and gets the ping.

// heldPing is the latest ping that has not been sent yet.
type heldPing struct {
	held bool
	tag  uint32
}

// ping asks the initiator for a NOP-Out with the given tag, now or as soon as it may.
func (s *Session) ping(tag uint32) {
	s.heldPing = heldPing{true, tag}
	s.releasePing()
}

// releasePing sends the held ping, if there is one and the initiator can take it.
func (s *Session) releasePing() {
	if !s.heldPing.held || s.dead || s.leave >= loggingOut || s.cfg.HoldPings && s.expectsData() {
		return
	}
	s.heldPing.held = false
	s.nopIn(iscsi.ReservedTag, s.heldPing.tag, 0, nil)
}

// expectsData reports whether the initiator has yet to begin a Data-Out PDU that it has announced or was asked for.
func (s *Session) expectsData() (expects bool) {
	s.tasks.each(func(t *task) { expects = expects || t.r2ts > 0 || t.unsolicited })
	return expects
}
