package brick

import (
	"errors"
	"fmt"
	"io/fs"
	"math/bits"

	"petal/journal"
	"petal/placement"
)

// These are the errors of a brick. Test for them with errors.Is. The concrete error names the thing
// that is concerned, and mostly has a Hint.
var (
	ErrFailed  = errors.New("brick: failed earlier; it takes no more work")
	ErrClosed  = errors.New("brick: closed")
	ErrNewer   = errors.New("written by a newer version")
	ErrRotten  = errors.New("damaged")
	ErrForeign = errors.New("belongs to someone else")
	ErrNoBrick = errors.New("no brick here")

	// ErrBlocksMissing means that a read has met blocks that this copy lacks. ReadOp.Missing names
	// them.
	ErrBlocksMissing = errors.New("brick: blocks are missing here; another copy has them")

	// ErrBlocksSealed means that a read has met blocks that are read from shards. ReadOp.Seals names them.
	ErrBlocksSealed = errors.New("brick: blocks are sealed; shards have them")
)

// FormatError says what is wrong with something that was read from the disk. errors.Is finds one of
// ErrNewer, ErrRotten, ErrForeign and ErrNoBrick in it.
type FormatError struct {
	Kind  error  // one of the four
	Thing string // what was read, such as "super"
	Why   string
	hint  string
}

func (e *FormatError) Error() string { return fmt.Sprintf("brick: %s: %v: %s", e.Thing, e.Kind, e.Why) }
func (e *FormatError) Unwrap() error { return e.Kind }

// Hint says what an operator can do about the error.
func (e *FormatError) Hint() string { return e.hint }

// HintReplace says what to do if a brick is so damaged that it cannot be opened.
const HintReplace = "where the disks are mirrored, put an empty directory in the brick's place: it is filled from the others (`petal serve --accept-loss` takes it); else restore the node from a backup. `petal brick check` shows how far the damage goes"

func rotten(thing, format string, a ...any) error {
	return &FormatError{ErrRotten, thing, thing + " " + fmt.Sprintf(format, a...), HintReplace}
}

// journalError translates an error of the journal into one of the brick.
func journalError(err error) error {
	switch {
	case errors.Is(err, journal.ErrGone):
		return &FormatError{ErrRotten, "journal", err.Error(), HintLoss}
	case errors.Is(err, fs.ErrNotExist):
		return rotten("journal", "has no segments: %v", err)
	}
	return fmt.Errorf("brick: %w", err)
}

// HintLoss says what to do if a brick is damaged but can be opened nevertheless.
const HintLoss = "where the disks are mirrored, put an empty directory in the brick's place: it is filled from the others (`petal serve --accept-loss` takes it); else restore them from a backup, or `petal serve --accept-loss` serves what those blocks held before"

func newer(thing string, found, known int) error {
	return &FormatError{ErrNewer, thing, fmt.Sprintf("%s has format %d, this petal knows up to %d", thing, found, known),
		"upgrade petal on this node; the data is untouched"}
}

// MediumError says that blocks of a chunk cannot be read: their checksums do not match what was
// written, or the disk refuses to read them. Other blocks of the chunk are not affected.
type MediumError struct {
	Key    placement.Key // chunk, and the node that was asked for
	Blocks placement.Mask
	Cause  error // the read error, or nil for a checksum mismatch
}

func (e *MediumError) Error() string {
	why := "checksum mismatch"
	if e.Cause != nil {
		why = e.Cause.Error()
	}
	return fmt.Sprintf("brick: medium error in family %d node %d chunk %d, %d blocks (mask %#04x): %s",
		e.Key.Family, e.Key.Node, e.Key.Chunk, bits.OnesCount16(uint16(e.Blocks)), uint16(e.Blocks), why)
}

func (e *MediumError) Unwrap() error { return e.Cause }
