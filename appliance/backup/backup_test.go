package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// TestRoundTrip checks that every backup of a chain restores its snapshot, also if the disk is empty, shrinks or grows.
func TestRoundTrip(t *testing.T) {
	testenv.CI(t)
	onAll(t, func(r *rig) {
		var all []Backup
		for _, step := range [][]int{{8}, append([]int{20}, upTo(20)...), {20, 2, -3, -4, 20}, {20}, {6, 1}, {4096, 4000}} {
			r.snapshot(step[0], step[1:]...)
			all = append(all, r.write())
		}
		r.wantSequences(1, 2, 3, 4, 5, 6)
		r.restoreAll()
		if b := all[2]; b.Parent != all[1].ID || b.Chain != 1 || b.Bytes > 4*block {
			r.Errorf("a change of two blocks gives %+v", b)
		}
		if again := r.write(); again.ID != all[5].ID || len(r.froms) != 6 {
			r.Errorf("the last snapshot was sent again")
		}
		for _, v := range r.files("") {
			if data := must(r.Store.get(r.Context(), v, "")); bytes.Contains(data, r.snapshots[1][:32]) || bytes.Contains(data, []byte(r.Recipients[0])) {
				r.Errorf("%s has data of the disk or the public key in clear", v.key)
			}
		}
		f, done, total := must(os.Create(filepath.Join(r.TempDir(), "image"))), uint64(0), uint64(0)
		defer f.Close()
		must(r.chain(all[5], false).RestoreImage(r.Context(), ImageOptions{Progress: func(n uint64) { done += n }}, f))
		for _, b := range all {
			total += b.Bytes
		}
		if used := must(f.Stat()).Sys().(*syscall.Stat_t).Blocks * 512; used > 4<<20 || done != total {
			r.Errorf("the image uses %d bytes, and the progress is %d of %d", used, done, total)
		}
	})
}

// TestStreamFrom checks that a stream that begins at any offset is valid, and has all data from that offset on.
func TestStreamFrom(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(20, upTo(20)...)
	b := r.write()
	for from := uint64(0); from <= b.Size; from += 2 * block {
		var out bytes.Buffer
		r.ok(r.chain(b, false).Stream(t.Context(), b, ReadOptions{From: from, Snapshot: "renamed"}, &out))
		s := must(stream.NewReader(&out))
		var data []byte
		for f := must(s.Next()); !f.Last; f = must(s.Next()) {
			for _, x := range must(f.Extents()) {
				data = append(data, x.Data...)
			}
		}
		if h := s.Header; h.From > from || from-h.From > 3*block || h.Snapshot != "renamed" || !bytes.Equal(data, r.snapshots[0][h.From:]) {
			t.Errorf("from %d: the stream has %d bytes and the header %+v", from, len(data), h)
		}
	}
}

// TestNewChain checks each reason for a full backup, and that an increment can build on an earlier backup than the last.
func TestNewChain(t *testing.T) {
	for reason, change := range map[string]func(*rig){
		"none":           func(*rig) {},
		"age":            func(r *rig) { r.clock = r.clock.Add(r.Policy.Chain) },
		"unsound":        func(*rig) {},
		"no base":        func(r *rig) { r.noBase = true },
		"new recipient":  func(r *rig) { _, other, _ := NewKey(); r.Recipients = append(r.Recipients, other) },
		"missing object": func(r *rig) { r.replace(r.files(dataTree)[0], nil) },
		"missing parent": func(r *rig) { r.replace(r.files(manifestsTree)[0], nil) },
	} {
		r := onDirectory(t)
		for range 2 {
			r.snapshot(4, 1)
			r.write()
		}
		change(r)
		r.snapshot(4, 2)
		src := r.source()
		src.HasBase = func(id string) bool { return id == "c0" && !r.noBase }
		if reason == "unsound" {
			src.Unsound = []uint64{1}
		}
		b := must(r.Write(t.Context(), src))
		if full := b.Parent == ""; full == (reason == "none") || !bytes.Equal(must(r.restore(r.catalog(), b)), r.snapshots[2]) {
			t.Errorf("%s: the backup is %+v", reason, b)
		}
	}
	w, src := Writer{}, Source{Contents: "new", HasBase: func(string) bool { return true }}
	for changes, want := range map[uint64]bool{1 << 30: true, 1<<30 + 1: false} {
		full := Backup{Bytes: 1 << 30, Written: time.Now(), Recipients: fingerprintOf(nil)}
		if _, got := w.baseOf([]Backup{full, {Bytes: changes, Recipients: full.Recipients}}, src); got != want {
			t.Errorf("after changes of %d bytes, the chain continues: %t", changes, got)
		}
	}
}

