package lun

import (
	"slices"

	"petal/target/scsi"
)

// Bits of byte 1 of WRITE SAME.
const (
	writeSameNDOB   = 0x01 // of the 16-byte CDB
	writeSameUnmap  = 0x08
	writeSameAnchor = 0x10
)

func beginWriteSame(c *Command) {
	cdb := scsi.CDB(c.CDB)
	blocks := uint64(cdb.Blocks())
	switch {
	case cdb.Protect() != 0:
		c.badField(1, 7)
	case c.CDB[1]&writeSameAnchor != 0:
		c.badField(1, 4) // ANC_SUP is 0
	case !c.checkRange(cdb.LBA(), blocks):
	case blocks == 0 || blocks > writeSameBlocksMax:
		c.badField(lengthField(c.row.Len), -1) // WSNZ is 1
	case !c.checkWritable():
	case c.row.Len == 16 && c.CDB[1]&writeSameNDOB != 0:
		// There is no data-out: the blocks are overwritten with zeros.
	default:
		c.takeData(int(c.path.unit.block))
	}
	// c.n is not set, because the range may be longer than MaxTransfer.
}

// runWriteSame zeroes the range if the pattern is all zeros. That allocates no space, with or without UNMAP. Any
// other pattern is written to the range piece by piece.
func runWriteSame(c *Command) {
	if !c.gotAll() {
		return
	}
	n := uint64(scsi.CDB(c.CDB).Blocks()) * c.path.unit.block
	unmap := c.CDB[1]&writeSameUnmap != 0
	pattern := c.param
	go func() {
		if allZero(pattern) {
			c.end(c.zero(c.off, n, unmap))
			return
		}
		c.end(pieces(c.off, n, pieceMax, func(off uint64, n int, _ uint64) error {
			return c.write(off, n, false, func(vec [][]byte) { fillPattern(vec, pattern) })
		}))
	}()
}

func (c *Command) zero(off, n uint64, unmap bool) error {
	return c.change(func(claim Claim, done func(error)) { c.path.unit.changes.ZeroFor(claim, off, n, unmap, done) })
}

func allZero(b []byte) bool { return !slices.ContainsFunc(b, func(v byte) bool { return v != 0 }) }

// fillPattern fills vectors with a pattern that repeats across them.
func fillPattern(vec [][]byte, pattern []byte) {
	at := 0
	for _, v := range vec {
		for len(v) > 0 {
			k := copy(v, pattern[at:])
			v, at = v[k:], (at+k)%len(pattern)
		}
	}
}

// unmapListMax is the longest UNMAP parameter list that is accepted.
const unmapListMax = 64 << 10

func beginUnmap(c *Command) {
	if c.CDB[1]&1 != 0 {
		c.badField(1, 0) // ANCHOR
		return
	}
	if c.checkWritable() {
		c.takeParam(scsi.CDB(c.CDB).Length(), unmapListMax)
	}
}

// runUnmap checks all descriptors before it unmaps anything (SBC-3 5.28.1: if one is wrong, the
// command ends without having unmapped any).
func runUnmap(c *Command) {
	if !c.gotAll() {
		return
	}
	list, e := scsi.ParseUnmap(nil, c.param)
	if e != nil {
		c.paramError(e, false)
		c.Done(c)
		return
	}
	if !c.checkUnmap(list) {
		c.Done(c)
		return
	}
	go func() {
		block := c.path.unit.block
		for _, d := range list {
			if d.Blocks == 0 {
				continue
			}
			if err := c.zero(d.LBA*block, uint64(d.Blocks)*block, true); err != nil {
				c.end(err)
				return
			}
		}
		c.end(nil)
	}()
}

func (c *Command) checkUnmap(list []scsi.UnmapBlock) bool {
	if len(list) > unmapDescriptorsMax {
		c.badParam(2, -1)
		return false
	}
	total := uint64(0)
	for i, d := range list {
		total += uint64(d.Blocks)
		if total > unmapMax/c.path.unit.block {
			c.badParam(scsi.UnmapListLen(i)+8, -1)
			return false
		}
		if !c.checkRange(d.LBA, uint64(d.Blocks)) {
			return false
		}
	}
	return true
}

