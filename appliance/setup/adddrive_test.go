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

	"petal/cluster/phrase"
	"petal/tools/testenv"
)

const rigBytes = 9000000000

// blankDrive creates a sparse file that stands for a drive.
func blankDrive(t *testing.T, path string, size int64) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Truncate(path, size)); err != nil {
		t.Fatal(err)
	}
}

// driveRig is a machine with the drives /dev/sda, which hangs, and /dev/sdb.
type driveRig struct {
	t                   *testing.T
	root                string
	signatures, mounted string // of /dev/sdb
	failing             string // program that fails once
	formats, wipes      int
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
		if last != "/dev/sdb" {
			r.t.Errorf("ran %q", words)
		}
		if !slices.Contains(words, "--no-act") {
			r.wipes++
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

// store writes data without a signature to /dev/sdb.
func (r *driveRig) store(offset int64) {
	f, err := os.OpenFile(r.root+"/dev/sdb", os.O_WRONLY, 0)
	if err == nil {
		defer f.Close()
		_, err = f.WriteAt([]byte("ciphertext"), offset)
	}
	if err != nil {
		r.t.Fatal(err)
	}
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
	blankDrive(t, r.root+"/dev/sdb", rigBytes)
	return r, &Machine{root: r.root, run: r.run}
}

// TestMountDrive checks that an interrupted MountDrive can be repeated, and then leaves one file system and one
// line in fstab, at a mount point that no brick has. UnmountDrive must take both away.
func TestMountDrive(t *testing.T) {
	node, quiet := RunningNode{PID: 7, User: "petal", Bricks: []string{"/var/lib/petal/disk1"}}, func(string) {}
	for _, failing := range []string{"tee", "install", "mount", "findmnt"} {
		r, m := newDriveRig(t)
		r.failing = failing
		if _, err := m.MountDrive(t.Context(), NewDrive{Name: "/dev/sdb"}, node, quiet); err == nil {
			t.Errorf("the failure of %s goes unnoticed", failing)
		}
		place, err := m.MountDrive(t.Context(), NewDrive{Name: "/dev/sdb"}, node, quiet)
		if err != nil || place != "/var/lib/petal/disk2" || r.mounted != place || r.formats != 1 || strings.Count(r.table(), "\n") != 1 {
			t.Errorf("after %s has failed: %s, %v, %+v, fstab %q", failing, place, err, r, r.table())
		}
		if own, err := m.UnmountDrive(t.Context(), place, quiet); !own || err != nil || r.mounted+r.table() != "" {
			t.Errorf("unmounting: %t, %v, %+v, fstab %q", own, err, r, r.table())
		}
	}
}

// TestMountDriveNeedsConsent checks that a drive that may hold data is formatted only if it is named for erasure.
func TestMountDriveNeedsConsent(t *testing.T) {
	testenv.PastLoss(t)
	for what, fill := range map[string]func(*driveRig){
		"a file system":         func(r *driveRig) { r.signatures = `{"signatures": [{"type": "ext4", "label": "photos"}]}` },
		"data at the beginning": func(r *driveRig) { r.store(1 << 20) },
		"data in the middle":    func(r *driveRig) { r.store(rigBytes / 2) },
		"data at the end":       func(r *driveRig) { r.store(rigBytes - 512) },
		"unreadable blocks":     func(r *driveRig) { blankDrive(t, r.root+"/dev/sdb", rigBytes/2) },
	} {
		r, m := newDriveRig(t)
		fill(r)
		add := func(name string, erase ...string) error {
			_, err := m.MountDrive(t.Context(), NewDrive{Name: name, Erase: erase}, RunningNode{}, func(string) {})
			return err
		}
		for _, name := range []string{"/dev/sdb", "S2"} {
			if err := add(name); !strings.Contains(phrase.HintOf(err), "--erase /dev/sdb") {
				t.Errorf("%s, as %s: %v", what, name, err)
			}
		}
		if err := add("/dev/sdb", "/dev/sda"); err == nil || r.formats+r.wipes > 0 {
			t.Errorf("%s, without consent: %v, %+v", what, err, r)
		}
		for range 2 { // a repeated command keeps the new file system
			if err := add("/dev/sdb", "S2"); err != nil || r.wipes != 1 || r.formats != 1 {
				t.Errorf("%s, with consent: %v, %+v", what, err, r)
			}
		}
	}
}

// TestSetupProposesOnlyBlankDrives checks that a drive without a signature is proposed only while it holds no data.
func TestSetupProposesOnlyBlankDrives(t *testing.T) {
	testenv.PastLoss(t)
	r, m := newDriveRig(t)
	proposed := func() []string {
		d, err := m.oneDevice(t.Context(), "/dev/sdb")
		if err != nil {
			t.Fatal(err)
		}
		return emptyDrives([]device{*d})
	}
	if got := proposed(); len(got) != 1 {
		t.Errorf("of a blank drive, setup proposes %q", got)
	}
	r.store(0)
	if got := proposed(); len(got) > 0 {
		t.Errorf("of a drive with data, setup proposes %q", got)
	}
}