// dying is a backend that accepts a number of changes and then no more, like a process that is killed.
type dying struct {
	backend
	mu   sync.Mutex
	left int
}

var errKilled = errors.New("killed")

// change makes a change if any are left. The last one takes effect, but is reported as failed.
func (d *dying) change(do func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.left--; d.left < 0 {
		return errKilled
	}
	if err := do(); err != nil || d.left > 0 {
		return err
	}
	return errKilled
}

func (d *dying) put(ctx context.Context, f file, body io.Reader) error {
	return d.change(func() error { return d.backend.put(ctx, f, body) })
}

func (d *dying) remove(ctx context.Context, v version) error {
	return d.change(func() error { return d.backend.remove(ctx, v) })
}

// killedAfter runs do until it has changed n files, and reports whether it was killed.
func (r *rig) killedAfter(n int, do func() error) bool {
	r.Helper()
	alive := r.Store.backend
	r.Store.backend = &dying{backend: alive, left: n}
	err := do()
	r.Store.backend = alive
	if err != errKilled {
		r.ok(err)
	}
	return err != nil
}

func (r *rig) tryWrite() error {
	_, err := r.Write(r.Context(), r.source())
	return err
}

// TestKilledSender checks that a backup resumes at its last checkpoint after the sender was killed at any step, and
// that no files of the interrupted attempt remain.
func TestKilledSender(t *testing.T) {
	testenv.CI(t)
	onAll(t, func(r *rig) {
		// The snapshot has 5 objects in 3 batches, each with a range list. These are the checkpoints after each number of files.
		for n, checkpoint := range []uint64{0, 0, 0, 0, 6, 6, 6, 6, 12, 12, 12, 15, 0} {
			r.snapshot(15, upTo(15)...)
			r.noBase = n%2 == 0
			if !r.killedAfter(n, r.tryWrite) {
				r.Fatalf("the backup needs fewer than %d files", n)
			}
			if got := len(r.catalog().Backups); got != n+n/12 {
				r.Fatalf("killed after %d files: the store lists %d backups", n, got)
			}
			if r.write(); r.froms[len(r.froms)-1] != checkpoint*block {
				r.Errorf("killed after %d files: streams began at %v, want block %d", n, r.froms, checkpoint)
			}
		}
		r.snapshot(15, upTo(15)...)
		r.killedAfter(5, r.tryWrite)
		r.snapshot(15, 1) // the interrupted snapshot is abandoned
		r.write()
		r.wantNoLeftovers()
		r.restoreAll()
	})
}

