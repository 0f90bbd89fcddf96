package pmap

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"sort"
	"testing"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/placement"
)

// valueMax is the size of the largest value of format 1.
const valueMax = valueFixed + placement.BlocksPerChunk*4

func valueCases() []Entry {
	full := Entry{Kind: KindExtent, Extent: 0x1234567890, Valid: placement.Full}
	for i := range full.Sum {
		full.Sum[i] = uint32(i+1) * 0x01010101
	}
	part := Entry{Kind: KindExtent, Extent: 5, Valid: 0x0011, Zero: 0x0100, Missing: 0x8000}
	part.Sum[0], part.Sum[4] = 0xa1a2a3a4, 0xb1b2b3b4
	frags := Entry{Kind: KindFrags, Valid: 0x4002, Zero: 1}
	frags.Sum[1], frags.Sum[14] = 7, 8
	frags.Slot[1], frags.Slot[14] = extent.Max<<4|15, 0x123
	var seals placement.Seals
	seals.Set(2, placement.NewSeal(9, 10, 3), 11)
	seals.Set(5, seals.Seal[2], 12)
	sealed, mixed := Entry{Kind: KindZero}, frags
	sealed.Seal(&seals, seals.Mask)
	mixed.Seal(&seals, seals.Mask)
	return []Entry{full, part, frags, {Kind: KindZero, Zero: placement.Full}, {Kind: KindZero, Missing: 3, Zero: 4}, sealed, mixed}
}

func TestValueRoundTrip(t *testing.T) {
	for _, e := range valueCases() {
		b := e.Append(nil)
		var got Entry
		if err := ParseEntry(b, &got); err != nil || got != e {
			t.Errorf("got %+v, %v; want %+v", got, err, e)
		}
		for n := range b {
			if err := ParseEntry(b[:n], &got); !errors.Is(err, defect.ErrCorrupt) {
				t.Errorf("%s cut to %d bytes: %v", e.Kind, n, err)
			}
		}
		if len(b) > valueMax {
			t.Errorf("%s has %d bytes, more than %d", e.Kind, len(b), valueMax)
		}
	}
}

// TestValueBytes compares the encoding with bytes that released versions wrote.
func TestValueBytes(t *testing.T) {
	for i, want := range map[int]string{
		1: "11" + "0500000000" + "1100" + "0001" + "0080" + "a4a3a2a1" + "b4b3b2b1",
		2: "12" + "0000000000" + "0240" + "0100" + "0000" + "07000000" + "08000000" + "ffffffffff0f" + "230100000000",
		3: "13" + "0000000000" + "0000" + "ffff" + "0000",
	} {
		e := valueCases()[i]
		if got := hex.EncodeToString(e.Append(nil)); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestValueRefuses(t *testing.T) {
	five := Entry{Kind: KindFrags, Valid: 0x1f}
	for name, c := range map[string]struct {
		b    []byte
		want error
	}{
		"newer format":    {mustHex("43" + "0000000000" + "0000" + "ffff" + "0000"), defect.ErrNewer},
		"no seals":        {mustHex("23" + "0000000000" + "0000" + "ffff" + "0000"), defect.ErrCorrupt},
		"sealed zeros":    {mustHex("23" + "0000000000" + "0000" + "ffff" + "0000" + "0100" + "0100000001000000" + "00000000"), defect.ErrCorrupt},
		"unknown kind":    {mustHex("15" + "0000000000" + "0000" + "ffff" + "0000"), defect.ErrCorrupt},
		"says nothing":    {mustHex("13" + "0000000000" + "0000" + "0000" + "0000"), defect.ErrCorrupt},
		"masks overlap":   {mustHex("13" + "0000000000" + "0000" + "ffff" + "0100"), defect.ErrCorrupt},
		"zeros in extent": {mustHex("13" + "0100000000" + "0000" + "ffff" + "0000"), defect.ErrCorrupt},
		"empty extent":    {mustHex("11" + "0100000000" + "0000" + "ffff" + "0000"), defect.ErrCorrupt},
		"frags, extent":   {mustHex("12" + "0100000000" + "0100" + "0000" + "0000" + "00000000" + "000000000000"), defect.ErrCorrupt},
		"slot of 49 bits": {mustHex("12" + "0000000000" + "0100" + "0000" + "0000" + "00000000" + "000000000010"), defect.ErrCorrupt},
		"five frags":      {append([]byte{0x12}, five.Append(nil)[1:]...), defect.ErrCorrupt}, // of format 1
	} {
		var e Entry
		if err := ParseEntry(c.b, &e); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func mustHex(s string) []byte {
	b, err := hex.DecodeString(s)
	if err != nil {
		panic(err)
	}
	return b
}

func FuzzValue(f *testing.F) {
	for _, e := range valueCases() {
		f.Add(e.Append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e Entry
		if ParseEntry(b, &e) == nil && !bytes.Equal(e.Append(nil), b) {
			t.Errorf("%x parses to %+v, which encodes to %x", b, e, e.Append(nil))
		}
	})
}

func FuzzKey(f *testing.F) {
	f.Add(AppendKey(nil, placement.Key{Family: 1, Node: 2, Chunk: 3}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if k, err := ParseKey(b); err == nil && !bytes.Equal(AppendKey(nil, k), b) {
			t.Errorf("%x parses to %+v, which encodes to %x", b, k, AppendKey(nil, k))
		}
	})
}

// TestKeyOrder checks that keys sort by family, then chunk, then newest epoch first, and that a family's
// bounds include exactly its keys.
func TestKeyOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	var keys []placement.Key
	for range 500 {
		keys = append(keys, placement.Key{Family: placement.Family(1 + rng.Uint32()>>rng.UintN(32)),
			Node: placement.Epoch(1 + rng.Uint32N(1<<31)), Chunk: placement.Chunk(rng.Uint64() >> (16 + rng.UintN(48)))})
	}
	keys = append(keys, placement.Key{Family: 1<<32 - 1, Node: 1, Chunk: MaxChunk})
	sort.Slice(keys, func(i, j int) bool { return bytes.Compare(AppendKey(nil, keys[i]), AppendKey(nil, keys[j])) < 0 })
	for i := 1; i < len(keys); i++ {
		a, b := keys[i-1], keys[i]
		if a.Family > b.Family || a.Family == b.Family && (a.Chunk > b.Chunk || a.Chunk == b.Chunk && a.Node < b.Node) {
			t.Fatalf("%+v sorts before %+v", a, b)
		}
	}
	for _, f := range keys {
		lo, hi := FamilyBounds(f.Family)
		for _, k := range keys {
			b := AppendKey(nil, k)
			if in := bytes.Compare(lo, b) <= 0 && bytes.Compare(b, hi) < 0; in != (k.Family == f.Family) {
				t.Fatalf("key %+v in the bounds of family %d: %v", k, f.Family, in)
			}
		}
	}
}
