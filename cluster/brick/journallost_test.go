package brick

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"petal/journal/vfs"
	"petal/tools/testenv"
)

// acts is like runActs, without the crash at the end.
func (g *rig) acts(n int) (err error) {
	for ; n > 0 && err == nil; n-- {
		err = g.act()
	}
	return err
}

// TestGiveUpJournal loses the journal of a closed brick, and cuts the power at every call of GiveUpJournal. The brick must
// have all its data afterwards, and its new journal must keep further writes through a crash.
func TestGiveUpJournal(t *testing.T) {
	testenv.Long(t)
	for at, more := 1, true; more; at++ {
		g := rigWithDevices(t, 1, "/a")
		if err := errors.Join(g.acts(30), g.destageAll(), g.b.Close()); err != nil {
			t.Fatal(err)
		}
		m, err := g.openMap()
		if err != nil {
			t.Fatal(err)
		}
		applied, err := m.Applied()
		for l := applied + 1; l < applied+100; l++ { // as if the lost journal had relocated these records
			err = errors.Join(err, m.DB.Set(relocatedKey(l), nil, pebble.NoSync))
		}
		if err := errors.Join(err, m.Flush(nil), m.Close()); err != nil {
			t.Fatal(err)
		}
		g.crash()
		first := g.remains()
		g.mem, g.peb, g.devices, g.crashed, g.b = first.mem, first.peb, first.devices, nil, nil
		g.devices["/a"] = vfs.NewMemory(1 << 24)
		g.options(nil)
		g.crashAtCall(at)
		err = g.guard(func() error { return GiveUpJournal(g.o, "/a") })
		if more = g.powerless(); !more {
			g.crash()
		}
		g.crashed.acked, g.crashed.issued, g.crashed.erased = first.acked, first.issued, first.erased
		var again error
		restarted := g.restart(func(o *Options) { again = GiveUpJournal(*o, "/a") })
		if err := errors.Join(err, again, restarted); err != nil {
			t.Fatalf("crash at call %d: %v", at, err)
		}
		if left, err := g.b.loadRelocated(); len(left) > 0 || err != nil {
			t.Fatalf("crash at call %d: a recovery would skip %d records (%v)", at, len(left), err)
		}
		if err := g.runActs(10); err != nil {
			t.Fatal(err)
		}
		if err := g.restart(nil); err != nil {
			t.Fatalf("crash at call %d, and after further writes: %v", at, err)
		}
		g.b.Close()
	}
}

// TestJournalDeletedWhileOpen checks that a brick does not keep writing to files that the next start would not find.
func TestJournalDeletedWhileOpen(t *testing.T) {
	g := rigWithDevices(t, 1, "/a")
	defer g.b.Close()
	if err := errors.Join(g.acts(5), deleteDir(g.devices["/a"], g.b.o.journalAt.Dir)); err != nil {
		t.Fatal(err)
	}
	if lost := (*JournalError)(nil); !errors.As(g.b.flushMap(), &lost) || !lost.Missing() {
		t.Errorf("the flush of the map reports %v", lost)
	}
}

// TestBlameJournal checks that only errors of the journal's files are attributed to its device.
func TestBlameJournal(t *testing.T) {
	for path, want := range map[string]bool{"/a/journal-0-1/000001.seg": true, "/a/journal-0-1": true, "/a/journal-0-12": false, "/hdd/state.0": false} {
		g := rigWithDevices(t, 1, "/a")
		g.b.o.journalAt.Dir = "journal-0-1"
		g.b.Fail(&fs.PathError{Op: "write", Path: path, Err: syscall.EIO})
		if lost := (*JournalError)(nil); errors.As(g.b.Failed(), &lost) != want {
			t.Errorf("an error of %s: %v", path, g.b.Failed())
		}
		g.b.Close()
	}
}

// TestJournalAndMounts checks that a journal does not move to the bare mount point of its former drive, and that a journal
// which a later mount has hidden is not given up.
func TestJournalAndMounts(t *testing.T) {
	testenv.PastLoss(t)
	g := rigWithDevices(t, 1, "/a")
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
	mount := func(point string, device *vfs.Memory) Options {
		o := g.o
		o.MountOf, g.devices["/a"] = func(string) string { return point }, device
		return o
	}
	if err := MoveJournal(mount("/a", g.devices["/a"]), "/a"); err != nil { // as at every start
		t.Fatal(err)
	}
	bare := vfs.NewMemory(1 << 24)
	o := mount("/", bare)
	if err := GiveUpJournal(o, "/a"); err != nil {
		t.Fatal(err)
	}
	if err := MoveJournal(o, "/a"); err == nil || len(bare.Files()) > 0 {
		t.Fatalf("the move to the bare mount point reports %v, and has written %v", err, bare.Files())
	}
	if err := errors.Join(MoveJournal(o, ""), MoveJournal(o, "/a")); err != nil || len(bare.Files()) == 0 {
		t.Fatalf("after a start without the path, the move reports %v", err)
	}
	o = mount("/a", vfs.NewMemory(1<<24))
	if _, _, err := Open(o); JournalMissing(o, "/a") || err == nil || !strings.Contains(err.Error(), "hides it") {
		t.Errorf("a hidden journal counts as missing, or the brick reports %v", err)
	}
}
