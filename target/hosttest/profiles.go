package hosttest

import (
	"context"

	"petal/target/initiator"
	"petal/target/scsi"
)

// Profile describes how an operating system uses a disk. It is immutable.
type Profile struct {
	Name string

	column  func(rule) reaction
	retries func(initiator.CDB) int // maximum number of retries for the reaction retry
	probe   []request               // commands that Open sends; all must succeed

	// copy and zero offload an operation, and return the number of leading blocks that the host considers
	// done. The host reads and writes the rest. copy is nil if the system does not offload copies.
	copy func(h *Host, ctx context.Context, from, to, blocks uint64) (done uint64, err error)
	zero func(h *Host, ctx context.Context, lba, blocks uint64) (done uint64, err error)
}

// Profiles lists all profiles.
var Profiles = []*Profile{Windows, Linux, ESXi}

// request is a command with its data-out, or with the length of its data-in.
type request struct {
	cdb initiator.CDB
	out []byte
	in  int
}

func inquiry(pages ...uint8) []request {
	all := []request{{cdb: initiator.Inquiry(36), in: 36}, {cdb: initiator.ReportLUNs(4096), in: 4096}, {cdb: initiator.TestUnitReady()}}
	for _, page := range pages {
		all = append(all, request{cdb: initiator.InquiryVPD(page, 255), in: 255})
	}
	return all
}

// modeSense asks for a page with the block descriptor.
func modeSense(page, subpage uint8) request {
	return request{cdb: initiator.CDB{byte(scsi.OpModeSense6), 0, page, subpage, 192}, in: 192}
}

// Windows models the class driver, disk driver and multipath module of Windows. The model omits two commands
// that the real drivers can send: WRITE BUFFER for a firmware update, and SET TARGET PORT GROUPS for targets
// with explicit ALUA. Petal supports neither feature. The probe includes reservation commands, which the real
// drivers forward for applications.
var Windows = &Profile{
	Name:   "Windows",
	column: func(r rule) reaction { return r.windows },
	retries: func(cdb initiator.CDB) int {
		switch op, action := scsi.Opcode(cdb[0]), scsi.CDB(cdb[:]).ServiceAction(); {
		case op == scsi.OpCopyOut && action == scsi.SAWriteUsingToken:
			return 2
		case op == scsi.OpCopyOut, op == scsi.OpCopyIn, op == scsi.OpModeSense6, op == scsi.OpModeSelect6, op == scsi.OpPreventAllow,
			op == scsi.OpReadCapacity10, op == scsi.OpServiceActionIn16 && action != scsi.SAGetLBAStatus:
			return 1
		}
		return 4
	},
	probe: append(inquiry(0x00, 0x80, 0x83, 0x8F, 0xB0, 0xB1, 0xB2),
		request{cdb: initiator.StartStopUnit(1)},
		request{cdb: initiator.ReadCapacity10(), in: 8},
		modeSense(0x3F, 0), modeSense(0x08, 0), modeSense(0x1C, 0),
		request{cdb: initiator.ModeSense10(0x08, 192), in: 192},
		request{cdb: initiator.ReportPortGroups(1024), in: 1024},
		request{cdb: initiator.LogSense(0x0C, 255), in: 255},
		request{cdb: initiator.Read10(0, 0)},
		request{cdb: initiator.CDB{byte(scsi.OpVerify10), 8: 8}},
		request{cdb: initiator.Verify16(0, 256)},
		request{cdb: initiator.CDB{0x07}, out: []byte{0, 0, 0, 4, 0, 0, 0, 0}}, // REASSIGN BLOCKS
		request{cdb: initiator.PreventAllow(1)}, request{cdb: initiator.PreventAllow(0)},
		request{cdb: initiator.PersistentIn(0, 255), in: 255},
		request{cdb: initiator.Reserve6()}, request{cdb: initiator.Release6()},
		request{cdb: initiator.CDB{byte(scsi.OpStartStopUnit), 1}}, // stop with IMMED, before the host sleeps
	),
	copy: (*Host).copyByToken,
	zero: (*Host).zeroByToken,
}

// Linux is the disk driver sd with the device handler for ALUA.
var Linux = &Profile{
	Name:    "Linux",
	column:  func(r rule) reaction { return r.linux },
	retries: func(initiator.CDB) int { return 5 },
	probe: append(inquiry(0x00, 0x80, 0x83, 0xB0, 0xB1, 0xB2),
		modeSense(0x3F, 0), modeSense(0x08, 0),
		request{cdb: initiator.CDB{0xA3, 0x2A, 9: 128}, in: 128},                            // REPORT TARGET PORT GROUPS, extended
		request{cdb: initiator.CDB{0xA3, 0x0C, 1, byte(scsi.OpWriteSame16), 8: 2}, in: 512}, // REPORT SUPPORTED OPERATION CODES
	),
	zero: (*Host).zeroByWriteSame,
}

// ESXi is VMware's storage stack with its primitives for arrays (VAAI).
var ESXi = &Profile{
	Name:    "ESXi",
	column:  func(r rule) reaction { return r.esxi },
	retries: func(initiator.CDB) int { return 4 }, // not documented; assumed to be the same as on Windows
	probe: append(inquiry(0x00, 0x80, 0x83, 0xB0, 0xB1, 0xB2),
		modeSense(0x3F, 0),
		request{cdb: initiator.ReportPortGroups(1024), in: 1024},
		request{cdb: initiator.CDB{byte(scsi.OpCopyIn), 0x03, 13: 255}, in: 255}, // RECEIVE COPY RESULTS, operating parameters
		request{cdb: initiator.Reserve6()}, request{cdb: initiator.Release6()},
	),
	copy: (*Host).copyByXCOPY,
	zero: (*Host).zeroByWriteSame,
}
