package lun

import (
	"encoding/binary"

	"petal/target/scsi"
)

// These limits in VPD page B0h do not depend on the Disk. They are in bytes.
const (
	chunk       = 64 << 10 // the unit that a Disk writes atomically
	physical    = 4 << 10  // physical block
	prefetchMax = MaxTransfer
)

// unmapMax is the maximum length of one UNMAP, in bytes. Even if all these blocks are mapped, the command
// must complete within the 30 s that Linux allows.
const unmapMax = 2 << 30

// unmapBlocksReported caps the UNMAP length that is reported to initiators, in logical blocks, because
// libiscsi treats a larger value as an error. Longer commands, up to unmapMax, are still accepted, because a
// host may have read that larger limit from an earlier version of petal.
const unmapBlocksReported = 1 << 20

// writeSameBlocksMax is the maximum number of logical blocks in one WRITE SAME. A nonzero pattern is written
// to each block, so the limit keeps the command well within an initiator's timeout.
const writeSameBlocksMax = 32768

// unmapDescriptorsMax is how many block descriptors one UNMAP may have.
const unmapDescriptorsMax = 255

func beginTestUnitReady(c *Command) { c.status(scsi.StatusGood) }

// beginRequestSense reports a pending unit attention, as parameter data, and
// clears it (SPC-4 6.39, SAM-5 5.14.2).
func beginRequestSense(c *Command) {
	s, _ := c.path.takeAttention()
	c.answer(s.Append(nil, c.CDB[1]&1 != 0), uint32(c.CDB[4]))
}

func allocationOfInquiry(cdb []byte) uint32 { return uint32(binary.BigEndian.Uint16(cdb[3:])) }

func beginInquiry(c *Command) {
	evpd, page := c.CDB[1]&1 != 0, c.CDB[2]
	switch {
	case !evpd && page != 0:
		c.badField(2, -1) // SPC-4 6.4.1: "EVPD 0 and PAGE CODE not zero"
	case !evpd:
		c.answer(c.path.unit.inquiry.Append(nil), allocationOfInquiry(c.CDB))
	default:
		if data := c.vpd(page); data != nil {
			c.answer(data, allocationOfInquiry(c.CDB))
			return
		}
		c.badField(2, -1)
	}
}

func beginInquiryAbsent(c *Command) {
	if c.CDB[1]&1 != 0 || c.CDB[2] != 0 {
		c.badField(2, -1)
		return
	}
	lun, ok := scsi.DecodeLUN(c.LUN)
	c.answer(scsi.AppendInquiryAbsent(nil, ok && lun == 0), allocationOfInquiry(c.CDB))
}

// vpd returns a vital product data page, or nil if the unit has no such page.
func (c *Command) vpd(page uint8) []byte {
	u := c.path.unit
	switch page {
	case scsi.VPDSupported:
		return scsi.AppendVPDSupported(nil)
	case scsi.VPDSerial:
		return scsi.AppendVPDSerial(nil, u.serial)
	case scsi.VPDIdentification:
		group, _ := c.path.portGroups()
		return scsi.Identity{
			NAA: u.naa, Vendor: Vendor, Serial: u.serial,
			TargetPort: c.nexus.cfg.TargetPort,
			PortGroup:  group,
			TargetName: c.nexus.device.name,
			PortalTag:  c.nexus.cfg.TPGT,
		}.AppendVPDIdentification(nil)
	case scsi.VPDExtended:
		return scsi.AppendVPDExtended(nil, u.disk.WriteCache())
	case scsi.VPDThirdPartyCopy:
		return copyLimits.AppendVPD(nil, u.blockExp())
	case scsi.VPDBlockLimits:
		return u.limits().Append(nil)
	case scsi.VPDBlockChars:
		return scsi.AppendVPDBlockCharacteristics(nil)
	case scsi.VPDProvisioning:
		return scsi.AppendVPDProvisioning(nil, thresholdExp(u.block))
	}
	return nil
}

// thresholdExp returns the base-2 logarithm of the number of blocks in a threshold set. A threshold set is
// the unit in which SCSI measures thin-provisioning thresholds, and is always 1 MiB here.
func thresholdExp(block uint64) uint8 {
	if block == 4096 {
		return 8
	}
	return 11
}

// limits returns the limits for VPD page B0h.
func (u *Unit) limits() scsi.BlockLimits {
	b := uint32(u.block)
	return scsi.BlockLimits{
		MaxCompareAndWrite:  1,
		OptimalGranularity:  uint16(physical / b),
		MaxTransfer:         MaxTransfer / b,
		OptimalTransfer:     0, // zero, because Linux would split every request to this length
		MaxPrefetch:         prefetchMax / b,
		MaxUnmap:            min(unmapMax/b, unmapBlocksReported),
		MaxUnmapDescriptors: unmapDescriptorsMax,
		UnmapGranularity:    chunk / b, // UNMAP of a whole chunk always frees space
		MaxWriteSame:        writeSameBlocksMax,
		// A chunk is written atomically, but a write that spans two chunks is not, and this page cannot
		// express that. Initiators that align atomic writes to their length, such as Linux, never cross a
		// chunk boundary. beginWriteAtomic refuses writes that do.
		MaxAtomic:         chunk / b,
		AtomicAlignment:   physical / b,
		AtomicGranularity: physical / b,
	}
}

func beginReportLUNs(c *Command) {
	sel, allocation := c.CDB[2], scsi.CDB(c.CDB).Length()
	var luns []uint16
	switch sel {
	case scsi.SelectNonWellKnown, scsi.SelectAll:
		luns = c.nexus.luns()
	case scsi.SelectWellKnown:
	default:
		c.badField(2, -1)
		return
	}
	// SPC-4 6.33.1: an allocation length below 16 is an error.
	if allocation < 16 {
		c.badField(6, -1)
		return
	}
	c.nexus.knowsLUNs()
	c.answer(scsi.AppendReportLUNs(nil, luns), allocation)
}

func (u *Unit) capacity() scsi.Capacity {
	cap := scsi.Capacity{Blocks: u.blocks(), BlockLength: uint32(u.block), Provisioning: true, ReadsZeros: true}
	if u.block == 512 {
		cap.PhysicalExp = 3
	}
	return cap
}

func beginReadCapacity10(c *Command) {
	cdb := scsi.CDB(c.CDB)
	// SBC-3 5.15.1: with PMI zero, the LBA shall be zero.
	if c.CDB[8]&1 == 0 && cdb.LBA() != 0 {
		c.badField(2, -1)
		return
	}
	c.answer(c.path.unit.capacity().Append10(nil), 8)
}

func beginReadCapacity16(c *Command) {
	cdb := scsi.CDB(c.CDB)
	if c.CDB[14]&1 == 0 && cdb.LBA() != 0 {
		c.badField(2, -1)
		return
	}
	c.answer(c.path.unit.capacity().Append16(nil), cdb.Length())
}
