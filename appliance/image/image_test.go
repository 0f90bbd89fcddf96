package image

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/stream"
	"petal/tools/testenv"
)

// sample returns the contents of a disk with random data, text and holes.
func sample() []byte {
	disk := make([]byte, 5<<20)
	random := rand.NewChaCha8([32]byte{1})
	random.Read(disk[:70_000])
	random.Read(disk[1<<20-700:][:1500])
	copy(disk[len(disk)-130_000:], bytes.Repeat([]byte("some text that compresses "), 5000))
	return disk
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func qemuImg(t testing.TB, args ...string) {
	t.Helper()
	if out, err := exec.Command(testenv.Need(t, testenv.QEMU), args...).CombinedOutput(); err != nil {
		t.Fatalf("qemu-img %v: %v\n%s", args, err, out)
	}
}

// saved writes a file in a new directory whose name contains a comma.
func saved(t testing.TB, name string, contents []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "a,b", name)
	check(t, os.Mkdir(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, contents, 0o600))
	return path
}

// unpacked returns the disk and block size that a source gives.
func unpacked(t testing.TB, s *Source) ([]byte, int, error) {
	var b bytes.Buffer
	if err := s.WriteStream(t.Context(), &b, stream.Header{}); err != nil {
		return nil, 0, err
	}
	r, err := stream.NewReader(&b)
	check(t, err)
	var disk []byte
	for {
		f, err := r.Next()
		if err == io.EOF {
			return append(disk, make([]byte, int(r.Size())-len(disk))...), r.Header.BlockSize, nil
		}
		check(t, err)
		list, err := f.Extents()
		check(t, err)
		for _, x := range list {
			disk = append(append(disk, make([]byte, int(x.Offset)-len(disk))...), x.Data...)
		}
	}
}

func imported(t testing.TB, path, format string) ([]byte, error) {
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	s, err := Open(t.Context(), f, path, format)
	if err != nil {
		return nil, err
	}
	disk, _, err := unpacked(t, s)
	return disk, err
}

// same reports whether got is want, followed by zeros at most. Some formats round the size up.
func same(got, want []byte) bool {
	return bytes.HasPrefix(got, want) && len(bytes.TrimLeft(got[len(want):], "\x00")) == 0
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if r, ok := errors.AsType[*Refusal](err); !ok || !strings.Contains(r.Text+"; "+r.Advice, text) {
		t.Errorf("got %v, want a refusal with %q", err, text)
	}
}

// TestFormats checks that every format that qemu-img writes is imported, and that a truncated file is either
// rejected or still yields the right disk.
func TestFormats(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	disk, cuts := sample(), testenv.Scale(3, 40)
	for _, c := range []struct{ name, args, cut string }{
		{"d.qcow2", "qcow2", ""},
		{"d.qcow2", "qcow2 -c", ""},
		{"d.qcow2", "qcow2 -c -o compression_type=zstd,extended_l2=on", ""},
		{"d.qcow2", "qcow2 -o compat=0.10,cluster_size=512", ""},
		{"d.qcow", "qcow", ""},
		{"d.qed", "qed", ""},
		{"d.vdi", "vdi", ""},
		{"d.vhd", "vpc", ""},
		{"D.VHD", "vpc -o subformat=fixed,force_size=on", ""},
		{"d.vhdx", "vhdx -o block_size=1M", ""},
		{"d.hds", "parallels", ""},
		{"d.vmdk", "vmdk", ""},
		{"d.vmdk", "vmdk -o subformat=streamOptimized", ""},
		{"d.vmdk", "vmdk -o subformat=monolithicFlat", "d-flat.vmdk"},
		{"d.vmdk", "vmdk -o subformat=twoGbMaxExtentSparse", "d-s001.vmdk"},
	} {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			raw := saved(t, "raw", disk)
			path := filepath.Join(filepath.Dir(raw), c.name)
			qemuImg(t, append(strings.Fields("convert -f raw -O "+c.args), raw, path)...)
			if got, err := imported(t, path, ""); err != nil || !same(got, disk) {
				t.Fatalf("the import differs: %d bytes, %v", len(got), err)
			}
			victim := path
			if c.cut != "" {
				victim = filepath.Join(filepath.Dir(raw), c.cut)
			}
			whole, err := os.ReadFile(victim)
			check(t, err)
			lengths := []int{len(whole) - 1, len(bytes.TrimRight(whole, "\x00")) - 20}
			for i := range cuts {
				lengths = append(lengths, 100+len(whole)*i/cuts, len(whole)*i/cuts&^511+512)
			}
			for _, n := range lengths {
				check(t, os.WriteFile(victim, whole[:n], 0o600))
				got, err := imported(t, path, "")
				if _, refused := errors.AsType[*Refusal](err); !refused && (err != nil || !same(got, disk)) {
					t.Errorf("%d of %d bytes give a wrong disk: %v", n, len(whole), err)
				}
			}
		})
	}
}

