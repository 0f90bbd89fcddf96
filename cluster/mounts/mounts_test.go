package mounts

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

const root = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n"

func unmounted(path string, listed []entry, mounts string) string {
	if e, ok := errors.AsType[*Error](check(path, listed, Parse(mounts))); ok {
		return e.Point
	}
	return ""
}

// TestUnmounted checks that a directory at or below an unmounted entry of fstab or of a unit is detected.
func TestUnmounted(t *testing.T) {
	listed := append(parseFstab("fstab", "# <file system> <mount point>\nUUID=1 / ext4\nUUID=2 /srv/a xfs defaults 0 2\nUUID=3 /srv/b\\040c ext4\n"+
		"UUID=4 none swap\n#UUID=5 /srv/d ext4\n"), parseUnit("srv-u.mount", "[Mount]\nWhat=/dev/sdc\nWhere = /srv/u\n"))
	for path, want := range map[string]string{"/srv/a": "", "/srv/a/x": "", "/srv/b c/petal": "/srv/b c", "/srv/b": "", "/srv/d": "", "/srv": "",
		"/srv/u/x": "/srv/u"} {
		if got := unmounted(path, listed, root+"30 22 8:2 / /srv/a rw - xfs /dev/sdb rw\n"); got != want {
			t.Errorf("%s: %q should be mounted, want %q", path, got, want)
		}
	}
}

// TestSandbox checks that the mount which systemd makes for a writable directory does not count as a drive.
func TestSandbox(t *testing.T) {
	const bare, ssd = "40 22 8:1 /srv/a /srv/a rw - ext4 /dev/sda1 rw\n", "30 22 8:2 / /srv/a rw - xfs /dev/sdb rw\n"
	for _, x := range []struct{ fstab, mounts, unmounted, of string }{
		{"UUID=2 /srv/a xfs", root + bare, "/srv/a", "/"},
		{"UUID=2 /srv/a xfs", root + ssd + "41 30 8:2 / /srv/a rw - xfs /dev/sdb rw\n", "", "/srv/a"},
		{"UUID=2 /srv/a xfs", root + ssd + "41 30 8:2 /j /srv/a/j rw - xfs /dev/sdb rw\n", "", "/srv/a"},
		{"UUID=1 /srv/a btrfs subvol=/srv/a", root + bare, "", "/"},
	} {
		if got, of := unmounted("/srv/a/j", parseFstab("fstab", x.fstab), x.mounts), Parse(x.mounts).of("/srv/a/j"); got != x.unmounted || of != x.of {
			t.Errorf("%+v: %q is not mounted, and the path is on %q", x, got, of)
		}
	}
}

// TestUnmountedBehindLink checks paths and entries of fstab with symbolic links, which the kernel's list never has.
func TestUnmountedBehindLink(t *testing.T) {
	ssd, link := resolved(t.TempDir()), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(ssd, link); err != nil {
		t.Fatal(err)
	}
	if got := unmounted(link, parseFstab("", "UUID=1 "+link+" xfs\n"), "30 22 8:2 / "+ssd+" rw - xfs /dev/sdb rw\n"); got != "" {
		t.Errorf("%q is mounted, but was reported", got)
	}
	if got := unmounted(link+"/new", parseFstab("", "UUID=1 "+ssd+" xfs\n"), ""); got != ssd {
		t.Errorf("%q should be mounted, want %q", got, ssd)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("UUID=2 /srv/a xfs\n", "Where=/srv/u\n", root)
	f.Fuzz(func(t *testing.T, fstab, unit, mounts string) {
		if of := Parse(mounts).of("/srv/a/x"); !within("/srv/a/x", of) {
			t.Errorf("the path is said to be on %q", of)
		}
		unmounted("/srv/a/x", append(parseFstab("", fstab), parseUnit("", unit)), mounts)
	})
}
