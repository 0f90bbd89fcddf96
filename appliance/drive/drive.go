package drive

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"petal/cluster/dmcrypt"
)

// Drive is a whole block device that is not made of others.
type Drive struct {
	Path    string `json:"path"` // such as /dev/sda; it can change at a reboot
	Model   string `json:"model,omitempty"`
	Serial  string `json:"serial,omitempty"`
	Rotates bool   `json:"rotates,omitempty"` // according to the kernel, which assumes it of unknown drives; see HardDisk

	sysfs  string // its directory
	hasRPM bool   // the drive itself reports a rotation rate
}

// String returns the path, the model and the serial number, as far as they are known.
func (d Drive) String() string {
	var facts []string
	if d.Model != "" {
		facts = append(facts, d.Model)
	}
	if d.Serial != "" {
		facts = append(facts, "serial number "+d.Serial)
	}
	if len(facts) == 0 {
		return d.Path
	}
	return fmt.Sprintf("%s (%s)", d.Path, strings.Join(facts, ", "))
}

// identity returns a text that stays the same across reboots if the drive has a serial number.
func (d Drive) identity() string { return d.Model + " " + cmp.Or(d.Serial, d.Path) }

// virtualModel matches the models of virtual disks and of the volumes of RAID controllers and arrays. They claim to
// rotate or not, whatever they are stored on.
var virtualModel = regexp.MustCompile(`(?i)^$|qemu|virtual|vmware|vbox|persistentdisk|elastic block|logical|raid|perc|petal`)

// HardDisk reports whether a drive that Under has returned is known to be a hard disk. A virtual drive counts only if it
// reports a rotation rate.
func (d Drive) HardDisk() bool { return d.hasRPM || d.Rotates && !virtualModel.MatchString(d.Model) }

// ClassOf returns the class that suits a brick on the drives: "hdd" if any of them is a hard disk, and otherwise "ssd". It
// returns "" if the kind of a drive is unknown.
func ClassOf(drives []Drive) string {
	switch {
	case len(drives) == 0 || slices.ContainsFunc(drives, func(d Drive) bool { return !d.HardDisk() && virtualModel.MatchString(d.Model) }):
		return ""
	case slices.ContainsFunc(drives, Drive.HardDisk):
		return "hdd"
	}
	return "ssd"
}

// Under returns the drives that hold a directory. It follows partitions, dm-crypt, LVM and md. The result is empty if
// sysfs does not list the directory's device, as with Btrfs, ZFS and network file systems. Under blocks while the
// file system hangs.
func Under(dir string) []Drive {
	device, err := dmcrypt.DeviceOf(dir)
	if err != nil {
		return nil
	}
	return below(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(uint64(device)), unix.Minor(uint64(device))))
}

// below does the work of Under for a device's directory in sysfs.
func below(device string) (all []Drive) {
	dir, err := filepath.EvalSymlinks(device)
	if err != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	parts, _ := os.ReadDir(filepath.Join(dir, "slaves"))
	if len(parts) == 0 {
		return []Drive{{Path: "/dev/" + filepath.Base(dir), Model: attribute(dir, "device/model"), Serial: serialOf(dir),
			Rotates: attribute(dir, "queue/rotational") == "1", hasRPM: hasRPM(dir), sysfs: dir}}
	}
	for _, part := range parts {
		for _, d := range below(filepath.Join(dir, "slaves", part.Name())) {
			if !slices.Contains(all, d) {
				all = append(all, d)
			}
		}
	}
	return all
}

// hasRPM reports whether a drive's SCSI page B1h has a medium rotation rate (SBC-4).
func hasRPM(dir string) bool {
	page, _ := os.ReadFile(filepath.Join(dir, "device/vpd_pgb1"))
	return len(page) >= 6 && binary.BigEndian.Uint16(page[4:]) > 0x400
}

// serialOf returns the serial number of an NVMe, virtio, SCSI or ATA drive.
func serialOf(dir string) string {
	const header = 4 // of the SCSI page "unit serial number"
	page, _ := os.ReadFile(filepath.Join(dir, "device/vpd_pg80"))
	return cmp.Or(attribute(dir, "device/serial"), attribute(dir, "serial"), printable(string(page[min(header, len(page)):])))
}

// attribute returns the text of a file in sysfs, or "".
func attribute(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return printable(string(text))
}

// maxText limits the texts that a drive or smartctl supplies, in bytes.
const maxText = 200

// printable reduces a text that comes from a drive to words of printable ASCII.
func printable(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' || r == '`' })
	text = strings.Join(words, " ")
	return text[:min(len(text), maxText)]
}
