package volume

import (
	"errors"
	"fmt"

	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// ErrClosed is the error of every command after Close.
var ErrClosed error = closedError{}

type closedError struct{}

func (closedError) Error() string   { return "cluster: the volume is closed" }
func (closedError) Temporary() bool { return false }

// ErrBusy is the error of a command that has not completed, and that will have no further effect. If the
// command touches several chunks or partial blocks, some of its parts may already have taken effect. The
// cause lies outside this node: the nodes that hold the data did not accept the command before it timed out,
// or a reservation changed while it was in flight. The error has a Busy method, which errors.As can find.
var ErrBusy error = busyError{}

type busyError struct{}

func (busyError) Error() string { return "cluster: the data cannot be reached at the moment" }

// Busy reports that the command may be resent immediately.
func (busyError) Busy() bool { return true }

// MediumError reports that no good copy of some blocks can be read. Other blocks are not affected.
type MediumError struct {
	Off, N  uint64 // byte range on the disk
	Offline bool   // the brick with the only copy is not open, so the data may come back
	Drive   bool   // a drive has failed to read the data, which may be temporary
	Final   bool   // the data has been declared lost
}

func (e *MediumError) Error() string {
	why := "they do not match their checksum"
	switch {
	case e.Final:
		why = "they are permanently lost"
	case e.Offline:
		why = "the brick with their only copy is out of service"
	case e.Drive:
		why = "the drive has reported a read error"
	}
	return fmt.Sprintf("cluster: %d bytes at offset %d cannot be read: %s", e.N, e.Off, why)
}

// Temporary returns false, because repeating the read does not help.
func (e *MediumError) Temporary() bool { return false }

// BadRange returns the first unreadable byte range of the disk.
func (e *MediumError) BadRange() (off, n uint64) { return e.Off, e.N }

// Blocks returns the chunk in which the range begins, and the blocks of that chunk that the range touches.
func (e *MediumError) Blocks() (placement.Chunk, placement.Mask) {
	from := e.Off % placement.ChunkSize
	return placement.Chunk(e.Off / placement.ChunkSize), span{from: int(from), to: int(min(from+e.N, placement.ChunkSize))}.mask()
}

// Cause returns why the range is unreadable. Package replica calls it when a read of a reference's source has
// failed, and passes the cause on.
func (e *MediumError) Cause() replica.Cause {
	switch {
	case e.Final:
		return replica.Declared
	case e.Drive:
		return replica.DriveError
	}
	return replica.Corrupt
}

// clip shortens the range of a MediumError so that it does not begin before the offset "from". This is needed for a
// command that starts inside a block, because errors are reported for whole blocks.
func clip(err error, from uint64) error {
	e, ok := err.(*MediumError)
	if ok && e.Off < from && from-e.Off < e.N {
		return &MediumError{Off: from, N: e.N - (from - e.Off), Offline: e.Offline, Drive: e.Drive, Final: e.Final}
	}
	return err
}

// unreachableError reports that the data is currently unreachable and that the command's outcome is unknown:
// a write may or may not have taken effect. It deliberately hides its cause from errors.Is. For example, if a
// journal fails because the file system is full, the initiator must not see ENOSPC, which it would treat as a
// definite outcome.
type unreachableError struct{ cause error }

func (e *unreachableError) Error() string {
	return "cluster: data cannot be reached: " + e.cause.Error()
}

// Unavailable reports whether a command failed because its data is currently unreachable, so that a later
// attempt may succeed.
func Unavailable(err error) bool {
	_, unreachable := errors.AsType[*unreachableError](err)
	return unreachable || errors.Is(err, ErrBusy)
}

// errIsolated is the error of a command whose data is on nodes that are in service, but that this node has
// been unable to reach for a long time. The error closes the session, so that the initiator switches to a
// node that can reach them.
var errIsolated error = &unreachableError{errors.New("the nodes that hold it are up, but this node cannot connect to them")}

// statusError is a node's reply status as an error.
type statusError wire.Status

func (e statusError) Error() string { return wire.Status(e).String() }
