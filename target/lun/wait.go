package lun

import (
	"context"
	"errors"
	"syscall"

	"petal/target/scsi"
)

// Commands that consist of several disk operations run on a goroutine of their own and wait for
// each operation. They use these functions.

// pieceMax is the most data of the medium that such a command holds at a time, in bytes.
const pieceMax = 1 << 20

// wait carries out one disk operation, unless Abort was called before it.
func (c *Command) wait(op func(done func(error))) error {
	if c.aborted.Load() {
		return context.Canceled
	}
	return c.once(op)
}

// errConflict ends a command whose nexus has lost its rights while the command ran.
var errConflict = errors.New("reservation conflict")

// once hands one operation to the disk, if reservations and SWP still allow it, and waits until
// it has ended.
func (c *Command) once(op func(done func(error))) error {
	ended := make(chan error, 1)
	unit := c.path.unit
	phase := unit.judged.enter()
	switch {
	case !c.stillAllowed():
		ended <- errConflict
	case c.writes && unit.writeProtected():
		ended <- syscall.EROFS
	default:
		op(func(err error) { ended <- err })
	}
	unit.judged.leave(phase)
	return <-ended
}

// read reads n bytes at off and passes the vectors to use.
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

// write writes n bytes at off, which fill puts into the vectors.
func (c *Command) write(off uint64, n int, fua bool, fill func(vec [][]byte)) error {
	disk := c.path.unit.disk
	c.moved += n
	return c.wait(func(done func(error)) {
		vec, loan, err := disk.Reserve(off, n)
		if err != nil {
			done(err)
			return
		}
		fill(vec)
		disk.Write(loan, fua, done)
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

// pieces calls f for the parts of n bytes at off. Each part lies within one aligned section of
// size bytes. at counts from the start of the range.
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
