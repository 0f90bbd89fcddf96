package initiator

import (
	"errors"
	"fmt"

	"petal/target/iscsi"
	"petal/target/scsi"
	"petal/target/serial"
)

// Task is one SCSI command. From Submit until Done is called, the session owns all its fields and the memory
// that they refer to. A Task may be reused, and then allocates nothing.
type Task struct {
	LUN       uint64 // the LUN field; see WireLUN
	CDB       [16]byte
	Attribute iscsi.TaskAttribute // Untagged is the zero value
	Immediate bool
	// Expected overrides the Expected Data Transfer Length, to test residuals. If Expected is nil, the length
	// of Out or In is used.
	Expected *uint32
	Out      []byte // data to send; must not be set together with In
	In       []byte // memory for the data that is received
	// Done is called once, by the session's goroutine. It may call Submit, and must not block.
	Done func(*Task)
	User any // for the caller

	// These fields are the result. If Err is set, no response arrived, and the other fields are not
	// valid.
	Err      error
	Response iscsi.ResponseCode
	Status   scsi.Status
	Sense    []byte // in memory that belongs to the Task and is reused
	InLen    int    // number of bytes received in In
	Residual iscsi.Residual
	// Sends counts the transmissions of the command. It can exceed 1 after a reconnection.
	Sends int

	internal
}

// internal is the part of a Task that the session uses.
type internal struct {
	kind    kind
	itt     uint32
	cmdSN   serial.CmdSN
	order   uint64 // number in the order of submission
	dataSN  uint32 // expected in the next Data-In
	r2tSN   uint32 // expected in the next R2T
	control iscsi.BHS
	reply   iscsi.BHS // the response to a control task
	text    []byte    // its data
	onReply func()    // called after reply and text are set, and before Done
}

// kind distinguishes commands from the session's own requests.
type kind uint8

const (
	kindCommand kind = iota
	kindControl      // NOP-Out, task management, text, logout: sent as immediate requests, and never twice
)

// Values of Task.Err.
var (
	ErrClosed  = errors.New("initiator: session closed")
	ErrAborted = errors.New("initiator: task aborted by task management")
)

// StatusError is a SCSI status other than GOOD.
type StatusError struct {
	Response iscsi.ResponseCode
	Status   scsi.Status
	Sense    scsi.Sense
}

func (e *StatusError) Error() string {
	switch {
	case e.Response != iscsi.CommandCompleted:
		return "initiator: " + e.Response.String()
	case e.Status == scsi.StatusCheckCondition:
		return fmt.Sprintf("initiator: %v", e.Sense)
	}
	return fmt.Sprintf("initiator: %v", e.Status)
}

// Failure returns nil if the task completed with GOOD, and otherwise Err or a *StatusError.
func (t *Task) Failure() error {
	if t.Err != nil {
		return t.Err
	}
	if t.Response == iscsi.CommandCompleted && t.Status == scsi.StatusGood {
		return nil
	}
	e := &StatusError{Response: t.Response, Status: t.Status}
	e.Sense, _ = scsi.ParseSense(t.Sense)
	return e
}

// UnitAttention reports whether the task completed with a unit attention. Such a command was not executed and
// should be resent.
func (t *Task) UnitAttention() bool {
	if t.Err != nil || t.Status != scsi.StatusCheckCondition {
		return false
	}
	s, ok := scsi.ParseSense(t.Sense)
	return ok && s.Key == scsi.KeyUnitAttention
}

// expected returns the Expected Data Transfer Length.
func (t *Task) expected() uint32 {
	if t.Expected != nil {
		return *t.Expected
	}
	return uint32(max(len(t.Out), len(t.In)))
}

// renew resets the task before each transmission.
func (t *Task) renew() {
	t.Err, t.Response, t.Status, t.InLen = nil, 0, 0, 0
	t.Sense, t.Residual = t.Sense[:0], iscsi.Residual{}
	t.dataSN, t.r2tSN = 0, 0
}
