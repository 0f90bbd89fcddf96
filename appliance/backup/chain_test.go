package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// watched is a backend that calls a function before it reads a file. An error of the function is that of the read.
type watched struct {
	backend
	before func(key string) error
}

func (w watched) get(ctx context.Context, v version) (io.ReadCloser, error) {
	if err := w.before(v.key); err != nil {
		return nil, err
	}
	return w.backend.get(ctx, v)
}

// watch passes the reads of files to before, until the result is called.
func (r *rig) watch(before func(key string) error) (end func()) {
	plain := r.Store.backend
	r.Store.backend = watched{plain, before}
	return func() { r.Store.backend = plain }
}

// history makes a chain of a disk with a hole, which is overwritten, discarded, shrunk and grown.
func (r *rig) history() (all []Backup) {
	for _, step := range [][]int{append([]int{24, 19, 20, 21, 24}, upTo(12)...), {24, 1, 2, 3, 5, 9, -10, 14, 23}, {20, 2, 4, 6, 7}, {22, 1, 14, 22}} {
		r.snapshot(step[0], step[1:]...)
		all = append(all, r.write())
	}
	return all
}

// writerOf returns the position of the last backup that has changed a block or cut it off, or -1.
func (r *rig) writerOf(offset uint64) (position int, cutOff bool) {
	at := func(i int) []byte {
		if i < 0 || offset >= uint64(len(r.snapshots[i])) {
			return make([]byte, block)
		}
		return r.snapshots[i][offset:][:block]
	}
	for i := range slices.Backward(r.snapshots) {
		if cutOff = offset >= uint64(len(r.snapshots[i])); cutOff || !bytes.Equal(at(i), at(i-1)) {
			return i, cutOff
		}
	}
	return -1, false
}

// replay applies the streams of a chain to an empty disk, as a cluster would. It returns the disk and its unreadable ranges.
func (r *rig) replay(c *Chain) (disk []byte, lost []span, _ error) {
	previous := ""
	for _, b := range c.Backups {
		var out bytes.Buffer
		if err := c.Stream(r.Context(), b, ReadOptions{}, &out); err != nil {
			return nil, nil, err
		}
		s := must(stream.NewReader(&out))
		if h := s.Header; h.SinceID != previous || (h.Since == "") != (previous == "") || h.From != 0 {
			r.Fatalf("the stream after %q has the header %+v", previous, h)
		}
		previous, lost = s.Header.ID, inside(lost, span{0, b.Size})
		disk = append(disk[:min(uint64(len(disk)), b.Size)], make([]byte, b.Size)...)[:b.Size]
		for f := must(s.Next()); !f.Last; f = must(s.Next()) {
			for _, x := range must(f.Extents()) {
				here := []span{{x.Offset, x.Offset + x.Length}}
				clear(disk[x.Offset:][:x.Length])
				copy(disk[x.Offset:], x.Data)
				if lost = without(lost, here); x.Lost {
					lost = union(append(lost, here...))
				}
			}
		}
	}
	return disk, lost, nil
}

// wantLost checks that all ways to read a backup give the last snapshot except for some ranges, and that only a salvage accepts those.
func (r *rig) wantLost(what string, b Backup, lost []span) {
	r.Helper()
	want := slices.Clone(r.snapshots[len(r.snapshots)-1])
	for _, x := range lost {
		clear(want[x.from:x.to])
	}
	if image, err := r.restore(r.catalog(), b); isDamage(err) != (lost != nil) || lost == nil && !bytes.Equal(image, want) {
		r.Fatalf("%s: a restore reports %v, or has other data; the lost ranges are %v", what, err, lost)
	}
	c := r.chain(b, true)
	disk, unreadable, err := r.replay(c)
	if err != nil || !bytes.Equal(disk, want) || !slices.Equal(unreadable, lost) || !slices.Equal(asSpans(c.Lost()), lost) {
		r.Fatalf("%s: the salvaged disk lacks %v, and the chain lists %v, want %v; error %v", what, unreadable, c.Lost(), lost, err)
	}
	f := must(os.Create(filepath.Join(r.TempDir(), "image")))
	defer f.Close()
	if loss, err := c.RestoreImage(r.Context(), ImageOptions{}, f); err != nil || loss.Any() || !bytes.Equal(must(os.ReadFile(f.Name())), want) {
		r.Fatalf("%s: the salvaged image has other data, or the loss %v; error %v", what, loss, err)
	}
	for at := uint64(512); at+2*block <= b.Size; at += block {
		got, here := make([]byte, 2*block), span{at, at + 2*block}
		err := c.ReadAt(r.Context(), got, at)
		bad, _ := errors.AsType[*Unreadable](err)
		if missing := inside(lost, here); missing == nil && (err != nil || !bytes.Equal(got, want[at:here.to])) ||
			missing != nil && (bad == nil || bad.Offset != missing[0].from || bad.Damage == nil) {
			r.Fatalf("%s: the read at %d gives other data or %v; the lost ranges are %v", what, at, err, lost)
		}
	}
}

