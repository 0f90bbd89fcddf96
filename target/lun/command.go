package lun

// This is the contract between a session and the device server.
//
//	session                                    device server (Nexus)
//	  PDU with CDB      -> Nexus.Begin(c)         parse, check, borrow memory
//	  Data-Out          -> fills c.Out            (immediate, unsolicited, R2T)
//	  all data here     -> Nexus.Run(c)           executes; c.Done(c) once
//	  Data-In, status   <- c.In, c.Status, c.Sense
//	  sent              -> Nexus.Finish(c)        memory goes back
//
// A Command is embedded in the session's task and reused: a command on the hot
// path allocates nothing.

// Command is one SCSI command on its way through the device server. It belongs to the session,
// and between Run and Done to the device server.
type Command struct {
	// The session sets these before Begin.
	LUN        uint64         // the 8-byte LUN field, big-endian
	CDB        []byte         // 16 bytes, more with an Extended CDB AHS; not kept after Done
	Expected   int            // ExpectedDataTransferLength of a write-direction command, else 0
	ExpectedIn int            // the same of a read-direction command
	Done       func(*Command) // set once for the life of the Command; must not block

	// Begin sets these. OutLen is the number of bytes that the CDB transfers from the initiator.
	// Comparing it with Expected gives the residual. Out is the memory for the first bytes of
	// data-out, at most min(OutLen, Expected). The session discards what the initiator sends beyond
	// that. If the command has already ended (Begin returned Decided), Out is empty. OutLen is then
	// zero too, except when Expected ends in the middle of a block.
	Out    [][]byte
	OutLen int

	// These are set when Done is called, or by a Begin that returns Decided. InLen is the number of
	// bytes that the CDB requests and that exist. Comparing it with ExpectedIn gives the residual.
	// In holds at least the first min(InLen, ExpectedIn) of them, and perhaps some more. Sense is
	// the sense data without the two-byte length that iSCSI puts in front.
	Status uint8
	In     [][]byte
	InLen  int
	Sense  []byte
	// Drop says that no SCSI status may be sent. The session must be dropped, because the data can't
	// be reached (docs/target.md).
	Drop bool
	// InDoubt says that the disk has left the outcome open, even if the command was aborted.
	InDoubt bool

	// OutGot is the number of bytes of Out that were received. The session sets it before Run.
	OutGot int

	commandState
}

// Verdict is the result of Begin.
type Verdict uint8

const (
	// Wait: the session fills c.Out (it may be empty) and then calls Run.
	Wait Verdict = iota
	// Decided: the command has ended in Begin. Status, Sense and In are set, and Done is not called.
	// The session discards any Data-Out that still arrives.
	Decided
)
