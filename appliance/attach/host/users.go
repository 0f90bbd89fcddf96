package host

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Users describes what uses the disk or one of its partitions: mounts, swap, devices that are built on it, and
// processes. It leaves out udev, which opens every device for a moment.
func (d Disk) Users() (users []string) {
	if dev, found := d.Device(); found {
		return dev.users()
	}
	for _, path := range d.paths() { // somebody may have logged in without multipath
		users = append(users, Device{path}.users()...)
	}
	return users
}

func (d Device) users() []string {
	devices, users := []Device{d}, []string(nil)
	for i := 0; i < len(devices); i++ {
		for _, holder := range glob(devices[i].dir + "/holders/*") {
			switch name := attribute(holder, "dm/name"); {
			case i == 0 && strings.HasPrefix(attribute(holder, "dm/uuid"), "part"):
				devices = append(devices, Device{holder})
			case name != "":
				users = append(users, "the device /dev/mapper/"+name)
			default:
				users = append(users, "the device /dev/"+filepath.Base(holder))
			}
		}
	}
	isOurs := func(path string) bool {
		return strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/dev/shm/") &&
			slices.ContainsFunc(devices, func(dev Device) bool { return dev.IsAt(path) })
	}
	mounts, _ := mountinfo.GetMounts(nil)
	for _, m := range mounts {
		number := fmt.Sprintf("%d:%d", m.Major, m.Minor) // Btrfs reports another number, so the source counts too
		if slices.ContainsFunc(devices, func(dev Device) bool { return attribute(dev.dir, "dev") == number }) || isOurs(m.Source) {
			users = append(users, "the file system at "+m.Mountpoint)
		}
	}
	for line := range strings.Lines(attribute("/proc/swaps")) {
		if file, _, _ := strings.Cut(line, " "); isOurs(file) {
			users = append(users, "swap")
		}
	}
	for _, dir := range glob("/sys/block/loop*/loop") {
		if isOurs(attribute(dir, "backing_file")) {
			users = append(users, "the device /dev/"+filepath.Base(filepath.Dir(dir)))
		}
	}
	if users = append(users, openers(devices)...); len(users) > 0 {
		return users
	}
	if len(devices) > 1 {
		devices = devices[1:] // the partitions keep the whole device busy
	}
	if slices.ContainsFunc(devices, Device.Busy) {
		return []string{"the kernel (a mount in a container, a lazy unmount, or ZFS)"}
	}
	return nil
}

// udevPrograms are the names of the processes that look at a device after each change.
var udevPrograms = []string{"systemd-udevd", "(udev-worker)", "udevd", "blkid", "kpartx", "multipath", "multipathd"}

// openers describes the processes that have one of the devices open. It compares names, because stat could hang on
// a file of a network file system.
func openers(devices []Device) (found []string) {
	for _, process := range glob("/proc/[0-9]*") {
		files, _ := os.ReadDir(process + "/fd")
		opens := slices.ContainsFunc(files, func(f os.DirEntry) bool {
			path, _ := os.Readlink(process + "/fd/" + f.Name())
			return strings.HasPrefix(path, "/dev/") && slices.ContainsFunc(devices, func(d Device) bool { return path == d.Path() })
		})
		if !opens {
			continue
		}
		if name := attribute(process, "comm"); !slices.Contains(udevPrograms, name) {
			found = append(found, fmt.Sprintf("process %s (%s)", filepath.Base(process), name))
		}
	}
	return found
}
