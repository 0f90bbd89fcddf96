package pmap

import (
	"bytes"
	"errors"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/cluster/brick/defect"
)

func open(fsys pebblefs.FS) (*Map, error) {
	return Open(Options{FS: fsys, Dir: "map", CacheBytes: 1 << 20, OpenFiles: 100, Log: slog.New(slog.DiscardHandler)})
}

// TestDriveFailsWhileOpening lets a drive refuse all writes, beginning with each write of Open in turn. Some of these errors are
// fatal for Pebble. Open must return the drive's error, and the map must open with its entries after a restart of the machine.
func TestDriveFailsWhileOpening(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, used := range map[string]bool{"a new map": false, "a used map": true} {
		fatal := 0
		for good, opened := int64(0), false; !opened; good++ {
			drive := pebblefs.NewCrashableMem()
			if used {
				m, err := open(drive)
				must(err)
				must(errors.Join(m.DB.Set(keyApplied, []byte{7, 7: 0}, pebble.NoSync), m.Flush(nil), m.Close()))
			}
			var writes atomic.Int64
			m, err := open(errorfs.Wrap(drive, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && writes.Add(1) > good {
					return syscall.EIO
				}
				return nil
			})))
			if err == nil {
				opened = writes.Load() <= good
				m.Close() // it may fail too
			} else if !errors.Is(err, syscall.EIO) || errors.Is(err, defect.ErrCorrupt) {
				t.Errorf("%s, after %d writes: %v", name, good, err)
			}
			if errors.As(err, new(mapFatal)) {
				fatal++
			}
			if m, err = open(drive.CrashClone(pebblefs.CrashCloneCfg{})); err != nil {
				t.Errorf("%s, after %d writes, and a restart: %v", name, good, err)
				continue
			}
			if applied, err := m.Applied(); err != nil || used && applied != 7 {
				t.Errorf("%s, after %d writes: the mark is %d (%v)", name, good, applied, err)
			}
			must(m.Close())
		}
		if fatal == 0 {
			t.Errorf("%s: no error was fatal", name)
		}
	}
}

// TestDirectorySyncFails checks that a failed sync of the directory in a flush or a compaction fails the map, and not the process.
func TestDirectorySyncFails(t *testing.T) {
	for _, work := range []string{"flush", "compact"} {
		var broken atomic.Bool
		m, err := open(errorfs.Wrap(pebblefs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync && op.Path == "map" && broken.Load() && bytes.Contains(debug.Stack(), []byte("(*DB)."+work+"1(")) {
				return syscall.EIO
			}
			return nil
		})))
		if err != nil {
			t.Fatal(err)
		}
		failed := make(chan error, 1)
		m.OnFail(func(err error) { failed <- err })
		broken.Store(true)
		for err == nil { // tables with the same key are soon compacted
			err = errors.Join(m.DB.Set(keyApplied, make([]byte, 8), pebble.NoSync), m.Flush(nil))
		}
		if cause := <-failed; !errors.Is(cause, syscall.EIO) || !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: the map fails with %v, and Flush with %v", work, cause, err)
		}
		m.Close()
	}
}
