package integration

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestReleased checks that data written by released versions opens intact. testdata/released/make.sh created
// the directories by running many kinds of commands and then stopping or killing the nodes. The JSON output
// that those versions gave must be unchanged, and the disks and their snapshots must hold the same bytes.
func TestReleased(t *testing.T) {
	archives, err := filepath.Glob("testdata/released/*.tar.gz")
	if err != nil || len(archives) == 0 {
		t.Fatal("no archives: ", err)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) {
			if !strings.HasSuffix(archive, "46ce3d5-one.tar.gz") {
				testenv.CI(t)
			}
			dir := t.TempDir()
			must(t, runLimit, "tar", "-C", dir, "-xzf", archive)
			nodes, err := filepath.Glob(filepath.Join(dir, "n*"))
			if err != nil {
				t.Fatal(err)
			}
			d := startDemo(t, dir, "--nodes", strconv.Itoa(len(nodes)), "--scale", "5")
			d.compareSaid(filepath.Join(dir, "said.json"))
			d.cloneSnapshots(filepath.Join(dir, "data"))
			d.compareData(filepath.Join(dir, "data"))
			d.compareAccess()
			d.overwriteAndRollBack("demo", "back", "native")
			d.compareData(filepath.Join(dir, "data"))
		})
	}
}

// cloneSnapshots makes the disks DISK-at-SNAPSHOT that the file of checksums names.
func (d *demo) cloneSnapshots(file string) {
	d.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`:((\w+)-at-(\w+))/`).FindAllStringSubmatch(string(text), -1) {
		d.well("snapshot", "clone", m[2]+"@"+m[3], m[1], "--open")
	}
}

// overwriteAndRollBack snapshots disks, overwrites their beginnings, and rolls them back.
func (d *demo) overwriteAndRollBack(names ...string) {
	d.t.Helper()
	d.well("snapshot", "create", strings.Join(names, ","), "--name", "old")
	for _, name := range names {
		about, err := d.client().Disk(d.t.Context(), name)
		if err != nil {
			d.t.Fatal(err)
		}
		disk, data := d.open(about.URLs[0], initiator.Options{Reconnect: healLimit}), slices.Repeat(blockOf("new"), 255)
		for _, at := range []uint64{0, 1 << 20} {
			retryTimeouts(d.t, func() error { return disk.Write(d.t.Context(), at/uint64(disk.Capacity.BlockLength), data) })
		}
		d.well("snapshot", "rollback", name+"@old", "--force")
	}
}

// volatile lists the fields that describe momentary state rather than configuration.
var volatile = []string{
	"used", "own", "shared", "footprint", "parity", "snapshots_left", "urls", "health", "sessions", // of disks and snapshots
	"state", "vote", "leader", "incarnation", "release", "portals", "addresses", "path", "total", // of nodes and bricks
	"in_sync", "head", "version", "percent", // of links
}

// compareSaid repeats the queries that were recorded with the released version, and compares the output.
func (d *demo) compareSaid(file string) {
	d.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		d.t.Fatal(err)
	}
	said := map[string]any{}
	if err := json.Unmarshal(text, &said); err != nil || len(said) == 0 {
		d.t.Fatalf("%s: %v", file, err)
	}
	for command, then := range said {
		o := d.petal(append(strings.Fields(command), "--json")...)
		var now any
		if err := json.Unmarshal([]byte(o.stdout), &now); err != nil {
			d.t.Errorf("petal %s --json: %v\n%s%s", command, err, o.stdout, o.stderr)
			continue
		}
		for _, change := range changes(command, then, now) {
			d.t.Error(change)
		}
	}
}

// changes compares JSON values. New fields are allowed; removed and changed ones are not.
func changes(where string, then, now any) (out []string) {
	switch then := then.(type) {
	case map[string]any:
		now, _ := now.(map[string]any)
		for name, value := range then {
			if !slices.Contains(volatile, name) {
				out = append(out, changes(where+"."+name, value, now[name])...)
			}
		}
		return out
	case []any:
		if now, _ := now.([]any); len(now) == len(then) {
			for i := range then {
				out = append(out, changes(fmt.Sprintf("%s[%d]", where, i), then[i], now[i])...)
			}
			return out
		}
	}
	if !reflect.DeepEqual(then, now) {
		return []string{fmt.Sprintf("%s was %v, is %v", where, then, now)}
	}
	return nil
}

// compareData reads what the disks held: lines of target/LUN, offset, bytes, SHA-256.
func (d *demo) compareData(file string) {
	d.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		d.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var export, sum string
		var offset, bytes uint64
		if _, err := fmt.Sscan(line, &export, &offset, &bytes, &sum); err != nil {
			d.t.Fatalf("%q: %v", line, err)
		}
		disk := d.open("iscsi://"+d.portal(1)+"/"+export, initiator.Options{Reconnect: healLimit})
		hash, part, size := sha256.New(), make([]byte, 1<<20), uint64(disk.Capacity.BlockLength)
		for at := offset; at < offset+bytes; at += uint64(len(part)) {
			retryTimeouts(d.t, func() error { return disk.Read(context.Background(), at/size, part) })
			hash.Write(part)
		}
		if got := fmt.Sprintf("%x", hash.Sum(nil)); got != sum {
			d.t.Errorf("%s holds other data in %d bytes from %d", export, bytes, offset)
		}
	}
}

// open logs in to a disk.
func (d *demo) open(url string, options initiator.Options) *initiator.Disk {
	d.t.Helper()
	at, err := initiator.ParseURL(url)
	if err != nil {
		d.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), healLimit)
	defer cancel()
	s, err := initiator.Dial(ctx, at, options)
	if err != nil {
		d.t.Fatalf("%s: %v", url, err)
	}
	d.t.Cleanup(s.Close)
	disk, err := initiator.OpenDisk(ctx, s)
	if err != nil {
		d.t.Fatalf("%s: %v", url, err)
	}
	return disk
}

// compareAccess checks that exactly the same initiators can log in as before.
func (d *demo) compareAccess() {
	d.t.Helper()
	base := "iscsi://" + d.portal(1) + "/iqn.2026-11.petal:"
	d.open(base+"locked/0", initiator.Options{User: "host", Secret: "a-secret-of-hosts", MutualUser: "petal", MutualSecret: "a-secret-of-petal"})
	d.open(base+"listed/0", initiator.Options{Name: "iqn.2026-11.petal.test:two"})
	for _, target := range []string{"locked", "listed"} {
		at, err := initiator.ParseURL(base + target + "/0")
		if err != nil {
			d.t.Fatal(err)
		}
		if s, err := initiator.Dial(context.Background(), at, initiator.Options{Name: "iqn.2026-11.petal.test:one"}); err == nil {
			s.Close()
			d.t.Errorf("%s lets a stranger in", target)
		}
	}
}