// TestSalvage damages each object and index of a chain. Exactly the blocks that only this file has must be lost. Without a range
// list, which petal 0.3 did not write, that is all of the file's span that no later backup replaces.
func TestSalvage(t *testing.T) {
	testenv.CI(t)
	r := onDirectory(t)
	all := r.history()
	last, harmless, harmful := all[len(all)-1], 0, 0
	try := func(i int, key string, where span, exact bool) {
		var lost []span
		for at := where.from; at < min(where.to, last.Size); at += block {
			if writer, cutOff := r.writerOf(at); !cutOff && (writer == i || !exact && writer < i) || cutOff && writer < i && !exact {
				lost = extend(lost, span{at, at + block})
			}
		}
		if harmful += min(len(lost), 1); lost == nil {
			harmless++
		}
		path := filepath.Join(r.config.URL, key)
		good := must(os.ReadFile(path))
		r.ok(os.WriteFile(path, slices.Concat(good[:200], []byte("four"), good[204:]), 0o600))
		r.wantLost(fmt.Sprintf("backup %d, span %v, exact %t", i, where, exact), last, lost)
		r.ok(os.WriteFile(path, good, 0o600))
	}
	for _, exact := range []bool{true, false} {
		r.wantLost("no damage", last, nil)
		for i, b := range all {
			m := must(r.Store.openManifest(t.Context(), b))
			for j, p := range m.Indexes {
				x, _, _ := r.Store.readIndex(t.Context(), b, p, endOf(m.Indexes, j, b.Size))
				for k, o := range x.Objects {
					try(i, x.objectKey(o), span{o.From, endOf(x.Objects, k, x.To)}, exact)
				}
				if exact {
					try(i, b.indexKey(p.SHA256), span{p.From, x.To}, false)
				}
			}
		}
		for _, v := range r.files(dataTree) {
			if strings.HasSuffix(v.key, ".ranges") {
				r.replace(v, nil)
			}
		}
	}
	if harmless < 4 || harmful < 4 {
		t.Errorf("%d cases were harmless and %d harmful", harmless, harmful)
	}
}

// TestLostManifest checks that a backup does not need the manifests of earlier ones while their indexes are complete, and that
// it otherwise keeps what it has written itself.
func TestLostManifest(t *testing.T) {
	testenv.SlowRace(t)
	for victim := range 3 {
		r := onDirectory(t)
		all := r.history()
		r.replace(r.files(all[victim].manifestKey())[0], nil)
		last := r.catalog().Backups[2]
		r.wantLost("without a manifest", last, nil)

		indexes := must(r.Store.checkpoints(t.Context(), all[victim]))
		r.replace(r.files(all[victim].indexKey(indexes[len(indexes)-1].SHA256))[0], nil)
		var lost []span
		for at := uint64(0); at < last.Size; at += block {
			if writer, _ := r.writerOf(at); writer <= victim && at < all[victim+1].Size {
				lost = extend(lost, span{at, at + block})
			}
		}
		r.wantLost("without a manifest and the last index", last, lost)
	}
}