// TestReadOnlyFormats checks the formats that qemu-img cannot write, with one-block images built by hand.
func TestReadOnlyFormats(t *testing.T) {
	testenv.PastLoss(t)
	testenv.Need(t, testenv.QEMU)
	disk := sample()[:4096]
	var packed bytes.Buffer
	z := zlib.NewWriter(&packed)
	z.Write(disk)
	z.Close()
	join := func(order binary.ByteOrder, fields ...any) (b []byte) {
		for _, x := range fields {
			b, _ = binary.Append(b, order, x)
		}
		return b
	}
	padded := func(text string, n int) []byte { return append([]byte(text), make([]byte, n-len(text))...) }
	stored := uint64(packed.Len())
	blocks := join(binary.BigEndian, padded("mish", 204), []uint32{0x80000005, 0}, []uint64{0, 8, 0, stored}) // one compressed with zlib
	list := "<data>" + base64.StdEncoding.EncodeToString(blocks) + "</data>\n"
	for name, whole := range map[string][]byte{
		"d.cloop": join(binary.BigEndian, padded("#!/bin/sh\n#V2.0 Format\n", 128), []uint32{4096, 1}, []uint64{152, 152 + stored}, packed.Bytes()),
		"d.bochs": join(binary.LittleEndian, padded("Bochs Virtual HD Image", 32), padded("Redolog", 16), padded("Growing", 16),
			[]uint32{0x20000, 512, 128, 1, 4096, 0}, uint64(4096), make([]byte, 416), uint32(0), bytes.Repeat([]byte{0xff}, 508+512), disk),
		"d.dmg": join(binary.BigEndian, padded(packed.String(), 8192), padded(list, 512), padded("koly\x00\x00\x00\x04", 216),
			[]uint64{8192, uint64(len(list))}, make([]byte, 260), uint64(8), make([]byte, 12)),
	} {
		if got, err := imported(t, saved(t, name, whole), ""); err != nil || !bytes.Equal(got, disk) {
			t.Errorf("%s gives %d bytes: %v", name, len(got), err)
		}
		_, err := imported(t, saved(t, name, whole[:len(whole)-100]), "")
		wantRefusal(t, err, "damaged or incomplete")
	}
}

// TestCutInTable checks that a qcow2 image truncated within a table is rejected. qemu-img would treat the
// missing entries as unwritten.
func TestCutInTable(t *testing.T) {
	testenv.PastLoss(t)
	disk := make([]byte, 4<<20)
	disk[3<<20] = 1
	raw := saved(t, "raw", disk)
	for _, format := range []string{"qcow", "qcow2"} {
		path := raw + "." + format
		qemuImg(t, "convert", "-f", "raw", "-O", format, raw, path)
		whole, err := os.ReadFile(path)
		check(t, err)
		l1 := whole[binary.BigEndian.Uint64(whole[40:]):]
		if format == "qcow" {
			l1 = l1[8:]
		}
		check(t, os.Truncate(path, int64(binary.BigEndian.Uint64(l1)&^qcowCopied)+8))
		_, err = imported(t, path, "")
		wantRefusal(t, err, "damaged or incomplete")
	}
}

