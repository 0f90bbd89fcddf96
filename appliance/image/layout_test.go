package image

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/stream"
)

// madeDisks returns the files in testdata, by name. They are the starts of real disks; see make.sh there.
func madeDisks(t testing.TB) map[string][]byte {
	paths, _ := filepath.Glob("testdata/*.gz")
	if len(paths) == 0 {
		t.Fatal("testdata has no images")
	}
	disks := map[string][]byte{}
	for _, path := range paths {
		packed, err := os.ReadFile(path)
		check(t, err)
		r, err := gzip.NewReader(bytes.NewReader(packed))
		check(t, err)
		disks[strings.TrimSuffix(filepath.Base(path), ".gz")], err = io.ReadAll(r)
		check(t, err)
	}
	return disks
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// bothWays imports size bytes that begin with head, from a file and from a pipe. It passes the block size or the error to judge.
func bothWays(t *testing.T, head []byte, size int64, format string, judge func(block int, err error)) {
	t.Helper()
	f, err := os.OpenFile(saved(t, "d.img", head), os.O_RDWR, 0)
	check(t, err)
	defer f.Close()
	check(t, f.Truncate(size))
	for _, open := range []func() (*Source, error){
		func() (*Source, error) { return Open(t.Context(), f, "d.img", format) },
		func() (*Source, error) {
			return FromPipe(io.LimitReader(io.MultiReader(bytes.NewReader(head), zeroReader{}), size), "pipe", format, 0)
		},
	} {
		block := 0
		s, err := open()
		if err == nil {
			block, err = blockSizeOf(t, s)
		}
		judge(block, err)
	}
}

// TestTruncatedRawData checks that raw data is imported if it has the size that its contents need, and refused if a sector is missing.
func TestTruncatedRawData(t *testing.T) {
	const mib = 1 << 20
	disks := madeDisks(t)
	for name, c := range map[string]struct {
		needs int64
		block int
	}{
		"gpt": {8 * mib, 512}, "gpt-4096": {8 * mib, 4096}, "mbr": {8 * mib, 512}, "mbr-4096": {8 * mib, 4096},
		"ext2": {8 * mib, 512}, "ext4": {8 * mib, 512}, "xfs": {16 * mib, 512}, "btrfs": {16 * mib, 512}, "f2fs": {64 * mib, 512},
		"ntfs": {8*mib - 512, 512}, "ntfs-4096": {8*mib - 4096, 4096}, "fat12": {2 * mib, 512}, "fat32": {34 * mib, 512},
		"fat-4096": {8 * mib, 4096}, "exfat": {8 * mib, 512}, "lvm": {8 * mib, 512}, "swap": {2 * mib, 512},
		"iso": {175 * 2048, 512}, "erofs": {4096, 512},
	} {
		t.Run(name, func(t *testing.T) {
			for _, size := range []int64{c.needs, c.needs + 3*mib} {
				bothWays(t, disks[name], size, "", func(block int, err error) {
					if err != nil || block != c.block {
						t.Errorf("%d bytes give blocks of %d bytes: %v", size, block, err)
					}
				})
			}
			for _, size := range []int64{c.needs - 512, c.needs / 2} {
				bothWays(t, disks[name], size, "", func(_ int, err error) {
					if r, ok := errors.AsType[*Refusal](err); !ok || !r.Damaged {
						t.Errorf("%d of %d bytes give %v", size, c.needs, err)
					}
				})
			}
			bothWays(t, disks[name], c.needs/2, "raw", func(_ int, err error) { check(t, err) })
		})
	}
}

// TestMBRWithGivenBlockSize checks a table whose partition does not show the size of a sector.
func TestMBRWithGivenBlockSize(t *testing.T) {
	s, err := FromPipe(bytes.NewReader(append(madeDisks(t)["mbr-4096"][:4096], make([]byte, 4<<20)...)), "pipe", "", 0)
	check(t, err)
	wantRefusal(t, s.WriteStream(t.Context(), io.Discard, stream.Header{BlockSize: 4096}), "needs 8388608")
}

// TestSizeNotInSectors checks the contents that record no size, or one that does not end at a sector.
func TestSizeNotInSectors(t *testing.T) {
	disks := madeDisks(t)
	for name, size := range map[string][2]int64{"luks1": {3 << 20, 3<<20 - 100}, "luks2": {3 << 20, 3<<20 - 100}, "udf": {2 << 20, 2<<20 - 100},
		"squashfs": {4096, 128}} {
		bothWays(t, disks[name], size[0], "", func(_ int, err error) { check(t, err) })
		bothWays(t, disks[name], size[1], "", func(_ int, err error) { wantRefusal(t, err, "incomplete") })
	}
}

// TestUnknownData checks that data which is no disk needs --format raw, even if it holds one.
func TestUnknownData(t *testing.T) {
	gpt := madeDisks(t)["gpt"]
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write(gpt)
	z.Close()
	bootMark := sample()
	copy(bootMark[510:], "\x55\xaa")
	for name, data := range map[string][]byte{
		"zfs send":     slices.Concat(binary.LittleEndian.AppendUint64(make([]byte, 8), 0x2f5bacbac), make([]byte, 296), gpt),
		"rbd export":   slices.Concat([]byte("rbd image v2\n"), gpt),
		"rbd diff":     slices.Concat([]byte("rbd diff v1\n"), gpt),
		"page":         []byte("<!DOCTYPE html>\n<html><body>404 Not Found</body></html>\n"),
		"tar":          slices.Concat(make([]byte, 257), []byte("ustar"), make([]byte, 250), gpt),
		"gzip":         packed.Bytes(),
		"random":       sample(),
		"zeros":        make([]byte, 1<<20),
		"mark of boot": bootMark,
	} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, data, int64(len(data)), "", func(_ int, err error) { wantRefusal(t, err, "--format raw") })
			bothWays(t, data, int64(len(data)), "raw", func(_ int, err error) { check(t, err) })
		})
	}
	for _, format := range []string{"", "raw"} {
		bothWays(t, nil, 0, format, func(_ int, err error) { wantRefusal(t, err, "is empty") })
	}
}

// FuzzLayout checks that no head causes a panic, and that a disk which has the size that its contents need is accepted.
func FuzzLayout(f *testing.F) {
	for _, disk := range madeDisks(f) {
		f.Add(disk[:min(len(disk), 8192)])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h := NewHead()
		h.Add(0, b)
		if l := h.layout(0); h.IsDisk(l.needs) != (l.name != "") {
			t.Errorf("%+v does not fit its own size", l)
		}
	})
}
