package load

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/target/lun"
	"petal/tools/testenv"
)

// ext4Image is a whole file system of 256 KiB, as mkfs.ext4 made it.
func ext4Image(t *testing.T) []byte {
	t.Helper()
	f, err := os.Open("testdata/ext4.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	image, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return image
}

// TestDataIsNotOverwritten checks that a disk that holds data is written to only with Overwrite,
// and that it can be read without.
func TestDataIsNotOverwritten(t *testing.T) {
	testenv.PastLoss(t)
	disk := &liar{MemoryDisk: lun.NewMemoryDisk(regionBytes, 512)}
	image := ext4Image(t)
	putBack(t, disk.MemoryDisk, 0, image)
	_, url := serve(t, disk)
	empty := lun.NewMemoryDisk(regionBytes, 512)
	_, other := serveUUID(t, empty, [16]byte{2})
	write, read := Job{}, Job{ReadPercent: 100}
	for name, c := range map[string]Config{
		"a job":                         {URLs: []string{url}, Jobs: []Job{write}},
		"a mix":                         {URLs: []string{url}, Jobs: []Job{read, {ReadPercent: 99}}},
		"fill":                          {URLs: []string{url}, Jobs: []Job{read}, Fill: true},
		"verify":                        {URLs: []string{url}, Jobs: []Job{write}, Verify: true},
		"the second disk":               {URLs: []string{other, url}, Jobs: []Job{write}},
		"a region behind the signature": {URLs: []string{url}, Jobs: []Job{write}, Offset: regionBytes / 2},
	} {
		c.Time = time.Millisecond
		_, err := Run(context.Background(), c)
		if holds, ok := errors.AsType[HoldsDataError](err); !ok || holds.URL != url || holds.What != "an ext2, ext3 or ext4 file system" {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := disk.written(); n != 0 {
		t.Errorf("%d writes", n)
	}
	if _, err := Run(context.Background(), Config{URLs: []string{url}, Jobs: []Job{read}, Time: time.Millisecond}); err != nil {
		t.Errorf("reading: %v", err)
	}
	again := Config{URLs: []string{url}, Jobs: []Job{write}, Time: time.Millisecond, Fill: true}
	again.Overwrite = true
	if _, err := Run(context.Background(), again); err != nil || disk.written() == 0 {
		t.Errorf("with Overwrite: %d writes, %v", disk.written(), err)
	}
	again.Overwrite = false // data left by a run is not protected
	if _, err := Run(context.Background(), again); err != nil {
		t.Errorf("after an earlier run: %v", err)
	}
}

// TestUnknownDataIsNotOverwritten checks that one sector without a signature protects a thin disk, wherever it is, and that the
// data of earlier runs does not.
func TestUnknownDataIsNotOverwritten(t *testing.T) {
	testenv.PastLoss(t)
	const size = 16 << 20
	for _, offset := range []uint64{0, 5<<20 + 4608, size - 512} {
		disk := &liar{MemoryDisk: lun.NewMemoryDisk(size, 512)}
		putBack(t, disk.MemoryDisk, offset, bytes.Repeat([]byte("secrets!"), 64))
		_, url := serve(t, disk)
		c := Config{URLs: []string{url}, Jobs: []Job{{}}, Time: time.Millisecond, Fill: true}
		if _, err := Run(t.Context(), c); !errors.As(err, new(HoldsDataError)) || disk.written() != 0 {
			t.Errorf("data at %d: %d writes, %v", offset, disk.written(), err)
		}
	}
	_, url := serve(t, lun.NewMemoryDisk(size, 512))
	for _, verify := range []bool{false, true, false} {
		if _, err := Run(t.Context(), Config{URLs: []string{url}, Jobs: []Job{{}}, Time: time.Millisecond, Fill: true, Verify: verify}); err != nil {
			t.Errorf("after an earlier run: %v", err)
		}
	}
}

// mark is what a tool leaves on a disk; the places are those that wipefs(8)
// names for disks made with the tools themselves.
type mark struct {
	at   int64 // bytes; from the end if negative
	text string
}

func TestSignatures(t *testing.T) {
	const large = 320 << 20
	for name, c := range map[string]struct {
		size  int64
		marks []mark
		want  string
	}{
		"gpt":            {large, []mark{{0x1fe, "\x55\xaa"}, {0x200, "EFI PART"}, {-512, "EFI PART"}}, "a GPT partition table"},
		"gpt, 4Kn":       {large, []mark{{0x1000, "EFI PART"}}, "a GPT partition table"},
		"gpt, begin":     {large, []mark{{-512, "EFI PART"}}, "the backup of a GPT partition table"},
		"gpt, begin 4Kn": {large, []mark{{-4096, "EFI PART"}}, "the backup of a GPT partition table"},
		"mbr":            {large, []mark{{0x1be, "\x80\x20\x21\x00\x83"}, {0x1fe, "\x55\xaa"}}, "an MBR partition table"},
		"mbr, empty":     {1 << 20, []mark{{0x1fe, "\x55\xaa"}}, "an MBR partition table"},
		"xfs":            {large, []mark{{0, "XFSB"}}, "an XFS file system"},
		"btrfs":          {large, []mark{{0x10040, "_BHRfS_M"}}, "a btrfs file system"},
		"ntfs":           {large, []mark{{0x3, "NTFS    "}, {0x1fe, "\x55\xaa"}}, "an NTFS file system"},
		"fat16":          {large, []mark{{0x36, "FAT16   "}, {0x1fe, "\x55\xaa"}}, "a FAT file system"},
		"fat32":          {large, []mark{{0x52, "FAT32   "}, {0x1fe, "\x55\xaa"}}, "a FAT file system"},
		"vmfs":           {large, []mark{{1 << 20, "\x0d\xd0\x01\xc0"}}, "a VMFS datastore"},
		"vmfs, volume":   {large, []mark{{2 << 20, "\x5e\xf1\xab\x2f"}}, "a VMFS datastore"},
		"lvm":            {large, []mark{{0x200, "LABELONE"}, {0x218, "LVM2 001"}}, "an LVM physical volume"},
		"luks":           {large, []mark{{0, "LUKS\xba\xbe"}}, "a LUKS volume"},
		"luks2, second":  {large, []mark{{0x4000, "SKUL\xba\xbe"}}, "a LUKS volume"},
		"swap":           {large, []mark{{0xff6, "SWAPSPACE2"}}, "a swap area"},
		"md 1.2":         {large, []mark{{0x1000, "\xfc\x4e\x2b\xa9\x01\x00\x00\x00"}}, "a member of a Linux RAID"},
		"md 1.0":         {large + 512, []mark{{-0x2000 - 512, "\xfc\x4e\x2b\xa9\x01\x00\x00\x00"}}, "a member of a Linux RAID"},
		"md 0.90":        {large + 512, []mark{{-0x10000 - 512, "\xfc\x4e\x2b\xa9\x00\x00\x00\x00\x5a"}}, "a member of a Linux RAID"},
		"zfs":            {large, []mark{{0x21000, "\x0c\xb1\xba\x00\x00\x00\x00\x00"}}, "a member of a ZFS pool"},
		"zfs, end":       {large + 4096, []mark{{-4096 - 0x1000, "\x0c\xb1\xba\x00\x00\x00\x00\x00"}}, "a member of a ZFS pool"},
		"zfs, Sparc":     {large, []mark{{0x20000, "\x00\x00\x00\x00\x00\xba\xb1\x0c"}}, "a member of a ZFS pool"},
		"nothing":        {large, nil, ""},
		"a single block": {512, nil, ""},
		"text":           {large, []mark{{0, "Dear reader, XFSB is not at the beginning"}}, ""},
	} {
		e := &ends{size: c.size, head: make([]byte, min(c.size, headBytes)), tail: make([]byte, min(c.size, tailBytes))}
		for _, m := range c.marks {
			at := m.at
			if at < 0 {
				at += c.size
			}
			if at < int64(len(e.head)) {
				copy(e.head[at:], m.text)
			}
			if from := at - (c.size - int64(len(e.tail))); from >= 0 {
				copy(e.tail[from:], m.text)
			}
		}
		if got := e.holds(); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestRandomContentIsNoSignature checks that random content, which runs leave behind, is not
// taken for a signature, even if it contains the two bytes of a short one.
func TestRandomContentIsNoSignature(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	e := &ends{size: headBytes, head: make([]byte, headBytes)}
	for range 64 {
		for i := range 8192 {
			e.head[i] = byte(rng.Uint32())
		}
		copy(e.head[0x438:], "\x53\xef")
		copy(e.head[0x1fe:], "\x55\xaa")
		if what := e.holds(); what != "" {
			t.Fatalf("%s in % x", what, e.head[:2048])
		}
	}
}

// TestFillContinuesFromAState checks that a run that continues from a state fills the region too, if
// Fill is set.
func TestFillContinuesFromAState(t *testing.T) {
	disk := &liar{MemoryDisk: lun.NewMemoryDisk(regionBytes, 512)}
	_, url := serve(t, disk)
	c := verifying(url)
	c.VerifyState, c.Time, c.Jobs = filepath.Join(t.TempDir(), "state"), time.Millisecond, []Job{{ReadPercent: 100}}
	if r, err := Run(context.Background(), c); err != nil || !r.OK() || disk.written() != 0 {
		t.Fatalf("%d writes, %+v, %v", disk.written(), r.Verified, err)
	}
	c.Fill = true
	if r, err := Run(context.Background(), c); err != nil || !r.OK() {
		t.Fatalf("%+v, %v", r.Verified, err)
	}
	disk.Read(0, regionBytes, func(vec [][]byte, loan any, err error) {
		all := bytes.Join(vec, nil)
		for at := 0; at < len(all); at += SectorBytes {
			if !strings.HasPrefix(string(all[at:]), string(stampMagic[:])) {
				t.Fatalf("nothing was written at %d", at)
			}
		}
		disk.Release(loan)
	})
}
