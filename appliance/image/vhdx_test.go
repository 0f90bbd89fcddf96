package image

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// The places of the parts in the result of madeVHDX.
const (
	testLog, testMetadata, testTable, testPayload = 1 << 20, 2 << 20, 3 << 20, 4 << 20
	testBlock                                     = 1 << 20
)

// madeVHDX returns a dynamic image, built as MS-VHDX describes it. blocks maps the numbers of the present blocks to the byte that fills them.
func madeVHDX(sector uint32, size uint64, blocks map[uint64]byte) []byte {
	le := binary.LittleEndian
	b := make([]byte, testPayload)
	put := func(at int, fields ...any) {
		for _, x := range fields {
			if text, ok := x.(string); ok {
				x = []byte(text)
			}
			n, _ := binary.Encode(b[at:], le, x)
			at += n
		}
	}
	put(0, "vhdxfile")
	for i := range 2 {
		put((1+i)<<16, "head", uint32(0), uint64(i), make([]byte, 48), []uint16{0, 1}, uint32(1<<20), uint64(testLog))
		put((3+i)<<16, "regi", []uint32{0, 2, 0}, vhdxBlockTable, uint64(testTable), []uint32{1 << 20, 1},
			vhdxMetadata, uint64(testMetadata), []uint32{1 << 20, 1})
	}
	put(testMetadata, "metadata", []uint16{0, 5})
	for i, item := range []struct {
		guid  string
		value any
	}{
		{vhdxParameters, []uint32{testBlock, 0}},
		{vhdxDiskSize, size},
		{"\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f", sector},
		{"\xc7\x48\xa3\xcd\x5d\x44\x71\x44\x9c\xc9\xe9\x88\x52\x51\xc5\x56", uint32(4096)},
		{"\xab\x12\xca\xbe\xe6\xb2\x23\x45\x93\xef\xc3\x09\xe0\x00\xc7\x46", []uint64{1, 2}},
	} {
		put(testMetadata+32+32*i, item.guid, []uint32{uint32(64<<10 + 16*i), uint32(binary.Size(item.value)), 4})
		put(testMetadata+64<<10+16*i, item.value)
	}
	chunkRatio := 1 << 23 * uint64(sector) / testBlock
	for n, fill := range blocks {
		put(testTable+8*int(n+n/chunkRatio), uint64(len(b)|6))
		b = append(b, bytes.Repeat([]byte{fill}, testBlock)...)
	}
	return sealVHDX(b)
}

// sealVHDX sets the checksums of the headers and region tables.
func sealVHDX(b []byte) []byte {
	for i, n := range []int{4 << 10, 4 << 10, 64 << 10, 64 << 10} {
		part := b[(1+i)<<16:][:n]
		clear(part[4:8])
		binary.LittleEndian.PutUint32(part[4:], crc32.Checksum(part, crc32.MakeTable(crc32.Castagnoli)))
	}
	return b
}

// filledBlocks records the first byte of each block that is not zero.
type filledBlocks map[uint64]byte

func (f filledBlocks) WriteAt(b []byte, offset int64) (int, error) {
	for at := 0; at < len(b); at += testBlock {
		if b[at] != 0 {
			f[uint64(offset+int64(at))/testBlock] = b[at]
		}
	}
	return len(b), nil
}

func openSaved(t *testing.T, name string, contents []byte) (*Source, error) {
	f, err := os.Open(saved(t, name, contents))
	check(t, err)
	t.Cleanup(func() { f.Close() })
	return Open(t.Context(), f, name, "")
}

// TestVHDXSectors checks both sizes of sectors, with blocks on each side of the entries for bitmaps, whose places depend on that size.
func TestVHDXSectors(t *testing.T) {
	const size = 33 << 30
	want := map[uint64]byte{0: 1, 4095: 2, 4096: 3, 32767: 4, 32768: 5, size/testBlock - 1: 6}
	for _, sector := range []uint32{512, 4096} {
		s, err := openSaved(t, "d.vhdx", madeVHDX(sector, size, want))
		check(t, err)
		got := filledBlocks{}
		check(t, s.Copy(t.Context(), got))
		if block, err := blockSizeOf(t, s); err != nil || block != int(sector) || s.Size != size || !maps.Equal(got, want) {
			t.Errorf("sectors of %d bytes give %d bytes in blocks of %d, with %v: %v", sector, s.Size, block, got, err)
		}
	}
}

func TestVHDXRefusals(t *testing.T) {
	const secondHeader, items = 128 << 10, testMetadata + 64<<10
	for name, c := range map[string]struct {
		change func(b []byte) []byte
		want   string // empty if the image is sound
	}{
		"cut":            {func(b []byte) []byte { return b[:len(b)-1] }, "incomplete"},
		"parent":         {func(b []byte) []byte { b[items+4] = 2; return b }, "differencing"},
		"sector":         {func(b []byte) []byte { b[items+33] = 4; return b }, "damaged"},
		"partial block":  {func(b []byte) []byte { b[testTable] = 7; return b }, "damaged"},
		"block in table": {func(b []byte) []byte { b[testTable+2] = testTable >> 16; return b }, "damaged"},
		"unknown item":   {func(b []byte) []byte { b[testMetadata+32*5]++; return b }, "does not know"},
		"no header":      {func(b []byte) []byte { b[64<<10+99]++; b[secondHeader+99]++; return b }, "damaged"},
		"one header":     {func(b []byte) []byte { b[secondHeader+99]++; return b }, ""},
		"one table":      {func(b []byte) []byte { b[192<<10+16]++; return b }, ""},
		"log to replay": {func(b []byte) []byte {
			b[secondHeader+48], b[testLog+32] = 1, 1
			copy(b[testLog:], "loge")
			return sealVHDX(b)
		}, "not closed"},
		"log of the past": {func(b []byte) []byte {
			b[64<<10+48], b[testLog+32] = 1, 1
			copy(b[testLog:], "loge")
			return sealVHDX(b)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := openSaved(t, "d.vhdx", c.change(madeVHDX(4096, 2*testBlock, map[uint64]byte{0: 1})))
			if c.want == "" {
				check(t, err)
			} else {
				wantRefusal(t, err, c.want)
			}
		})
	}
}

// TestVHDXInUse takes the lock that QEMU holds while it may write to an image.
func TestVHDXInUse(t *testing.T) {
	path := saved(t, "d.vhdx", madeVHDX(512, testBlock, nil))
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	check(t, unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: 101, Len: 1}))
	_, err = imported(t, path, "")
	wantRefusal(t, err, "in use")
}

// FuzzVHDX changes eight bytes near the start of one part of an image. Whatever is accepted must also be readable.
func FuzzVHDX(f *testing.F) {
	parts := []int{128 << 10, 192 << 10, testMetadata, testMetadata + 64<<10, testTable}
	for part := range parts {
		f.Add(uint8(part), uint8(8), uint64(1<<64-1))
	}
	f.Fuzz(func(t *testing.T, part, at uint8, value uint64) {
		b := madeVHDX(4096, 2*testBlock, map[uint64]byte{0: 1})
		binary.LittleEndian.PutUint64(b[parts[int(part)%len(parts)]+int(at):], value)
		if s, err := openSaved(t, "d.vhdx", sealVHDX(b)); err == nil {
			check(t, s.Copy(context.Background(), filledBlocks{}))
		}
	})
}
