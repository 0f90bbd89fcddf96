package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/credential"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

const (
	aKeyFile = KeySource("file=/media/key")
	aPlace   = "/var/lib/petal/disk1"
)

// luksRig is a machine with systemd and the drive /dev/sdb. It imitates cryptsetup and the other programs closely enough
// to refuse steps in a wrong order. TestEncryption in appliance/integration runs the real programs.
type luksRig struct {
	t *testing.T
	m *Machine

	label, uuid, passphrase, token string // of the volume; no label means that there is none
	open, fileSystem               bool
	mounted, systemd               string   // the latter is its version
	formats                        int      // of a volume that had brickLabel
	said                           []string // progress

	calls, failAt int  // the call with the number failAt fails
	failAfter     bool // the failing call takes effect first
}

func newLUKSRig(t *testing.T) *luksRig {
	r := &luksRig{t: t}
	r.m = &Machine{root: t.TempDir(), run: r.run}
	for _, name := range []string{"/run/systemd/system/x", filepath.Join(filepath.SplitList(os.Getenv("PATH"))[0], "cryptsetup")} {
		r.write(name, "")
	}
	r.write("/media/key", strings.Repeat("k", minKeyMaterial))
	blankDrive(t, r.m.root+"/dev/sdb", 8<<30)
	return r
}

func (r *luksRig) write(name, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(r.m.root+name), 0o700), os.WriteFile(r.m.root+name, []byte(text), 0o600)); err != nil {
		r.t.Fatal(err)
	}
}

func (r *luksRig) read(name string) string {
	text, _ := r.m.readFile(name)
	return text
}

func (r *luksRig) say(text string) { r.said = append(r.said, text) }

// shownKeys returns the recovery keys that the user has seen.
func (r *luksRig) shownKeys() []string {
	return regexp.MustCompile(`([0-9a-f]{8}-){7}[0-9a-f]{8}`).FindAllString(strings.Join(r.said, "\n"), -1)
}

func (r *luksRig) add(source KeySource) error {
	_, err := r.m.MountDrive(r.t.Context(), NewDrive{Name: "/dev/sdb", Source: source}, RunningNode{User: "petal"}, r.say)
	return err
}

func (r *luksRig) erase() error {
	return r.m.EraseDrive(r.t.Context(), "/dev/sdb", func([]string) error { return nil }, r.say)
}

func (r *luksRig) reboot() {
	r.open, r.mounted = false, ""
	os.Remove(r.m.root + credentialFile)
	os.Remove(r.m.root + mapperPrefix + r.uuid)
}

func (r *luksRig) run(_ context.Context, input string, words ...string) (string, error) {
	if r.calls++; r.calls != r.failAt {
		return r.imitate(input, words)
	}
	if r.failAfter {
		r.imitate(input, words)
	}
	return "", errors.New("interrupted")
}

func (r *luksRig) imitate(input string, words []string) (string, error) {
	last := words[len(words)-1]
	unless := func(ok bool) (string, error) {
		if !ok {
			return "", fmt.Errorf("%q fails", words)
		}
		return "", nil
	}
	switch words[0] {
	case "lsblk":
		d := device{Path: "/dev/sdb", Type: "disk", Size: "8589934592"}
		if r.open {
			d.Children = []device{{Path: mapperPrefix + r.uuid, Type: "crypt", Size: "0", Mounted: r.mounted}}
		}
		text, err := json.Marshal(map[string][]device{"blockdevices": {d}})
		return string(text), err
	case "wipefs":
		if r.label != "" {
			text, err := json.Marshal(map[string][]signature{"signatures": {{luksType, r.label, r.uuid}, {luksType, r.label, r.uuid}}})
			return string(text), err
		}
	case "cryptsetup":
		return r.cryptsetup(input, words, unless)
	case "mkfs.xfs", "mkfs.ext4":
		r.fileSystem = r.open && last == mapperPrefix+r.uuid
		return unless(r.fileSystem)
	case "mount":
		if r.open && r.fileSystem && mountPoint(r.read(fstab), mapperPrefix+r.uuid) == last {
			r.mounted = last
		}
		return unless(r.mounted == last)
	case "umount":
		r.mounted = ""
	case "findmnt":
		return unless(r.mounted == last)
	case "blkdiscard":
		r.label, r.token = "", ""
	case "head":
		return r.read(last), nil
	case "tee":
		r.write(last, r.read(last)+input)
	case "sed":
		return runProgram(context.Background(), "", "sed", "-i", words[2], r.m.root+last)
	case "systemctl":
		if last == "--property=Version" {
			return "Version=" + r.systemd + "\n", nil
		}
	}
	return "", nil
}

