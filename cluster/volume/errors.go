package volume

import (
	"errors"
	"fmt"

	"petal/cluster/wire"
)

// ErrClosed is the error of every command after Close.
var ErrClosed error = closedError{}

type closedError struct{}

func (closedError) Error() string   { return "cluster: the volume is closed" }
func (closedError) Temporary() bool { return false }

// ErrBusy is the error of a command that has not been carried out and never will be. A command
// that touches several chunks, or parts of blocks, may have been carried out in some of them.
// The reason lies outside this node: the servers that hold the data could not take the command
// for as long as it may live, or a reservation changed while it was under way. errors.As finds
// its Busy method.
var ErrBusy error = busyError{}

type busyError struct{}

func (busyError) Error() string { return "cluster: the data cannot be reached at the moment" }

// Busy says that the command may be sent again at once.
func (busyError) Busy() bool { return true }

// MediumError says that stored data failed its checksum and that no good copy exists. Other
// blocks are not affected.
type MediumError struct {
	Off, N  uint64 // bytes of the disk
	Offline bool   // the brick with the only copy is not open, so the data may come back
}

func (e *MediumError) Error() string {
	return fmt.Sprintf("cluster: %d bytes at offset %d cannot be read: they do not match their checksum", e.N, e.Off)
}

// Temporary returns false, because repeating the read does not help.
func (e *MediumError) Temporary() bool { return false }

// BadRange is the first unreadable range, in bytes of the disk.
func (e *MediumError) BadRange() (off, n uint64) { return e.Off, e.N }

// clip cuts off the part of a MediumError that lies before from, where the command
// begins inside a block.
func clip(err error, from uint64) error {
	e, ok := err.(*MediumError)
	if ok && e.Off < from && from-e.Off < e.N {
		return &MediumError{Off: from, N: e.N - (from - e.Off), Offline: e.Offline}
	}
	return err
}

// unreachableError leaves the command's outcome open: the data can't be reached now, and
// a write may have happened or not. It hides its cause
// from errors.Is on purpose. A full file system under a failed journal is not
// ENOSPC to the initiator, which would take it for an answer.
type unreachableError struct{ cause error }

func (e *unreachableError) Error() string {
	return "cluster: data cannot be reached: " + e.cause.Error()
}

// Unavailable reports whether a command failed because its data cannot be reached at present, so that it may succeed later.
func Unavailable(err error) bool {
	_, unreachable := errors.AsType[*unreachableError](err)
	return unreachable || errors.Is(err, ErrBusy)
}

// errIsolated ends a command that needs servers which are in service and which this node
// has not reached for long. It ends the session, and the initiator finds a portal of a
// node that reaches them.
var errIsolated error = &unreachableError{errors.New("the nodes that hold them are in service, but this node does not reach them")}

// statusError is a server's answer as an error.
type statusError wire.Status

func (e statusError) Error() string { return wire.Status(e).String() }
