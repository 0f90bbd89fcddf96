package scsi

import "encoding/binary"

// This file has the formats of EXTENDED COPY with list identifiers of one byte (LID1, SPC-4 6.5),
// of the commands that report on it, and of the Third-party Copy VPD page.

// Descriptor type codes and lengths.
const (
	descriptorBlockToBlock   = 0x02
	descriptorIdentification = 0xE4

	copyHeaderLen = 16
	cscdLen       = 32
	segmentLen    = 28
)

// CopyLimits are the limits of a copy manager.
type CopyLimits struct {
	Devices      int    // CSCD descriptors of one EXTENDED COPY
	Segments     int    // segment descriptors of one EXTENDED COPY
	SegmentBytes uint32 // length of one segment
	Concurrent   uint8  // copies with a list identifier that one I_T nexus may have in progress

	Ranges         int    // range descriptors of POPULATE TOKEN and WRITE USING TOKEN
	TokenBytes     uint64 // data that one token represents
	TimeoutDefault uint32 // lifetime of a token, in seconds
	TimeoutMax     uint32
}

func (l CopyLimits) descriptorBytes() int { return l.Devices*cscdLen + l.Segments*segmentLen }

// CopyList is the parameter list of EXTENDED COPY (LID1).
type CopyList struct {
	ID       uint8
	Hold     bool // the initiator may ask for the result by ID
	Devices  []CopyDevice
	Segments []CopySegment
}

// CopyDevice is an identification CSCD descriptor, which names a source or destination.
type CopyDevice struct {
	NAA         [16]byte // zero unless the descriptor names a disk by a 16-byte NAA identifier
	BlockLength uint32   // block length in bytes that the initiator assumes; 0 if unspecified
}

// CopySegment is a segment descriptor that copies from a block device to a block device.
type CopySegment struct {
	From, To       uint16 // indexes of Devices, not checked
	FromLBA, ToLBA uint64
	Blocks         uint16
	CountsTo       bool // DC: Blocks counts blocks of the destination, not of the source
}

// ParseCopyList parses the parameter list of EXTENDED COPY (LID1). Unless code is CodeNone, the
// command ends with ILLEGAL REQUEST and that code. An empty list is valid and copies nothing.
func ParseCopyList(b []byte, limits CopyLimits) (l CopyList, code Code) {
	if len(b) == 0 {
		return l, CodeNone
	}
	if len(b) < copyHeaderLen {
		return l, CodeParameterListLength
	}
	be := binary.BigEndian
	devices, segments, inline := uint64(be.Uint16(b[2:])), uint64(be.Uint32(b[8:])), be.Uint32(b[12:])
	idUsage := b[1] >> 3 & 3
	switch {
	case devices+segments > uint64(min(len(b)-copyHeaderLen, limits.descriptorBytes())):
		return l, CodeParameterListLength
	case inline != 0:
		return l, CodeInlineDataTooLong
	case idUsage == 1: // reserved
		return l, CodeInvalidFieldInParams
	case devices > uint64(limits.Devices*cscdLen):
		return l, CodeTooManyCSCDs
	case segments > uint64(limits.Segments*segmentLen):
		return l, CodeTooManySegments
	}
	l.ID, l.Hold = b[0], idUsage == 0
	b = b[copyHeaderLen:]
	if l.Devices, code = parseCopyDevices(b[:devices]); code == CodeNone {
		l.Segments, code = parseCopySegments(b[devices:][:segments])
	}
	return l, code
}

func parseCopyDevices(b []byte) (list []CopyDevice, code Code) {
	for ; len(b) > 0; b = b[cscdLen:] {
		switch {
		case b[0] != descriptorIdentification:
			return nil, CodeUnsupportedCSCD
		case len(b) < cscdLen:
			return nil, CodeParameterListLength
		}
		d := CopyDevice{BlockLength: binary.BigEndian.Uint32(b[28:]) & 0xFFFFFF}
		// Byte 1 has the LU ID TYPE, which this descriptor does not use, the NUL bit and the device type.
		if b[1]&0x3F == PeripheralDisk && b[4]&0x0F == codeBinary && b[5]&0x3F == assocLU|designNAA && b[7] == 16 {
			d.NAA = [16]byte(b[8:])
		}
		list = append(list, d)
	}
	return list, CodeNone
}

func parseCopySegments(b []byte) (list []CopySegment, code Code) {
	be := binary.BigEndian
	for ; len(b) > 0; b = b[segmentLen:] {
		switch {
		case b[0] != descriptorBlockToBlock:
			return nil, CodeUnsupportedSegment
		case len(b) < segmentLen:
			return nil, CodeParameterListLength
		case be.Uint16(b[2:]) != segmentLen-4:
			return nil, CodeInvalidFieldInParams
		}
		list = append(list, CopySegment{CountsTo: b[1]&0x02 != 0, From: be.Uint16(b[4:]), To: be.Uint16(b[6:]),
			Blocks: be.Uint16(b[10:]), FromLBA: be.Uint64(b[12:]), ToLBA: be.Uint64(b[20:])})
	}
	return list, CodeNone
}

// Append appends the parameter list, as an initiator sends it.
func (l CopyList) Append(b []byte) []byte {
	be := binary.BigEndian
	h := [copyHeaderLen]byte{l.ID}
	if !l.Hold {
		h[1] = 2 << 3 // LIST ID USAGE
	}
	be.PutUint16(h[2:], uint16(len(l.Devices)*cscdLen))
	be.PutUint32(h[8:], uint32(len(l.Segments)*segmentLen))
	b = append(b, h[:]...)
	for _, d := range l.Devices {
		b = d.append(b)
	}
	for _, s := range l.Segments {
		d := [segmentLen]byte{descriptorBlockToBlock, 3: segmentLen - 4}
		if s.CountsTo {
			d[1] = 0x02
		}
		be.PutUint16(d[4:], s.From)
		be.PutUint16(d[6:], s.To)
		be.PutUint16(d[10:], s.Blocks)
		be.PutUint64(d[12:], s.FromLBA)
		be.PutUint64(d[20:], s.ToLBA)
		b = append(b, d[:]...)
	}
	return b
}

