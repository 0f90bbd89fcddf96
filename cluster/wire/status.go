package wire

import "fmt"

// Status is the result in a reply. Zero is success.
type Status uint8

const (
	OK          Status = 0
	Miscompare  Status = 1  // CompareAndWrite: From is the first byte of the chunk that differs
	NoSpace     Status = 2  // the write needs new space, and a member has none
	Invalid     Status = 3  // the request is not valid, and never will be
	Medium      Status = 4  // the blocks of Bad are unavailable on every copy
	Redirect    Status = 5  // ask Head, whose link is at Ver
	OldVVer     Status = 6  // the sender's VVer is outdated; VVer is the receiver's: reread the cluster state and resend
	NotReady    Status = 7  // the link is opening or a member is unreachable: try again
	NoLease     Status = 8  // the receiver may not serve (R5): try another node, or try again
	TooOld      Status = 9  // the command was in transit for too long (R13): try again if time is left
	Canceled    Status = 10 // the command never took effect and never will (R12)
	Damaged     Status = 11 // the data did not match its checksums: resend
	Failed      Status = 12 // the receiver's drive has failed
	MissingHere Status = 13 // the receiver knows that it lacks blocks of Bad (R9): ask Head

	statuses = 14
)

var statusNames = [statuses]string{
	OK: "ok", Miscompare: "miscompare", NoSpace: "no space", Invalid: "invalid", Medium: "medium error", Redirect: "redirect",
	OldVVer: "old vver", NotReady: "not ready", NoLease: "no lease", TooOld: "too old", Canceled: "canceled",
	Damaged: "damaged", Failed: "failed", MissingHere: "missing here",
}

func (s Status) String() string {
	if s < statuses {
		return statusNames[s]
	}
	return fmt.Sprintf("status %d", uint8(s))
}

// Flags modify a message.
type Flags uint16

// A receiver rejects a message with any other flag.
const (
	FlagLazy     Flags = 1 << 0 // write-back: may be acknowledged before it is durable (docs/internals/target.md)
	FlagZero     Flags = 1 << 1 // Replicate: the blocks read as zeros, or have Seals; there is no data
	FlagRecovery Flags = 1 << 2 // Replicate: resent with its original Stamp while the link opens (R10)
	FlagMore     Flags = 1 << 3 // the list continues in the next message
	FlagLocal    Flags = 1 << 4 // Read: serve only from this node; otherwise reply Redirect
	FlagMerge    Flags = 1 << 5 // Replicate: a record of a merge, which may use the brick's reserve; since petal 0.3
	FlagErase    Flags = 1 << 6 // Replicate, with FlagZero: remove the blocks from the epoch; since petal 0.3

	flagsKnown = FlagLazy | FlagZero | FlagRecovery | FlagMore | FlagLocal | FlagMerge | FlagErase
)
