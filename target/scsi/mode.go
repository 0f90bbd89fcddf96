package scsi

import (
	"encoding/binary"
	"slices"
)

// PageControl is the PC field of MODE SENSE (SPC-4 table 145).
type PageControl uint8

const (
	PageCurrent    PageControl = 0
	PageChangeable PageControl = 1
	PageDefault    PageControl = 2
	PageSaved      PageControl = 3
)

// Mode pages.
const (
	ModeErrorRecovery uint8 = 0x01
	ModeCaching       uint8 = 0x08
	ModeControl       uint8 = 0x0A
	ModePower         uint8 = 0x1A
	ModeExceptions    uint8 = 0x1C
	ModeAll           uint8 = 0x3F
)

// Subpage codes.
const (
	SubpageNone         uint8 = 0x00
	SubpageProvisioning uint8 = 0x02 // of ModeExceptions
	SubpageAll          uint8 = 0xFF
)

// ModeValues holds the mode parameters that can be changed or that differ from unit to unit.
type ModeValues struct {
	WriteCache      bool // WCE; not changeable by the initiator
	DescriptorSense bool // D_SENSE
	SoftwareProtect bool // SWP
	TaskAborted     bool // TAS
	Thresholds      Thresholds
}

// modePage is a mode page of a disk: its values and which of its bits can be changed.
type modePage struct {
	code, subpage uint8
	make          func(ModeValues) []byte          // returns the whole page with its header
	changeable    []byte                           // a mask of the same length
	take          func(page []byte, v *ModeValues) // reads the values that can be changed; nil if there are none
}

// modePages is sorted, because pages must be returned in ascending order (SPC-4 6.11.1).
var modePages = []modePage{
	{ModeErrorRecovery, SubpageNone, errorRecoveryPage, []byte{7: modeLBPERE, 11: 0}, takeErrorRecovery},
	{ModeCaching, SubpageNone, cachingPage, []byte{19: 0}, nil},
	{ModeControl, SubpageNone, controlPage, []byte{2: modeDSense, 4: modeSWP, 5: modeTAS, 11: 0}, takeControl},
	{ModePower, SubpageNone, powerPage, []byte{39: 0}, nil},
	{ModeExceptions, SubpageNone, exceptionsPage, []byte{11: 0}, nil},
	{ModeExceptions, SubpageProvisioning, provisioningPage, provisioningChangeable(), takeProvisioning},
}

const (
	modeSPF    = 0x40 // byte 0 of a page: it is a subpage
	modeLBPERE = 0x80 // byte 7 of the error recovery page
	modeDSense = 0x04 // byte 2 of the control page
	modeSWP    = 0x08 // byte 4
	modeTAS    = 0x40 // byte 5
	modeWCE    = 0x04 // byte 2 of the caching page
)

// pageHeader returns the length of the header of a page that begins with this byte (SPC-4 7.5.7).
func pageHeader(first byte) int {
	if first&modeSPF != 0 {
		return 4
	}
	return 2
}

// errorRecoveryPage sets AWRE and ARRE, because bad blocks are repaired from another copy.
func errorRecoveryPage(v ModeValues) []byte {
	p := []byte{ModeErrorRecovery, 10, 0xC0, 11: 0}
	if v.Thresholds.Report {
		p[7] |= modeLBPERE
	}
	return p
}

func takeErrorRecovery(p []byte, v *ModeValues) { v.Thresholds.Report = p[7]&modeLBPERE != 0 }

func cachingPage(v ModeValues) []byte {
	p := []byte{ModeCaching, 18, 19: 0}
	if v.WriteCache {
		p[2] |= modeWCE
	}
	return p
}

// controlPage sets TST 001b (a task set for each I_T nexus), unrestricted reordering, and an
// unlimited busy timeout.
func controlPage(v ModeValues) []byte {
	p := []byte{ModeControl, 10, 0x20, 0x10, 0, 0, 0, 0, 0xFF, 0xFF, 0, 0}
	if v.DescriptorSense {
		p[2] |= modeDSense
	}
	if v.SoftwareProtect {
		p[4] |= modeSWP
	}
	if v.TaskAborted {
		p[5] |= modeTAS
	}
	return p
}

func takeControl(p []byte, v *ModeValues) {
	v.DescriptorSense = p[2]&modeDSense != 0
	v.SoftwareProtect = p[4]&modeSWP != 0
	v.TaskAborted = p[5]&modeTAS != 0
}

// powerPage enables no timer, so the unit never enters a low-power state.
func powerPage(ModeValues) []byte {
	return []byte{ModePower, 38, 39: 0}
}

// exceptionsPage sets DEXCPT: no informational exceptions are reported.
func exceptionsPage(ModeValues) []byte {
	return []byte{ModeExceptions, 10, 0x08, 11: 0}
}

// AppendModePages appends one mode page, or all for ModeAll. For PageDefault the caller passes
// the default values. ok is false if the page or subpage does not exist.
func AppendModePages(b []byte, page, subpage uint8, control PageControl, v ModeValues) (out []byte, ok bool) {
	if page == ModeAll && subpage != SubpageNone && subpage != SubpageAll {
		return b, false
	}
	for i := range modePages {
		p := &modePages[i]
		if page != p.code && page != ModeAll || subpage != p.subpage && subpage != SubpageAll {
			continue
		}
		ok = true
		data := p.make(v)
		if head := pageHeader(data[0]); control == PageChangeable {
			copy(data[head:], p.changeable[head:])
		}
		b = append(b, data...)
	}
	return b, ok
}