func (r *luksRig) cryptsetup(input string, words []string, unless func(bool) (string, error)) (string, error) {
	flag := func(name string) string { return words[slices.Index(words, name)+1] }
	switch words[1] {
	case "luksFormat":
		if r.open {
			return unless(false)
		}
		if r.label == brickLabel {
			r.formats++
		}
		r.label, r.uuid, r.passphrase, r.token, r.fileSystem = flag("--label"), flag("--uuid"), r.read(flag("--key-file")), "", false
		r.write("/dev/disk/by-uuid/"+r.uuid, "")
	case "open":
		if words[2] == "--test-passphrase" {
			return unless(input == r.passphrase)
		}
		if r.open || r.read(flag("--key-file")) != r.passphrase {
			return unless(false)
		}
		r.open = true
		r.write(mapperPrefix+r.uuid, "")
	case "close":
		r.open = r.mounted != ""
		return unless(!r.open)
	case "config":
		r.label = flag("--label")
	case "erase":
		r.passphrase = "none"
	case "token":
		switch words[2] {
		case "export":
			return r.token, nil
		case "remove":
			had := r.token != ""
			r.token = ""
			return unless(had)
		}
		r.token = r.read(flag("--json-file"))
	}
	return "", nil
}

func TestEncryptionNeedsCredentials(t *testing.T) {
	for version, refused := range map[string]bool{"239 (239-82.el8)": true, "246.16+suse.191": true, "v243.8-1.fc31": true,
		"247.3-7+deb11u4": false, "249.17+suse.1": false, "252-46.el9": false, "": false} {
		r := newLUKSRig(t)
		r.systemd = version
		err := r.add(aKeyFile)
		if refused != (err != nil) || refused && (!strings.Contains(err.Error(), "needs systemd 247") || r.label+r.read(keyFile) != "") {
			t.Errorf("systemd %s: %v", version, err)
		}
	}
}

// TestEncryptionResumes interrupts the addition of an encrypted drive before and after each program, with and without a
// reboot. It checks that a second run completes the drive with the key that was shown last, and that a boot unlocks it.
func TestEncryptionResumes(t *testing.T) {
	testenv.CI(t)
	whole := newLUKSRig(t)
	if err := whole.add(aKeyFile); err != nil {
		t.Fatal(err)
	}
	for i := range whole.calls * 4 {
		r := newLUKSRig(t)
		r.failAt, r.failAfter = i/4+1, i&1 != 0
		r.add(aKeyFile) // some failures do not matter
		stored := r.read(keyFile)
		if r.failAt = 0; i&2 != 0 {
			r.reboot()
		}
		r.said = append(r.said, "again")
		if err := errors.Join(r.add(aKeyFile), r.add("")); err != nil {
			t.Fatalf("case %d: %v after %q", i, err, r.said)
		}
		keys := r.shownKeys()
		if r.passphrase != keys[len(keys)-1] || stored != "" && (len(keys) != 1 || r.read(keyFile) != stored) {
			t.Errorf("case %d: the drive has the key %s, and the user has seen %q", i, r.passphrase, keys)
		}
		if r.formats > 0 || r.token != r.read(keyFile) || r.read(keyDropIn) == "" || strings.Count(r.read(fstab), "\n") != 1 {
			t.Errorf("case %d: %+v, fstab %q", i, r, r.read(fstab))
		}
		if strings.Contains(r.read(keyFile), r.passphrase) {
			t.Errorf("case %d: the key is stored in clear", i)
		}
		r.reboot()
		if _, err := r.m.Unlock(t.Context(), "", r.say); err != nil || r.mounted != aPlace {
			t.Errorf("case %d: after a reboot: %v, %+v", i, err, r)
		}
	}
}

