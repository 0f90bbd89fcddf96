package session

import (
	"errors"
	"fmt"

	"petal/target/iscsi"
)

// read reads PDUs from the connection until it fails or the session is over.
func (s *Session) read() error {
	for {
		h, err := s.next()
		if err != nil {
			return err
		}
		s.bursts.Add(1)
		s.lock()
		s.now = s.clock()
		s.heard()
		err = s.burst(h)
		if err == nil && s.dead {
			err = s.err
		}
		for err == nil && s.out.backlogged() && !s.dead {
			s.out.flush()
			s.await()
		}
		if err != nil {
			s.sendError()
		}
		s.unlock()
		if err != nil {
			return err
		}
	}
}

// burst handles a PDU and all further PDUs that are completely in the input buffer.
func (s *Session) burst(h *iscsi.BHS) error {
	for {
		if err := s.handleOrReject(h); err != nil || s.dead || !s.in.Buffered() {
			return err
		}
		if s.out.filling.Pending() > burstFlush {
			s.run()
			s.out.flush()
		}
		var err error
		if h, err = s.next(); err != nil {
			return err
		}
	}
}

// handleOrReject handles one PDU and turns a RejectError into a Reject. If it returns an error, the
// connection is closed.
func (s *Session) handleOrReject(h *iscsi.BHS) error {
	s.header = h
	err := s.handle(h)
	if err == nil {
		return nil
	}
	reject, ok := errors.AsType[*iscsi.RejectError](err)
	if !ok {
		return err
	}
	if err := s.receive(nil); err != nil {
		return err
	}
	s.reject(h, reject.Reason)
	s.log.Info("PDU rejected", "opcode", h.Opcode().String(), "reason", reject.Error())
	if reject.Reason == iscsi.RejectDataDigest || reject.Reason == iscsi.RejectProtocolError {
		// Section 7.8 allows a target without error recovery to close the connection. The initiator then
		// retries the whole command on a new connection.
		return err
	}
	return nil
}

// handle checks the PDU's CmdSN and dispatches it by opcode.
func (s *Session) handle(h *iscsi.BHS) error {
	switch h.Opcode() {
	case iscsi.OpDataOut:
		return s.dataOut(h.DataOut())
	case iscsi.OpSNACK:
		// Section 11.16: ErrorRecoveryLevel 0 does not support retransmission.
		return rejectf(iscsi.RejectSNACK, "SNACK with ErrorRecoveryLevel 0")
	case iscsi.OpSCSICommand, iscsi.OpTaskRequest, iscsi.OpTextRequest, iscsi.OpLogoutReq, iscsi.OpNOPOut:
	case iscsi.OpLoginRequest:
		return protocolError("Login Request in the full-feature phase (section 11.12)")
	default:
		return rejectf(iscsi.RejectCommandNotSupported, "opcode %#x", byte(h.Opcode()))
	}
	if !h.Immediate() {
		switch s.window.accept(h.Request().CmdSN()) {
		case outside:
			// Section 4.2.2.1: "The target MUST silently ignore any
			// non-immediate command outside of this range".
			return s.receive(nil)
		case gap:
			// A single connection delivers PDUs in order, and without error recovery none is retransmitted,
			// so the missing PDU will never arrive.
			return protocolError("CmdSN %d was skipped (section 4.2.2.1)", s.window.First)
		}
	}
	if s.nexus == nil && h.Opcode() != iscsi.OpTextRequest && h.Opcode() != iscsi.OpLogoutReq {
		// Section 4.3: a discovery session allows only SendTargets and logout.
		return rejectf(iscsi.RejectProtocolError, "%v in a discovery session", h.Opcode())
	}
	switch h.Opcode() {
	case iscsi.OpSCSICommand:
		return s.command(h.SCSICommand())
	case iscsi.OpTaskRequest:
		return s.manage(h.TaskRequest())
	case iscsi.OpTextRequest:
		return s.textRequest(h.TextRequest())
	case iscsi.OpLogoutReq:
		return s.logout(h.LogoutRequest())
	}
	return s.nopOut(h.NOPOut())
}

// receive reads the current data segment into vec and discards what does not fit. It releases the session
// lock while it waits, unless the data is already in the input buffer.
func (s *Session) receive(vec [][]byte) error {
	if s.in.DataLength() == 0 {
		return nil
	}
	if s.in.DataBuffered() {
		return s.readSegment(vec)
	}
	s.unlock()
	err := s.readSegment(vec)
	s.lock()
	if err == nil {
		s.presence.Heard() // the header may have arrived long ago
	}
	return err
}

// next returns the next header.
func (s *Session) next() (h *iscsi.BHS, err error) {
	defer s.recoverCall(&err)
	return s.in.Next()
}

// readSegment reads the rest of the current data segment.
func (s *Session) readSegment(vec [][]byte) (err error) {
	defer s.recoverCall(&err)
	if len(vec) > 0 {
		if _, err := s.in.ReadData(vec); err != nil {
			return err
		}
	}
	return s.in.Skip()
}

// receiveCopy reads data that does not belong to a command into new memory. It keeps at most limit bytes, and
// discards the rest of the data segment.
func (s *Session) receiveCopy(limit int) ([]byte, error) {
	b := make([]byte, min(s.in.DataLength(), limit))
	s.oneBuffer[0] = b
	return b, s.receive(s.oneBuffer[:])
}

// sendError waits until queued PDUs that report an error have been sent.
func (s *Session) sendError() {
	s.out.deadline()
	s.run()
	for s.out.flush(); s.out.sending && !s.dead; s.out.flush() {
		s.await()
	}
}

// protocolError returns an error that closes the connection.
func protocolError(format string, args ...any) error {
	return &iscsi.ConnectionError{Why: fmt.Sprintf(format, args...)}
}

// rejectf returns an error that rejects one PDU.
func rejectf(reason iscsi.RejectReason, format string, args ...any) error {
	return &iscsi.RejectError{Reason: reason, Why: fmt.Sprintf(format, args...)}
}
