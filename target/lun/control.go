package lun

import (
	"encoding/binary"
	"slices"

	"petal/target/scsi"
)

func beginModeSense(c *Command) {
	u := c.path.unit
	long := c.row.Len == 10
	page, subpage := c.CDB[2]&0x3F, c.CDB[3]
	control := scsi.PageControl(c.CDB[2] >> 6)
	if control == scsi.PageSaved {
		c.illegal(scsi.CodeSavingNotSupported)
		return
	}
	values := u.modeValues()
	if control == scsi.PageDefault {
		values = new(modes).values(values.WriteCache)
	}
	const dbd, llbaa = 0x08, 0x10
	descriptor := 8
	switch {
	case c.CDB[1]&dbd != 0:
		descriptor = 0
	case long && c.CDB[1]&llbaa != 0:
		descriptor = 16
	}
	specific := scsi.ModeDPOFUA
	if u.writeProtected() {
		specific |= scsi.ModeWP
	}
	data := scsi.AppendModeHeader(nil, long, specific, descriptor, u.capacity())
	data, ok := scsi.AppendModePages(data, page, subpage, control, values)
	if !ok {
		if subpage != scsi.SubpageNone && subpage != scsi.SubpageAll {
			c.badField(3, -1)
		} else {
			c.badField(2, 5)
		}
		return
	}
	scsi.CloseMode(data, long)
	c.answer(data, scsi.CDB(c.CDB).Length())
}

func (u *Unit) modeValues() scsi.ModeValues {
	return u.modes().values(u.disk.WriteCache())
}

// modeListMax is the longest MODE SELECT parameter list that is accepted.
const modeListMax = 1024

func beginModeSelect(c *Command) {
	const pf, sp = 0x10, 0x01
	switch {
	case c.CDB[1]&sp != 0:
		c.badField(1, 0) // SP: saving pages is not supported
	case c.CDB[1]&pf == 0:
		c.badField(1, 4) // there are no vendor specific pages
	default:
		c.takeParam(scsi.CDB(c.CDB).Length(), modeListMax)
	}
}

func firstLogParameter(cdb []byte) uint16 { return binary.BigEndian.Uint16(cdb[5:]) }

func beginLogSense(c *Command) {
	page, subpage := c.CDB[2]&0x3F, c.CDB[3]
	var pages []uint8
	if c.path.unit.cfg.Space != nil {
		pages = append(pages, scsi.LogProvisioning)
	}
	switch first := firstLogParameter(c.CDB); {
	case c.CDB[1]&1 != 0:
		c.badField(1, 0) // SP: saving parameters is not supported
	case subpage != scsi.SubpageNone:
		c.badField(3, -1)
	case page != scsi.LogSupported && !slices.Contains(pages, page):
		c.badField(2, 5)
	case page == scsi.LogSupported && first == 0:
		c.answer(scsi.AppendLogSupported(nil, pages...), scsi.CDB(c.CDB).Length())
	case page == scsi.LogSupported || first > scsi.LogProvisioningLast:
		c.badField(5, -1)
	}
}

// beginStartStop accepts start, stop, and the power conditions in which a disk is ready. Stop only flushes the
// write cache, because other hosts may be using the disk.
func beginStartStop(c *Command) {
	const (
		active    = 0x1
		luControl = 0x7
		start     = 0x01
		loej      = 0x02
		noFlush   = 0x04
	)
	switch power := c.CDB[4] >> 4; power {
	case 0:
		if c.CDB[4]&loej != 0 {
			c.badField(4, 1) // not removable
			return
		}
		if c.CDB[4]&(start|noFlush) != 0 || !c.path.unit.disk.WriteCache() {
			c.status(scsi.StatusGood)
		}
	case active, luControl:
		c.status(scsi.StatusGood)
	default:
		c.badField(4, 7)
	}
}

func beginPreventAllow(c *Command) {
	if c.CDB[4]&2 != 0 {
		c.badField(4, 1)
		return
	}
	// The medium can't be removed anyway, so the setting is only stored.
	c.path.prevented.Store(c.CDB[4]&1 != 0)
	c.status(scsi.StatusGood)
}

