package initiator

import (
	"encoding/binary"

	"petal/target/scsi"
)

// CDB is a command descriptor block of up to 16 bytes. The functions below set the fields that
// most callers need. Other fields can be set directly:
//
//	c := Write16(lba, blocks)
//	c[1] |= 0x08 // FUA
//
// The functions are named after the commands of SPC-4 and SBC-3. Lengths are in bytes, LBAs and
// counts in logical blocks.
type CDB = [16]byte

func cdb6(op scsi.Opcode, byte1, byte2, length uint8) CDB {
	return CDB{byte(op), byte1, byte2, 0, length}
}

func cdb10(op scsi.Opcode, lba uint32, length uint16) CDB {
	c := CDB{byte(op)}
	binary.BigEndian.PutUint32(c[2:], lba)
	binary.BigEndian.PutUint16(c[7:], length)
	return c
}

func cdb12(op scsi.Opcode, lba, length uint32) CDB {
	c := CDB{byte(op)}
	binary.BigEndian.PutUint32(c[2:], lba)
	binary.BigEndian.PutUint32(c[6:], length)
	return c
}

func cdb16(op scsi.Opcode, lba uint64, length uint32) CDB {
	c := CDB{byte(op)}
	binary.BigEndian.PutUint64(c[2:], lba)
	binary.BigEndian.PutUint32(c[10:], length)
	return c
}

// service sets the SERVICE ACTION of a CDB.
func service(c CDB, action uint8) CDB {
	c[1] = c[1]&^0x1f | action&0x1f
	return c
}

// These commands have no medium address.
func TestUnitReady() CDB             { return cdb6(scsi.OpTestUnitReady, 0, 0, 0) }
func RequestSense(length uint8) CDB  { return cdb6(scsi.OpRequestSense, 0, 0, length) }
func StartStopUnit(bits uint8) CDB   { return cdb6(scsi.OpStartStopUnit, 0, 0, bits) }
func PreventAllow(prevent uint8) CDB { return cdb6(scsi.OpPreventAllow, 0, 0, prevent) }
func Reserve6() CDB                  { return cdb6(scsi.OpReserve6, 0, 0, 0) }
func Release6() CDB                  { return cdb6(scsi.OpRelease6, 0, 0, 0) }
func ModeSelect6(length uint8) CDB   { return cdb6(scsi.OpModeSelect6, 0x10, 0, length) }
func ModeSelect10(length uint16) CDB {
	c := cdb10(scsi.OpModeSelect10, 0, length)
	c[1] = 0x10
	return c
}
func ReadCapacity10() CDB { return cdb10(scsi.OpReadCapacity10, 0, 0) }
func ReadCapacity16(length int) CDB {
	return service(cdb16(scsi.OpServiceActionIn16, 0, uint32(length)), 0x10)
}
func ReportLUNs(length int) CDB { return cdb12(scsi.OpReportLUNs, 0, uint32(length)) }
func ReportPortGroups(length int) CDB {
	return service(cdb12(scsi.OpMaintenanceIn, 0, uint32(length)), 0x0a)
}
func ReportOpcodes(length int) CDB {
	return service(cdb12(scsi.OpMaintenanceIn, 0, uint32(length)), 0x0c)
}

// Inquiry requests the standard data, and InquiryVPD a vital product data page.
func Inquiry(length uint8) CDB                { return cdb6(scsi.OpInquiry, 0, 0, length) }
func InquiryVPD(page uint8, length uint8) CDB { return cdb6(scsi.OpInquiry, 1, page, length) }

// ModeSense6 and ModeSense10 request the current values of a page, without block descriptors.
func ModeSense6(page, length uint8) CDB { return cdb6(scsi.OpModeSense6, 0x08, page, length) }
func ModeSense10(page uint8, length uint16) CDB {
	c := cdb10(scsi.OpModeSense10, 0, length)
	c[1], c[2] = 0x08, page
	return c
}

// LogSense requests the cumulative values of a page.
func LogSense(page uint8, length uint16) CDB {
	c := cdb10(scsi.OpLogSense, 0, length)
	c[2] = 1<<6 | page&0x3f
	return c
}

// These commands read or modify the medium.
func Read6(lba uint32, blocks uint8) CDB             { return medium6(scsi.OpRead6, lba, blocks) }
func Write6(lba uint32, blocks uint8) CDB            { return medium6(scsi.OpWrite6, lba, blocks) }
func Read10(lba uint32, blocks uint16) CDB           { return cdb10(scsi.OpRead10, lba, blocks) }
func Write10(lba uint32, blocks uint16) CDB          { return cdb10(scsi.OpWrite10, lba, blocks) }
func Read12(lba, blocks uint32) CDB                  { return cdb12(scsi.OpRead12, lba, blocks) }
func Write12(lba, blocks uint32) CDB                 { return cdb12(scsi.OpWrite12, lba, blocks) }
func Read16(lba uint64, blocks uint32) CDB           { return cdb16(scsi.OpRead16, lba, blocks) }
func Write16(lba uint64, blocks uint32) CDB          { return cdb16(scsi.OpWrite16, lba, blocks) }
func WriteAndVerify16(lba uint64, blocks uint32) CDB { return cdb16(scsi.OpWriteVerify16, lba, blocks) }
func Verify16(lba uint64, blocks uint32) CDB         { return cdb16(scsi.OpVerify16, lba, blocks) }
func Prefetch16(lba uint64, blocks uint32) CDB       { return cdb16(scsi.OpPrefetch16, lba, blocks) }
func SyncCache10(lba uint32, blocks uint16) CDB      { return cdb10(scsi.OpSyncCache10, lba, blocks) }
func SyncCache16(lba uint64, blocks uint32) CDB      { return cdb16(scsi.OpSyncCache16, lba, blocks) }

