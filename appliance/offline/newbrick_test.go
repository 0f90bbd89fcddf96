package offline

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
)

// TestUnmounted checks that a directory at or below an unmounted entry of fstab is detected.
func TestUnmounted(t *testing.T) {
	const fstab = "# <file system> <mount point>\nUUID=1 / ext4\nUUID=2 /srv/a xfs defaults 0 2\nUUID=3 /srv/b\\040c ext4\n" +
		"UUID=4 none swap\n#UUID=5 /srv/d ext4\n"
	const mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 8:2 / /srv/a rw - xfs /dev/sdb rw\n"
	for path, want := range map[string]string{"/srv/a": "", "/srv/a/x": "", "/srv/b c/petal": "/srv/b c", "/srv/b": "", "/srv/d": "", "/srv": ""} {
		if got := unmounted(path, fstab, mounts); got != want {
			t.Errorf("%s: %q should be mounted, want %q", path, got, want)
		}
	}
	if got := unmounted("/srv/a/x", fstab, "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n"); got != "/srv/a" {
		t.Errorf("%q should be mounted", got)
	}
}

// TestUnmountedBehindLink checks paths and entries of fstab with symbolic links, which the kernel's list never has.
func TestUnmountedBehindLink(t *testing.T) {
	ssd, link := resolved(t.TempDir()), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(ssd, link); err != nil {
		t.Fatal(err)
	}
	if got := unmounted(link, "UUID=1 "+link+" xfs\n", "30 22 8:2 / "+ssd+" rw - xfs /dev/sdb rw\n"); got != "" {
		t.Errorf("%q is mounted, but was reported", got)
	}
	if got := unmounted(link, "UUID=1 "+ssd+" xfs\n", ""); got != ssd {
		t.Errorf("%q should be mounted, want %q", got, ssd)
	}
}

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
		{filepath.Join(dir, "new"), false, "on the same file system as brick"},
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
