package lun

import (
	"errors"

	"petal/target/scsi"
)

// checkRange checks the LBA and number of blocks of a medium access command against the capacity
// (SBC-3 4.4.2 and 5: LOGICAL BLOCK ADDRESS OUT OF RANGE), and sets lba and off. The LBA of a
// command of zero blocks may be one beyond the last block.
func (c *Command) checkRange(lba uint64, blocks uint64) bool {
	capacity := c.path.unit.blocks()
	if lba > capacity || blocks > capacity-lba {
		// INFORMATION is the first LBA that does not exist (SBC-5 4.18.1).
		c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeLBAOutOfRange, HasInfo: true, Info: max(lba, capacity)})
		return false
	}
	c.lba, c.off = lba, lba*c.path.unit.block
	return true
}

// checkTransfer checks the fields that READ, WRITE and similar commands have in common. The result length is the
// number of bytes that the CDB requests.
func (c *Command) checkTransfer() (length int, ok bool) {
	cdb := scsi.CDB(c.CDB)
	if c.row.Len > 6 {
		// Protection information is not supported. For that case SBC-3 table 44 requires that
		// RDPROTECT, WRPROTECT and VRPROTECT are refused unless zero.
		if cdb.Protect() != 0 {
			c.badField(1, 7)
			return 0, false
		}
		c.fua = cdb.FUA()
	}
	blocks := uint64(cdb.Blocks())
	if !c.checkRange(cdb.LBA(), blocks) {
		return 0, false
	}
	if blocks > MaxTransfer/c.path.unit.block {
		c.badField(lengthField(c.row.Len), -1)
		return 0, false
	}
	return int(blocks * c.path.unit.block), true
}

// lengthField returns the offset of the transfer length field in a CDB.
func lengthField(cdbLen uint8) int {
	switch cdbLen {
	case 6:
		return 4
	case 10:
		return 7
	case 12:
		return 6
	default:
		return 10
	}
}

// checkWritable refuses a write if the disk is read-only or SWP is set. Run and Command.wait repeat the check
// inside Unit.gate.
func (c *Command) checkWritable() bool {
	if c.writes = true; c.path.unit.writeProtected() {
		c.check(scsi.Sense{Key: scsi.KeyDataProtect, Code: scsi.CodeWriteProtected})
		return false
	}
	return true
}

// writeProtected returns the WP bit of MODE SENSE.
func (u *Unit) writeProtected() bool { return u.modes().softwareProtect() || u.disk.ReadOnly() }

func beginRead(c *Command) {
	if length, ok := c.checkTransfer(); ok {
		c.n = length
	}
}

func runRead(c *Command) {
	if c.nexus.cfg.Presence.awaited() { // on a slow link, the data of reads would keep the ping from being answered in time
		c.runWhenProven()
		return
	}
	n := c.wanted()
	if n == 0 {
		c.status(scsi.StatusGood)
		c.InLen = c.n
		c.Done(c)
		return
	}
	c.moved = n
	c.path.unit.cfg.Pacer.Begin(n)
	c.path.unit.disk.Read(c.off, n, c.onRead)
}

// wanted returns how many bytes a READ fetches from the disk. This is the initiator's expected length rounded
// up to whole blocks, but no more than the CDB requests. Reading all that the CDB requests could exceed the
// session's memory budget, to which only the expected length was charged.
func (c *Command) wanted() int {
	block := int(c.path.unit.block)
	return min(c.n, (c.ExpectedIn+block-1)/block*block)
}

// readDone completes runRead. The session gets the disk's buffers without a copy.
func (c *Command) readDone(vec [][]byte, loan any, err error) {
	c.path.unit.cfg.Pacer.End(c.moved)
	if err != nil {
		c.diskError(err)
		return
	}
	c.loan = loan
	if !c.fua {
		c.In, c.InLen = vec, c.n
		c.succeed(c.moved)
		return
	}
	c.onMedium(func() {
		c.In, c.InLen = vec, c.n
		c.succeed(c.moved)
	})
}

// onMedium is for commands that report what the medium holds, and not the cache. It calls then when the data that
// the command has read is durable, or ends the command with an error. The flush follows the read, because a write may
// arrive between the two.
func (c *Command) onMedium(then func()) {
	disk := c.path.unit.disk
	if !disk.WriteCache() {
		then()
		return
	}
	disk.Flush(func(err error) {
		if err != nil {
			c.diskError(err)
			return
		}
		then()
	})
}

func beginWrite(c *Command) {
	length, ok := c.checkTransfer()
	if !ok || !c.checkWritable() {
		return
	}
	c.lend(length)
}

// lend borrows the disk's memory for length bytes of data-out. If the initiator intends to send fewer bytes
// (ExpectedDataTransferLength is below the CDB's length), only those are written, and the session reports the
// overflow. The shorter length must still be a multiple of the block length, because a partial block cannot
// be written (RFC 7143 11.4.5.2).
func (c *Command) lend(length int) {
	c.n = min(length, c.Expected)
	if c.n%int(c.path.unit.block) != 0 {
		c.illegal(scsi.CodeInvalidFieldInIU)
		c.OutLen = length
		return
	}
	if c.n > 0 {
		vec, loan, err := c.path.unit.disk.Reserve(c.off, c.n)
		if err != nil {
			c.reserveError(err)
			return
		}
		c.Out, c.loan = vec, loan
	}
	c.OutLen = length
}

// reserveError ends the command in Begin after an error of Reserve.
func (c *Command) reserveError(err error) {
	if s, final := senseOf(err, c.path.unit.block); final {
		c.check(s)
		return
	}
	var busy Busy
	c.Drop = !errors.As(err, &busy) || !busy.Busy()
	c.status(scsi.StatusBusy)
}

func runWrite(c *Command) {
	if !c.gotAll() {
		return
	}
	if c.n == 0 {
		c.finish(scsi.StatusGood)
		return
	}
	claim, ok := c.admit()
	if !ok {
		return
	}
	loan := c.loan
	c.loan, c.Out = nil, nil // the disk takes over the loan
	c.path.unit.cfg.Pacer.Begin(c.n)
	c.path.unit.changes.WriteFor(claim, loan, c.fua, c.onWrite)
}

// gotAll reports whether all requested data-out has arrived. If not, it ends the command.
func (c *Command) gotAll() bool {
	want := 0
	for _, v := range c.Out {
		want += len(v)
	}
	if c.OutGot >= want {
		return true
	}
	c.finishCheck(scsi.Sense{Key: scsi.KeyAbortedCommand, Code: scsi.CodeWrongDataAmount})
	return false
}

func (c *Command) writeDone(err error) {
	c.path.changes.end()
	c.path.unit.cfg.Pacer.End(c.n)
	if err != nil {
		c.diskError(err)
		return
	}
	c.succeed(c.n)
}