// TestFailingSource checks that Write returns the error of the source, and refuses a truncated stream or one of other contents.
func TestFailingSource(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(9, upTo(9)...)
	for _, want := range []error{errKilled, nil} {
		src := r.source()
		send := src.Send
		src.Send = func(ctx context.Context, since string, from uint64, to io.Writer) error {
			var whole bytes.Buffer
			send(ctx, since, from, &whole)
			to.Write(whole.Bytes()[:whole.Len()-32])
			return want
		}
		if _, err := r.Write(t.Context(), src); err == nil || want != nil && err != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	src := r.source()
	src.Contents = "other"
	if _, err := r.Write(t.Context(), src); err == nil {
		t.Error("a stream of other contents is accepted")
	}
	r.wantSequences()
}

// TestDamage checks that a flipped byte in any file, and the loss of any file, is detected. A restore needs no range list.
func TestDamage(t *testing.T) {
	testenv.SlowRace(t)
	onAll(t, func(r *rig) {
		r.snapshot(9, upTo(9)...)
		b := r.write()
		c := r.catalog()
		for _, v := range append(r.files(dataTree), r.files(manifestsTree)...) {
			good := must(r.Store.get(r.Context(), v, ""))
			bad := slices.Clone(good)
			bad[len(bad)/2] ^= 1
			r.replace(v, bad)
			if _, err := r.restore(c, b); isDamage(err) == strings.HasSuffix(v.key, ".ranges") || !isDamage(r.Store.Verify(r.Context(), b, VerifyOptions{})) {
				r.Errorf("%s has a flipped byte, but restore reports %v", v.key, err)
			}
			if now := r.catalog(); strings.HasPrefix(v.key, manifestsTree) && (len(now.Backups) != 0 || now.Ignored[v.key] == "") {
				r.Errorf("a corrupt manifest gives the catalog %+v", now)
			}
			r.replace(r.files(v.key)[0], nil)
			if err := r.Store.Verify(r.Context(), b, VerifyOptions{Quick: true}); !isDamage(err) {
				r.Errorf("%s is missing, but verify reports %v", v.key, err)
			}
			r.ok(r.Store.put(r.Context(), v.key, hash(good), good, time.Time{}))
		}
		r.ok(r.Store.Verify(r.Context(), b, VerifyOptions{Keys: r.keys}))
		other, _, _ := NewKey()
		if err := r.Store.Verify(r.Context(), b, VerifyOptions{Keys: must(ParseKeys([]byte(other)))}); !api.IsKind(err, api.Forbidden) {
			r.Errorf("a wrong key gives %v", err)
		}
	})
}

// TestRetention checks that chains are deleted whole, and only when all their backups have expired.
func TestRetention(t *testing.T) {
	testenv.SlowRace(t)
	onAll(t, func(r *rig) { // a chain has two daily backups, and each is kept for three days
		for range 4 {
			r.daily()
		}
		r.wantSequences(1, 2, 3, 4)
		r.daily()
		r.wantSequences(3, 4, 5)
		r.wantNoLeftovers()
		r.restoreAll()
	})
}

// TestWrongClock checks that a clock that jumps in either direction does not expire backups, and that the last chain stays.
func TestWrongClock(t *testing.T) {
	const decade = 3650 * day
	r := onDirectory(t)
	r.Policy.Keep, r.noBase = 6*day, true
	r.daily()
	r.daily()
	r.clock = r.clock.Add(decade)
	r.daily()
	r.clock = r.clock.Add(-2 * decade)
	r.daily()
	r.clock = r.clock.Add(decade)
	r.daily()
	r.wantSequences(1, 2, 3, 4, 5)
	if newest := must(r.catalog().Find("data", "", time.Time{})); newest.Sequence != 5 {
		t.Errorf("the newest backup is number %d", newest.Sequence)
	}
	r.Policy.Keep, r.clock = 0, r.clock.Add(2*decade)
	must(r.Prune(t.Context(), diskID))
	r.wantSequences(5)
	r.restoreAll()
}

// TestPruneKeepsLastGoodChain checks that expired chains stay while the newer one lacks a manifest or an object.
func TestPruneKeepsLastGoodChain(t *testing.T) {
	for _, tree := range []string{manifestsTree, dataTree} {
		r := onDirectory(t)
		r.daily()
		r.daily()
		full := r.daily()
		r.daily()
		r.replace(r.firstNeeded(full.prefixIn(tree)), nil)
		r.Policy.Keep = 0
		result, err := r.Prune(t.Context(), diskID)
		if c := r.catalog(); result != (Pruned{}) || isDamage(err) != (tree == dataTree) || !bytes.Equal(must(r.restore(c, c.Backups[1])), r.snapshots[1]) {
			t.Errorf("without a file in %s: pruned %+v, %v", tree, result, err)
		}
	}
}

// TestKilledPrune checks that all listed backups can be restored wherever a prune is killed, and that the next one continues.
func TestKilledPrune(t *testing.T) {
	testenv.SlowRace(t)
	onAll(t, func(r *rig) {
		for range 4 {
			r.daily()
		}
		r.Policy.Keep = 0
		for r.killedAfter(1, func() error { _, err := r.Prune(r.Context(), diskID); return err }) {
			r.restoreAll()
		}
		r.wantSequences(3, 4)
		r.wantNoLeftovers()
	})
}

// TestFind checks the ways to name a backup, and that an ambiguous name is refused.
func TestFind(t *testing.T) {
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	one := Backup{ID: strings.Repeat("1", 32), Origin: "a", DiskID: "x", Disk: "data", Snapshot: "mon", Sequence: 1, Created: noon.Add(time.Millisecond)}
	two := Backup{ID: strings.Repeat("2", 32), Origin: "a", DiskID: "x", Disk: "data", Snapshot: "tue", Sequence: 2, Created: noon.Add(day),
		Cut: "tue", With: []string{"log"}}
	one.Written, two.Written = one.Created, two.Created
	c := newCatalog([]Backup{two, one}, nil)
	for _, x := range []struct {
		name string
		at   time.Time
		want string
	}{{"", time.Time{}, two.ID}, {"mon", time.Time{}, one.ID}, {one.ShortID(), time.Time{}, one.ID}, {"t", noon, one.ID},
		{"t", noon.Add(-time.Second), ""}, {"1", time.Time{}, ""}} {
		if got, err := c.Find("data", x.name, x.at); got.ID != x.want || (err == nil) != (x.want != "") {
			t.Errorf("%+v: got %s, %v", x, got, err)
		}
	}
	if missing := c.MissingWith(two); !slices.Equal(missing, two.With) {
		t.Errorf("the missing disks are %v", missing)
	}
	two.DiskID = "y"
	if _, err := newCatalog([]Backup{one, two}, nil).Find("data", "", time.Time{}); !api.IsKind(err, api.Invalid) {
		t.Errorf("two disks of the same name give %v", err)
	}
}

// TestLosses checks that lost ranges count until a later backup overwrites them or shrinks the disk.
func TestLosses(t *testing.T) {
	var l Losses
	l.apply(stream.Extent{Offset: 10, Length: 30, Lost: true})
	l.apply(stream.Extent{Offset: 50, Length: 10, Lost: true})
	l.apply(stream.Extent{Offset: 80, Length: 20, Lost: true})
	l.finish(100)
	l.apply(stream.Extent{Offset: 20, Length: 5})
	l.apply(stream.Extent{Offset: 35, Length: 30})
	l.finish(90)
	if want := []span{{10, 20}, {25, 35}, {80, 90}}; !slices.Equal(l.before, want) {
		t.Errorf("got %v, want %v", l.before, want)
	}
}

// TestLimit checks, with a simulated clock, that writing and reading keep to the bandwidth limit.
func TestLimit(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(64, upTo(64)...)
	r.config.Limit = minLimit
	synctest.Test(t, func(t *testing.T) {
		r.Store = open(t, r.config)
		start := time.Now()
		b := must(r.Write(t.Context(), r.source()))
		written := time.Now()
		r.ok(r.Store.Verify(t.Context(), b, VerifyOptions{}))
		for _, took := range []time.Duration{written.Sub(start), time.Since(written)} {
			if took < 3*time.Second || took > 5*time.Second {
				t.Errorf("256 KiB at 64 KiB/s took %v", took)
			}
		}
	})
}

// TestDirectory checks that a directory must exist and be marked, and that it refuses locks.
func TestDirectory(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(4, 1)
	if err := r.Store.Prepare(t.Context(), true); !api.IsKind(err, api.Invalid) {
		t.Errorf("locks give %v", err)
	}
	r.ok(os.Remove(filepath.Join(r.config.URL, markFile))) // as below a share that is not mounted
	if err := r.tryWrite(); !api.IsKind(err, api.NotFound) || len(must(os.ReadDir(r.config.URL))) > 0 {
		t.Errorf("an unmarked directory gives %v", err)
	}
	r.ok(os.Remove(r.config.URL))
	if _, err := r.Store.List(t.Context(), Filter{}); !api.IsKind(err, api.NotFound) {
		t.Errorf("a missing directory gives %v", err)
	}
}