// TestLostManifestAndMore checks that a manifest is rebuilt without the first object, and if its backup does not build on the preceding one.
func TestLostManifestAndMore(t *testing.T) {
	r := onDirectory(t)
	var all []Backup
	for _, step := range []struct {
		base    string
		changes []int
	}{{"", upTo(9)}, {"c0", []int{9}}, {"c0", upTo(6)}, {"c2", []int{7}}, {"c2", upTo(3)}} {
		r.snapshot(9, step.changes...)
		src := r.source()
		src.HasBase = func(contents string) bool { return contents == step.base }
		all = append(all, must(r.Write(t.Context(), src)))
	}
	for d := range r.Store.downloads(t.Context(), all[2], ReadOptions{}) {
		r.replace(r.files(d.key)[0], nil) // the last backup replaces its data
		break
	}
	r.replace(r.files(all[2].manifestKey())[0], nil)
	r.replace(r.files(all[3].manifestKey())[0], nil) // a gap that is not the parent
	r.wantLost("without two manifests and an object", r.catalog().Backups[2], nil)
}

// TestLostRangeList checks that a missing range list hides no other damage, does not stop the retention, and is reported as what it is.
func TestLostRangeList(t *testing.T) {
	r := onDirectory(t)
	r.daily()
	r.noBase, r.clock = true, r.clock.Add(day)
	r.snapshot(9, upTo(9)...)
	b := r.write()
	remove := func(suffix string, most int) {
		for _, v := range r.files(b.directory()) {
			if strings.HasSuffix(v.key, suffix) && most > 0 {
				r.replace(v, nil)
				most--
			}
		}
	}
	remove(".ranges", 9)
	r.Policy.Keep = time.Hour
	if gone, err := r.Prune(t.Context(), diskID); err != nil || gone.Backups != 1 {
		t.Errorf("the retention deletes %+v, and reports %v", gone, err)
	}
	for _, words := range []string{"has all its data", "cannot be restored"} {
		whole := words == "has all its data"
		for _, quick := range []bool{false, true} {
			warnings := 0
			err := r.Store.Verify(t.Context(), b, VerifyOptions{Quick: quick, Harmless: func(*Damage) { warnings++ }})
			if whole && (err != nil || warnings == 0) || !whole && (!isDamage(err) || harmless(err) != nil) {
				t.Errorf("%s: the check (quick: %t) gives %v and %d warnings", words, quick, err, warnings)
			}
		}
		report := ""
		_, _, err := r.checkLast(t.Context(), r.catalog(), Source{Damaged: func(problem string) error { report = problem; return nil }})
		if err != nil || !strings.Contains(report, words) {
			t.Errorf("the writer reports %q, want %q; error %v", report, words, err)
		}
		remove(".age", 1)
	}
}

// TestUnreadableFile checks that a file which the store cannot supply counts as damaged, but that an outage or a share that is
// not mounted does not.
func TestUnreadableFile(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(9, upTo(9)...)
	b := r.write()
	r.snapshot(9, 1)
	other := r.write()
	r.snapshots = r.snapshots[:1]
	m := must(r.Store.openManifest(t.Context(), b))
	x, _, _ := r.Store.readIndex(t.Context(), b, m.Indexes[0], m.Indexes[1].From)
	for _, kind := range []api.Kind{api.Forbidden, api.Unavailable} {
		var down atomic.Bool
		bad, outage := []string{x.objectKey(x.Objects[1]), other.manifestKey()}, false
		end := r.watch(func(key string) error {
			if slices.Contains(bad, key) || down.Load() {
				down.Store(outage)
				return refuse(kind, "", "no")
			}
			return nil
		})
		if c := r.catalog(); len(c.Backups) != 1 || !c.IsUnreadable(other.ID) {
			t.Errorf("%s: the catalog is %+v", kind, c)
		}
		if _, err := r.Prune(t.Context(), diskID); !api.IsKind(err, kind) {
			t.Errorf("%s: a writer that cannot read the newest manifest reports %v", kind, err)
		}
		r.wantLost(string(kind), b, []span{{3 * block, 6 * block}})
		c := r.chain(b, true)
		outage = true
		if err := c.Check(t.Context(), ReadOptions{}); !api.IsKind(err, kind) || c.Lost() != nil {
			t.Errorf("%s: an outage gives %v, and loses %v", kind, err, c.Lost())
		}
		if _, err := r.Store.List(t.Context(), Filter{}); !api.IsKind(err, kind) {
			t.Errorf("%s: a listing in an outage gives %v", kind, err)
		}
		end()
	}
	c := r.chain(b, true)
	r.ok(os.RemoveAll(r.config.URL))
	r.ok(os.Mkdir(r.config.URL, 0o700))
	if err := c.Check(t.Context(), ReadOptions{}); !api.IsKind(err, api.NotFound) || c.Lost() != nil {
		t.Errorf("an empty mount point gives %v, and loses %v", err, c.Lost())
	}
}

