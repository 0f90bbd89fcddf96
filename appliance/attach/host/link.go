package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// RunDir holds the state that ends with a reboot.
const RunDir = "/run/petal-client"

// LinkTo returns the path under which the disk with the given name appears.
func LinkTo(name string) string { return "/dev/disk/petal/" + name }

// nameFile returns the file from which the rule in packaging/petal.rules learns the name of a disk. systemd mounts a
// device in /etc/fstab only if udev has made its link.
func (d Disk) nameFile() string { return RunDir + "/mpath-" + d.multipathID() }

// Name tells udev the name of a disk. Call it before Attach.
func (d Disk) Name(name string) error {
	line := "PETAL_DISK=" + name
	if attribute(d.nameFile()) == line {
		return nil
	}
	if err := os.WriteFile(d.nameFile(), []byte(line+"\n"), 0o644); err != nil {
		return err
	}
	if dev, found := d.Device(); found {
		return os.WriteFile(dev.dir+"/uevent", []byte("change"), 0)
	}
	return nil
}

// Link waits until udev has handled the device, and creates the disk's link if udev lacks the rule for that. Such a
// link goes through the WWID, so that it cannot lead to another disk after the map has been removed.
func (d Disk) Link(ctx context.Context, name string, dev Device) error {
	link, byID := LinkTo(name), "/dev/disk/by-id/dm-uuid-mpath-"+d.multipathID()
	return await(ctx, func() error {
		if dev.IsAt(link) {
			return nil
		}
		if !dev.IsAt(byID) {
			return fmt.Errorf("udev has not created %s: is it running?", byID)
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o755), remove(link)); err != nil {
			return err
		}
		return os.Symlink("../by-id/"+filepath.Base(byID), link)
	})
}

// Unlink undoes Name and Link.
func (d Disk) Unlink(name string) error {
	err := errors.Join(remove(d.nameFile()), remove(LinkTo(name)))
	os.Remove(filepath.Dir(LinkTo(name))) // fails while other disks are attached
	return err
}

// remove removes a file if it exists.
func remove(file string) error {
	if err := os.Remove(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
