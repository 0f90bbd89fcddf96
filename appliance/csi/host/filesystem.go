package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"

	"k8s.io/mount-utils"
	utilexec "k8s.io/utils/exec"
)

// ErrContents is wrapped by errors which say that a disk does not hold what was asked for.
var ErrContents = errors.New("it is left as it is")

// FileSystems makes, mounts and grows ext4 and XFS, by the programs in the process's own PATH.
type FileSystems struct{ *mount.SafeFormatAndMount }

// NewFileSystems returns the FileSystems of this process.
func NewFileSystems() FileSystems {
	return FileSystems{mount.NewSafeFormatAndMount(mount.NewWithoutSystemd(""), utilexec.New())}
}

// formats has the arguments of mkfs. There is nothing to discard on a blank disk.
var formats = map[string][]string{
	"ext4": {"-q", "-m0", "-E", "nodiscard"},
	"xfs":  {"-q", "-K"},
}

// MountDevice mounts the file system of a device, in its whole size, and makes it first if the device is
// blank. An empty kind takes either, and makes ext4.
//
// FormatAndMount of mount-utils formats whatever blkid does not recognise: raw data, a damaged
// superblock, or a disk that could not be read just then. So it is not used.
func (f FileSystems) MountDevice(ctx context.Context, dev Device, dir, kind string, options []string) error {
	readOnly := slices.Contains(options, "ro")
	found, err := f.GetDiskFormat(dev.Path())
	switch {
	case err != nil:
	case found == "":
		kind = cmp.Or(kind, "ext4")
		err = format(ctx, dev, kind, readOnly)
	case formats[found] == nil || kind != "" && kind != found:
		err = fmt.Errorf("the disk holds %s, and not %s: %w", found, cmp.Or(kind, "ext4 or xfs"), ErrContents)
	default:
		if kind = found; kind == "ext4" && !readOnly {
			err = except(run("e2fsck", exec.Command("e2fsck", "-p", dev.Path())), 1, 2) // it has mended something
		}
	}
	if err != nil {
		return err
	}
	if kind == "xfs" {
		options = append(slices.Clip(options), "nouuid") // a clone has the UUID of its source
	}
	if err := f.Mount(dev.Path(), dir, kind, options); err != nil {
		if readOnly {
			return fmt.Errorf("%w; if the file system was not unmounted, as in a snapshot of a volume in use, restore it as ReadWriteOnce, let a pod mount that once, and clone it", err)
		}
		return err
	}
	if found == "" || readOnly {
		return nil
	}
	return f.Fill(dev, dir)
}

func format(ctx context.Context, dev Device, kind string, readOnly bool) error {
	switch blank, err := dev.blank(ctx); {
	case err != nil:
		return err
	case !blank:
		return fmt.Errorf("the disk holds data, but no file system that is known: %w", ErrContents)
	case readOnly:
		return fmt.Errorf("the disk is blank, and is only to be read: %w", ErrContents)
	}
	return run("mkfs."+kind, exec.Command("mkfs."+kind, append(slices.Clip(formats[kind]), dev.Path())...))
}

// Fill grows the file system that is mounted at dir to the size of its device. It gets several tries,
// because resize2fs may miss the mount while others come and go, and then finds the device busy.
func (f FileSystems) Fill(dev Device, dir string) (err error) {
	for range 5 {
		if _, err = mount.NewResizeFs(f.Exec).Resize(dev.Path(), dir); err == nil {
			break
		}
	}
	return err
}
