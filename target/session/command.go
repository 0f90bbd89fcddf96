package session

import (
	"slices"

	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/scsi"
)

// command handles a SCSI Command PDU (RFC 7143, section 11.3).
func (s *Session) command(c iscsi.SCSICommand) error {
	if s.leave >= quiescing {
		return s.receive(nil) // the session is closing, so discard the command
	}
	if s.tasks.get(c.ITT()) != nil || c.ITT() == iscsi.ReservedTag {
		return rejectf(iscsi.RejectTaskInProgress, "initiator task tag %#x is in use", c.ITT())
	}
	if c.Immediate() && (s.immediate >= maxImmediate || !s.fits(charge(int(c.ExpectedLength())))) {
		return rejectf(iscsi.RejectTooManyImmediate, "%d immediate commands in flight, %d bytes of buffers in use", s.immediate, s.lent)
	}
	if err := s.checkData(c); err != nil {
		return err
	}
	s.acknowledged(c.ExpStatSN())
	t := s.newTask()
	if err := s.describe(t, c); err != nil {
		s.freeTask(t)
		return err
	}
	s.tasks.put(t)
	s.inFlight.Add(1)
	s.commands.Add(1)
	if t.immediate {
		s.immediate++
	}
	s.start(t, refusal(c))
	return s.take(t, s.in.DataLength())
}

// checkData checks a command's announced data lengths and its immediate data (sections 11.3.1.1 and 13.10 to
// 13.14).
func (s *Session) checkData(c iscsi.SCSICommand) error {
	n, expected := s.in.DataLength(), int(c.ExpectedLength())
	switch {
	case n > 0 && !c.Write():
		return protocolError("immediate data with a command that does not write (section 11.3)")
	case n > 0 && !s.par.ImmediateData:
		return protocolError("immediate data, but ImmediateData=No (section 13.11)")
	case n > expected || n > s.par.FirstBurst:
		return protocolError("%d bytes of immediate data, but FirstBurstLength is %d and the expected length is %d (section 13.14)",
			n, s.par.FirstBurst, expected)
	case !c.Final() && !c.Write():
		return protocolError("the F bit is clear in a command that does not write (section 11.3.1.1)")
	case !c.Final() && s.par.InitialR2T:
		return protocolError("unsolicited data announced, but InitialR2T=Yes (section 13.10)")
	}
	return nil
}

// describe copies the PDU's fields into the task.
func (s *Session) describe(t *task, c iscsi.SCSICommand) error {
	t.itt, t.LUN, t.immediate, t.began = c.ITT(), c.LUN(), c.Immediate(), s.now
	t.attr = attributeOf(c.Attribute())
	t.cdb = [16]byte(c.CDB())
	t.CDB = t.cdb[:]
	if len(s.in.AHS()) > 0 {
		a, err := iscsi.ParseAHS(s.in.AHS())
		if err != nil {
			return err
		}
		if a.ExtraCDB != nil {
			t.CDB = append(t.cdb[:16:16], a.ExtraCDB...)
		}
	}
	t.expected = int(c.ExpectedLength())
	t.Expected, t.ExpectedIn, t.OutGot = 0, 0, 0
	t.Out, t.OutLen, t.In, t.InLen = nil, 0, nil, 0
	t.Status, t.Sense, t.Drop, t.Arrival = 0, nil, false, lun.Arrival{}
	switch {
	case c.Read() && c.Write():
		t.flagged = bidirectional
	case c.Write():
		t.flagged, t.Expected = writeData, t.expected
	case c.Read():
		t.flagged, t.ExpectedIn = readData, t.expected
	default:
		t.flagged, t.expected = noData, 0
	}
	t.unsolicited = !c.Final()
	return nil
}

func attributeOf(a iscsi.TaskAttribute) attribute {
	switch a {
	case iscsi.Ordered:
		return ordered
	case iscsi.HeadOfQueue:
		return headOfQueue
	}
	return simple // untagged tasks too (section 11.3.1.2)
}

// These are the sense data for errors that the session detects without the device server. They have the fixed
// format (SPC-4, section 4.5.3).
var (
	senseMessageError = scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeInvalidMessage}.Append(nil, false)
	senseInvalidField = scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeInvalidFieldInCDB}.Append(nil, false)
	senseWrongAmount  = scsi.Sense{Key: scsi.KeyAbortedCommand, Code: scsi.CodeWrongDataAmount}.Append(nil, false)
	senseDataLost     = scsi.Sense{Key: scsi.KeyAbortedCommand, Code: scsi.CodeProtocolCRC}.Append(nil, false)
)

// refusal returns the sense data for a command that the session itself refuses, or nil.
func refusal(c iscsi.SCSICommand) []byte {
	switch {
	case c.Attribute() >= iscsi.ACA:
		// The ACA attribute is valid only during an ACA condition, which this target never establishes
		// (SAM-5, section 8.6.5).
		return senseMessageError
	case c.Read() && c.Write():
		return senseInvalidField // bidirectional commands are not supported
	}
	return nil
}

// start begins a task, or holds it until the memory budget allows it to begin. If the argument refused is not nil,
// the task fails with that sense data.
func (s *Session) start(t *task, refused []byte) {
	if refused != nil {
		t.phase, t.decided, t.since = collecting, true, s.now
		t.Status, t.Sense = uint8(scsi.StatusCheckCondition), refused
		return
	}
	t.charge = charge(max(t.Expected, t.ExpectedIn))
	if !t.immediate && !s.affords(t) {
		t.phase = held
		if n, ok := s.nexus.(arrivals); ok {
			t.Arrival = n.Arrive(t.LUN)
		}
		s.heldTasks = append(s.heldTasks, t)
		return
	}
	s.begin(t)
}

