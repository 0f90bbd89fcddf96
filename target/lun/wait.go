package lun

import (
	"context"
	"errors"
	"syscall"

	"petal/target/scsi"
)

// Commands that need several disk operations run on a separate goroutine, and use the functions in this file
// to wait for each operation.

// pieceMax is the most data, in bytes, that such a command holds in memory at a time.
const pieceMax = 1 << 20

// errConflict ends a command whose nexus lost its access while the command was running.
var errConflict = errors.New("reservation conflict")

// wait issues one disk operation, if reservations and SWP still allow it, and waits for it to complete. If the
// command has been aborted, wait returns context.Canceled without issuing the operation.
func (c *Command) wait(op func(done func(error))) error {
	ended := make(chan error, 1)
	unit := c.path.unit
	phase := unit.gate.enter()
	switch {
	case c.aborted.Load():
		ended <- context.Canceled
	case !c.stillAllowed():
		ended <- errConflict
	case c.writes && unit.writeProtected():
		ended <- syscall.EROFS
	default:
		op(func(err error) { ended <- err })
	}
	unit.gate.leave(phase)
	return <-ended
}

// read reads n bytes at off and calls the function use with the data.
func (c *Command) read(off uint64, n int, use func(vec [][]byte)) error {
	disk := c.path.unit.disk
	c.moved += n
	return c.wait(func(done func(error)) {
		disk.Read(off, n, func(vec [][]byte, loan any, err error) {
			if err == nil {
				use(vec)
				disk.Release(loan)
			}
			done(err)
		})
	})
}

// write calls fill to fill the buffers for n bytes, and writes them at off.
func (c *Command) write(off uint64, n int, fua bool, fill func(vec [][]byte)) error {
	unit := c.path.unit
	c.moved += n
	return c.change(func(claim Claim, done func(error)) {
		vec, loan, err := unit.disk.Reserve(off, n)
		if err != nil {
			done(err)
			return
		}
		fill(vec)
		unit.changes.WriteFor(claim, loan, fua, done)
	})
}

// end ends a command that ran on its own goroutine.
func (c *Command) end(err error) {
	if errors.Is(err, errConflict) {
		c.finish(scsi.StatusReservationConflict)
		return
	}
	if err != nil {
		c.diskError(err)
		return
	}
	c.status(scsi.StatusGood)
	c.succeed(c.moved)
}

// pieces splits the n bytes at off at multiples of size, and calls f for each part. The argument at of f is the
// part's offset from the start of the range.
func pieces(off, n, size uint64, f func(off uint64, n int, at uint64) error) error {
	for at := uint64(0); at < n; {
		k := min(n-at, size-(off+at)%size)
		if err := f(off+at, int(k), at); err != nil {
			return err
		}
		at += k
	}
	return nil
}