// TestWithoutTheKey checks that a drive stays locked and untouched while its source supplies a wrong key, and that only
// the right recovery key opens it.
func TestWithoutTheKey(t *testing.T) {
	r := newLUKSRig(t)
	if err := r.add(aKeyFile); err != nil {
		t.Fatal(err)
	}
	stored := r.read(keyFile)
	r.reboot()
	r.write("/media/key", strings.Repeat("x", minKeyMaterial))
	_, noKey := r.m.Unlock(t.Context(), "", r.say)
	_, wrongKey := r.m.Unlock(t.Context(), newNodeKey(), r.say)
	again := r.add(aKeyFile)
	os.Remove(r.m.root + keyFile)
	for want, err := range map[string]error{"different key": noKey, "not the recovery key": wrongKey, "not available": again,
		"available from file=": r.add(aKeyFile), "does not have its key": r.add("")} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if r.open || r.formats > 0 || len(r.shownKeys()) != 1 || r.m.exists(credentialFile) || r.m.exists(keyFile) {
		t.Errorf("something has changed: %+v", r)
	}
	r.write(keyFile, stored)
	typed, err := ParseRecoveryKey(strings.ToUpper(strings.ReplaceAll(r.shownKeys()[0], "-", " ")))
	if err == nil {
		_, err = r.m.Unlock(t.Context(), typed, r.say)
	}
	if err != nil || r.mounted != aPlace {
		t.Errorf("with the recovery key: %v, %+v", err, r)
	}
}

// TestKeyFromDrive checks that a reinstalled machine gets its key from the header of a drive.
func TestKeyFromDrive(t *testing.T) {
	r := newLUKSRig(t)
	if err := r.add(aKeyFile); err != nil {
		t.Fatal(err)
	}
	r.reboot()
	os.Remove(r.m.root + keyFile)
	os.Remove(r.m.root + fstab)
	if err := r.add(aKeyFile); err != nil || r.mounted != aPlace || r.formats > 0 || len(r.shownKeys()) != 1 {
		t.Errorf("%v, %+v", err, r)
	}
}

// TestWrappedNodeGetsNoNewKey checks that a node without drives, whose own keys are wrapped, accepts only its existing key.
func TestWrappedNodeGetsNoNewKey(t *testing.T) {
	r, key := newLUKSRig(t), newNodeKey()
	wrapping, _ := credential.New([]byte(key))
	r.write(config.DefaultDir+"/seal.key", string(wrapping.Wrap([]byte("secret"))))
	for _, given := range []NodeKey{"", newNodeKey(), key} {
		err := r.m.keysOf().provideKey(t.Context(), &facts{}, Encryption{aKeyFile, given}, nil, r.say)
		if (err == nil) != (given == key) || r.m.exists(keyFile) != (given == key) {
			t.Errorf("with the recovery key %q: %v", given, err)
		}
	}
}

// TestEraseResumes checks that a drive is not erased while it holds a brick or in a dry run, and that an erasure can be
// interrupted at each step.
func TestEraseResumes(t *testing.T) {
	for failAt, done := 1, false; !done; failAt++ {
		r := newLUKSRig(t)
		if err := r.add(aKeyFile); err != nil {
			t.Fatal(err)
		}
		r.write(config.DefaultFile, "[[brick]]\npath = \""+aPlace+"\"\n")
		if err := r.erase(); !api.IsKind(err, api.InUse) {
			t.Fatalf("a brick is erased: %v", err)
		}
		r.write(config.DefaultFile, "")
		r.m.DryRun = true
		if err := r.erase(); err != nil || r.mounted == "" {
			t.Fatalf("dry run: %v, %+v", err, r)
		}
		r.m.DryRun, r.failAt = false, r.calls+failAt
		if done = r.erase() == nil; !done && r.label != "" {
			if err := r.erase(); err != nil {
				t.Fatalf("after call %d has failed: %v", failAt, err)
			}
		}
		if r.passphrase != "none" || r.open || r.label+r.token+r.read(fstab) != "" {
			t.Errorf("after call %d has failed: %+v", failAt, r)
		}
	}
}

