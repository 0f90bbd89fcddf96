package offline

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/tools/testenv"
)

// TestRoomForJournals checks that journals on one file system must fit together, and that their present sizes count as room.
func TestRoomForJournals(t *testing.T) {
	ssd := t.TempDir()
	first := filepath.Join(ssd, "journal-00-1")
	if err := errors.Join(os.Mkdir(first, 0o700), os.WriteFile(filepath.Join(first, "000000.seg"), make([]byte, 1024), 0o600)); err != nil {
		t.Fatal(err)
	}
	conf := config.Default(t.TempDir())
	conf.Bricks = []config.Brick{{Journal: 4096, JournalPath: ssd}, {Journal: 2048, JournalPath: ssd}, {Journal: 1 << 30}}
	for free, want := range map[uint64]bool{5120: false, 5119: true} {
		if why, _ := configuredJournals(conf).checkRoom(ssd, free); strings.Contains(why, "the 2 journals there need") != want || !want && why != "" {
			t.Errorf("with %d bytes free: %q", free, why)
		}
	}
}

// TestPrepareBrick checks that unsuitable directories are refused.
func TestPrepareBrick(t *testing.T) {
	dir := t.TempDir()
	conf := config.Default(filepath.Join(dir, "n"))
	file, used := filepath.Join(dir, "file"), filepath.Join(dir, "used")
	if err := errors.Join(os.MkdirAll(used, 0o700), os.WriteFile(file, nil, 0o600), os.WriteFile(filepath.Join(used, "mine"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		path  string
		force bool
		want  string
	}{
		{filepath.Join(dir, "new"), false, "on the same file system as the drive"},
		{filepath.Join(dir, "new"), true, ""},
		{used, true, "the directory is not empty: mine"},
		{file, true, "this is a file"},
		{"/dev/no-such-disk", true, "this is the name of a device"},
		{"/dev/null", true, "this is the name of a device"},
	} {
		err := PrepareBrick(conf, config.Brick{Path: x.path}, x.force)
		refused := new(api.Error)
		if (err == nil) != (x.want == "") || err != nil && (!errors.As(err, &refused) || !strings.Contains(err.Error(), x.want)) {
			t.Errorf("%s, forced %t: %v, want %q", x.path, x.force, err, x.want)
		}
	}
}

// TestNothingNewInMemory checks that neither a brick, even by force, nor a journal is added on tmpfs.
func TestNothingNewInMemory(t *testing.T) {
	testenv.PastLoss(t)
	memory, conf := testenv.InMemory(t), config.Default(t.TempDir())
	journaled := config.Brick{Path: t.TempDir(), Journal: 4096, JournalPath: memory}
	for what, err := range map[string]error{
		"a brick":                 PrepareBrick(conf, config.Brick{Path: memory}, true),
		"a journal":               CheckJournalPath(conf, journaled, Journals{}),
		"a journal in petal.toml": BrickOptions(journaled).CheckJournalPath(),
	} {
		if err == nil || !strings.Contains(err.Error(), "is in memory (tmpfs)") {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestReplaceFile checks that the file gets the new contents and keeps its mode, and that no temporary file
// is left.
func TestReplaceFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "petal.toml")
	if err := os.WriteFile(name, []byte("old"), 0o640); err != nil {
		t.Fatal(err)
	}
	like, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := ReplaceFile(name, "new", like); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(name)
	if info, err := os.Stat(name); err != nil || info.Mode() != like.Mode() || string(text) != "new" {
		t.Errorf("%q, %v, %v", text, info, err)
	}
	if left, _ := os.ReadDir(filepath.Dir(name)); len(left) != 1 {
		t.Errorf("%v are left", left)
	}
}