func beginSyncCache(c *Command) {
	cdb := scsi.CDB(c.CDB)
	c.checkRange(cdb.LBA(), uint64(cdb.Blocks()))
}

// runSyncCache flushes the whole disk, whatever the range is. It waits for the flush even with IMMED,
// because the initiator would otherwise never learn of a failure.
func runSyncCache(c *Command) {
	c.path.unit.disk.Flush(func(err error) {
		if err != nil {
			c.diskError(err)
			return
		}
		c.finish(scsi.StatusGood)
	})
}

// beginPrefetch checks the range but reads nothing. It returns GOOD instead of CONDITION MET. GOOD tells the
// initiator that some of the blocks might not be in the cache (SBC-3 5.8).
func beginPrefetch(c *Command) {
	cdb := scsi.CDB(c.CDB)
	if c.checkRange(cdb.LBA(), uint64(cdb.Blocks())) {
		c.status(scsi.StatusGood)
	}
}

// lbaStatusMax is the maximum number of descriptors that GET LBA STATUS returns.
const lbaStatusMax = 64

// lbaStatusWalk limits the mapped bytes that one GET LBA STATUS examines, because the disk must look up each
// piece of them. The initiator asks again for the rest.
const lbaStatusWalk = 32 << 20

func beginGetLBAStatus(c *Command) {
	cdb := scsi.CDB(c.CDB)
	if lba := cdb.LBA(); lba >= c.path.unit.blocks() {
		c.check(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: scsi.CodeLBAOutOfRange, HasInfo: true, Info: lba})
		return
	}
	c.checkRange(cdb.LBA(), 0)
}

func runGetLBAStatus(c *Command) {
	allocation := scsi.CDB(c.CDB).Length()
	room := 0
	if allocation >= scsi.LBAStatusHeaderLen {
		room = int((allocation - scsi.LBAStatusHeaderLen) / scsi.LBAStatusLen)
	}
	go func() {
		list, err := c.path.unit.lbaStatus(c.off, min(max(room, 1), lbaStatusMax))
		if err != nil {
			c.diskError(err)
			return
		}
		c.answer(scsi.AppendLBAStatus(nil, list), allocation)
		c.Done(c)
	}()
}

// lbaStatus returns descriptors for the disk, starting at off. The parameter most limits their number. Adjacent
// ranges with the same status are merged into one descriptor. The last descriptor, however, can end before the
// status changes.
func (u *Unit) lbaStatus(off uint64, most int) (list []scsi.LBAStatus, err error) {
	walked := uint64(0)
	for size := u.disk.Size(); len(list) < most && off < size && walked < lbaStatusWalk; {
		mapped, run, err := u.disk.Provisioned(off, size-off)
		if err != nil {
			return nil, err
		}
		run = min(max(run, u.block), 1<<31*u.block) // a descriptor counts blocks in 32 bits
		if off%chunk == 0 && off+run < size {
			mapped, run = inWholeChunks(mapped, run)
			run = min(run, size-off)
		}
		status := scsi.Deallocated
		if mapped {
			status, walked = scsi.Mapped, walked+run
		}
		blocks := uint32(run / u.block)
		last := len(list) - 1
		switch {
		case last >= 0 && list[last].Status == status && uint64(list[last].Blocks)+uint64(blocks) <= 0xFFFFFFFF:
			list[last].Blocks += blocks
		default:
			list = append(list, scsi.LBAStatus{LBA: off / u.block, Blocks: blocks, Status: status})
		}
		off += run
	}
	return list, nil
}

// inWholeChunks rounds a run that starts at a chunk boundary to whole chunks. A chunk is mapped if any of its
// blocks is. This is needed because Windows rounds each descriptor up to the unmap granularity. If a chunk began
// with a hole and had data after it, Windows would otherwise treat the whole chunk as empty.
func inWholeChunks(mapped bool, run uint64) (bool, uint64) {
	if !mapped && run >= chunk {
		return false, run / chunk * chunk
	}
	return true, (run + chunk - 1) / chunk * chunk
}