// affords reports whether t can borrow its buffer memory now. A task must wait while any earlier task is held. A
// session that has borrowed nothing may exceed both its own budget and the shared budget, so that even the largest
// task eventually begins.
func (s *Session) affords(t *task) bool {
	return len(s.heldTasks) == 0 && s.fits(t.charge)
}

func (s *Session) fits(charge int) bool {
	return charge == 0 || s.lent == 0 || s.lent+charge <= s.cfg.Budget && s.share.room(s.lent+charge)
}

// charge returns the most memory, in bytes, that a command with a transfer of n bytes can borrow.
func charge(n int) int { return min(n, lun.MaxTransfer) }

// begin gives t to the device server.
func (s *Session) begin(t *task) {
	t.phase, t.begun, t.since = collecting, true, s.now
	s.lent += t.charge
	s.share.set(s.lent)
	s.setOf(t.LUN).enter(t)
	if s.nexus.Begin(&t.Command) == lun.Decided {
		t.decided = true
		return
	}
	t.in = cursor{vec: t.Out}
	for _, p := range t.Out {
		t.want += len(p)
	}
}

// startable reports whether the first held task can begin.
func (s *Session) startable() bool {
	return len(s.heldTasks) > 0 && !s.dead && !s.heldTasks[0].filling && s.fits(s.heldTasks[0].charge)
}

// startHeld begins as many held tasks as the budget allows.
func (s *Session) startHeld() {
	for s.startable() {
		t := s.heldTasks[0]
		s.heldTasks = s.heldTasks[1:]
		if t.phase = collecting; !t.dataLost {
			s.begin(t)
			t.in.fill(t.kept[:min(len(t.kept), t.want)])
		}
		t.kept = nil
		s.advance(t)
	}
}

// setOf returns the task set of a LUN. It searches linearly and moves the match to the front of the list. That is
// fast enough, because initiators use few LUNs and usually the same one repeatedly.
func (s *Session) setOf(lu uint64) *taskSet {
	for i, set := range s.sets {
		if set.lun == lu {
			s.sets[0], s.sets[i] = set, s.sets[0]
			return set
		}
	}
	set := &taskSet{lun: lu}
	if len(s.sets) >= maxSets {
		// The peer can send 2^64 different LUN fields. Keep only the sets that have a task in flight.
		s.sets = slices.DeleteFunc(s.sets, func(set *taskSet) bool { return set.first == nil })
	}
	s.sets = append(s.sets, set)
	return set
}

// advance moves a task forward as far as its data allows.
func (s *Session) advance(t *task) {
	switch {
	case t.phase != collecting || t.unsolicited:
	case t.dataLost && t.r2ts > 0:
	case t.decided && t.Drop:
		s.fail(ErrUnreachable)
	case t.decided:
		s.answer(t)
	case t.collected():
		t.OutGot = t.want
		t.phase = ready
		s.launch(t)
	default:
		s.solicit(t)
	}
}

// launch runs a task that has its data, if the order of its task set allows it.
func (s *Session) launch(t *task) {
	if t.phase == ready && t.enabled {
		t.phase = running
		s.nexus.Run(&t.Command)
	}
}

// complete handles a task that the device server has completed.
func (s *Session) complete(t *task) {
	if t.Drop || t.InDoubt {
		s.inDoubt.Store(true)
	}
	switch {
	case t.Drop:
		// The session fails even if the task was aborted. The task can still take effect, so the initiator
		// must not receive a response that confirms the abort.
		s.fail(ErrUnreachable)
		s.end(t)
	case t.aborted || s.dead:
		s.end(t)
	default:
		s.answer(t)
	}
}

// forget removes t from the task table and from its task set, and runs the tasks that were ordered behind it.
func (s *Session) forget(t *task) {
	t.phase = answered
	s.tasks.remove(t)
	s.inFlight.Add(-1)
	if t.immediate {
		s.immediate--
	}
	if t.set != nil {
		s.enabled = t.set.leave(t, s.enabled[:0])
		for _, e := range s.enabled {
			s.launch(e)
		}
	}
	if s.dead {
		s.reportProgress()
	}
}

// release returns the memory that t borrowed, and frees t.
func (s *Session) release(t *task) {
	if t.begun {
		s.nexus.Finish(&t.Command)
		s.lent -= t.charge
		s.share.set(s.lent)
	}
	s.freeTask(t)
}

// stamp fills in the sequence numbers that every PDU from a target has. If status is true, the PDU consumes a
// StatSN.
func (s *Session) stamp(r iscsi.Response, status bool) {
	r.SetStatSN(s.statSN)
	if status {
		s.statSN++
	}
	s.openWindow()
	r.SetWindow(s.window.CmdWindow)
	s.window.announced = s.window.Last
}

// openWindow raises MaxCmdSN to admit one command for each free slot, unless the memory budget is exhausted.
func (s *Session) openWindow() {
	if s.lent < s.cfg.Budget && len(s.heldTasks) == 0 && s.leave < quiescing {
		s.window.open(s.tasks.count - s.immediate)
	}
}

// reopen sends a NOP-In if the command window has reopened and no pending response will report that to the
// initiator.
func (s *Session) reopen() {
	if s.dead || s.nexus == nil || s.tasks.count > 0 || s.window.announced+1 != s.window.First {
		return
	}
	if s.openWindow(); s.window.reopened() {
		s.nopIn(iscsi.ReservedTag, iscsi.ReservedTag, 0, nil)
	}
}
