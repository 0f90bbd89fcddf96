package session

import (
	"errors"

	"petal/target/iscsi"
	"petal/target/scsi"
	"petal/target/serial"
)

// dataOut handles a SCSI Data-Out PDU (RFC 7143, section 11.7). It silently discards data for a task that has
// ended or was aborted, because the initiator may have sent the data before it learned of the task's end.
func (s *Session) dataOut(d iscsi.DataOut) error {
	t := s.tasks.get(d.ITT())
	if t == nil || t.aborted {
		return s.receive(nil)
	}
	if d.TTT() == iscsi.ReservedTag {
		return s.unsolicitedData(t, d)
	}
	if t.r2ts == 0 || t.r2t[0].ttt != d.TTT() {
		for _, r := range t.r2t[:t.r2ts] {
			if r.ttt == d.TTT() {
				return protocolError("Data-Out for a later R2T, but DataSequenceInOrder=Yes (section 13.19)")
			}
		}
		return s.receive(nil)
	}
	return s.solicitedData(t, d)
}

// unsolicitedData accepts data that arrives without an R2T, up to FirstBurstLength.
func (s *Session) unsolicitedData(t *task, d iscsi.DataOut) error {
	n := s.in.DataLength()
	if !t.unsolicited {
		return protocolError("unsolicited data after the F bit (section 11.7.1)")
	}
	if t.received+n > min(s.par.FirstBurst, t.expected) {
		return protocolError("unsolicited data beyond FirstBurstLength or the expected length (section 13.14)")
	}
	if err := s.checkSequence(t, d, t.dataSN); err != nil {
		return err
	}
	t.dataSN++
	if d.Final() {
		t.unsolicited = false
	}
	return s.take(t, n)
}

// solicitedData accepts the data that the oldest R2T has requested.
func (s *Session) solicitedData(t *task, d iscsi.DataOut) error {
	n, r := s.in.DataLength(), &t.r2t[0]
	if err := s.checkSequence(t, d, r.nextDataSN); err != nil {
		return err
	}
	end := t.received + n
	if end > r.end || end == r.end && !d.Final() && !t.dataLost {
		return protocolError("the Data-Out sequence continues at offset %d, but the R2T ends at %d (section 11.8)", end, r.end)
	}
	if d.Final() && end < r.end && !t.dataLost {
		s.failData(t, "less data than the R2T requested", senseWrongAmount)
	}
	s.presence.Delivered(r.sentAt)
	r.nextDataSN++
	if d.Final() {
		t.r2ts--
		copy(t.r2t[:t.r2ts], t.r2t[1:])
	}
	return s.take(t, n)
}

// take receives the current PDU's n bytes of data for t, and then advances t.
func (s *Session) take(t *task, n int) error {
	err := s.place(t, n)
	if t.phase == answered {
		return err // t was aborted meanwhile
	}
	if reject, ok := errors.AsType[*iscsi.RejectError](err); ok && reject.Reason == iscsi.RejectDataDigest {
		s.failData(t, "data digest", senseDataLost)
		s.reject(s.header, reject.Reason)
		err = nil
	}
	if err == nil {
		s.advance(t)
	}
	return err
}

// checkSequence checks a Data-Out PDU's place in its sequence. DataPDUInOrder is always Yes for
// this target (section 13.18).
func (s *Session) checkSequence(t *task, d iscsi.DataOut, dataSN serial.DataSN) error {
	if d.DataSN() != dataSN && !t.dataLost {
		s.failData(t, "DataSN", senseDataLost)
	}
	if int(d.BufferOffset()) != t.received && !t.dataLost {
		return protocolError("buffer offset %d, want %d (section 11.7.6)", d.BufferOffset(), t.received)
	}
	return nil
}

// failData makes a task fail because some of its data is missing. The cause is a digest error, a gap in
// DataSN (which section 7.9 treats as a digest error), or less data than was requested (section 11.4.7.2).
//
// Section 7.8 requires "CHECK CONDITION [...] protocol service CRC error", but "the target MUST wait to
// receive all the data (signaled by a data PDU with the Final bit set for all outstanding R2Ts)". failData
// therefore only sets the result. The task sends no further R2T, and is answered when the outstanding data
// has arrived.
func (s *Session) failData(t *task, why string, sense []byte) {
	s.log.Info("command failed because its data did not arrive intact", "why", why, "itt", t.itt, "lun", t.LUN)
	t.dataLost, t.decided, t.want = true, true, 0
	t.Status, t.Sense = uint8(scsi.StatusCheckCondition), sense
}

// place receives the current data segment, n bytes, into t's buffers. It discards data that the command cannot use.
// If t was aborted while the data was being received, place ends t.
func (s *Session) place(t *task, n int) error {
	if n == 0 {
		return nil
	}
	t.filling = true
	var err error
	if t.phase == held {
		at := len(t.kept)
		t.kept = append(t.kept, make([]byte, n)...)
		s.oneBuffer[0] = t.kept[at:]
		err = s.receive(s.oneBuffer[:])
	} else {
		err = s.receive(pieces(&s.placing, &t.in, min(n, max(0, t.want-t.received))))
	}
	t.filling = false
	t.received += n
	s.dataAt = s.now
	s.bytesIn.Add(uint64(n))
	if t.aborted && t.phase != running {
		s.end(t)
	}
	return err
}

// pieces returns the next n bytes of c as a scatter list, reusing the storage of *vec.
func pieces(vec *[][]byte, c *cursor, n int) [][]byte {
	clear(*vec)
	*vec = (*vec)[:0]
	for n > 0 {
		p := c.next(n)
		*vec = append(*vec, p)
		n -= len(p)
	}
	return *vec
}

// solicit sends R2Ts for the data that is still missing. Each R2T requests at most MaxBurstLength bytes, and
// at most MaxOutstandingR2T of them are outstanding at a time.
func (s *Session) solicit(t *task) {
	if t.r2tSN == 0 {
		t.asked = t.received
	}
	for t.r2ts < min(s.par.MaxOutstandingR2T, len(t.r2t)) && t.asked < t.want {
		n := min(s.par.MaxBurst, t.want-t.asked)
		ttt := s.newTTT()
		r := s.out.begin(iscsi.OpR2T).R2T()
		r.SetLUN(t.LUN)
		r.SetITT(t.itt)
		r.SetTTT(ttt)
		s.stamp(r.Response, false)
		r.SetR2TSN(t.r2tSN)
		r.SetBufferOffset(uint32(t.asked))
		r.SetDesiredLength(uint32(n))
		s.out.filling.Append(r.BHS, nil, nil)
		t.r2tSN++
		t.reply++
		t.asked += n
		t.r2t[t.r2ts] = r2t{ttt: ttt, end: t.asked, sentAt: s.elapsed()}
		t.r2ts++
	}
}

// newTTT returns a new target transfer tag.
func (s *Session) newTTT() uint32 {
	s.nextTTT++
	if s.nextTTT == iscsi.ReservedTag {
		s.nextTTT = 1
	}
	return s.nextTTT
}