func TestOtherFilesAreRefused(t *testing.T) {
	base := saved(t, "base.raw", sample())
	dir := filepath.Dir(base)
	t.Chdir(dir)
	qemuImg(t, "create", "-f", "vmdk", "base.vmdk", "1M")
	qemuImg(t, "create", "-f", "qcow2", "-o", "data_file=data", "data.qcow2", "1M")
	qemuImg(t, "create", "-f", "vmdk", "-b", "base.vmdk", "-F", "vmdk", "child.vmdk")
	for _, format := range []string{"qcow2", "qcow", "qed"} {
		qemuImg(t, "create", "-f", format, "-b", "base.raw", "-F", "raw", "child."+format)
	}
	qemuImg(t, "create", "-f", "vpc", "child.vhd", "1M")
	vhd, err := os.ReadFile("child.vhd")
	check(t, err)
	for _, footer := range [][]byte{vhd, vhd[len(vhd)-sectorSize:]} { // make it a differencing disk
		footer[63]++
		binary.BigEndian.PutUint32(footer[64:], binary.BigEndian.Uint32(footer[64:])-1)
	}
	check(t, os.WriteFile("child.vhd", vhd, 0o600))
	check(t, os.Symlink(base, "link"))
	descriptor := func(line string) []byte {
		return fmt.Appendf(nil, "# Disk DescriptorFile\nversion=1\nCID=1\nparentCID=ffffffff\ncreateType=\"monolithicFlat\"\n%s\n", line)
	}
	check(t, os.WriteFile("link.vmdk", descriptor(`RW 8 FLAT "link" 0`), 0o600))
	for _, name := range []string{"data.qcow2", "child.qcow2", "child.qcow", "child.qed", "child.vmdk", "child.vhd", "link.vmdk"} {
		_, err := imported(t, name, "")
		wantRefusal(t, err, "needs another file")
	}
	for _, line := range []string{`RW 8 FLAT "` + base + `" 0`, `RW 8 FLAT "../a,b/base.raw" 0`, "RW 8 ZERO\n" + `RW 8 FLAT "base.raw" 0`} {
		check(t, os.WriteFile("d.vmdk", descriptor(line), 0o600))
		_, err := imported(t, "d.vmdk", "")
		wantRefusal(t, err, "refers to a file in another directory")
	}
	qemuImg(t, "create", "-f", "vmdk", "-o", "subformat=twoGbMaxExtentSparse", "split.vmdk", "3G")
	_, err = imported(t, "split-s001.vmdk", "")
	wantRefusal(t, err, "only an extent")
}

// TestDescriptorEndsAtZero checks the descriptors that qemu-img writes when its random CID is short, and one with a zeroed line.
func TestDescriptorEndsAtZero(t *testing.T) {
	testenv.Need(t, testenv.QEMU)
	disk := sample()[:2*sectorSize]
	t.Chdir(filepath.Dir(saved(t, "flat", disk)))
	const first, second = "RW 1 FLAT \"flat\" 0\n", "RW 1 FLAT \"flat\" 1\n"
	descriptor := func(cid, extents string) string {
		return "# Disk DescriptorFile\nversion=1\nCID=" + cid + "\nparentCID=ffffffff\ncreateType=\"monolithicFlat\"\n" + extents
	}
	for digits := 1; digits <= 8; digits++ {
		text := make([]byte, sectorSize)
		copy(text, descriptor("12345678", first+second))
		copy(text, descriptor("12345678"[:digits], first+second)+"\x00")
		check(t, os.WriteFile("d.vmdk", text, 0o600))
		if got, err := imported(t, "d.vmdk", ""); err != nil || !bytes.Equal(got, disk) {
			t.Errorf("a CID of %d digits gives %d bytes: %v", digits, len(got), err)
		}
	}
	check(t, os.WriteFile("d.vmdk", []byte(descriptor("1", first+"\x00"+second[1:])), 0o600))
	_, err := imported(t, "d.vmdk", "")
	wantRefusal(t, err, "damaged or incomplete")
}