// TestBadFileInDirectory checks that a reader which waits for outages does not wait for one file that gives an error.
func TestBadFileInDirectory(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(4, 1)
	b := r.write()
	synctest.Test(t, func(t *testing.T) {
		r.Store = must(Open(r.config))
		r.Store.WaitWhenAway(nil)
		c, began := must(r.Store.OpenChain(t.Context(), must(r.Store.List(t.Context(), Filter{})), b, ChainOptions{Keys: r.keys})), time.Now()
		r.ok(c.ReadAt(t.Context(), make([]byte, block), block)) // this lists the object
		object := must(filepath.Glob(filepath.Join(r.config.URL, b.directory(), "*/*.age")))[0]
		data := must(os.ReadFile(object))
		r.ok(errors.Join(os.Remove(object), os.Mkdir(object, 0o700)))
		if err := c.ReadAt(t.Context(), make([]byte, block), 0); !errors.As(err, new(*Unreadable)) || time.Since(began) > 10*time.Second {
			t.Errorf("after %v, the read gives %v", time.Since(began), err)
		}
		// A file that is listed, but cannot be read.
		r.ok(errors.Join(os.Remove(object), os.WriteFile(object, data, 0o600)))
		for _, suffix := range []string{".age", "/index/"} {
			o, began := VerifyOptions{Quick: suffix != ".age", Harmless: func(*Damage) {}}, time.Now()
			end := r.watch(func(key string) error {
				return map[bool]error{true: refuse(api.Unavailable, "", "input/output error")}[strings.Contains(key, suffix)]
			})
			err := r.Store.Verify(t.Context(), b, o)
			if end(); !isDamage(err) || time.Since(began) > 10*time.Second {
				t.Errorf("after %v, the check of %s gives %v", time.Since(began), suffix, err)
			}
		}
	})
}

// TestImageResumes interrupts a restore at each object, and checks that the next one reads few objects again and knows all losses.
func TestImageResumes(t *testing.T) {
	testenv.SlowRace(t)
	r := onDirectory(t)
	r.lost = []int{3, 8, 19}
	all := r.history()
	last, want := all[len(all)-1], slices.Clone(r.snapshots[3])
	for _, n := range r.lost {
		clear(want[(n-1)*block:][:block])
	}
	var objects []string
	for _, b := range all {
		for d := range r.Store.downloads(t.Context(), b, ReadOptions{}) {
			objects = append(objects, d.key)
		}
	}
	path := filepath.Join(t.TempDir(), "image")
	run := func(c *Chain) (Loss, error) {
		f := must(os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600))
		defer f.Close()
		return c.RestoreImage(t.Context(), ImageOptions{}, f)
	}
	interrupt := func(c *Chain, key string) {
		defer r.watch(func(k string) error { return map[bool]error{true: errKilled}[k == key] })()
		if _, err := run(c); err != errKilled {
			t.Fatalf("the interrupted restore reports %v", err)
		}
	}
	for i, key := range objects {
		r.ok(os.RemoveAll(path))
		interrupt(r.chain(last, false), key)
		if size := must(os.Stat(path)).Size(); (size == 0) != (i == 0) {
			t.Errorf("interrupted at object %d, the file has %d bytes", i, size)
		}
		end := r.watch(func(k string) error {
			return map[bool]error{true: errKilled}[slices.Contains(objects[:max(i-1, 0)], k)]
		})
		loss, err := run(r.chain(last, false))
		if end(); err != nil || loss.Bytes != 3*block || !bytes.Equal(must(os.ReadFile(path)), want) {
			t.Errorf("interrupted at object %d: the image has other data or the loss %+v; error %v", i, loss, err)
		}
	}

	// After a kill, the file may have writes from beyond its checkpoint.
	for _, torn := range []bool{false, true} {
		r.ok(os.Remove(path))
		interrupt(r.chain(last, false), objects[2])
		checkpoint := must(os.ReadFile(path))[all[0].Size:]
		interrupt(r.chain(last, false), objects[len(objects)-1])
		if torn {
			checkpoint = bytes.Replace(checkpoint, []byte(`"Offset":2`), []byte(`"Offset":9`), 1)
		}
		r.ok(os.WriteFile(path, append(must(os.ReadFile(path))[:all[0].Size], checkpoint...), 0o600))
		if must(run(r.chain(last, false))); !bytes.Equal(must(os.ReadFile(path)), want) {
			t.Errorf("with an old checkpoint (torn: %t), the image has other data", torn)
		}
	}

	// A salvage remembers its lost ranges, and a plain restore neither adopts nor discards them.
	r.ok(errors.Join(os.Remove(filepath.Join(r.config.URL, objects[3])), os.Remove(path)))
	interrupt(r.chain(last, true), objects[len(objects)-1])
	before := must(os.ReadFile(path))
	if _, err := run(r.chain(last, false)); !api.IsKind(err, api.Invalid) || !bytes.Equal(must(os.ReadFile(path)), before) {
		t.Errorf("a plain restore reports %v, or has changed the file", err)
	}
	c := r.chain(last, true)
	if _, err := run(c); err != nil || !slices.Equal(asSpans(c.Lost()), []span{{10 * block, 12 * block}}) {
		t.Errorf("the second salvage reports %v, and has lost %v", err, c.Lost())
	}
}

