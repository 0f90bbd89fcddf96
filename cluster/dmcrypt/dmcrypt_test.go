package dmcrypt

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEncrypted checks stacks of devices in an imitation of sysfs.
func TestEncrypted(t *testing.T) {
	sys := t.TempDir()
	for _, d := range []struct {
		name, uuid, below string // the name of a partition includes its device
		want              bool
	}{
		{"sda", "", "", false},
		{"sda/sda1", "", "", false},
		{"sdb", "", "", false},
		{"luks", "CRYPT-LUKS2-0123-petal", "sda/sda1", true},
		{"plain", "CRYPT-PLAIN-data", "sdb", true},
		{"integrity", "CRYPT-INTEGRITY-data", "sdb", false},
		{"lvm", "LVM-abc", "sdb", false},
		{"luks-on-lvm", "CRYPT-LUKS1-0123-data", "lvm", true},
		{"lvm-on-luks", "LVM-abc", "luks plain", true},
		{"lvm-on-both", "LVM-abc", "luks sdb", false},
		{"md0", "", "luks lvm-on-luks", true},
		{"md0/md0p1", "", "", true},
		{"lvm-on-md", "LVM-abc", "md0/md0p1", true},
		{"md1", "", "lvm-on-both luks", false},
	} {
		dir := filepath.Join(sys, d.name)
		err := errors.Join(os.MkdirAll(dir+"/slaves", 0o700), os.MkdirAll(dir+"/dm", 0o700), os.WriteFile(dir+"/dm/uuid", []byte(d.uuid+"\n"), 0o600))
		if strings.Contains(d.name, "/") {
			err = errors.Join(err, os.WriteFile(dir+"/partition", []byte("1\n"), 0o600))
		}
		for below := range strings.FieldsSeq(d.below) {
			err = errors.Join(err, os.Symlink(filepath.Join(sys, below), filepath.Join(dir, "slaves", filepath.Base(below))))
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := encrypted(dir); got != d.want {
			t.Errorf("%s: encrypted is %t", d.name, got)
		}
	}
	if encrypted(filepath.Join(sys, "unlisted")) {
		t.Error("a device that sysfs does not list is encrypted")
	}
}

const testDrive = "/dev/mapper/petal-01234567-89ab-cdef-0123-456789abcdef "

// TestLocked checks which entries of fstab make a directory locked. /proc serves as a mounted drive.
func TestLocked(t *testing.T) {
	bare := t.TempDir()
	for _, c := range []struct {
		dir, fstab string
		want       bool
	}{
		{bare, "UUID=1 / ext4\n" + testDrive + bare + " auto noauto 0 0\n", true},
		{bare + "/a b/brick", testDrive + bare + `/a\040b/ auto`, true},
		{bare + "2", testDrive + bare + " auto", false},
		{bare, "#" + testDrive + bare + " auto", false},
		{bare, "/dev/mapper/petal-data " + bare + " auto", false}, // a logical volume in the group petal
		{"/proc/brick", testDrive + "/proc auto", false},
	} {
		if got := locked(c.dir, c.fstab); got != c.want {
			t.Errorf("%s with %q: locked is %t", c.dir, c.fstab, got)
		}
	}
}

// FuzzLocked checks that a directory is locked only if fstab names an encrypted drive.
func FuzzLocked(f *testing.F) {
	f.Add(testDrive + "/srv/brick auto\n")
	f.Fuzz(func(t *testing.T, fstab string) {
		if locked("/srv/brick", fstab) && !strings.Contains(fstab, "/dev/mapper/petal-") {
			t.Error("locked")
		}
	})
}