// reassignMax is the longest REASSIGN BLOCKS parameter list that is accepted.
const reassignMax = 64 << 10

// beginReassign accepts a list of bad blocks and ignores it, because petal repairs bad blocks automatically.
func beginReassign(c *Command) {
	if c.checkWritable() {
		c.takeParam(uint32(min(c.Expected, reassignMax)), reassignMax)
	}
}

func runReassign(c *Command) {
	if c.gotAll() {
		c.finish(scsi.StatusGood)
	}
}

// beginReadDefectData answers with empty lists.
func beginReadDefectData(c *Command) {
	if c.row.Len == 10 {
		c.answer([]byte{0, c.CDB[2] & 0x1F, 0, 0}, scsi.CDB(c.CDB).Length())
		return
	}
	c.answer([]byte{0, c.CDB[1] & 0x1F, 0, 0, 0, 0, 0, 0}, scsi.CDB(c.CDB).Length())
}

// beginSendDiagnostic accepts the default self-test, which always passes.
func beginSendDiagnostic(c *Command) {
	switch {
	case c.CDB[1]>>5 != 0:
		c.badField(1, 7) // SELF-TEST CODE
	case c.CDB[3]|c.CDB[4] != 0:
		c.badField(3, -1) // no pages to send
	default:
		c.status(scsi.StatusGood)
	}
}

// beginReceiveDiagnostic supports one page, the list of supported pages.
func beginReceiveDiagnostic(c *Command) {
	if c.CDB[1]&1 != 0 && c.CDB[2] != 0 {
		c.badField(2, -1)
		return
	}
	c.answer([]byte{0, 0, 0, 1, 0}, allocationOfInquiry(c.CDB))
}

func beginReportTPG(c *Command) {
	format := c.CDB[1] >> 5
	if format > 1 {
		c.badField(1, 7)
		return
	}
	_, groups := c.path.portGroups()
	data := scsi.AppendPortGroups(nil, format == 1, c.nexus.device.ports.Load().transitionSeconds(), groups)
	c.answer(data, binary.BigEndian.Uint32(c.CDB[6:]))
}

// groupsMax is the longest SET TARGET PORT GROUPS parameter list that is accepted.
const groupsMax = 4 + 4*64

func beginSetTPG(c *Command) { c.takeParam(binary.BigEndian.Uint32(c.CDB[6:]), groupsMax) }

// runSetTPG accepts only the access states that the groups already have, because access states
// are managed implicitly.
func runSetTPG(c *Command) {
	if !c.gotAll() {
		return
	}
	_, groups := c.path.portGroups()
	for at := 4; at < len(c.param); at += 4 {
		if at+4 > len(c.param) {
			c.illegal(scsi.CodeParameterListLength)
			c.Done(c)
			return
		}
		d := c.param[at:]
		if !slices.ContainsFunc(groups, func(g scsi.PortGroup) bool { return d[0]&0xF == g.State && binary.BigEndian.Uint16(d[2:]) == g.Group }) {
			c.badParam(at, -1)
			c.Done(c)
			return
		}
	}
	c.finish(scsi.StatusGood)
}

func beginReportOpcodes(c *Command) {
	const rctdBit = 0x80
	rctd := c.CDB[2]&rctdBit != 0
	options := c.CDB[2] & 7
	allocation := binary.BigEndian.Uint32(c.CDB[6:])
	switch {
	case options == scsi.ReportAllCommands:
		c.answer(scsi.AppendAllCommands(nil, rctd), allocation)
	case options > scsi.ReportEither:
		c.badField(2, 2)
	default:
		data, ok := scsi.AppendOneCommand(nil, options, scsi.Opcode(c.CDB[3]), binary.BigEndian.Uint16(c.CDB[4:]), rctd)
		if !ok {
			c.badField(2, 2)
			return
		}
		c.answer(data, allocation)
	}
}

func beginReportTMFs(c *Command) {
	c.answer(scsi.AppendTMFs(nil, c.CDB[2]&0x80 != 0), binary.BigEndian.Uint32(c.CDB[6:]))
}
