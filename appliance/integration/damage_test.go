package integration

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestFlippedBit flips one bit in a brick's data. The affected block must fail with MEDIUM ERROR, its
// neighbours must stay readable, and no read may return wrong data. `petal drive check` and a scrub must
// report the disk and LBA.
func TestFlippedBit(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	dir := t.TempDir()
	d := startDemo(t, dir, "--size", "64MiB")
	// Write a unique 4 KiB block between two others.
	must(t, runLimit, "qemu-io", "-f", "raw", "-t", "none", "-c", "write -P 0x11 1M 64k", "-c", "write -P 0xa7 1060864 4k", "-c", "flush", d.url)
	d.stop()
	flipped := flipBit(t, filepath.Join(dir, "n1", "brick"), bytes.Repeat([]byte{0xa7}, 4096))
	t.Logf("flipped a bit at %s", strings.Join(flipped, ", "))

	o := run(t, runLimit, binary, "brick", "check", filepath.Join(dir, "n1", "brick"))
	if o.status != 6 {
		t.Errorf("petal drive check: status %d, want 6\n%s%s", o.status, o.stdout, o.stderr)
	}
	if !strings.Contains(o.stdout, "disk demo, LBA 2072 to 2079") { // 1060864 / 512
		t.Errorf("petal drive check does not name the block:\n%s", o.stdout)
	}
	d = startDemo(t, dir)
	if o := run(t, runLimit, "qemu-io", "-f", "raw", "-t", "none", "-c", "read -v 1060864 4k", d.url); !strings.Contains(o.stdout+o.stderr, "error") {
		t.Errorf("a rotten block was read:\n%s%s", o.stdout, o.stderr)
	}
	must(t, runLimit, "qemu-io", "-f", "raw", "-t", "none", "-c", "read -P 0x11 1M 12k", "-c", "read -P 0x11 1064960 48k", d.url)
	if st := d.status(); st.Bricks[0].ChecksumErrors == 0 || st.State != "degraded" || !strings.Contains(strings.Join(st.Problems, "\n"), "wrong checksum") {
		t.Errorf("status says nothing of it: %+v", st)
	}
	if o := d.petal("scrub", "now", "--wait"); o.status != 6 || !regexp.MustCompile(`(?m)^demo +2072 +8 +lost +n1 `).MatchString(o.stdout) {
		t.Errorf("the scrub does not name the block: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	d.wantMetrics(`petal_scrub_damage_bytes{kind="lost"} 4096$`, `petal_scrub_damage_bytes{kind="mended"} 0$`,
		`petal_scrub_links{state="due"} 0$`, `petal_upkeep_bytes_total{what="scrubbed"} [1-9]`)
	// Overwriting the block repairs it.
	must(t, runLimit, "qemu-io", "-f", "raw", "-t", "none", "-c", "write -P 0x5b 1060864 4k", "-c", "read -P 0x5b 1060864 4k", d.url)
	d.well("scrub", "now", "--wait")
	d.wantMetrics(`petal_scrub_damage_bytes{kind="lost"} 0$`)
}

// flipBit flips one bit in the middle of every place of dir's files that holds
// content, and returns the places. (Journal and extents may both hold it.)
func flipBit(t *testing.T, dir string, content []byte) (places []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		at := bytes.Index(text, content)
		if at < 0 {
			return nil
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		for ; at >= 0; at = next(text, content, at) {
			if _, err := f.WriteAt([]byte{content[0] ^ 0x10}, int64(at+len(content)/2)); err != nil {
				return err
			}
			places = append(places, path)
		}
		return f.Sync()
	})
	if err != nil || len(places) == 0 {
		t.Fatalf("content is nowhere in %s (%v)", dir, err)
	}
	return places
}

func next(text, content []byte, at int) int {
	i := bytes.Index(text[at+len(content):], content)
	if i < 0 {
		return -1
	}
	return at + len(content) + i
}
