package session

import (
	"math"
	"time"

	"petal/target/iscsi"
)

// nopOut handles a NOP-Out (RFC 7143, section 11.18). It is either the initiator's ping or its
// answer to a ping of the target.
func (s *Session) nopOut(n iscsi.NOPOut) error {
	if n.ITT() == iscsi.ReservedTag {
		if !n.Immediate() {
			return protocolError("a NOP-Out without a task tag must be immediate (section 11.18)")
		}
		s.presence.Answered(n.TTT())
		return s.receive(nil)
	}
	lu, itt := n.LUN(), n.ITT()
	echo, err := s.receiveCopy(s.par.MaxSend)
	if err != nil {
		return err
	}
	s.nopIn(itt, iscsi.ReservedTag, lu, echo)
	return nil
}

// nopIn sends a NOP-In (section 11.19). Only the response to a ping consumes a StatSN.
func (s *Session) nopIn(itt, ttt uint32, lu uint64, data []byte) {
	n := s.out.begin(iscsi.OpNOPIn).NOPIn()
	n.SetLUN(lu)
	n.SetITT(itt)
	n.SetTTT(ttt)
	s.stamp(n.Response, itt != iscsi.ReservedTag)
	s.out.filling.AppendBytes(n.BHS, data)
}

// logout handles a Logout Request (section 11.14). The session has only one connection, so
// closing the connection and closing the session are the same.
func (s *Session) logout(l iscsi.LogoutRequest) error {
	itt, reason, cid := l.ITT(), l.Reason(), l.CID()
	if err := s.receive(nil); err != nil {
		return err
	}
	code := iscsi.LogoutDone
	switch {
	case reason == iscsi.LogoutRecovery:
		code = iscsi.LogoutRecoveryUnsupported
	case reason == iscsi.LogoutConnection && cid != s.cfg.CID:
		code = iscsi.LogoutCIDNotFound
	case reason > iscsi.LogoutRecovery:
		return rejectf(iscsi.RejectInvalidPDUField, "logout reason %d", reason)
	}
	if code != iscsi.LogoutDone {
		s.logoutReply(itt, code)
		return nil
	}
	s.log.Debug("logout", "reason", reason.String())
	s.leave = loggingOut
	// Section 11.14: a logout terminates the tasks in flight, which get no response.
	s.abortAll(func(*task) bool { return true }, false, func() {
		s.lost = false
		answer := func() {
			s.logoutReply(itt, iscsi.LogoutDone)
			s.closeWhenSent(errLoggedOut)
		}
		if s.nexus == nil {
			answer()
			return
		}
		s.nexus.EndCopies(func() { s.post(answer) })
	})
	return nil
}

func (s *Session) logoutReply(itt uint32, code iscsi.LogoutCode) {
	r := s.out.begin(iscsi.OpLogoutResp).LogoutResponse()
	r.SetITT(itt)
	r.SetCode(code)
	r.SetTime2Wait(uint16(s.par.Time2Wait))
	r.SetTime2Retain(uint16(s.par.Time2Retain))
	s.stamp(r.Response, true)
	s.out.filling.Append(r.BHS, nil, nil)
}

// reject sends a Reject that contains the header of the bad PDU (section 11.17).
func (s *Session) reject(bad *iscsi.BHS, reason iscsi.RejectReason) {
	header := append([]byte(nil), bad[:]...)
	r := s.out.begin(iscsi.OpReject).Reject()
	r.SetReason(reason)
	r.SetITT(iscsi.ReservedTag)
	s.stamp(r.Response, true)
	s.out.filling.AppendBytes(r.BHS, header)
}

// async sends an Asynchronous Message (section 11.9); times are seconds.
func (s *Session) async(e iscsi.AsyncEvent, p1, p2, p3 uint16) {
	a := s.out.begin(iscsi.OpAsyncMessage).AsyncMessage()
	a.SetITT(iscsi.ReservedTag)
	a.SetEvent(e)
	a.SetParameters(p1, p2, p3)
	s.stamp(a.Response, true)
	s.out.filling.Append(a.BHS, nil, nil)
}

// RequestNegotiation asks the initiator to negotiate parameters with a text request, within the
// given time.
func (s *Session) RequestNegotiation(within time.Duration) {
	s.post(func() {
		if !s.dead {
			s.async(iscsi.AsyncNegotiate, 0, 0, seconds(within))
		}
	})
}

// Drop sends an asynchronous message which announces that the session will be dropped, and then ends the session.
// The parameters wait and retain are the message's Time2Wait and Time2Retain. The parameter why is the error that
// Serve then returns.
func (s *Session) Drop(why error, wait, retain time.Duration) {
	s.closing.Store(true)
	s.post(func() {
		if s.dead || s.leave == sendingLast {
			return
		}
		s.async(iscsi.AsyncDropSession, 0, seconds(wait), seconds(retain))
		s.closeWhenSent(why)
	})
}

// askLogout asks the initiator to log out within the given time.
func (s *Session) askLogout(within time.Duration) {
	if s.dead || s.leave != staying {
		return
	}
	s.leave = requested
	s.async(iscsi.AsyncLogoutRequest, 0, 0, seconds(within))
}

// quiesce stops accepting commands. The session ends when no command is in flight.
func (s *Session) quiesce() {
	if s.dead || s.leave >= quiescing {
		return
	}
	s.leave = quiescing
}

// closeIfDrained ends a quiescing session if nothing is in flight any more.
func (s *Session) closeIfDrained() {
	if s.leave == quiescing && s.tasks.count == 0 {
		s.async(iscsi.AsyncDropConnection, s.cfg.CID, uint16(s.par.Time2Wait), uint16(s.par.Time2Retain))
		s.closeWhenSent(ErrDrained)
	}
}

// closeWhenSent ends the session as soon as everything queued has been sent.
func (s *Session) closeWhenSent(why error) {
	if !s.dead && s.leave != sendingLast {
		s.out.deadline()
		s.why, s.leave = why, sendingLast
	}
}

func seconds(d time.Duration) uint16 {
	return uint16(min(d/time.Second, math.MaxUint16))
}

// textRequest handles a Text Request (section 11.10).
func (s *Session) textRequest(r iscsi.TextRequest) error {
	if s.cfg.Text == nil {
		return rejectf(iscsi.RejectCommandNotSupported, "text")
	}
	request := *r.BHS
	data, err := s.receiveCopy(iscsi.MaxText + 1)
	if err != nil {
		return err
	}
	header, answer, err := s.cfg.Text.Step(request.TextRequest(), data)
	if err != nil {
		return err
	}
	s.par.MaxSend = s.cfg.Text.MaxSend()
	s.stamp(header.Response(), true)
	s.out.filling.AppendBytes(&header, answer)
	return nil
}
