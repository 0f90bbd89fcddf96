package session

import "time"

// These are the limits of one session. Package iscsi has the limits of single PDUs.
const (
	// DefaultDepth is how many commands the window allows in flight.
	DefaultDepth = 128
	// MaxDepth is the greatest value of Config.Depth.
	MaxDepth = 1024
	// DefaultBudget is how many bytes of buffer memory the commands of one session may borrow from the device
	// server at a time. A single command may always borrow up to lun.MaxTransfer, even if that exceeds the
	// budget.
	DefaultBudget = 64 << 20
	// maxImmediate limits the immediate commands (SCSI and task management) in flight, which are not subject
	// to the command window.
	maxImmediate = 64
	// backlogMax is how many bytes of responses may queue behind a full socket before the session stops
	// reading.
	backlogMax = 1 << 20
	// maxSets is how many task sets a session keeps before it drops the empty ones.
	maxSets = 64
	// burstFlush is how many bytes of responses may accumulate during a burst of requests before they are
	// sent early.
	burstFlush = 256 << 10
	// tasksKept is how many idle tasks a session keeps for reuse.
	tasksKept = DefaultDepth

	// DefaultPing is how long a connection may be silent before the target pings the initiator. DefaultPingTimeout
	// is how long the target then waits for an answer before it closes the connection.
	DefaultPing        = 5 * time.Second
	DefaultPingTimeout = 10 * time.Second
	// dataTimeout is how long commands may wait for Data-Out while none arrives. It exceeds the SCSI timeouts
	// of initiators.
	dataTimeout = 90 * time.Second
	// sendTimeout is how long the last PDUs of a session (the answer to a logout, a Reject) may take
	// to be sent.
	sendTimeout = 2 * time.Second
)