// Device-specific parameter bits of a disk (SBC-3 6.4.1).
const (
	ModeWP     uint8 = 0x80
	ModeDPOFUA uint8 = 0x10
)

// AppendModeHeader appends the mode parameter header and block descriptor of MODE SENSE. If the parameter long is
// set, the header has the format for the 10-byte CDB instead of the 6-byte CDB. The parameter descriptor is the
// length of the block descriptor: 8, 16, or 0 for none. CloseMode fills in the length field.
func AppendModeHeader(b []byte, long bool, specific uint8, descriptor int, capacity Capacity) []byte {
	if long {
		b = append(b, 0, 0, 0, specific, 0, 0, 0, uint8(descriptor))
		if descriptor == 16 {
			b[len(b)-4] |= 1 // LONGLBA
		}
	} else {
		b = append(b, 0, 0, specific, uint8(descriptor))
	}
	switch descriptor {
	case 8:
		b = binary.BigEndian.AppendUint32(b, uint32(min(capacity.Blocks, 0xFFFFFFFF)))
		b = binary.BigEndian.AppendUint32(b, capacity.BlockLength&0xFFFFFF)
	case 16:
		b = binary.BigEndian.AppendUint64(b, capacity.Blocks)
		b = append(b, 0, 0, 0, 0)
		b = binary.BigEndian.AppendUint32(b, capacity.BlockLength)
	}
	return b
}

// CloseMode fills in MODE DATA LENGTH of parameter data that begins with a header.
func CloseMode(b []byte, long bool) {
	if long {
		binary.BigEndian.PutUint16(b, uint16(len(b)-2))
	} else {
		b[0] = uint8(min(len(b)-1, 255))
	}
}

// ParamError locates an error in a parameter list. For a truncated list, Length is set.
type ParamError struct {
	Length bool // PARAMETER LIST LENGTH ERROR, otherwise INVALID FIELD IN PARAMETER LIST
	Byte   int
	Bit    int8 // leftmost bit of the field in error, or -1 for the whole byte
}

func (e *ParamError) Error() string {
	if e.Length {
		return "parameter list length error"
	}
	return "invalid field in parameter list"
}

// ParseModeSelect reads a MODE SELECT parameter list and returns cur with the changes applied. If
// the list would change a value that can't be changed, it returns an error and applies no change
// (SPC-4 6.9).
func ParseModeSelect(list []byte, long bool, cur ModeValues, capacity Capacity) (ModeValues, *ParamError) {
	if len(list) == 0 {
		return cur, nil
	}
	head, descriptor := 4, 0
	if long {
		head = 8
	}
	if len(list) < head {
		return cur, &ParamError{Length: true}
	}
	if long {
		descriptor = int(binary.BigEndian.Uint16(list[6:]))
	} else {
		descriptor = int(list[3])
	}
	if len(list) < head+descriptor {
		return cur, &ParamError{Length: true}
	}
	if e := checkDescriptor(list[head:head+descriptor], head, long && list[4]&1 != 0, capacity); e != nil {
		return cur, e
	}
	v := cur
	for at := head + descriptor; at < len(list); {
		n, e := selectPage(list[at:], at, cur, &v)
		if e != nil {
			return cur, e
		}
		at += n
	}
	return v, nil
}

// checkDescriptor accepts a block descriptor only if it does not change the capacity and block length. The
// parameter at is the descriptor's offset in the parameter list.
func checkDescriptor(d []byte, at int, longLBA bool, c Capacity) *ParamError {
	var blocks uint64
	var length uint32
	switch {
	case len(d) == 0:
		return nil
	case len(d) == 8 && !longLBA:
		blocks, length = uint64(binary.BigEndian.Uint32(d)), binary.BigEndian.Uint32(d[4:])&0xFFFFFF
		if blocks == 0xFFFFFFFF {
			blocks = 0
		}
	case len(d) == 16 && longLBA:
		blocks, length = binary.BigEndian.Uint64(d), binary.BigEndian.Uint32(d[12:])
	default:
		return &ParamError{Byte: at - 1, Bit: -1}
	}
	if blocks != 0 && blocks != c.Blocks {
		return &ParamError{Byte: at, Bit: -1}
	}
	if length != c.BlockLength {
		return &ParamError{Byte: at + len(d) - 3, Bit: -1}
	}
	return nil
}

// selectPage applies one page of the parameter list to v and returns the page's length. The parameter at is the
// page's offset in the list.
func selectPage(d []byte, at int, cur ModeValues, v *ModeValues) (int, *ParamError) {
	head := pageHeader(d[0])
	if len(d) < head {
		return 0, &ParamError{Length: true}
	}
	i := slices.IndexFunc(modePages, func(p modePage) bool {
		return p.code == d[0]&0x3F && (head == 2 && p.subpage == SubpageNone || head == 4 && p.subpage != SubpageNone && p.subpage == d[1])
	})
	switch {
	case i < 0 && head == 4:
		return 0, &ParamError{Byte: at + 1, Bit: -1}
	case i < 0:
		return 0, &ParamError{Byte: at, Bit: 5}
	}
	p := &modePages[i]
	now := p.make(cur)
	if length := head / 2; !slices.Equal(d[length:head], now[length:head]) { // compare the PAGE LENGTH field
		return 0, &ParamError{Byte: at + length, Bit: -1}
	}
	if len(d) < len(now) {
		return 0, &ParamError{Length: true}
	}
	for j := head; j < len(now); j++ {
		if (d[j]^now[j])&^p.changeable[j] != 0 {
			return 0, &ParamError{Byte: at + j, Bit: -1}
		}
	}
	if p.take != nil {
		p.take(d, v)
	}
	return len(now), nil
}
