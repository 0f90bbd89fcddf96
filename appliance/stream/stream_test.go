package stream

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var header = Header{Disk: "data", Snapshot: "monday", ID: "7", Size: 64 << 20, BlockSize: 512, Created: time.Unix(1e9, 0).UTC(), Since: "sunday", SinceID: "6"}

// extents returns sample frames with every kind of extent.
func extents() [][]Extent {
	random := make([]byte, 16<<10)
	rand.NewChaCha8([32]byte{1}).Read(random)
	return [][]Extent{
		{{Offset: 0, Length: 4096, Data: bytes.Repeat([]byte("a"), 4096)}, {Offset: 8192, Length: 16 << 20},
			{Offset: 32 << 20, Length: 512, Data: random[:512]}},
		{{Offset: 40 << 20, Length: 16 << 10, Data: random}},
		{{Offset: 64<<20 - 512, Length: 512}},
	}
}

func written(t testing.TB, frames [][]Extent) []byte {
	var b bytes.Buffer
	w, err := NewWriter(&b, header)
	if err != nil {
		t.Fatal(err)
	}
	for _, list := range frames {
		if err := w.Add(Pack(list)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.End(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// read reads a stream to its end.
func read(b []byte) (h Header, frames [][]Extent, raw []byte, err error) {
	r, err := NewReader(bytes.NewReader(b))
	if err != nil {
		return h, nil, nil, err
	}
	for {
		f, err := r.Next()
		if err == io.EOF {
			return r.Header, frames, raw, nil
		}
		if err != nil {
			return r.Header, frames, raw, err
		}
		raw = append(raw, f.Raw...)
		list, err := f.Extents()
		if err != nil {
			return r.Header, frames, raw, err
		}
		if list != nil {
			frames = append(frames, list)
		}
	}
}

func TestRoundTrip(t *testing.T) {
	most := make([]Extent, MaxExtents)
	for i := range most {
		most[i] = Extent{Offset: 50<<20 + 1024*uint64(i), Length: 512}
	}
	want := slices.Insert(extents(), 2, []Extent{{Offset: 41 << 20, Length: MaxData, Data: make([]byte, MaxData)}}, most)
	b := written(t, want)
	h, frames, raw, err := read(b)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(header, h); diff != "" {
		t.Error(diff)
	}
	if !reflect.DeepEqual(want, frames) { // cmp takes seconds to compare a MiB
		t.Errorf("%d frames differ from the %d that were written", len(frames), len(want))
	}
	if !bytes.Equal(raw, b) {
		t.Error("the frames are not the stream")
	}
}

// TestFlippedBit checks that a flipped bit anywhere is detected, and that the error names the contents and
// the position.
func TestFlippedBit(t *testing.T) {
	b := written(t, extents())
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 1000 {
		at := i // every byte at the start, and a sample of the rest
		if i > 700 {
			at = random.IntN(len(b))
		}
		bad := bytes.Clone(b)
		bad[at] ^= 1 << random.IntN(8)
		_, _, _, err := read(bad)
		damage, ok := errors.AsType[*Damage](err)
		switch {
		case err == nil:
			t.Fatalf("a bit of byte %d of %d: taken", at, len(b))
		case at < 8 && err != ErrNoStream, at >= 8 && !ok:
			t.Fatalf("a bit of byte %d of %d: %v", at, len(b), err)
		case at >= 400 && (damage.Of != "data@monday since sunday" || damage.At > int64(at) || damage.At+maxBody < int64(at)):
			t.Fatalf("a bit of byte %d of %d: %v", at, len(b), err)
		}
	}
}

// TestCutShort checks that a truncated stream and a stream with a missing frame are rejected.
func TestCutShort(t *testing.T) {
	b := written(t, extents())
	for n := range len(b) {
		if n > 700 && n < len(b)-50 && n%97 != 0 {
			continue
		}
		if _, _, _, err := read(b[:n]); err == nil {
			t.Fatalf("the first %d bytes of %d are taken for all", n, len(b))
		}
	}
	whole, _ := NewReader(bytes.NewReader(b))
	var without []byte
	for i := 0; ; i++ {
		f, err := whole.Next()
		if err != nil {
			break
		}
		if i != 2 {
			without = append(without, f.Raw...)
		}
	}
	if _, _, _, err := read(without); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("without one frame: %v", err)
	}
}

// TestOthers checks that other file types and newer versions are not reported as damage.
func TestOthers(t *testing.T) {
	for _, text := range []string{"", "PETALDSK", strings.Repeat("x", 100)} {
		if _, err := NewReader(strings.NewReader(text)); err != ErrNoStream {
			t.Errorf("%q: %v", text, err)
		}
	}
	b := written(t, nil)
	b[8]++
	b[12], b[13], b[14], b[15] = 0, 0, 0, 0
	s := sum(b[:12])
	b[12], b[13], b[14], b[15] = byte(s), byte(s>>8), byte(s>>16), byte(s>>24)
	if _, err := NewReader(bytes.NewReader(b)); err != ErrNewer {
		t.Errorf("version 2: %v", err)
	}
}

// TestMakesNoSense checks that invalid extents are rejected even if their checksums are correct.
func TestMakesNoSense(t *testing.T) {
	block := make([]byte, 512)
	for name, frames := range map[string][][]Extent{
		"beyond the end":   {{{Offset: 64 << 20, Length: 512, Data: block}}},
		"over the end":     {{{Offset: 64<<20 - 512, Length: 1024}}},
		"half a block":     {{{Offset: 0, Length: 100, Data: block[:100]}}},
		"between blocks":   {{{Offset: 100, Length: 512, Data: block}}},
		"empty":            {{{Offset: 0, Length: 0}}},
		"overlapping":      {{{Offset: 0, Length: 1024}, {Offset: 512, Length: 512}}},
		"back":             {{{Offset: 1024, Length: 512}, {Offset: 0, Length: 512}}},
		"a frame back":     {{{Offset: 1024, Length: 512}}, {{Offset: 0, Length: 512}}},
		"cut short":        {{{Offset: 0, Length: 1024, Data: block}}},
		"very much":        {{{Offset: 0, Length: 4 << 20, Data: make([]byte, 4<<20)}}},
		"very many":        {make([]Extent, MaxExtents+1)},
		"around the world": {{{Offset: 512, Length: 1<<63 - 512}}},
	} {
		if _, _, _, err := read(written(t, frames)); err == nil {
			t.Errorf("%s: taken", name)
		} else if _, ok := errors.AsType[*Damage](err); !ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzReader feeds the parser arbitrary input, with and without valid checksums.
func FuzzReader(f *testing.F) {
	f.Add(written(f, extents()[:1]), false)
	f.Add([]byte(`{"size":4096,"block_size":512}`), true)
	f.Add([]byte("\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x80"), true)
	f.Fuzz(func(t *testing.T, b []byte, inside bool) {
		if inside {
			var s bytes.Buffer
			w, _ := NewWriter(&s, header)
			w.Add(Packed{0, encoder().EncodeAll(b, nil)})
			w.Add(Packed{1 << 20, b})
			b = s.Bytes()
		}
		_, frames, _, err := read(b)
		if err == nil && len(frames) == 0 && len(b) == 0 {
			t.Error("nothing is taken for a stream")
		}
		for _, list := range frames {
			for _, x := range list {
				if x.Length == 0 || x.Data != nil && uint64(len(x.Data)) != x.Length {
					t.Errorf("%+v", x)
				}
			}
		}
	})
}
