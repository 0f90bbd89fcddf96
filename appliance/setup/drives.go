package setup

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/config"
	"petal/cluster/phrase"
)

// brickLabel is the label of the file systems that setup creates. Setup never reformats a file system with
// this label, because such a file system either comes from an interrupted setup or holds a brick with data.
const brickLabel = "petal-brick"

// device is a block device as lsblk describes it.
type device struct {
	Path     string      `json:"name"`
	Kernel   string      `json:"kname"` // the kernel's device path, to which symbolic links resolve
	Type     string      `json:"type"`
	Size     json.Number `json:"size"` // bytes
	Serial   string      `json:"serial"`
	Model    string      `json:"model"`
	Mounted  string      `json:"mountpoint"`
	Children []device    `json:"children"`

	signatures []signature
}

// signature is something that wipefs finds on a device, such as a partition table, a file system or RAID metadata.
type signature struct {
	Type  string `json:"type"`
	Label string `json:"label"`
	UUID  string `json:"uuid"`
}

// empty reports whether the device is blank and unused.
func (d *device) empty() bool { return len(d.signatures) == 0 && d.user() == "" }

// brick returns the file system or the encrypted volume that setup has created on the device, or nil.
func (d *device) brick() *signature {
	if v := d.volume(brickLabel); v != nil {
		return v
	}
	if len(d.signatures) == 1 && d.signatures[0].Label == brickLabel && slices.Contains([]string{"xfs", "ext4"}, d.signatures[0].Type) {
		return &d.signatures[0]
	}
	return nil
}

// needsErasing reports whether the device may hold data that petal has not written, and can be used once that is erased.
func (d *device) needsErasing() bool {
	return len(d.signatures) > 0 && d.user() == "" && d.brick() == nil && d.unfinished() == nil
}

// user describes what is using the device, or returns "". A device that has only unused partitions is not in
// use.
func (d *device) user() string {
	if d.Mounted != "" {
		return "mounted at " + d.Mounted
	}
	for i := range d.Children {
		c := &d.Children[i]
		if c.Type != "part" {
			return fmt.Sprintf("part of %s (%s)", c.Path, c.Type)
		}
		if use := c.user(); use != "" {
			return fmt.Sprintf("%s is %s", c.Path, use)
		}
	}
	return ""
}

func (d *device) bytes() uint64 {
	n, _ := d.Size.Int64() // lsblk --bytes prints an integer
	return uint64(n)
}

func (d *device) String() string {
	words := strings.Fields(fmt.Sprintf("%s %s", d.Model, d.Serial))
	return fmt.Sprintf("%s (%s)", d.Path, strings.Join(append([]string{phrase.CompactSize(d.bytes())}, words...), " "))
}

