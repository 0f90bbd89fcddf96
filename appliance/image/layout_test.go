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
	"petal/tools/testenv"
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
	testenv.PastLoss(t)
	testenv.SlowRace(t)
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
		"iso": {175 * 2048, 512}, "erofs": {4096, 512}, "udf": {2 * mib, 512}, "udf-4096": {4 * mib, 512},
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

// TestContentsWithoutSize checks that a file or a pipe whose contents cannot show its end is refused at its start, unless something else
// shows it.
func TestContentsWithoutSize(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	const size = 17 << 20
	disks := madeDisks(t)
	disks["table of 4096-byte sectors"] = disks["mbr-4096"][:4096]
	disks["only logical partitions"] = withPartition(make([]byte, 512), 0, extended, 2048, 4096)
	disks["udf without an anchor"] = disks["udf"][:64<<10]
	disks["btrfs without a size"] = disks["btrfs"][:0x10048]
	for _, name := range []string{"luks1", "luks2", "table of 4096-byte sectors", "only logical partitions", "udf without an anchor", "btrfs without a size"} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, disks[name], size, "", func(_ int, err error) { wantRefusal(t, err, "--size") })
			bothWays(t, disks[name], size, "raw", func(_ int, err error) { check(t, err) })
			if Head(disks[name]).IsDisk(size) {
				t.Error("an export does not say that the image needs --format raw")
			}
			data := append(slices.Clone(disks[name]), make([]byte, size-len(disks[name]))...)
			pipe := func(length int, size uint64) (unread int, _ error) {
				r := bytes.NewReader(data[:length])
				s, err := FromPipe(r, "pipe", "", size)
				check(t, err)
				_, err = blockSizeOf(t, s)
				return r.Len(), err
			}
			if unread, _ := pipe(size, 0); unread == 0 {
				t.Error("the whole pipe was read")
			}
			_, err := pipe(size/2, size)
			wantRefusal(t, err, "ended after")
			_, err = pipe(size, size)
			check(t, err)
			_, err = blockSizeOf(t, device(data))
			check(t, err)
		})
	}
}

// device returns a source that has a size of its own.
func device(data []byte) *Source {
	return FromReaderAt(bytes.NewReader(data), uint64(len(data)), func(at uint64) uint64 { return at })
}

// TestLUKSSize checks the sizes that a LUKS header does record: its own, and that of a fixed segment.
func TestLUKSSize(t *testing.T) {
	testenv.PastLoss(t)
	disks := madeDisks(t)
	for _, name := range []string{"luks1", "luks2"} {
		_, err := blockSizeOf(t, device(append(disks[name], make([]byte, 1<<20)...)))
		wantRefusal(t, err, "incomplete")
	}
	_, err := blockSizeOf(t, device(append(disks["luks1"], make([]byte, 2<<20+100)...)))
	wantRefusal(t, err, "middle of a sector")
	fixed := bytes.Replace(disks["luks2"], []byte(`"dynamic"`), []byte(`"1048576"`), 1)
	bothWays(t, fixed, 17<<20, "", func(_ int, err error) { check(t, err) })
	bothWays(t, fixed, 17<<20-4096, "", func(_ int, err error) { wantRefusal(t, err, "needs 17825792") })
}

// TestMBRWithDistantPartition checks that a file shows the size of a sector even if its first partition lies beyond the head.
func TestMBRWithDistantPartition(t *testing.T) {
	testenv.PastLoss(t)
	const mib = 1 << 20
	for _, sector := range []int{512, 4096} {
		disk := withPartition(make([]byte, 12*mib), 0, 0x83, uint32(4*mib/sector), uint32(8*mib/sector))
		copy(disk[4*mib:], madeDisks(t)["ext4"])
		got, err := imported(t, saved(t, "d.img", disk), "")
		if err != nil || !bytes.Equal(got, disk) {
			t.Errorf("sectors of %d bytes: %v", sector, err)
		}
		_, err = imported(t, saved(t, "d.img", disk[:6*mib]), "")
		wantRefusal(t, err, "needs 12582912")
	}
}

// TestGivenSizeTooSmall checks that the refusal blames the size, and not the pipe, which has not been read.
func TestGivenSizeTooSmall(t *testing.T) {
	s, err := FromPipe(io.MultiReader(bytes.NewReader(madeDisks(t)["gpt"]), zeroReader{}), "pipe", "", 4<<20)
	check(t, err)
	_, err = blockSizeOf(t, s)
	wantRefusal(t, err, "--size is too small")
}

// TestSizeNotInSectors checks contents whose size does not end at a sector.
func TestSizeNotInSectors(t *testing.T) {
	testenv.PastLoss(t)
	squashfs := madeDisks(t)["squashfs"]
	bothWays(t, squashfs, 4096, "", func(_ int, err error) { check(t, err) })
	bothWays(t, squashfs, 128, "", func(_ int, err error) { wantRefusal(t, err, "incomplete") })
}

const extended = 0x0f // the type of a partition that holds logical ones

// withPartition returns a disk with one more entry in its master boot record. The start and the count are in sectors.
func withPartition(disk []byte, entry int, kind byte, start, count uint32) []byte {
	disk = slices.Clone(disk)
	at := disk[446+16*entry:]
	at[4] = kind
	binary.LittleEndian.PutUint32(at[8:], start)
	binary.LittleEndian.PutUint32(at[12:], count)
	copy(disk[510:], "\x55\xaa")
	return disk
}

// TestEveryPartitionIsWhole checks that no sector of a partition can be missing, whatever its type and its place in the table. An extended
// partition encloses its logical ones. Linux also uses an entry of type 0.
func TestEveryPartitionIsWhole(t *testing.T) {
	testenv.PastLoss(t)
	const mib = 2048 // sectors
	mbr := madeDisks(t)["mbr"]
	for _, kind := range []byte{0x83, extended, 0} {
		disk := withPartition(withPartition(mbr, 1, kind, 9*mib, mib), 3, 0x83, 8*mib, mib)
		bothWays(t, disk, 10<<20, "", func(_ int, err error) { check(t, err) })
		bothWays(t, disk, 10<<20-512, "", func(_ int, err error) { wantRefusal(t, err, "needs 10485760") })
	}
}

// TestContentsLargerThanSource checks the sources that have a size of their own: a device or a LUN, and an image that is not raw.
func TestContentsLargerThanSource(t *testing.T) {
	testenv.PastLoss(t)
	half := append(madeDisks(t)["gpt"], make([]byte, 4<<20)...)[:4<<20]
	_, err := blockSizeOf(t, device(half))
	wantRefusal(t, err, "needs 8388608")

	path := filepath.Join(t.TempDir(), "d.qcow2")
	qemuImg(t, "convert", "-f", "raw", "-O", "qcow2", saved(t, "d.img", half), path)
	_, err = imported(t, path, "")
	wantRefusal(t, err, "needs 8388608")
}

// TestUnknownData checks that data which is no disk needs --format raw, even if it holds one.
func TestUnknownData(t *testing.T) {
	testenv.PastLoss(t)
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

// FuzzLayout checks that no head causes a panic, and that a disk which has the size that its contents record is accepted.
func FuzzLayout(f *testing.F) {
	for _, disk := range madeDisks(f) {
		f.Add(disk[:min(len(disk), 8192)])
	}
	f.Add(madeDisks(f)["udf"][:257*512])
	f.Fuzz(func(t *testing.T, b []byte) {
		h := NewHead()
		h.Add(0, b)
		if l := h.layout(0); h.IsDisk(l.needs) != (l.name != "" && !l.unsure) {
			t.Errorf("%+v does not fit its own size", l)
		}
	})
}