// WriteSame16 writes the block in Task.Out to many blocks. With the flag WriteSameUnmap, the target may unmap
// them instead.
func WriteSame16(lba uint64, blocks uint32, flags uint8) CDB {
	c := cdb16(scsi.OpWriteSame16, lba, blocks)
	c[1] = flags
	return c
}

// Flags of WRITE SAME (SBC-3, 5.46).
const (
	WriteSameNDOB  uint8 = 0x01 // no data-out buffer (16-byte CDB only)
	WriteSameUnmap uint8 = 0x08
)

func medium6(op scsi.Opcode, lba uint32, blocks uint8) CDB {
	return CDB{byte(op), byte(lba>>16) & 0x1f, byte(lba >> 8), byte(lba), blocks}
}

// CompareAndWrite compares and writes blocks. Task.Out holds first the blocks to compare with and then the
// blocks to write.
func CompareAndWrite(lba uint64, blocks uint8) CDB {
	c := cdb16(scsi.OpCompareAndWrite, lba, 0)
	c[13] = blocks
	return c
}

// WriteAtomic16 writes blocks atomically. Its count has only 16 bits.
func WriteAtomic16(lba uint64, blocks uint16) CDB {
	c := cdb16(scsi.OpWriteAtomic16, lba, 0)
	binary.BigEndian.PutUint16(c[12:], blocks)
	return c
}

// GetLBAStatus requests the status of the blocks starting at lba.
func GetLBAStatus(lba uint64, length int) CDB {
	return service(cdb16(scsi.OpServiceActionIn16, lba, uint32(length)), 0x12)
}

// Unmap unmaps blocks. Task.Out must hold the result of UnmapList.
func Unmap(length uint16) CDB { return cdb10(scsi.OpUnmap, 0, length) }

// CopyOut is a third-party copy command that sends a parameter list of length bytes: EXTENDED COPY,
// POPULATE TOKEN or WRITE USING TOKEN. The parameter id is the list identifier. For EXTENDED COPY, id must be 0,
// because that command carries its identifier in the parameter list.
func CopyOut(action uint8, id uint32, length int) CDB {
	return service(cdb16(scsi.OpCopyOut, uint64(id), uint32(length)), action)
}

// TokenInfo is RECEIVE ROD TOKEN INFORMATION for a list identifier.
func TokenInfo(id uint32, length int) CDB {
	return service(cdb16(scsi.OpCopyIn, uint64(id)<<32, uint32(length)), scsi.SATokenInfo)
}

// Extent is a run of logical blocks.
type Extent struct {
	LBA    uint64
	Blocks uint32
}

// UnmapList returns the parameter list of UNMAP (SBC-3, 5.28.2).
func UnmapList(extents ...Extent) []byte {
	n := 16 * len(extents)
	b := binary.BigEndian.AppendUint16(nil, uint16(6+n))
	b = binary.BigEndian.AppendUint16(b, uint16(n))
	b = append(b, 0, 0, 0, 0)
	for _, e := range extents {
		b = binary.BigEndian.AppendUint64(b, e.LBA)
		b = binary.BigEndian.AppendUint32(b, e.Blocks)
		b = append(b, 0, 0, 0, 0)
	}
	return b
}

// PersistentIn is PERSISTENT RESERVE IN (SPC-4, 6.15). Here and in PersistentOut (6.16), service actions and
// reservation types are the standard's numbers.
func PersistentIn(action uint8, length uint16) CDB {
	return service(cdb10(scsi.OpPersistentIn, 0, length), action)
}

// PersistentOut changes reservations. Task.Out must hold the result of PersistentList.
func PersistentOut(action, typ uint8, length int) CDB {
	c := CDB{byte(scsi.OpPersistentOut), action & 0x1f, typ & 0x0f}
	binary.BigEndian.PutUint32(c[5:], uint32(length))
	return c
}

// PersistentList returns the basic parameter list of PERSISTENT RESERVE OUT. flags is its byte 20
// (APTPL is bit 0).
func PersistentList(key, serviceKey uint64, flags uint8) []byte {
	b := binary.BigEndian.AppendUint64(nil, key)
	b = binary.BigEndian.AppendUint64(b, serviceKey)
	return append(b, 0, 0, 0, 0, flags, 0, 0, 0)
}
