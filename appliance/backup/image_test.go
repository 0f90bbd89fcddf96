package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/tools/testenv"
)

// hookedFile calls a function before each write and each Sync, one call at a time. An error of the function is that of the operation.
type hookedFile struct {
	*os.File
	mu     sync.Mutex
	before func(sync bool) error
}

func (f *hookedFile) WriteAt(p []byte, offset int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.before(false); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, offset)
}

func (f *hookedFile) Sync() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.before(true)
}

func (r *rig) imageWith(data []byte) *os.File {
	f := must(os.Create(filepath.Join(r.TempDir(), "image")))
	r.Cleanup(func() { f.Close() })
	must(f.Write(data))
	return f
}

// TestImageAfterFileError lets each operation on the image report that the writes since the last Sync are lost. Like Linux, the file
// reports that only once. The next restore must still complete the right image.
func TestImageAfterFileError(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	r := onDirectory(t)
	all := r.history()
	for _, inSync := range []bool{true, false} {
		for failAt, failed := 1, true; failed; failAt += 2 {
			f, c, calls := r.imageWith(nil), r.chain(all[3], false), 0
			c.saveEvery = 0
			durable := make([]byte, all[0].Size)
			_, err := c.RestoreImage(t.Context(), ImageOptions{}, &hookedFile{File: f, before: func(sync bool) error {
				if sync == inSync {
					if calls++; calls == failAt {
						must(f.WriteAt(durable, 0))
						return syscall.EIO
					}
				}
				if sync {
					f.ReadAt(durable, 0)
				}
				return nil
			}})
			if failed = calls >= failAt; failed != (err != nil) {
				t.Fatalf("call %d of %d fails, and the restore reports %v", failAt, calls, err)
			}
			if must(r.chain(all[3], false).RestoreImage(t.Context(), ImageOptions{}, f)); !bytes.Equal(must(os.ReadFile(f.Name())), r.snapshots[3]) {
				t.Errorf("after an error in call %d (Sync: %t), the image has other data", failAt, inSync)
			}
		}
	}
}

// TestKilledSalvage kills a salvage before each write, and then repairs the store. The zeros in place of a damaged index also
// cover data of earlier backups, which the next run does not write again, so that run must list them.
func TestKilledSalvage(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	all := r.history()
	index := r.files(all[2].indexKey(""))[0]
	good, f := must(r.Store.get(t.Context(), index, "")), r.imageWith(nil)
	r.replace(index, nil)
	if _, err := r.chain(all[3], false).RestoreImage(t.Context(), ImageOptions{}, f); !isDamage(err) {
		t.Fatal(err)
	}
	var states [][]byte
	must(r.chain(all[3], true).RestoreImage(t.Context(), ImageOptions{}, &hookedFile{File: f, before: func(bool) error {
		states = append(states, must(os.ReadFile(f.Name())))
		return nil
	}}))
	r.ok(r.Store.put(t.Context(), index.key, hash(good), good, time.Time{}))
	for i, state := range states {
		f, c := r.imageWith(state), r.chain(all[3], true)
		must(c.RestoreImage(t.Context(), ImageOptions{}, f))
		got := must(os.ReadFile(f.Name()))
		for _, x := range without([]span{{0, all[3].Size}}, asSpans(c.Lost())) {
			if !bytes.Equal(got[x.from:x.to], r.snapshots[3][x.from:x.to]) {
				t.Errorf("killed before write %d: %v has other data, but only %v is lost", i, x, c.Lost())
			}
		}
	}
}

// TestImageNotPublished checks that a complete image which cannot get its name is not written again.
func TestImageNotPublished(t *testing.T) {
	r := onDirectory(t)
	all, f := r.history(), r.imageWith(nil)
	resumed := 0
	o := ImageOptions{Resumed: func() { resumed++ }, Publish: func() error { return errKilled }}
	if _, err := r.chain(all[3], false).RestoreImage(t.Context(), o, f); err != errKilled {
		t.Fatal(err)
	}
	r.watch(func(key string) error {
		return map[bool]error{true: errKilled}[strings.HasPrefix(key, dataTree) && !strings.HasPrefix(key, all[3].directory())]
	})
	o.Publish = nil
	_, err := r.chain(all[3], false).RestoreImage(t.Context(), o, f)
	if err != nil || resumed != 1 || !bytes.Equal(must(os.ReadFile(f.Name())), r.snapshots[3]) {
		t.Errorf("the second run reports %v, has resumed %d times, or has other data", err, resumed)
	}
}
