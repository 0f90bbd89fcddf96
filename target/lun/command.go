package lun

// This is the contract between a session and the device server.
//
//	session                                    device server (Nexus)
//	  PDU with CDB      -> Nexus.Begin(c)         parse, check, borrow memory
//	  Data-Out          -> fills c.Out            (immediate, unsolicited, R2T)
//	  all data here     -> Nexus.Run(c)           executes; c.Done(c) once
//	  Data-In, status   <- c.In, c.Status, c.Sense
//	  sent              -> Nexus.Finish(c)        returns the memory
//
// A Command is embedded in the session's task and reused: a command on the hot
// path allocates nothing.

// Command is one SCSI command passing through the device server. The device server owns it from Run until
// Done. At all other times the session owns it.
type Command struct {
	// The session sets these before Begin.
	LUN        uint64         // the 8-byte LUN field, big-endian
	CDB        []byte         // 16 bytes, more with an Extended CDB AHS; not kept after Done
	Expected   int            // ExpectedDataTransferLength of a write-direction command, else 0
	ExpectedIn int            // ExpectedDataTransferLength of a read-direction command, else 0
	Done       func(*Command) // set once for the life of the Command; must not block
	Arrival    Arrival        // from Nexus.Arrive if the command has had to wait for Begin, else zero

	// Begin sets Out and OutLen. OutLen is the number of bytes that the CDB transfers from the initiator.
	// Comparing it with Expected gives the residual. Out is the memory that receives data-out, at most
	// min(OutLen, Expected) bytes. The session discards what the initiator sends beyond that.
	//
	// If the command has already ended (Begin returned Decided), Out is empty and OutLen is zero. The
	// exception is a write that is refused because Expected is not a whole number of blocks: it keeps its
	// OutLen, so that the session can report the residual.
	Out    [][]byte
	OutLen int

	// These are valid when Done is called, or when Begin returns Decided. InLen is the number of bytes that
	// the CDB requests and that are available. Comparing it with ExpectedIn gives the residual. In holds at
	// least the first min(InLen, ExpectedIn) of those bytes. Sense is the sense data without the two-byte
	// length that iSCSI puts in front.
	Status uint8
	In     [][]byte
	InLen  int
	Sense  []byte
	// Drop means that the data cannot be reached. The session must be dropped without sending a SCSI status
	// (docs/internals/target.md).
	Drop bool
	// InDoubt means that the disk could not determine the outcome, so the command may still take effect even
	// if it was aborted.
	InDoubt bool

	// OutGot is the number of bytes of Out that were received. The session sets it before Run.
	OutGot int

	commandState
}

// Verdict is the result of Begin.
type Verdict uint8

const (
	// Wait means that the session fills c.Out, which may be empty, and then calls Run.
	Wait Verdict = iota
	// Decided means that the command has ended in Begin. Status, Sense and In are set, and Done is not
	// called. The session discards any Data-Out that still arrives.
	Decided
)
