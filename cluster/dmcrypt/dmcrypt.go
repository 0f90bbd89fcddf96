// Package dmcrypt finds out whether a directory is stored on drives that dm-crypt encrypts. It reads only sysfs and
// /etc/fstab, so it needs no privileges and no access to /dev.
package dmcrypt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Device is the number of the device that holds a file system.
type Device uint64

// DeviceOf returns the device of a directory or, if that does not exist, of its nearest existing parent. It blocks
// while the drive hangs.
func DeviceOf(dir string) (Device, error) {
	var st unix.Stat_t
	err := unix.Stat(dir, &st)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return DeviceOf(parent)
	}
	return Device(st.Dev), err
}

// Encrypted reports whether every path from the device down to the drives passes through dm-crypt. It follows
// partitions, LVM and md. The result is false if sysfs does not list the device, as with Btrfs, ZFS and network file
// systems. Encrypted does not access the drives.
func (d Device) Encrypted() bool {
	return encrypted(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(uint64(d)), unix.Minor(uint64(d))))
}

// cryptUUID matches the UUIDs that cryptsetup gives to encrypting devices. Those of dm-verity and dm-integrity also
// begin with "CRYPT-".
var cryptUUID = regexp.MustCompile(`^CRYPT-(LUKS1|LUKS2|PLAIN|LOOPAES|TCRYPT|BITLK|FVAULT2)-`)

// encrypted does the work of Device.Encrypted for a device's directory in sysfs.
func encrypted(device string) bool {
	dir, err := filepath.EvalSymlinks(device)
	if err != nil {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	if uuid, _ := os.ReadFile(filepath.Join(dir, "dm", "uuid")); cryptUUID.Match(uuid) {
		return true
	}
	below, _ := os.ReadDir(filepath.Join(dir, "slaves"))
	return len(below) > 0 && !slices.ContainsFunc(below, func(e fs.DirEntry) bool { return !encrypted(filepath.Join(dir, "slaves", e.Name())) })
}

// Locked reports whether dir is at or below the mount point of a drive that petal has encrypted, and that drive is
// not mounted. It blocks while a mounted drive hangs.
func Locked(dir string) bool {
	fstab, _ := os.ReadFile("/etc/fstab")
	return locked(dir, string(fstab))
}

// ownDrive matches the names under which petal opens its encrypted drives.
var ownDrive = regexp.MustCompile(`^/dev/mapper/petal-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func locked(dir, fstab string) bool {
	for line := range strings.Lines(fstab) {
		f := strings.Fields(line)
		if len(f) < 2 || !ownDrive.MatchString(f[0]) {
			continue
		}
		at := filepath.Clean(strings.ReplaceAll(f[1], `\040`, " "))
		if !strings.HasPrefix(filepath.Clean(dir)+"/", at+"/") {
			continue
		}
		// The table of mounts would mislead, because the sandbox of the service mounts a bare mount point on itself.
		own, err := DeviceOf(at)
		if parent, _ := DeviceOf(filepath.Dir(at)); err == nil && own == parent {
			return true
		}
	}
	return false
}
