package lun

import (
	"sync/atomic"

	"petal/target/scsi"
)

// commandState is the device server's part of a Command. It is reset by Begin.
type commandState struct {
	nexus     *Nexus
	path      *path
	row       *scsi.Command
	lba       uint64
	off       uint64 // lba as a byte offset
	n         int    // bytes that Run moves to or from the disk
	moved     int    // bytes reported to the Pacer
	loan      any    // buffers borrowed from the disk, or nil
	fua       bool
	writes    bool              // the command has yet to issue a write, so write protection (SWP) must be checked again before it does
	seen      *reservationState // the reservation state that allowed the command; nil if this node's state shows a conflict
	confirmed bool              // this node's reservation state was confirmed to be current

	generation uint64 // see Claim

	aborted atomic.Bool
	job     atomic.Pointer[copyJob] // the job of a copy command, unless it continues in the background

	param []byte // the parameter list, for commands that have one
	one   [1][]byte
	sense [scsi.SenseMax]byte

	// These callbacks are created once per Command, so that passing them does not allocate.
	onRead   func(vec [][]byte, loan any, err error)
	onWrite  func(err error)
	onAnswer func()
}

// handler implements one scsi.Kind of command.
type handler struct {
	// begin checks the CDB and requests data-out with lend or takeParam. It may end the command. It
	// is nil if there is nothing to check.
	begin func(*Command)
	// run executes the command and ends it, for example with finish or succeed. It is nil if begin always
	// ends the command.
	run func(*Command)
	// unpaced means that the response never waits for the Pacer, although the command accesses the medium.
	unpaced bool
}

// undecided is the status of a command that has no result yet.
const undecided = scsi.Status(0xFF)

// Begin starts a command: it finds the unit, reports a unit attention or a reservation conflict,
// checks the CDB and lends memory for data-out. It never blocks. See Command and Verdict.
func (n *Nexus) Begin(c *Command) Verdict {
	c.reset(n)
	row, code := scsi.Lookup(c.CDB)
	c.row = row
	c.path = n.path(c.LUN)
	if c.path == nil {
		c.beginAbsent()
		return Decided
	}
	switch a := c.Arrival; {
	case !a.recorded:
		c.generation = c.path.unit.changes.Generation()
	case a.path == c.path:
		c.generation = a.generation
	default: // the initiator sent the command before the LUN got this unit
		c.status(scsi.StatusBusy)
		return Decided
	}
	if c.is(scsi.KindWriteUsingToken) {
		// Windows asks for the result even if the command is refused before it has a job. It must not get the
		// result of an earlier command.
		n.copies.forget(c.path, scsi.CDB(c.CDB).ListID())
	}
	if !c.precheck(code) {
		return Decided
	}
	h := &handlers[row.Kind]
	if h.begin != nil {
		h.begin(c)
	}
	if c.decided() && c.seen != nil {
		return Decided
	}
	return Wait
}

func (c *Command) reset(n *Nexus) {
	if c.onRead == nil {
		c.onRead, c.onWrite, c.onAnswer = c.readDone, c.writeDone, func() { c.Done(c) }
	}
	c.Status = uint8(undecided)
	c.Out, c.In, c.Sense = nil, nil, nil
	c.OutLen, c.InLen, c.OutGot = 0, 0, 0
	c.Drop, c.InDoubt = false, false
	c.nexus, c.path, c.row = n, nil, nil
	c.lba, c.off, c.n, c.moved = 0, 0, 0, 0
	c.loan, c.fua, c.writes, c.seen, c.confirmed, c.param = nil, false, false, nil, false, nil
	c.aborted.Store(false)
}

func (c *Command) decided() bool { return c.Status != uint8(undecided) }

// precheck makes the checks that are common to all commands: unit attention (SAM-5 5.14), whether the command
// is supported, NACA, and reservations. It reports whether the command may continue. c.row is nil for an
// unsupported command, and code then gives the reason.
//
// If the command conflicts with a reservation but this node's reservation state may be outdated, precheck
// lets the command continue. Run then brings the state up to date and decides.
func (c *Command) precheck(code scsi.Code) bool {
	if c.path.attention.pending() && !c.reportsAttention() && (c.asksReady() || !c.path.attention.mayDefer()) {
		if s, ok := c.path.takeAttention(); ok {
			c.check(s)
			return false
		}
	}
	switch {
	case c.row == nil && code == scsi.CodeInvalidOpcode:
		c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: code})
	case c.row == nil:
		c.badField(1, 4) // the service action
	case scsi.CDB(c.CDB).Control(int(c.row.Len))&scsi.NACA != 0:
		c.badField(int(c.row.Len)-1, 2) // NORMACA is 0
	case c.reservationAllows():
	case c.path.unit.reservations.isCurrent():
		c.status(scsi.StatusReservationConflict)
	}
	return !c.decided()
}

// reportsAttention reports whether the command runs despite a pending unit attention (SAM-5 5.14.1): INQUIRY,
// REPORT LUNS and REQUEST SENSE.
func (c *Command) reportsAttention() bool {
	return c.is(scsi.KindInquiry) || c.is(scsi.KindReportLUNs) || c.is(scsi.KindRequestSense)
}

func (c *Command) is(k scsi.Kind) bool { return c.row != nil && c.row.Kind == k }

// asksReady reports whether the command is TEST UNIT READY, which initiators repeat to collect all unit attentions.
func (c *Command) asksReady() bool { return c.is(scsi.KindTestUnitReady) }

