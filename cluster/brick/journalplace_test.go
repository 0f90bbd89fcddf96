package brick

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"testing"

	"petal/journal/vfs"
	"petal/tools/testenv"
)

// rigWithDevices returns a rig with two further devices, /a and /b, whose new brick is open.
func rigWithDevices(t *testing.T, seed uint64, journalPath string) *rig {
	t.Helper()
	g := newRig(seed, nil)
	g.devices = map[string]*vfs.Memory{"/a": vfs.NewMemory(1 << 24), "/b": vfs.NewMemory(1 << 24)}
	g.options(nil)
	if err := cmp.Or(Create(g.o, testID), MoveJournal(g.o, journalPath)); err != nil {
		t.Fatal(err)
	}
	g.b = reopen(t, g.o)
	return g
}

// useDevices lets the brick open the rig's further devices, on which the power fails too.
func (g *rig) useDevices() {
	devices := g.devices
	for _, device := range devices {
		device.OnOp(func(vfs.Op) { g.call(true) })
	}
	g.o.OpenPath = func(path string) (vfs.FS, error) {
		if devices[path] == nil {
			return nil, fs.ErrNotExist
		}
		return devices[path], nil
	}
}

// journals lists the directories of journals on all devices.
func (g *rig) journals() (all []string) {
	for path, device := range map[string]*vfs.Memory{"": g.mem, "/a": g.devices["/a"], "/b": g.devices["/b"]} {
		names, _ := device.List(".")
		for _, name := range names {
			if strings.HasPrefix(name, "journal") && !strings.HasPrefix(name, placeFile) {
				all = append(all, path+"/journal")
			}
		}
	}
	return all
}

// TestCrashWithJournalElsewhere cuts the power of both devices, each of which keeps a different part of its unsynced writes.
func TestCrashWithJournalElsewhere(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	var sum crashSum
	for seed := range uint64(4) {
		for at, more := 1+int(seed), true; more; at += 9 {
			var err error
			if more, err = rigWithDevices(t, seed, "/a").crashLives(150, at, &sum); err != nil {
				t.Fatalf("seed %d, crash at call %d: %v", seed, at, err)
			}
		}
	}
	if sum.Replayed == 0 || sum.Torn == 0 || sum.Verified == sum.Torn {
		t.Errorf("the crashes did not exercise all recovery paths: %+v", sum)
	}
}

// TestMoveJournalCrash cuts the power at every call of a move, while the journal has the only copy of some writes. The
// brick must then open as it is, and also after the move has been repeated.
func TestMoveJournalCrash(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	for _, way := range [][2]string{{"", "/a"}, {"/a", "/b"}, {"/a", ""}} {
		replayed := 0
		for at, more := 1, true; more; at++ {
			g := rigWithDevices(t, 1, way[0])
			if err := g.runActs(30); err != nil {
				t.Fatal(err)
			}
			first := g.remains()
			g.b.pmap.Close()
			g.mem, g.peb, g.devices, g.crashed, g.b = first.mem, first.peb, first.devices, nil, nil
			g.options(nil)
			g.crashAtCall(at)
			err := g.guard(func() error { return MoveJournal(g.o, way[1]) })
			if more = g.powerless(); !more {
				g.crash()
			}
			g.crashed.acked, g.crashed.issued, g.crashed.erased = first.acked, first.issued, first.erased
			repeated := at%2 == 0 || !more
			var again error
			restarted := g.restart(func(o *Options) {
				if repeated {
					again = MoveJournal(*o, way[1])
				}
			})
			err = errors.Join(err, again, restarted)
			if got := fmt.Sprint(g.journals()); err != nil || repeated && got != "["+way[1]+"/journal]" {
				t.Fatalf("from %q to %q, crash at call %d: journals %s, %v", way[0], way[1], at, got, err)
			}
			replayed += g.recovery.Replayed
			g.b.Close()
		}
		if replayed == 0 {
			t.Error("the journal held nothing")
		}
	}
}

func TestJournalMissing(t *testing.T) {
	testenv.PastLoss(t)
	g := rigWithDevices(t, 1, "/a")
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
	check := func(when string) {
		t.Helper()
		if _, err := Check(g.o, func(p Problem) { t.Errorf("%s: %v", when, p) }); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	g.devices["/small"] = vfs.NewMemory(64 << 10)
	if err := MoveJournal(g.o, "/small"); !vfs.Full(err) {
		t.Errorf("a move to a device that is too small: %v", err)
	}
	check("after a move has failed")
	if p, err := readPlaces(g.o.FS); err != nil || p.Moves != 2 || p.Former != nil {
		t.Errorf("the next move would reuse the name of the failed copy: %+v, %v", p, err)
	}

	g.devices["/a"], g.devices["/b"] = g.devices["/b"], g.devices["/a"]
	missing := regexp.MustCompile(`^its journal /a/journal-\S+ is missing, but held no writes`)
	if _, _, err := Open(g.o); errors.Is(err, ErrCorrupt) || !missing.MatchString(fmt.Sprint(err)) {
		t.Errorf("with an empty mount point: %v", err)
	}
	if !JournalMissing(g.o, "/a") || JournalMissing(g.o, "/b") || GiveUpJournal(g.o, "/b") != nil {
		t.Error("a journal at a new mount point counts as missing, or one that is gone does not")
	}
	if MoveJournal(g.o, "") == nil || MoveJournal(g.o, "/b") != nil {
		t.Error("a missing journal is moved, or the journal is not found at its new mount point")
	}

	// A brick that has lost its record of the place must not overwrite the journal.
	if err := g.mem.Rename(placeFile, "kept"); err != nil || MoveJournal(g.o, "/b") == nil || g.mem.Rename("kept", placeFile) != nil {
		t.Errorf("a journal that does not exist is moved (%v)", err)
	}
	check("at the new mount point")

	if err := Erase(g.o); err != nil || len(g.journals()) > 0 {
		t.Errorf("after erasing the brick: %v, %v", g.journals(), err)
	}
}

func FuzzPlaces(f *testing.F) {
	f.Add([]byte(`{"format":1,"moves":2,"now":{"path":"/a","dir":"journal-00-2"},"former":{"path":"","dir":"journal"}}`))
	f.Add([]byte(`{"format":1,"now":{"path":"","dir":"journal"},"former":{"path":"/a","dir":"journal-/../data"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if p, err := parsePlaces(text); err == nil && p.Former != nil &&
			(!strings.HasPrefix(p.Former.Dir, "journal") || strings.Contains(p.Former.Dir, "/") || p.Former.Dir == p.Now.Dir) {
			t.Errorf("%+v would be deleted", p.Former)
		}
	})
}
