package scsi

import "encoding/binary"

// This file has the formats of token-based copies, which Windows calls ODX: POPULATE TOKEN (SBC-3 5.7), WRITE
// USING TOKEN (SBC-3 5.46) and RECEIVE ROD TOKEN INFORMATION. ROD means representation of data.

// RODType is the guarantee that a token gives about its data.
type RODType uint32

const (
	RODPointInTime      RODType = 0x00800000 // in a request: the copy manager's default kind
	RODChangeVulnerable RODType = 0x00800001 // the token yields the data as it was at the token's creation, or an error if the data has changed
	RODPointInTimeAny   RODType = 0x0080FFFF // in a request: any kind
	RODZero             RODType = 0xFFFF0001 // an infinite run of zeros; initiators create this token themselves
)

// Token is a ROD token.
//
//	  0  ROD type                     16  CSCD descriptor of the unit that has the data
//	  6  length of the rest, 01F8h    48  number of bytes represented
//	  8  identifier                   96  block length
//	128  target device descriptor, which is empty
//	136  the copy manager's own data (see TokenPrivate)
type Token [512]byte

// TokenPrivate is the offset of the part of a token that only the issuing copy manager understands.
const TokenPrivate = 136

// NewToken returns a token whose private part is zero.
func NewToken(typ RODType, id uint64, source CopyDevice, bytes uint64) *Token {
	t, be := new(Token), binary.BigEndian
	be.PutUint32(t[0:], uint32(typ))
	be.PutUint16(t[6:], uint16(len(t)-8))
	be.PutUint64(t[8:], id)
	copy(t[16:], source.append(nil))
	be.PutUint64(t[56:], bytes)
	be.PutUint32(t[96:], source.BlockLength)
	return t
}

// Type returns the ROD type.
func (t *Token) Type() RODType { return RODType(binary.BigEndian.Uint32(t[0:])) }

// LengthValid reports whether the token's length field specifies 512 bytes.
func (t *Token) LengthValid() bool { return int(binary.BigEndian.Uint16(t[6:])) == len(t)-8 }

// Source returns the NAA identifier of the unit that has the data.
func (t *Token) Source() [16]byte { return [16]byte(t[24:]) }

// ID returns the identifier that the issuing copy manager assigned.
func (t *Token) ID() uint64 { return binary.BigEndian.Uint64(t[8:]) }

// BlockRange is a block device range descriptor, which has the format of UNMAP's descriptors.
type BlockRange = UnmapBlock

// PopulateToken is the parameter list of POPULATE TOKEN.
type PopulateToken struct {
	Immediate bool    // the command completes immediately, and the work continues in the background
	Timeout   uint32  // seconds; 0 selects the default
	Type      RODType // 0 if the initiator leaves it to the copy manager
	Ranges    []BlockRange
}

// WriteUsingToken is the parameter list of WRITE USING TOKEN.
type WriteUsingToken struct {
	Immediate bool
	Offset    uint64 // where to start in the token's data, in blocks of the destination unit
	Token     Token
	Ranges    []BlockRange
}

// The offsets at which the range descriptors begin.
const (
	populateRanges = 16
	writeRanges    = 536
)

// ParsePopulateToken parses the parameter list of POPULATE TOKEN. Unless code is CodeNone, the
// command ends with ILLEGAL REQUEST and that code.
func ParsePopulateToken(b []byte, limits CopyLimits) (p PopulateToken, code Code) {
	if p.Ranges, code = parseRanges(b, populateRanges, limits.Ranges); code != CodeNone {
		return p, code
	}
	p.Immediate, p.Timeout = b[2]&0x01 != 0, binary.BigEndian.Uint32(b[4:])
	if b[2]&0x02 != 0 { // RTV
		p.Type = RODType(binary.BigEndian.Uint32(b[8:]))
	}
	return p, CodeNone
}

// ParseWriteUsingToken parses the parameter list of WRITE USING TOKEN, like ParsePopulateToken.
func ParseWriteUsingToken(b []byte, limits CopyLimits) (w WriteUsingToken, code Code) {
	if w.Ranges, code = parseRanges(b, writeRanges, limits.Ranges); code != CodeNone {
		return w, code
	}
	w.Immediate, w.Offset, w.Token = b[2]&0x01 != 0, binary.BigEndian.Uint64(b[8:]), Token(b[16:])
	return w, CodeNone
}

