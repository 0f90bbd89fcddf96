package integration

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestQEMU moves an image onto the disk and back, looks for holes after a
// discard, and puts QEMU's own load on it.
func TestQEMU(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	d := startDemo(t, t.TempDir(), "--size", "64MiB")
	image := filepath.Join(t.TempDir(), "image")
	makeImage(t, image, 64<<20)

	must(t, runLimit, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", "-t", "none", image, d.url)
	if out := must(t, runLimit, "qemu-img", "compare", "-f", "raw", "-F", "raw", image, d.url); !strings.Contains(out, "identical") {
		t.Errorf("compare: %s", out)
	}
	back := filepath.Join(t.TempDir(), "back")
	must(t, runLimit, "qemu-img", "convert", "-f", "raw", "-O", "raw", d.url, back)
	must(t, runLimit, "cmp", image, back)

	must(t, runLimit, "qemu-io", "-f", "raw", "-d", "unmap", "-c", "discard 16M 8M", d.url)
	out := must(t, runLimit, "qemu-img", "map", "-f", "raw", "--output=json", d.url)
	if data := dataIn(t, out, 16<<20, 24<<20); data != 0 {
		t.Errorf("%d bytes of data where 8 MiB were discarded:\n%s", data, out)
	}
	if data := dataIn(t, out, 0, 64<<20); data != 28<<20 {
		t.Errorf("%d bytes of data in all, want 28 MiB: the holes of the image and what was discarded\n%s", data, out)
	}
	must(t, runLimit, "qemu-io", "-f", "raw", "-c", "read -P 0 16M 8M", d.url)

	seconds := 2
	if long := os.Getenv("PETAL_QEMU_BENCH"); long != "" { // for a longer manual run, such as 60 s
		fmt.Sscan(long, &seconds)
	}
	begin, rounds := time.Now(), 0
	for time.Since(begin) < time.Duration(seconds)*time.Second {
		must(t, runLimit, "qemu-img", "bench", "-f", "raw", "-t", "none", "-w", "-c", "2000", "-d", "16", "-s", "4096", d.url)
		rounds++
	}
	t.Logf("qemu-img bench: %.0f writes a second", float64(2000*rounds)/time.Since(begin).Seconds())
	if st := d.status(); st.State != "ok" {
		t.Errorf("status: %+v", st.Problems)
	}
}

// dataIn sums up the data that `qemu-img map --output=json` shows between two offsets.
func dataIn(t *testing.T, out string, from, to int64) (sum int64) {
	t.Helper()
	var extents []struct {
		Start, Length int64
		Data          bool
	}
	if err := json.Unmarshal([]byte(out), &extents); err != nil {
		t.Fatalf("qemu-img map: %v\n%s", err, out)
	}
	for _, e := range extents {
		if e.Data {
			sum += max(0, min(e.Start+e.Length, to)-max(e.Start, from))
		}
	}
	return sum
}

// makeImage writes a file of random data with holes in it.
func makeImage(t *testing.T, path string, size int64) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for off := int64(0); off < size; off += 8 << 20 { // every other 4 MiB is a hole
		if _, err := f.Seek(off, io.SeekStart); err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(f, rand.Reader, 4<<20); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Truncate(size); err != nil {
		t.Fatal(err)
	}
}

// TestLibiscsiTools checks discovery, sizes and identity with libiscsi's tools.
func TestLibiscsiTools(t *testing.T) {
	testenv.Need(t, testenv.Libiscsi)
	d := startDemo(t, t.TempDir(), "--size", "64MiB")
	out := must(t, runLimit, "iscsi-ls", "-s", fmt.Sprintf("iscsi://127.0.0.1:%d", d.port))
	// the tool reports the last LBA as the size
	for _, want := range []string{"iqn.2026-11.petal:demo", fmt.Sprintf("127.0.0.1:%d,1", d.port), "Lun:0", "Size:63M"} {
		if !strings.Contains(out, want) {
			t.Errorf("iscsi-ls -s does not say %q:\n%s", want, out)
		}
	}
	out = must(t, runLimit, "iscsi-inq", d.url)
	if !strings.Contains(out, "PETAL") || !strings.Contains(out, "DIRECT_ACCESS") {
		t.Errorf("iscsi-inq:\n%s", out)
	}
	for _, page := range []string{"0x00", "0x80", "0x83", "0xb0", "0xb1", "0xb2"} {
		if out := must(t, runLimit, "iscsi-inq", "-e", "1", "-c", fmt.Sprint(hex(t, page)), d.url); len(out) < 20 {
			t.Errorf("page %s:\n%s", page, out)
		}
	}
	if out := must(t, runLimit, "iscsi-readcapacity16", d.url); !strings.Contains(out, "67108864") {
		t.Errorf("iscsi-readcapacity16:\n%s", out)
	}
}

func hex(t *testing.T, s string) (n int) {
	t.Helper()
	if _, err := fmt.Sscanf(s, "0x%x", &n); err != nil {
		t.Fatal(err)
	}
	return n
}
