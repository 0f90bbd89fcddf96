package brick

import (
	"errors"
	"fmt"
	"io/fs"
	"math/bits"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// Test for these errors with errors.Is. The concrete error names the affected object and usually has a Hint.
var (
	ErrFailed  = errors.New("brick: out of service because of an earlier failure")
	ErrClosed  = pmap.ErrClosed
	ErrNewer   = defect.ErrNewer
	ErrCorrupt = defect.ErrCorrupt
	ErrForeign = errors.New("belongs to another node or cluster")
	ErrNoBrick = errors.New("no brick here")

	// ErrBlocksMissing means that this copy lacks some blocks of a read. ReadOp.Missing lists them.
	ErrBlocksMissing = errors.New("brick: blocks are missing from this copy and must be read from another")

	// ErrBlocksSealed means that some blocks of a read are stored in shards. ReadOp.Seals lists them.
	ErrBlocksSealed = errors.New("brick: blocks are erasure-coded and must be read from their shards")
)

// HintReplace is the advice for a brick that is too damaged to be opened.
const HintReplace = defect.HintReplace

// unreadableError means that read errors keep a brick from opening. The data may well be intact.
type unreadableError struct {
	error
	lastResort string // the advice if the errors do not end
}

func (e unreadableError) Unwrap() error { return e.error }

// Hint returns advice for the administrator.
func (e unreadableError) Hint() string {
	return "read errors often pass, and nothing has been discarded: check the drive and its connection, and restart the node. " +
		"Only if the errors persist: " + e.lastResort
}

// journalError translates an error of the journal into one of the brick.
func journalError(err error) error {
	switch unreadable := errors.Is(err, journal.ErrUnreadable); {
	case unreadable && errors.Is(err, journal.ErrGone):
		return unreadableError{fmt.Errorf("brick: %w", err), HintLoss}
	case unreadable:
		return unreadableError{fmt.Errorf("brick: %w", err), HintReplace}
	case errors.Is(err, journal.ErrGone):
		return &defect.Error{Kind: ErrCorrupt, Thing: "journal", Why: err.Error(), Advice: HintLoss}
	case errors.Is(err, fs.ErrNotExist):
		return defect.Corrupt("journal", "has no segments: %v", err)
	}
	return fmt.Errorf("brick: %w", err)
}

// HintLoss is the advice for a damaged brick that can still be opened.
const HintLoss = "bring back the nodes that are down; then stop the brick's node, and start it once with `petal node serve --accept-loss-of PATH`: " +
	"the brick gets the affected data from other nodes; disks without another copy lose the writes, and those blocks have their older contents"

// MediumError reports blocks of a chunk that cannot be read, because of a checksum mismatch or a read error.
// The other blocks of the chunk are not affected.
type MediumError struct {
	Key    placement.Key // the chunk, and the epoch at which it was read
	Blocks placement.Mask
	Cause  error // the read error, or nil for a checksum mismatch
}

func (e *MediumError) Error() string {
	why := "checksum mismatch"
	if e.Cause != nil {
		why = e.Cause.Error()
	}
	return fmt.Sprintf("brick: medium error in family %d epoch %d chunk %d, %d blocks (mask %#04x): %s",
		e.Key.Family, e.Key.Node, e.Key.Chunk, bits.OnesCount16(uint16(e.Blocks)), uint16(e.Blocks), why)
}

func (e *MediumError) Unwrap() error { return e.Cause }