func (d *device) contents() string {
	var words []string
	for _, s := range d.signatures {
		word := s.Type
		if s.Label != "" {
			word += fmt.Sprintf(" %q", s.Label)
		}
		if !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	return strings.Join(words, ", ")
}

// emptyDrives returns the paths of the whole drives that are empty and unused.
func emptyDrives(all []device) (paths []string) {
	for _, d := range all {
		if d.Type == "disk" && d.bytes() >= config.MinJournal && d.empty() {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// planDrives returns the steps that create and mount a file system on each drive, and the mount points. It
// refuses a drive that is in use. It also refuses a drive that is not empty, unless the argument erase names it too.
func planDrives(f *facts, names, erase []string) (steps []step, places []string, err error) {
	for _, name := range erase {
		if d, err := findDevice(f.devices, name); err != nil || !d.among(names) {
			return nil, nil, config.Usage(fmt.Sprintf("--erase %s: this is not a drive that was chosen for the data", name),
				"name the same drive with --drive and with --erase")
		}
	}
	table := f.fstab
	for _, name := range names {
		d, err := findDevice(f.devices, name)
		if err != nil {
			return nil, nil, err
		}
		fs, prepare, err := planFileSystem(f, d, table, d.among(erase))
		if err != nil {
			return nil, nil, err
		}
		steps = append(steps, prepare...)
		place := mountPoint(table, fs.source())
		if place == "" {
			place = freeMountPoint(table)
			// With nofail, the machine boots even if the drive is missing. With x-systemd.before, the node starts
			// only after the drive is mounted, and stops before it is unmounted.
			kind, boot := fs.Type, "nofail"
			if fs.encrypted() { // petal-unlock.service mounts it, so that the boot does not wait for a missing key
				kind, boot = "auto", "noauto"
			}
			line := fmt.Sprintf("%s %s %s noatime,%s,x-systemd.before=petal.service,%s 0 0\n", fs.source(), place, kind, boot, setupMark)
			if table != "" && !strings.HasSuffix(table, "\n") {
				line = "\n" + line
			}
			table += line
			steps = append(steps,
				step{description: fmt.Sprintf("mount %s at %s and add it to %s", d.Path, place, fstab),
					run: []string{"tee", "-a", fstab}, input: line}, syncFile(fstab))
			if f.systemd {
				steps = append(steps, step{run: []string{"systemctl", "daemon-reload"}})
			}
		}
		if d.mountedAt() == "" {
			steps = append(steps, mountSteps(place)...)
		}
		steps = append(steps, step{run: []string{"install", "-d", "-o", f.user, "-g", f.user, "-m", "700", place}})
		places = append(places, place)
	}
	return steps, places, nil
}

// mountSteps returns the steps that mount a drive that fstab lists. Root owns the bare mount point, so that the
// node cannot write there while the drive is not mounted.
func mountSteps(place string) []step {
	return []step{{run: []string{"install", "-d", "-m", "700", place}}, {run: []string{"mount", place}}}
}

// planFileSystem returns the steps after which the drive can be mounted, and the signature that the drive then has.
func planFileSystem(f *facts, d *device, table string, mayErase bool) (fs *signature, steps []step, err error) {
	switch fs = d.brick(); {
	case fs == nil:
	case fs.encrypted() && !f.encrypts:
		return nil, nil, config.WithHint(fmt.Errorf("%s holds an encrypted brick, and this machine does not have its key", d),
			"add --encrypt with the source of its key; if its data is not needed, use `petal drive erase "+d.Path+"`")
	case fs.encrypted() && d.mapping() == nil:
		open := openVolume(d.Path, fs.source())
		open.description = "unlock " + d.String()
		open.hint = "if the drive comes from another node and its data is not needed, use `petal drive erase " + d.Path + "`"
		return fs, append([]step{open}, storeToken(d.Path)...), nil
	case !fs.encrypted() && f.encrypts && !f.adopts && !f.hasBrick(mountPoint(table, fs.source())):
		return nil, nil, config.WithHint(fmt.Errorf("%s holds a brick that is not encrypted", d),
			"if its data is not needed, run `petal drive erase "+d.Path+"` first")
	default:
		return fs, nil, nil
	}
	if unfinished := f.encrypts && d.unfinished() != nil && d.mountedAt() == ""; !unfinished {
		if use := d.user(); use != "" {
			return nil, nil, config.WithHint(fmt.Errorf("%s is in use: %s", d, use), "choose another drive")
		}
		if !d.empty() && !mayErase {
			return nil, nil, config.WithHint(fmt.Errorf("%s is not empty: %s", d, d.contents()),
				"choose another drive; to destroy the contents of this one, add --erase "+d.Path)
		}
		if !d.empty() { // mkfs.xfs refuses a drive that is not empty
			steps = append(steps, step{description: fmt.Sprintf("ERASE %s, which contains %s", d, d.contents()),
				erases: true, run: []string{"wipefs", "--all", d.Path}})
		}
	}
	fs = &signature{Type: "ext4", Label: brickLabel, UUID: f.uuid()}
	if f.xfs {
		fs.Type = "xfs"
	}
	if f.encrypts {
		volume := &signature{Type: luksType, UUID: f.uuid()}
		fs.Label = innerLabel
		return volume, append(steps, makeVolume(d, volume.UUID, fs)...), nil
	}
	return fs, append(steps, step{description: fmt.Sprintf("create an %s file system on %s", fs.Type, d), run: mkfs(fs, d.Path)}), nil
}

// mkfs returns the command that creates a file system on a device.
func mkfs(fs *signature, path string) []string {
	if fs.Type == "xfs" {
		return []string{"mkfs.xfs", "-q", "-L", fs.Label, "-m", "uuid=" + fs.UUID, path}
	}
	return []string{"mkfs.ext4", "-q", "-m", "0", "-L", fs.Label, "-U", fs.UUID, path}
}

// isCalled reports whether name is the device's path or serial number.
func (d *device) isCalled(name string) bool {
	return name != "" && (name == d.Path || name == d.Kernel || name == d.Serial && d.Type == "disk")
}

func (d *device) among(names []string) bool { return slices.ContainsFunc(names, d.isCalled) }

// findDevice returns the device with the given path or serial number.
func findDevice(all []device, name string) (found *device, err error) {
	var walk func(list []device)
	walk = func(list []device) {
		for i := range list {
			d := &list[i]
			if d.isCalled(name) {
				if found != nil && found.Path != d.Path {
					err = config.WithHint(fmt.Errorf("%s and %s are both %s", found.Path, d.Path, name),
						"they are two paths to one drive; name the dm-multipath device")
				}
				found = d
			}
			walk(d.Children)
		}
	}
	walk(all)
	if found == nil {
		return nil, config.WithHint(fmt.Errorf("there is no drive %s", name), "`lsblk -o PATH,SIZE,SERIAL` lists the drives of this machine")
	}
	return found, err
}

// mountPoint returns the directory where fstab mounts the given source, or "".
func mountPoint(table, source string) string {
	for line := range strings.Lines(table) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == source {
			return words[1]
		}
	}
	return ""
}

// freeMountPoint returns the first of the directories disk1, disk2, ... that fstab does not use.
func freeMountPoint(table string) string {
	for i := 1; ; i++ {
		place := filepath.Join(config.DefaultDir, fmt.Sprint("disk", i))
		if !slices.Contains(strings.Fields(table), place) {
			return place
		}
	}
}

func parseDevices(text string) ([]device, error) {
	var out struct{ BlockDevices []device }
	err := json.Unmarshal([]byte(text), &out)
	return out.BlockDevices, err
}

// parseSignatures parses the output of wipefs --json, which is empty if there are no signatures.
func parseSignatures(text string) ([]signature, error) {
	var out struct{ Signatures []signature }
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	err := json.Unmarshal([]byte(text), &out)
	return out.Signatures, err
}