// TestPlanErase checks which drives are refused.
func TestPlanErase(t *testing.T) {
	const line = "UUID=OLD " + aPlace + " xfs " + setupMark + " 0 0\n"
	for _, c := range []struct{ drive, mounted, fstab, brick, want string }{
		{"/dev/sda", "", "", "", "is in use"},
		{"/dev/sdb", "", "", "", "not formatted by petal"},
		{"/dev/sdc", "", "", "", "not formatted by petal"},
		{"/dev/sde", "", "", "", "is in use"},
		{"/dev/sdd", "", line, aPlace, "still holds the brick"},
		{"/dev/sdd", "/mnt", "", "/mnt/a", "still holds the brick"},
		{"/dev/sdd", "/mnt", line, "", "mounted at /mnt"},
		{"/dev/sdd", "", "UUID=OLD /mnt xfs defaults 0 0\n", "", "has not written"},
		{"/dev/sdd", aPlace, line, aPlace + "0", "by overwriting"},
	} {
		f := aMachine()
		d, _ := findDevice(f.devices, c.drive)
		d.Mounted, f.fstab = c.mounted, c.fstab
		steps, err := planErase(f, d, []string{c.brick})
		if got := fmt.Sprint(descriptions(steps), err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestPlanEncryption checks that an encrypted node gets no new brick in clear, and that its key comes before any other step.
func TestPlanEncryption(t *testing.T) {
	f, o := aMachine(), &Options{Role: RoleSingle, Hosts: []string{"192.0.2.11:3260"}, Disks: []string{"OURS"}, Encryption: Encryption{Source: "tpm"}}
	f.encrypts, f.running = true, true
	if _, err := planSetup(f, o); err == nil || !strings.Contains(err.Error(), "not encrypted") {
		t.Errorf("a drive in clear: %v", err)
	}
	o.Disks = []string{"EMPTY"}
	if steps, err := planSetup(f, o); err != nil || steps[0].call == nil {
		t.Errorf("%q, %v", descriptions(steps), err)
	}
	if o.Disks, o.Dir = nil, "/srv"; o.Check() == nil {
		t.Error("a directory is accepted for encryption")
	}
}

// TestSourceIsChecked checks that a source that cannot work is refused before anything is stored.
func TestSourceIsChecked(t *testing.T) {
	for source, want := range map[KeySource]string{
		"tpm": "apt install clevis-tpm2", "tang=http://127.0.0.1": "apt install clevis", "file=/media/none": "create a key",
		"file=/media/short": "between 32", "file=/tmp/key": "permanent", "file=/var/lib/petal/key": "permanent", "command=/media/shared": "chmod",
	} {
		r := newLUKSRig(t)
		r.write("/media/short", "password\n")
		r.write("/media/shared", "")
		os.Chmod(r.m.root+"/media/shared", 0o777)
		if err := r.add(source); err == nil || !strings.Contains(err.Error()+phrase.HintOf(err), want) || r.label != "" || r.m.exists(keyFile) {
			t.Errorf("%s: %v, hint %q, want %s", source, err, phrase.HintOf(err), want)
		}
	}
}

// FuzzKeyParsers checks that whatever the parsers accept is stored and read back unchanged.
func FuzzKeyParsers(f *testing.F) {
	for _, seed := range []string{"tpm", "tpm=", "tang=http://[::1]:7500/#abc", "file=/a b", "command=x", "file=/\xff", strings.Repeat("aB", 32),
		`{"type":"petal","source":"tpm","wrapped":"x","fingerprint":"y"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if key, err := ParseRecoveryKey(text); err == nil {
			if again, _ := ParseRecoveryKey(string(key)); again != key || len(key) != len(newNodeKey()) {
				t.Errorf("%q becomes %q, and then %q", text, key, again)
			}
		}
		if w, err := parseWrappedKey(text); err == nil {
			text = string(w.Source)
		}
		if source, err := ParseKeySource(text); err == nil {
			stored, _ := json.Marshal(wrappedKey{Type: "petal", Source: source, Wrapped: "x", Fingerprint: "y"})
			if w, err := parseWrappedKey(string(stored)); err != nil || w.Source != source {
				t.Errorf("%q is read back as %+v, %v", source, w, err)
			}
		}
	})
}
