package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// driveRig is a machine with the drives /dev/sda, which hangs, and /dev/sdb.
type driveRig struct {
	t                   *testing.T
	root                string
	signatures, mounted string // of /dev/sdb
	failing             string // program that fails once
	formats             int
}

func (r *driveRig) run(_ context.Context, input string, words ...string) (string, error) {
	if words[0] == r.failing {
		r.failing = ""
		return "", errors.New("interrupted")
	}
	switch last := words[len(words)-1]; words[0] {
	case "lsblk":
		return fmt.Sprintf(`{"blockdevices": [{"name": "/dev/sda", "type": "disk", "size": 9000000000},
			{"name": "/dev/sdb", "type": "disk", "size": 9000000000, "serial": "S2", "mountpoint": %q}]}`, r.mounted), nil
	case "wipefs":
		if last != "/dev/sdb" || !slices.Contains(words, "--no-act") {
			r.t.Errorf("ran %q", words)
		}
		return r.signatures, nil
	case "mkfs.xfs", "mkfs.ext4":
		r.formats++
		r.signatures = fmt.Sprintf(`{"signatures": [{"type": "xfs", "label": %q, "uuid": %q}]}`, brickLabel, strings.TrimPrefix(words[len(words)-2], "uuid="))
	case "tee":
		return "", os.WriteFile(r.root+fstab, []byte(r.table()+input), 0o600)
	case "sed":
		return runProgram(context.Background(), "", append(words[:len(words)-1], r.root+fstab)...)
	case "mount":
		r.mounted = last
	case "umount":
		r.mounted = ""
	case "findmnt":
		if r.mounted != last {
			return "", errors.New("not mounted")
		}
	}
	return "", nil
}

func (r *driveRig) table() string {
	text, _ := os.ReadFile(r.root + fstab)
	return string(text)
}

func newDriveRig(t *testing.T) (*driveRig, *Machine) {
	r := &driveRig{t: t, root: t.TempDir()}
	if err := os.MkdirAll(filepath.Dir(r.root+fstab), 0o700); err != nil {
		t.Fatal(err)
	}
	return r, &Machine{root: r.root, run: r.run}
}

// TestMountDrive checks that an interrupted MountDrive can be repeated, and then leaves one file system and one
// line in fstab, at a mount point that no brick has. UnmountDrive must take both away.
func TestMountDrive(t *testing.T) {
	node, quiet := RunningNode{PID: 7, User: "petal", Bricks: []string{"/var/lib/petal/disk1"}}, func(string) {}
	for _, failing := range []string{"tee", "install", "mount", "findmnt"} {
		r, m := newDriveRig(t)
		r.failing = failing
		if _, err := m.MountDrive(t.Context(), "/dev/sdb", "", node, quiet); err == nil {
			t.Errorf("the failure of %s goes unnoticed", failing)
		}
		place, err := m.MountDrive(t.Context(), "/dev/sdb", "", node, quiet)
		if err != nil || place != "/var/lib/petal/disk2" || r.mounted != place || r.formats != 1 || strings.Count(r.table(), "\n") != 1 {
			t.Errorf("after %s has failed: %s, %v, %+v, fstab %q", failing, place, err, r, r.table())
		}
		if own, err := m.UnmountDrive(t.Context(), place, quiet); !own || err != nil || r.mounted+r.table() != "" {
			t.Errorf("unmounting: %t, %v, %+v, fstab %q", own, err, r, r.table())
		}
	}
}

// TestMountDriveErasesNothing checks that a drive with contents is refused, even if it is named by its serial number.
func TestMountDriveErasesNothing(t *testing.T) {
	for _, name := range []string{"/dev/sdb", "S2"} {
		r, m := newDriveRig(t)
		r.signatures = `{"signatures": [{"type": "ext4", "label": "photos"}]}`
		_, err := m.MountDrive(t.Context(), name, "", RunningNode{}, func(string) {})
		if err == nil || !strings.Contains(err.Error(), "is not empty") || r.formats > 0 {
			t.Errorf("%s: %v", name, err)
		}
	}
}