// beginAbsent answers a command to a LUN that has no unit (SPC-4 6.4.1,
// 6.33, 6.39).
func (c *Command) beginAbsent() {
	gone := scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeLUNotSupported}
	switch {
	case c.is(scsi.KindInquiry):
		beginInquiryAbsent(c)
	case c.is(scsi.KindReportLUNs):
		beginReportLUNs(c)
	case c.is(scsi.KindRequestSense):
		c.answer(gone.Append(nil, c.CDB[1]&1 != 0), uint32(c.CDB[4]))
	default:
		c.check(gone)
	}
}

// Run carries out a command whose Begin returned Wait. The session calls it when the data-out has
// arrived. Run does not block, and may return before the command has ended; Done reports the end.
func (n *Nexus) Run(c *Command) {
	// Read the unit now. Once the command has ended, the session may reuse c and overwrite c.path.
	unit := c.path.unit
	phase := unit.gate.enter()
	defer unit.gate.leave(phase)
	switch {
	case c.aborted.Load():
		c.finish(scsi.StatusTaskAborted)
	case c.stillAllowed():
		if c.decided() || c.writes && !c.checkWritable() {
			c.Done(c)
			return
		}
		handlers[c.row.Kind].run(c)
	case unit.reservations.state.Load().unreadable != nil:
		unit.cfg.AfterFunc(dropPause, c.drop) // the reservations are unreadable, so no command is safe
	case c.confirmed || unit.reservations.isCurrent():
		c.finish(scsi.StatusReservationConflict)
	default:
		// This node's state shows a conflict, but may be outdated. The reservation may have been released
		// through another node, and the initiator may know that before this node does. Update the state and
		// check again.
		c.confirmed = true
		c.whenCurrent(func() { n.Run(c) })
	}
}

// stillAllowed reports whether the reservations still allow the command. It repeats the check only if they
// have changed since the last check. The caller has entered Unit.gate.
func (c *Command) stillAllowed() bool {
	return c.seen == c.path.unit.reservations.state.Load() || c.reservationAllows()
}

// Abort asks a running command to end soon. A command with several steps does not begin the next one. Done is
// still called, and until then the current step may take effect. Abort may be called from any goroutine, at
// any time between Begin and Finish.
func (n *Nexus) Abort(c *Command) {
	p := c.path
	c.aborted.Store(true)
	if p != nil {
		p.unit.cfg.Pacer.Aborted()
	}
	n.cfg.Presence.Aborted()
	if j := c.job.Load(); j != nil {
		j.stop()
	}
}

// Finish returns the memory that was lent to a command. The session calls it after the response
// has been sent, or after the command was aborted (after Done, or instead of Run).
func (n *Nexus) Finish(c *Command) {
	if c.loan != nil {
		c.path.unit.disk.Release(c.loan)
		c.loan = nil
	}
	c.Out, c.In, c.Sense, c.param = nil, nil, nil, nil
	c.one[0] = nil
	if c.job.Load() != nil {
		c.job.Store(nil)
	}
	c.path, c.row, c.seen = nil, nil, nil
}

// The following methods end a command. Begin handlers use status, check, badField, badParam and answer, which
// only set the result. Run handlers use finish and finishCheck, which also call Done.

// status sets a status without data.
func (c *Command) status(s scsi.Status) {
	c.Status = uint8(s)
	c.Out = nil
	c.In, c.InLen = nil, 0
	if s != scsi.StatusCheckCondition {
		c.Sense = nil
	}
}

// check sets CHECK CONDITION with sense data.
func (c *Command) check(s scsi.Sense) {
	descriptor := c.path != nil && c.path.unit.modes().descriptorSense()
	c.Sense = s.Append(c.sense[:0], descriptor)
	c.status(scsi.StatusCheckCondition)
}

func (c *Command) illegal(code scsi.Code) {
	c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: code})
}

// badField sets INVALID FIELD IN CDB. The field begins at the given byte and bit.
func (c *Command) badField(at int, bit int8) {
	c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeInvalidFieldInCDB, HasField: true,
		Field: scsi.FieldPointer{InCDB: true, Byte: uint16(at), Bit: bit}})
}

// badParam sets INVALID FIELD IN PARAMETER LIST.
func (c *Command) badParam(at int, bit int8) {
	c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeInvalidFieldInParams, HasField: true,
		Field: scsi.FieldPointer{Byte: uint16(at), Bit: bit}})
}

// answer sets GOOD with data, truncated to the allocation length.
func (c *Command) answer(data []byte, allocation uint32) {
	c.Status = uint8(scsi.StatusGood)
	if uint64(len(data)) > uint64(allocation) {
		data = data[:allocation]
	}
	c.InLen = len(data)
	if len(data) > 0 {
		c.one[0] = data
		c.In = c.one[:1]
	}
}

// finish ends a running command with a status and no data.
func (c *Command) finish(s scsi.Status) {
	c.status(s)
	c.Done(c)
}

// finishCheck ends a running command with sense data.
func (c *Command) finishCheck(s scsi.Sense) {
	c.check(s)
	c.Done(c)
}

// takeParam asks the session to receive a parameter list of length bytes into c.param. It ends the command
// with an error if length exceeds limit or the initiator's expected transfer length.
func (c *Command) takeParam(length uint32, limit int) {
	if length > uint32(limit) || int(length) > c.Expected {
		c.illegal(scsi.CodeParameterListLength)
		return
	}
	c.OutLen = int(length)
	if length > 0 {
		c.param = make([]byte, length)
		c.one[0] = c.param
		c.Out = c.one[:1]
	}
}
