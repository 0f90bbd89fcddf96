package session

import (
	"time"

	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/serial"
)

// phase is the state of a task; see the package comment.
type phase uint8

const (
	held phase = iota
	collecting
	ready
	running
	answered
)

// task is one SCSI command. Tasks are pooled by their session.
type task struct {
	lun.Command
	session *Session
	itt     uint32
	phase   phase
	// immediate is set if the command has the I bit. Such a task takes no slot of the command window.
	immediate bool
	begun     bool // Begin was called, so Finish must be called too
	decided   bool // Begin has already decided the result
	dataLost  bool // data was lost: the task fails when all requested data has arrived
	aborted   bool // the task has been aborted, and ends without a response unless notify is set
	notify    bool // the aborted task gets the status TASK ABORTED instead of no response
	filling   bool // the reader is writing to the task's buffers without the session lock

	flagged  direction // the direction according to the initiator's flags
	expected int       // ExpectedDataTransferLength
	began    int64     // when the command arrived, in nanoseconds of the session's clock
	since    int64     // when the task began to wait for data
	cdb      [16]byte
	charge   int    // bytes of the session's budget that it uses
	kept     []byte // data received while the task is held
	reply    uint32 // number of Data-In and R2T PDUs sent
	sense    [2]byte

	// These fields are for Data-Out. The field want is the number of bytes of the expected data that the command
	// can use. The field received is the number of bytes that have arrived, including discarded data.
	in             cursor
	want, received int
	unsolicited    bool // more unsolicited data will follow, until the F bit
	asked          int  // the offset up to which data was requested or came unsolicited
	dataSN         serial.DataSN
	r2t            [iscsi.MaxOutstandingR2T]r2t // outstanding, oldest first
	r2ts           int
	r2tSN          serial.R2TSN

	waiters []*waiter // notified when the aborted task ends

	chain, next   *task    // links for taskTable and completions
	set           *taskSet // the task set that contains the task; the two fields below link the tasks of that set
	before, after *task
	attr          attribute
	enabled       bool
}

// direction is the R and W bits of a command.
type direction uint8

const (
	noData direction = iota
	readData
	writeData
	bidirectional
)

// r2t is one outstanding R2T.
type r2t struct {
	ttt        uint32
	end        int // the offset after its last byte
	nextDataSN serial.DataSN
	sentAt     time.Duration // on the session's clock; never later than the R2T has left
}

// waiter counts aborted tasks that have not ended yet, and calls done when the count reaches zero.
type waiter struct {
	tasks int
	done  func()
}

// collected reports whether all data that the command needs has arrived.
func (t *task) collected() bool { return !t.unsolicited && t.received >= t.want }

// newTask takes a task from the pool.
func (s *Session) newTask() *task {
	if n := len(s.idle); n > 0 {
		t := s.idle[n-1]
		s.idle = s.idle[:n-1]
		return t
	}
	t := &task{session: s}
	t.Done = func(*lun.Command) { s.done(t) }
	return t
}

// freeTask returns t to the pool. Nothing may refer to it any more.
func (s *Session) freeTask(t *task) {
	if len(s.idle) >= tasksKept {
		return
	}
	t.immediate, t.begun, t.decided, t.dataLost, t.aborted, t.notify, t.filling = false, false, false, false, false, false, false
	t.kept, t.waiters, t.in = nil, nil, cursor{}
	t.want, t.received, t.asked, t.charge = 0, 0, 0, 0
	t.r2ts, t.r2tSN, t.dataSN, t.reply = 0, 0, 0, 0
	s.idle = append(s.idle, t)
}
