package brick

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// headerCases returns one header of each type that is written.
func headerCases() []header {
	k := placement.Key{Family: 0x01020304, Node: 0x05060708, Chunk: 0x090a0b0c0d0e}
	op := OpID{Coordinator: 0x11121314, Incarnation: 0x15161718, Number: 0x191a1b1c1d1e1f20}
	h := header{Type: typeWrite, Mask: 0x8001, Key: k, Bucket: 0x0fff, Ver: 21, Seq: 22, Op: op, Excluded: 23, Committed: 24, Settled: 25,
		Link: LinkID{GMap: 0x21222324, Position: 0x25262728}}
	zero, whole := h, h
	zero.Type = typeZero
	whole.Type, whole.Mask, whole.Target = typeExtent, placement.Full, extent.Max
	for i := range whole.Sum {
		whole.Sum[i] = 0xf0f0f000 + uint32(i)
	}
	var local []header
	for _, c := range []header{h, zero, whole} {
		c.Origin = 0x3132333435
		local = append(local, c)
	}
	for _, t := range []recordType{typeMarks, typeMissing, typeFill, typeFillZero, typeFillAbsent, typeRepair} {
		l := h
		l.Type, l.Ver, l.Seq = t, 0, 0
		local = append(local, l)
	}
	seal := h
	seal.Type, seal.Seals = typeSeal, new(placement.Seals)
	seal.Seals.Set(0, placement.NewSeal(26, 27, 3), 28)
	seal.Seals.Set(15, placement.NewSeal(29, 30, 1), 31)
	fillSeal := seal
	fillSeal.Type, fillSeal.Ver, fillSeal.Seq = typeFillSeal, 0, 0
	local = append(local, seal, fillSeal)
	return append([]header{h, zero, whole,
		{Type: typeAbort, Target: 77, Committed: 1, Settled: 2},
		{Type: typeDrop, Key: placement.Key{Family: 9}, Committed: 3},
		{Type: typeMarker, Committed: 4, Settled: 5},
		{Type: typeDropEpoch, Key: placement.Key{Family: 9, Node: 2, Chunk: 7}, Target: pmap.MaxChunk, Committed: 3},
		{Type: typeDropMarks, Ver: 8, Excluded: 2, Link: h.Link},
		{Type: typeSyncPoint, Bucket: 4095, Ver: 8, Seq: 9, Link: h.Link},
		{Type: typeHistory, Bucket: 4095, Ver: 8, Seq: 9, Target: 3, Link: h.Link},
		{Type: typeDiscard, Key: placement.Key{Family: 9}, Link: h.Link, Buckets: &BucketSet{7: 1, 511: 0x80}}}, local...)
}

func TestHeaderRoundTrip(t *testing.T) {
	for _, h := range headerCases() {
		b := h.append(nil)
		var got header
		if err := parseHeader(b, &got); err != nil {
			t.Errorf("%s: %v", h.Type, err)
		}
		if !reflect.DeepEqual(got, h) {
			t.Errorf("%s: got %+v, want %+v", h.Type, got, h)
		}
		for n := range b {
			if err := parseHeader(b[:n], &got); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s cut to %d bytes: %v", h.Type, n, err)
			}
		}
	}
}

// TestHeaderBytes compares the encoding with bytes that released versions wrote.
func TestHeaderBytes(t *testing.T) {
	h := headerCases()[0]
	const want = "02010180" + "04030201" + "08070605" + "ff0f" + "0000" + "0e0d0c0b0a090000" +
		"1500000000000000" + "1600000000000000" + "14131211" + "18171615" + "201f1e1d1c1b1a19" +
		"1700000000000000" + "1800000000000000" + "1900000000000000" + "0000000000000000" +
		"24232221" + "28272625"
	if got := hex.EncodeToString(h.append(nil)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// TestHeaderOfVersion1 checks that version 1 records, which standalone nodes wrote, are read as records of
// the first link.
func TestHeaderOfVersion1(t *testing.T) {
	for _, h := range headerCases()[:6] {
		b := h.append(nil)
		b = append(b[:headerSizeV1:headerSizeV1], b[headerSize:]...)
		b[0] = 1
		var got header
		if err := parseHeader(b, &got); err != nil {
			t.Errorf("%s: %v", h.Type, err)
		}
		h.Link, h.v1 = LinkID{GMap: 1}, true
		if !reflect.DeepEqual(got, h) {
			t.Errorf("%s: got %+v, want %+v", h.Type, got, h)
		}
		if err := parseHeader(b[:len(b)-1], &got); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s cut: %v", h.Type, err)
		}
		if b[1] = byte(typeFill); parseHeader(b[:headerSizeV1], &got) == nil {
			t.Errorf("%s: a fill of version 1 was taken", h.Type)
		}
	}
}

func TestHeaderRefuses(t *testing.T) {
	good := headerCases()[0].append(nil)
	extent := headerCases()[2].append(nil)
	for _, c := range []struct {
		name string
		base []byte
		at   int
		b    byte
		want error
	}{
		{"newer version", good, 0, headerVersion + 1, ErrNewer},
		{"version of an extent-fill", good, 0, 3, ErrCorrupt},
		{"unknown type", good, 1, 99, ErrNewer},
		{"reserved type", good, 1, byte(typeConfig), ErrNewer},
		{"member beyond the end", good, 57, 1, ErrCorrupt},
		{"unknown flag", good, 14, 2, ErrCorrupt},
		{"relocated without an origin", good, 14, 1, ErrCorrupt},
		{"no such bucket", good, 13, 0xff, ErrCorrupt},
		{"chunk beyond the end", good, 23, 1, ErrCorrupt},
		{"target of a write", good, 80, 1, ErrCorrupt},
		{"extent of 41 bits", extent, 85, 1, ErrCorrupt},
		{"extent of part of a chunk", extent, 2, 0, ErrCorrupt},
	} {
		b := bytes.Clone(c.base)
		b[c.at] = c.b
		var h header
		if err := parseHeader(b, &h); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
	for _, zero := range [][2]int{{2, 4}, {4, 8}, {8, 12}} { // mask, family, epoch
		b := bytes.Clone(good)
		clear(b[zero[0]:zero[1]])
		var h header
		if err := parseHeader(b, &h); !errors.Is(err, ErrCorrupt) {
			t.Errorf("zeros at %d: %v", zero[0], err)
		}
	}
}

// FuzzHeader checks that a header that parses encodes to the same bytes.
func FuzzHeader(f *testing.F) {
	for _, h := range headerCases() {
		f.Add(h.append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var h header
		if parseHeader(b, &h) == nil && !h.v1 && !bytes.Equal(h.append(nil), b) {
			t.Errorf("%x parses to %+v, which encodes to %x", b, h, h.append(nil))
		}
	})
}