func (d CopyDevice) append(b []byte) []byte {
	b = append(b, descriptorIdentification, PeripheralDisk, 0, 0, codeBinary, assocLU|designNAA, 0, 16)
	b = append(append(b, d.NAA[:]...), 0, 0, 0, 0)
	return binary.BigEndian.AppendUint32(b, d.BlockLength)
}

// CopyState is the COPY OPERATION STATUS of a copy.
type CopyState uint8

const (
	CopyGood       CopyState = 0x01
	CopyFailed     CopyState = 0x02
	CopyShort      CopyState = 0x03 // partially transferred; the initiator may continue with the rest
	CopyForeground CopyState = 0x11
	CopyBackground CopyState = 0x12
	CopyTerminated CopyState = 0x60 // by COPY OPERATION ABORT, a reset or a preemption
)

// Running reports whether the copy has not ended yet.
func (s CopyState) Running() bool { return s == CopyForeground || s == CopyBackground }

// AppendCopyStatus appends the parameter data of RECEIVE COPY STATUS (LID1).
func AppendCopyStatus(b []byte, state CopyState, segments uint16, bytes uint32) []byte {
	status := uint8(CopyFailed)
	switch {
	case state.Running():
		status = 0
	case state == CopyGood:
		status = uint8(CopyGood)
	}
	b = binary.BigEndian.AppendUint16(append(b, 0, 0, 0, 8, status), segments)
	return binary.BigEndian.AppendUint32(append(b, 0), bytes) // TRANSFER COUNT UNITS: bytes
}

// AppendParameters appends the parameter data of RECEIVE COPY OPERATING PARAMETERS. blockExp is the base-2
// logarithm of the logical block length.
func (l CopyLimits) AppendParameters(b []byte, blockExp uint8) []byte {
	be := binary.BigEndian
	var d [46]byte
	be.PutUint32(d[0:], uint32(len(d)-4))
	d[4] = 0x01 // SNLID: a copy needs no list identifier
	l.putCounts(d[8:])
	be.PutUint32(d[16:], l.SegmentBytes)
	d[35], d[36], d[37] = l.Concurrent, l.Concurrent, blockExp
	d[43], d[44], d[45] = 2, descriptorBlockToBlock, descriptorIdentification
	return append(b, d[:]...)
}

// putCounts writes three limits of an EXTENDED COPY parameter list to the first eight bytes of d: the number
// of CSCD descriptors, the number of segment descriptors, and their total length.
func (l CopyLimits) putCounts(d []byte) {
	binary.BigEndian.PutUint16(d[0:], uint16(l.Devices))
	binary.BigEndian.PutUint16(d[2:], uint16(l.Segments))
	binary.BigEndian.PutUint32(d[4:], uint32(l.descriptorBytes()))
}

// AppendVPD appends page 8Fh (SPC-4 7.8.17, SBC-3 6.5.6). blockExp is the base-2 logarithm of the logical
// block length. As in the standards, the offsets below are relative to the start of each descriptor.
func (l CopyLimits) AppendVPD(b []byte, blockExp uint8) []byte {
	be := binary.BigEndian
	start := len(b)
	b = vpd(b, VPDThirdPartyCopy)
	add := func(typ uint16, n int) []byte {
		n = (n + 3) &^ 3
		b = be.AppendUint16(be.AppendUint16(b, typ), uint16(n-4))
		b = append(b, make([]byte, n-4)...)
		return b[len(b)-n:]
	}
	addList := func(typ uint16, list ...byte) {
		d := add(typ, 5+len(list))
		d[4] = uint8(copy(d[5:], list))
	}

	d := add(0x0000, 36) // block device ROD token limits
	be.PutUint16(d[10:], uint16(l.Ranges))
	be.PutUint32(d[12:], l.TimeoutMax)
	be.PutUint32(d[16:], l.TimeoutDefault)
	be.PutUint64(d[20:], l.TokenBytes>>blockExp)
	be.PutUint64(d[28:], l.TokenBytes>>blockExp) // the optimal count

	addList(0x0001, append(serviceActions(OpCopyOut), serviceActions(OpCopyIn)...)...) // supported commands
	l.putCounts(add(0x0004, 32)[8:])                                                   // parameter data
	addList(0x0008, descriptorBlockToBlock, descriptorIdentification)                  // supported descriptors
	add(0x000C, 6)                                                                     // CSCD IDs other than indexes: none

	d = add(0x0108, 8+64) // supported ROD types
	d[7] = 64
	be.PutUint32(d[8:], uint32(RODChangeVulnerable))
	d[12] = 0x03 // TOKEN_IN, TOKEN_OUT

	d = add(0x8001, 36) // general copy operations
	d[7], d[11] = l.Concurrent, l.Concurrent
	be.PutUint32(d[12:], l.SegmentBytes)
	d[16] = blockExp
	return closePage(b, start)
}

// serviceActions returns the command support descriptor of an opcode.
func serviceActions(op Opcode) []byte {
	d := []byte{uint8(op), uint8(len(Rows(op)))}
	for _, row := range Rows(op) {
		d = append(d, uint8(row.SA))
	}
	return d
}
