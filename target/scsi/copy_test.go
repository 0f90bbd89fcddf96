package scsi

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"testing"
)

var testLimits = CopyLimits{Devices: 2, Segments: 2, SegmentBytes: 1 << 20, Concurrent: 9, Ranges: 2, TokenBytes: 1 << 26, TimeoutDefault: 60, TimeoutMax: 600}

var (
	testCopyList = CopyList{ID: 7, Hold: true, Devices: []CopyDevice{{NAA: [16]byte{0x60, 15: 1}, BlockLength: 512}},
		Segments: []CopySegment{{To: 1, FromLBA: 1 << 40, ToLBA: 3, Blocks: 0x0405, CountsTo: true}}}
	testPopulate = PopulateToken{Immediate: true, Timeout: 5, Type: RODPointInTime, Ranges: []BlockRange{{1, 2}, {1 << 40, 4}}}
	testWrite    = WriteUsingToken{Offset: 9, Token: *NewToken(RODZero, 3, CopyDevice{}, 0), Ranges: []BlockRange{{5, 6}}}
)

// with returns a copy of b with the bytes at offset at replaced by others.
func with(b []byte, at int, others ...byte) []byte {
	b = bytes.Clone(b)
	copy(b[at:], others)
	return b
}

func TestParseCopyList(t *testing.T) {
	list := testCopyList.Append(nil)
	if got, code := ParseCopyList(list, testLimits); code != CodeNone || !reflect.DeepEqual(got, testCopyList) {
		t.Errorf("%+v, %v", got, code)
	}
	for n := 1; n < len(list); n++ {
		if _, code := ParseCopyList(list[:n], testLimits); code != CodeParameterListLength {
			t.Errorf("the first %d bytes: %v", n, code)
		}
	}
	for name, c := range map[string]struct {
		list []byte
		want Code
	}{
		"inline data":            {with(list, 15, 1), CodeInlineDataTooLong},
		"reserved usage":         {with(list, 1, 0x08), CodeInvalidFieldInParams},
		"4 GiB of segments":      {with(list, 8, 0xFF, 0xFF, 0xFF, 0xFF), CodeParameterListLength},
		"a Fibre Channel name":   {with(list, 16, 0xE0), CodeUnsupportedCSCD},
		"a stream segment":       {with(list, 48, 0x03), CodeUnsupportedSegment},
		"a wrong segment length": {with(list, 51, 0x14), CodeInvalidFieldInParams},
		"three devices":          {CopyList{Devices: make([]CopyDevice, 3)}.Append(nil), CodeTooManyCSCDs},
		"three segments":         {CopyList{Segments: make([]CopySegment, 3)}.Append(nil), CodeTooManySegments},
	} {
		if _, code := ParseCopyList(c.list, testLimits); code != c.want {
			t.Errorf("%s: %v, want %v", name, code, c.want)
		}
	}
}

func TestParseTokenLists(t *testing.T) {
	populate, write := testPopulate.Append(nil), testWrite.Append(nil)
	if got, code := ParsePopulateToken(populate, testLimits); code != CodeNone || !reflect.DeepEqual(got, testPopulate) {
		t.Errorf("%+v, %v", got, code)
	}
	if got, code := ParseWriteUsingToken(write, testLimits); code != CodeNone || !reflect.DeepEqual(got, testWrite) {
		t.Errorf("%+v, %v", got, code)
	}
	for n := range len(write) {
		if _, code := ParseWriteUsingToken(write[:n], testLimits); code != CodeParameterListLength {
			t.Errorf("the first %d bytes: %v", n, code)
		}
	}
	for name, c := range map[string]struct {
		list []byte
		want Code
	}{
		"no range":               {PopulateToken{}.Append(nil), CodeInvalidFieldInParams},
		"three ranges":           {PopulateToken{Ranges: make([]BlockRange, 3)}.Append(nil), CodeTooManySegments},
		"ranges beyond the list": {with(populate, 15, 48), CodeInvalidFieldInParams},
	} {
		if _, code := ParsePopulateToken(c.list, testLimits); code != c.want {
			t.Errorf("%s: %v, want %v", name, code, c.want)
		}
	}
}

// TestThirdPartyCopyPage checks what Windows needs of page 8Fh.
func TestThirdPartyCopyPage(t *testing.T) {
	be := binary.BigEndian
	page := testLimits.AppendVPD(nil, 12)
	if d := page[4:]; be.Uint32(d) != 0x20 || be.Uint16(d[10:]) != 2 || be.Uint32(d[12:]) != 600 || be.Uint32(d[16:]) != 60 ||
		be.Uint64(d[20:]) != 1<<14 || be.Uint64(d[28:]) != 1<<14 {
		t.Errorf("block device ROD token limits: % x", d[:36])
	}
	last := -1
	for d := page[4:]; len(d) > 0; d = d[4+be.Uint16(d[2:]):] {
		typ := int(be.Uint16(d))
		if typ <= last || be.Uint16(d[2:])%4 != 0 {
			t.Errorf("descriptor % x after %04x", d[:4], last)
		}
		if want := []byte{11, 0x83, 4, 0x00, 0x10, 0x11, 0x1C, 0x84, 3, 0x00, 0x03, 0x07}; typ == 1 && !bytes.HasPrefix(d[4:], want) {
			t.Errorf("supported commands: % x", d[4:16])
		}
		last = typ
	}
}

// FuzzCopyLists checks that what the parsers accept is within the limits, and means the same when
// it is written and read again.
func FuzzCopyLists(f *testing.F) {
	f.Add(testCopyList.Append(nil))
	f.Add(testPopulate.Append(nil))
	f.Add(testWrite.Append(nil))
	f.Add(TokenInfo{Sense: make([]byte, 18), Token: &testWrite.Token}.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if l, code := ParseCopyList(b, testLimits); code == CodeNone {
			if again, _ := ParseCopyList(l.Append(nil), testLimits); !reflect.DeepEqual(again, l) {
				t.Errorf("%+v, and then %+v", l, again)
			}
		}
		if p, code := ParsePopulateToken(b, testLimits); code == CodeNone {
			if again, _ := ParsePopulateToken(p.Append(nil), testLimits); !reflect.DeepEqual(again, p) {
				t.Errorf("%+v, and then %+v", p, again)
			}
		}
		if w, code := ParseWriteUsingToken(b, testLimits); code == CodeNone {
			if again, _ := ParseWriteUsingToken(w.Append(nil), testLimits); !reflect.DeepEqual(again, w) {
				t.Errorf("%+v, and then %+v", w, again)
			}
		}
		ParseTokenInfo(b)
	})
}
