package lun

import (
	"context"
	"errors"
	"syscall"
	"time"

	"petal/target/scsi"
)

// ErrStale is the error of Reservations.Store when the version has changed.
var ErrStale = errors.New("reservations: stale version")

// dropPause is how long the device server waits before it drops a session because of an error that must not
// reach the initiator. Without the pause, a single-path initiator would log in and repeat the command
// immediately. The command is not retried during the pause: the disk has already retried for as long as it
// may, and a later attempt could take effect after the initiator has sent the command again on another path.
const dropPause = time.Second

// Busy is an error from a Disk whose Busy method returns true. It means that the node is healthy but cannot
// reach the data at the moment, and that no further part of the command will be executed. The initiator gets
// status BUSY and retries on the same path. The Disk may already have executed some parts of a write. Until
// the retry succeeds, each block may therefore hold the old or the new data, as after any failed write
// (SBC-3).
type Busy interface {
	error
	Busy() bool
}

// senseOf turns an error of a Disk into sense data. final reports whether the initiator may be given the
// error as the result of its command. If final is false, there is no sense data.
func senseOf(err error, block uint64) (s scsi.Sense, final bool) {
	var medium MediumError
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return scsi.Sense{Key: scsi.KeyDataProtect, Code: scsi.CodeSpaceAllocFailed}, true
	case errors.Is(err, syscall.EROFS):
		return scsi.Sense{Key: scsi.KeyDataProtect, Code: scsi.CodeWriteProtected}, true
	case errors.Is(err, errUnitGone):
		return scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeLUNotSupported}, true
	case errors.Is(err, syscall.EINVAL):
		// Begin has checked the range, so the disk has shrunk since.
		return scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeLBAOutOfRange}, true
	case errors.As(err, &medium):
		off, _ := medium.BadRange()
		return scsi.Sense{Key: scsi.KeyMediumError, Code: scsi.CodeUnrecoveredRead,
			HasInfo: true, Info: off / block}, true
	}
	return s, false
}

// diskError ends a running command after an error of its disk.
func (c *Command) diskError(err error) {
	s, final := senseOf(err, c.path.unit.block)
	var busy Busy
	canceled := errors.Is(err, context.Canceled)
	c.InDoubt = !canceled && !final && (!errors.As(err, &busy) || !busy.Busy())
	switch {
	case c.InDoubt && c.aborted.Load():
		c.drop() // a response to the abort would promise that the command can no longer take effect
	case canceled || c.aborted.Load():
		c.finish(scsi.StatusTaskAborted)
	case final:
		// Omit INFORMATION for a write. Linux would assume that all blocks before that LBA have been written.
		s.HasInfo = s.HasInfo && !c.writes
		c.finishCheck(s)
	case c.InDoubt:
		c.path.unit.cfg.AfterFunc(dropPause, c.drop)
	case !c.stillAllowed():
		// The disk may have refused the command because another nexus has preempted this one.
		c.finish(scsi.StatusReservationConflict)
	default:
		c.finish(scsi.StatusBusy)
	}
}

// drop ends a running command without a SCSI status.
func (c *Command) drop() {
	c.Drop = true
	c.finish(scsi.StatusBusy)
}
