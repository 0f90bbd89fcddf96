// Package session implements the full-feature phase of one iSCSI session (RFC 7143) with a single connection
// and ErrorRecoveryLevel 0. It handles the command window, data transfer in both directions, SCSI task
// ordering and task management (SAM-5), text requests, NOP and logout. It does not listen or log in, and it
// does not execute SCSI commands. It transfers their data and passes them to package lun, the device server.
//
// Three activities work on a session. The reader and the pump are goroutines, or tasks of an event loop (see
// Runner). Only the activity that holds the session lock changes the session's state:
//
//	reader   One per session. It handles all PDUs that one recv returned, starts
//	         each command immediately, and sends all responses with one writev
//	         when the input buffer holds no further complete PDU.
//	Done     Any goroutine (journal, disks) that completes a command. It pushes
//	         the task on a lock-free stack. If that was the only command in
//	         flight, it also responds, with one non-blocking write. Otherwise it
//	         wakes the pump, which responds to all completed tasks in one batch.
//	pump     One per session. It responds to the tasks that Done has pushed, and
//	         runs posted calls (resets, pings). It never blocks on the connection:
//	         a separate goroutine sends what the socket does not accept right away.
//
// A task goes through these phases:
//
//	SCSI Command
//	    |                 no budget
//	    |------------------------------> held     waits for buffer memory
//	    v Begin                           | budget, in CmdSN order
//	collecting <--------------------------'
//	    |  immediate, unsolicited, solicited data
//	    v
//	  ready      waits for earlier tasks if ordering requires it (order.go)
//	    v Run
//	 running     the device server executes it
//	    v Done
//	answered     the session sends Data-In and status; when the data has been sent,
//	             it calls Finish to return the buffers to the device server
//
// If Begin already decides the result of a command, the task stays in the phase collecting until all its
// unsolicited data has been received and discarded. It then goes directly to the phase answered. An aborted task
// ends immediately, unless it is running; then it ends when the device server calls Done. A task management
// function is answered only when none of the tasks that it aborts can take effect any more.
//
// A RejectError rejects one PDU. Some rejects (see handleOrReject) and all other errors close the connection.
package session
