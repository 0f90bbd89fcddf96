package host

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// ReadOnly returns a device that has the same contents as d but refuses writes. A read-only mount of the
// device file would not be enough, because it still allows writes to the device.
//
// If the disk itself is read-only, the result is d. Otherwise the result is a loop device. All readers on the
// machine share that device, and Detach removes it. The loop device uses direct I/O, because a cache would miss
// the writes of other machines.
func (d Device) ReadOnly() (Device, error) {
	if d.WriteProtected() {
		return d, nil
	}
	if len(d.views()) == 0 {
		blockSize := attribute(d.dir, "queue/logical_block_size")
		if err := losetup("--find", "--read-only", "--direct-io=on", "--sector-size", blockSize, d.Path()); err != nil {
			return Device{}, fmt.Errorf("%w; a read-only raw volume needs the kernel module loop", err)
		}
	}
	views := d.views()
	if len(views) == 0 {
		return Device{}, fmt.Errorf("the read-only loop device for %s has disappeared", d.Path())
	}
	return views[0], nil
}

// WriteProtected reports whether the disk was read-only when its paths were found.
func (d Device) WriteProtected() bool {
	return slices.ContainsFunc(glob(d.dir+"/slaves/*"), func(path string) bool { return attribute(path, "ro") == "1" })
}

// Serves is like IsAt, but also accepts the device that ReadOnly returns.
func (d Device) Serves(path string) bool {
	return d.IsAt(path) || slices.ContainsFunc(d.views(), func(v Device) bool { return v.IsAt(path) })
}

// views returns the loop devices that ReadOnly has created for d. The kubelet creates loop devices for d too,
// but from device files outside /dev, so views checks the name of the backing file. It gets that name with an
// ioctl, because the name in /sys changes when the driver's container is replaced.
func (d Device) views() (found []Device) {
	for _, dir := range glob("/sys/block/loop*/loop") {
		view := Device{filepath.Dir(dir)}
		if attribute(view.dir, "ro") != "1" {
			continue
		}
		f, err := os.Open(view.Path())
		if err != nil {
			continue // it was removed meanwhile
		}
		info, err := unix.IoctlLoopGetStatus64(int(f.Fd()))
		f.Close()
		if err == nil && d.hasNumber(info.Rdevice) && bytes.HasPrefix(info.File_name[:], []byte("/dev/")) {
			found = append(found, view)
		}
	}
	return found
}

// changeViews runs losetup with the given option on each loop device that ReadOnly has created.
func (d Device) changeViews(option string) (err error) {
	for _, view := range d.views() {
		err = errors.Join(err, losetup(option, view.Path()))
	}
	return err
}

func losetup(args ...string) error { return Host{}.run("losetup", args...) }