// parseRanges checks the lengths of a parameter list, and returns its range descriptors. The parameter at is the
// offset of the first descriptor. The parameter most is the maximum number of descriptors. An incomplete last
// descriptor is ignored.
func parseRanges(b []byte, at, most int) (list []BlockRange, code Code) {
	be := binary.BigEndian
	if len(b) < at {
		return nil, CodeParameterListLength
	}
	whole, n := int(be.Uint16(b))+2, int(be.Uint16(b[at-2:]))
	switch {
	case whole > len(b):
		return nil, CodeParameterListLength
	case n < unmapDescriptorLen || at+n > whole:
		return nil, CodeInvalidFieldInParams
	case n/unmapDescriptorLen > most:
		return nil, CodeTooManySegments
	}
	return parseBlockRanges(nil, b[at:][:n]), CodeNone
}

// Append appends the parameter list, as an initiator sends it.
func (p PopulateToken) Append(b []byte) []byte {
	h := make([]byte, populateRanges)
	if p.Type != 0 {
		h[2] = 0x02
	}
	binary.BigEndian.PutUint32(h[4:], p.Timeout)
	binary.BigEndian.PutUint32(h[8:], uint32(p.Type))
	return appendRanges(b, h, p.Immediate, p.Ranges)
}

// Append appends the parameter list, as an initiator sends it.
func (w WriteUsingToken) Append(b []byte) []byte {
	h := make([]byte, writeRanges)
	binary.BigEndian.PutUint64(h[8:], w.Offset)
	copy(h[16:], w.Token[:])
	return appendRanges(b, h, w.Immediate, w.Ranges)
}

// appendRanges completes the header of a list, and appends it and the ranges.
func appendRanges(b, header []byte, immediate bool, ranges []BlockRange) []byte {
	n := unmapDescriptorLen * len(ranges)
	binary.BigEndian.PutUint16(header, uint16(len(header)+n-2))
	binary.BigEndian.PutUint16(header[len(header)-2:], uint16(n))
	if immediate {
		header[2] |= 0x01
	}
	return appendBlockRanges(append(b, header...), ranges)
}

// TokenInfo is the parameter data of RECEIVE ROD TOKEN INFORMATION.
type TokenInfo struct {
	Action     uint8 // service action of the command that started the copy
	State      CopyState
	PollMillis uint32 // suggested delay before the next poll
	Status     Status // of a copy that has ended
	Sense      []byte // at most 252 bytes
	Blocks     uint64 // blocks transferred from the start of the copy, without a gap
	Token      *Token // made by POPULATE TOKEN, or nil
}

// Append appends the parameter data.
func (i TokenInfo) Append(b []byte) []byte {
	be := binary.BigEndian
	start, field := len(b), (len(i.Sense)+3)&^3
	b = append(b, make([]byte, 32+field)...)
	d := b[start:]
	d[4], d[5] = i.Action, uint8(i.State)
	be.PutUint32(d[8:], i.PollMillis)
	d[12], d[13], d[14] = uint8(i.Status), uint8(field), uint8(len(i.Sense))
	d[15] = 0xF1 // TRANSFER COUNT UNITS: logical blocks
	be.PutUint64(d[16:], i.Blocks)
	copy(d[32:], i.Sense)
	if i.Token == nil {
		b = be.AppendUint32(b, 0)
	} else {
		b = append(be.AppendUint32(b, uint32(2+len(i.Token))), 0, 0)
		b = append(b, i.Token[:]...)
	}
	be.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// ParseTokenInfo reads the parameter data of RECEIVE ROD TOKEN INFORMATION, as an initiator does.
// The result refers to d.
func ParseTokenInfo(d []byte) (i TokenInfo, ok bool) {
	if len(d) < 32 || len(d) < 36+int(d[13]) || d[14] > d[13] {
		return i, false
	}
	i = TokenInfo{Action: d[4] & 0x1F, State: CopyState(d[5] & 0x7F), PollMillis: binary.BigEndian.Uint32(d[8:]),
		Status: Status(d[12]), Sense: d[32:][:d[14]], Blocks: binary.BigEndian.Uint64(d[16:])}
	if rest := d[36+int(d[13]):]; len(rest) >= 2+len(Token{}) {
		i.Token = (*Token)(rest[2:])
	}
	return i, true
}