// TestImageCheckpoints checks that a restore saves its progress while it runs, so that a kill loses little.
func TestImageCheckpoints(t *testing.T) {
	r := onDirectory(t)
	all := r.history()
	c, f := r.chain(all[3], false), must(os.Create(filepath.Join(t.TempDir(), "image")))
	defer f.Close()
	c.saveEvery = 0
	var saved atomic.Bool
	r.watch(func(key string) error {
		if key == all[1].manifestKey() { // the first backup is written
			saved.Store(must((&image{Chain: c, file: f, end: int64(all[0].Size)}).load()))
		}
		return nil
	})
	if must(c.RestoreImage(t.Context(), ImageOptions{}, f)); !saved.Load() {
		t.Error("the file had no checkpoint")
	}
}

// TestReadsFetchLittle checks that a read fetches only the object that has its data. Without range lists, it fetches each other
// object in vain at most once, although the cache holds nothing.
func TestReadsFetchLittle(t *testing.T) {
	r := onDirectory(t)
	last := r.history()[3]
	var objects atomic.Int64
	r.watch(func(key string) error {
		if strings.HasSuffix(key, ".age") {
			objects.Add(1)
		}
		return nil
	})
	check := func(what string, c *Chain, holes bool) {
		c.data.budget = 0
		for at := uint64(0); at < last.Size; at += block {
			objects.Store(0)
			r.ok(c.ReadAt(t.Context(), make([]byte, block), at))
			if writer, cutOff := r.writerOf(at); what != "" && (objects.Load() > 1 || holes && (writer < 0 || cutOff) && objects.Load() > 0) {
				t.Errorf("%s: the read at %d has fetched %d objects", what, at, objects.Load())
			}
		}
	}
	check("with lists", r.chain(last, false), true)
	for _, v := range r.files(dataTree) {
		if strings.HasSuffix(v.key, ".ranges") {
			r.replace(v, nil)
		}
	}
	c := r.chain(last, false)
	check("", c, false)
	check("without lists, again", c, false)
}

// TestMuchDamage checks that a salvage passes over any number of files, even all objects of the first backups.
func TestMuchDamage(t *testing.T) {
	r := onDirectory(t)
	all := r.history()
	for victim, b := range all[:3] {
		for _, v := range r.files(b.directory()) {
			if strings.HasSuffix(v.key, ".age") {
				r.replace(v, nil)
			}
		}
		var lost []span
		for at := uint64(0); at < all[3].Size; at += block {
			if writer, cutOff := r.writerOf(at); writer >= 0 && writer <= victim && !cutOff {
				lost = extend(lost, span{at, at + block})
			}
		}
		r.wantLost(fmt.Sprint("without the objects up to backup ", victim), all[3], lost)
	}
}