// TestLookalikes checks that the contents of a file alone never decide its format.
func TestLookalikes(t *testing.T) {
	testenv.PastLoss(t)
	at := func(offset int, magic string) []byte {
		disk := make([]byte, 8192)
		copy(disk[offset:], magic)
		return disk
	}
	fixed := at(8192-512, vhdCookie)
	copy(fixed[512:], "EFI PART")
	for _, c := range []struct {
		name string
		disk []byte
		want string
	}{
		{"d.img", at(0, "QFI\xfb\x00\x00\x00\x03"), "qcow2 image"},
		{"d.raw", fixed, "vhd image"},
		{"d", at(64, "\x7f\x10\xda\xbe"), "vdi image"},
		{"d.img", at(257, "ustar"), "not a disk image"},
		{"d", at(0, "BZh91AY&SY"), "not a disk image"},
	} {
		path := saved(t, c.name, c.disk)
		_, err := imported(t, path, "")
		wantRefusal(t, err, c.want)
		if got, err := imported(t, path, "raw"); err != nil || !bytes.Equal(got, c.disk) {
			t.Errorf("%s as raw: %v", c.want, err)
		}
		s, err := FromPipe(bytes.NewReader(c.disk), "pipe", "", 0)
		check(t, err)
		_, _, err = unpacked(t, s)
		wantRefusal(t, err, c.want)
	}
}

func TestPipe(t *testing.T) {
	testenv.PastLoss(t)
	for _, n := range []int{1, 512, 1 << 20, 1<<20 + 1, len(NewHead()), len(NewHead()) + 1, 5 << 20} {
		disk := sample()[:n]
		s, err := FromPipe(bytes.NewReader(disk), "pipe", "raw", 0)
		check(t, err)
		if got, block, err := unpacked(t, s); err != nil || !same(got, disk) || len(got) != (n+511)&^511 || block != 512 {
			t.Errorf("%d bytes give %d in blocks of %d: %v", n, len(got), block, err)
		}
	}
	gpt := append(make([]byte, 4096), "EFI PART"...)
	s, err := FromPipe(bytes.NewReader(gpt), "pipe", "raw", 0)
	check(t, err)
	if got, block, err := unpacked(t, s); err != nil || len(got) != 8192 || block != 4096 {
		t.Errorf("a partition table for 4096-byte blocks gives %d bytes in blocks of %d: %v", len(got), block, err)
	}
	s, err = FromPipe(bytes.NewReader(gpt), "pipe", "raw", 4096)
	check(t, err)
	_, _, err = unpacked(t, s)
	wantRefusal(t, err, "more than 4096 bytes")
}

func TestFileThatChanges(t *testing.T) {
	testenv.PastLoss(t)
	for _, size := range []int64{1 << 20, 6 << 20} {
		f, err := os.Open(saved(t, "d", sample()))
		check(t, err)
		defer f.Close()
		s, err := Open(t.Context(), f, "d", "raw")
		check(t, err)
		check(t, os.Truncate(f.Name(), size))
		_, _, err = unpacked(t, s)
		wantRefusal(t, err, "changed during the import")
	}
}

// FuzzChecks checks that the parsers that run before qemu-img never panic.
func FuzzChecks(f *testing.F) {
	path := filepath.Join(f.TempDir(), "d")
	qemuImg(f, "create", "-f", "qcow2", "-o", "cluster_size=512", path, "64K")
	seed, err := os.ReadFile(path)
	check(f, err)
	f.Add(seed)
	f.Add([]byte("QFI\xfb\x00\x00\x00\x01"))
	f.Add([]byte("# Disk DescriptorFile\nRW 8 SPARSE \"x\"\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		t.Setenv("PATH", "")
		opened, err := os.Open(saved(t, "d", b))
		check(t, err)
		defer opened.Close()
		for _, format := range append(Formats(), "") {
			if s, err := Open(t.Context(), opened, "d", format); err == nil && s.Size > uint64(len(b)) {
				t.Errorf("%d bytes as %q give a disk of %d", len(b), format, s.Size)
			}
		}
	})
}

// blockSizeOf writes a source as a stream, and returns the block size in that.
func blockSizeOf(t testing.TB, s *Source) (int, error) {
	var b bytes.Buffer
	if err := s.WriteStream(t.Context(), &b, stream.Header{}); err != nil {
		return 0, err
	}
	r, err := stream.NewReader(&b)
	check(t, err)
	return r.Header.BlockSize, nil
}
