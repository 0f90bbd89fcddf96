package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/credential"
	"petal/tools/testenv"
)

// TestUncheckedRecoveryKey checks that a recovery key becomes the node's key only if something proves that it was typed correctly.
func TestUncheckedRecoveryKey(t *testing.T) {
	testenv.PastLoss(t)
	key := newNodeKey()
	wrapping, _ := credential.New([]byte(key))
	for name, c := range map[string]struct {
		files map[string]string
		known bool
	}{
		"a new machine":     {},
		"an absent drive":   {files: map[string]string{fstab: mapperPrefix + "1 " + aPlace + " auto " + setupMark + " 0 0\n"}},
		"the key in memory": {map[string]string{credentialFile: string(key)}, true},
		"a wrapped node in another directory": {map[string]string{config.DefaultFile: "[node]\ndir = \"/srv/node\"\n",
			"/srv/node/seal.key": string(wrapping.Wrap([]byte("secret")))}, true},
	} {
		r := newLUKSRig(t)
		for file, text := range c.files {
			r.write(file, text)
		}
		for _, given := range []NodeKey{newNodeKey(), key} {
			err := r.m.keysOf().provideKey(t.Context(), &facts{fstab: c.files[fstab]}, Encryption{aKeyFile, given}, nil, r.say)
			if want := c.known && given == key; (err == nil) != want || r.m.exists(keyFile) != want {
				t.Errorf("%s, right key %v: %v", name, given == key, err)
			}
		}
	}
}

// TestOneCommandAtATime checks that no second command creates a key or changes drives while the first waits for its source.
func TestOneCommandAtATime(t *testing.T) {
	testenv.PastLoss(t)
	r, tried := newLUKSRig(t), false
	r.m.run = func(ctx context.Context, input string, words ...string) (string, error) {
		if words[0] == "head" && !tried {
			tried = true
			_, errSetup := r.m.Setup(ctx, &Options{}, Dialog{})
			_, errUndo := r.m.Undo(ctx, "", r.say)
			for _, err := range []error{errSetup, errUndo, r.add(aKeyFile)} {
				if !api.IsKind(err, api.InUse) {
					t.Errorf("the second command: %v", err)
				}
			}
		}
		return r.run(ctx, input, words...)
	}
	if err := r.add(aKeyFile); err != nil || len(r.shownKeys()) != 1 || r.passphrase != r.read(credentialFile) {
		t.Errorf("%v; the node's key opens the drive: %v", err, r.passphrase == r.read(credentialFile))
	}
}

// TestKeyFileOnSameDrive checks that a partition is not encrypted with a key file that is readable on the same drive.
func TestKeyFileOnSameDrive(t *testing.T) {
	media, data := device{Path: "/dev/sdb1", Type: "part", Mounted: "/media"}, device{Path: "/dev/sdb", Type: "part", Size: "8589934592"}
	below := func(kind string, children ...device) device {
		return device{Path: "/dev/" + kind, Type: kind, Children: children}
	}
	for name, c := range map[string]struct {
		all     []device
		refused bool
	}{
		"another partition":      {[]device{below("disk", media, data)}, true},
		"a logical volume":       {[]device{below("disk", below("part", media), data)}, true},
		"another drive":          {[]device{below("disk", media), below("disk", data)}, false},
		"an encrypted partition": {[]device{below("disk", below("crypt", media), data)}, false},
	} {
		r := newLUKSRig(t)
		r.m.run = func(ctx context.Context, input string, words ...string) (string, error) {
			if words[0] != "lsblk" {
				return r.run(ctx, input, words...)
			}
			text, err := json.Marshal(map[string][]device{"blockdevices": c.all})
			return string(text), err
		}
		err := r.add(aKeyFile)
		if (err != nil) != c.refused || c.refused && (!strings.Contains(err.Error(), "same drive") || r.label != "" || r.m.exists(keyFile)) {
			t.Errorf("%s: %v, label %q", name, err, r.label)
		}
	}
}

// TestKeyFileWarnings checks the refusal of a key file that others can read, and the warning about one that a reboot removes.
func TestKeyFileWarnings(t *testing.T) {
	for path, mode := range map[string]os.FileMode{"/media/key": 0o600, "/media/open": 0o644, "/run/key": 0o600} {
		r := newLUKSRig(t)
		r.write(path, strings.Repeat("k", minKeyMaterial))
		os.Chmod(r.m.root+path, mode)
		err := r.add(KeySource("file=" + path))
		said := fmt.Sprint(r.said)
		if (err != nil) != (mode == 0o644) || err != nil && !strings.Contains(err.Error(), "can read") ||
			strings.Contains(said, "reboot") != (path == "/run/key") {
			t.Errorf("%s: %v, %s", path, err, said)
		}
	}
}

// TestReusedUnfinishedDrive checks that a drive is not formatted or erased if other data was stored beside an unfinished header.
func TestReusedUnfinishedDrive(t *testing.T) {
	testenv.PastLoss(t)
	f := aMachine()
	f.encrypts = true
	d, _ := findDevice(f.devices, "/dev/sdb")
	d.signatures = []signature{{Type: luksType, Label: unfinishedLabel}, {Type: "linux_raid_member"}}
	if steps, _, err := planDrives(f, []string{d.Path}, nil); err == nil {
		t.Errorf("adding it: %q", descriptions(steps))
	}
	if steps, err := planErase(f, d, nil); err == nil {
		t.Errorf("erasing it: %q", descriptions(steps))
	}
}

// TestDestroyReportsAbsentDrive checks that the user learns of a drive whose data --destroy-data cannot reach.
func TestDestroyReportsAbsentDrive(t *testing.T) {
	f := aMachine()
	f.config, f.fstab = "[node]\nname = \"n1\"\n", mapperPrefix+"1 "+aPlace+" auto "+setupMark+" 0 0\n"
	for _, destroy := range []string{"", "n1"} {
		steps, err := planUndo(f, func(string) bool { return false }, destroy)
		if got := fmt.Sprint(descriptions(steps)); err != nil || strings.Contains(got, "NOT erased") != (destroy != "") {
			t.Errorf("destroy %q: %s, %v", destroy, got, err)
		}
	}
}

// TestDestroyReportsReleasedDrives checks the same for the drives that an earlier undo has taken out of fstab.
func TestDestroyReportsReleasedDrives(t *testing.T) {
	f := aMachine()
	f.config = "[node]\nname = \"n1\"\n"
	for _, undone := range []bool{false, true} {
		steps, err := planUndo(f, func(path string) bool { return undone && path == undoneConfig }, "n1")
		if got := fmt.Sprint(descriptions(steps)); err != nil || strings.Contains(got, "NOT erased") != undone {
			t.Errorf("after an undo (%t): %s, %v", undone, got, err)
		}
	}
}
