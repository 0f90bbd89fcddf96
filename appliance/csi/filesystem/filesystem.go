// Package filesystem creates, mounts and grows the file systems of volumes.
package filesystem

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"k8s.io/mount-utils"
	utilexec "k8s.io/utils/exec"

	"petal/appliance/attach/host"
)

// ErrContents is wrapped by errors that report unexpected contents on a disk.
var ErrContents = errors.New("the disk was not changed")

// Mounter creates, mounts and grows ext4 and XFS file systems, using the programs in this process's PATH.
type Mounter struct{ *mount.SafeFormatAndMount }

func New() Mounter {
	return Mounter{mount.NewSafeFormatAndMount(mount.NewWithoutSystemd(""), utilexec.New())}
}

// formats maps each supported file system to its mkfs arguments. Discards are skipped, because the disk is
// blank.
var formats = map[string][]string{
	"ext4": {"-q", "-m0", "-E", "nodiscard"},
	"xfs":  {"-q", "-K"},
}

// MountDevice mounts the file system on a device and grows it to the size of the device. If the device is blank,
// it creates the file system first. If the parameter kind is empty, MountDevice accepts an existing ext4 or XFS
// file system, and creates ext4 on a blank device.
//
// It does not use FormatAndMount of mount-utils, which formats any device that blkid does not recognize. That
// would destroy raw data, a file system with a damaged superblock, or a disk that was briefly unreadable.
func (f Mounter) MountDevice(ctx context.Context, dev host.Device, dir, kind string, options []string) error {
	readOnly := slices.Contains(options, "ro")
	found, err := f.GetDiskFormat(dev.Path())
	switch {
	case err != nil:
	case found == "":
		kind = cmp.Or(kind, "ext4")
		err = format(ctx, dev, kind, readOnly)
	case formats[found] == nil || kind != "" && kind != found:
		err = fmt.Errorf("the disk holds %s, not %s: %w", found, cmp.Or(kind, "ext4 or xfs"), ErrContents)
	default:
		if kind = found; kind == "ext4" && !readOnly {
			err = run(exec.Command("e2fsck", "-p", dev.Path()), 1, 2) // 1 and 2: errors were repaired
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
			return fmt.Errorf("%w; a snapshot of a mounted volume may need journal recovery, which is impossible read-only: "+
				"restore the snapshot as ReadWriteOnce, let a pod mount that volume once, and then clone the volume", err)
		}
		return err
	}
	if found == "" || readOnly {
		return nil
	}
	return f.Fill(dev, dir)
}

func format(ctx context.Context, dev host.Device, kind string, readOnly bool) error {
	switch blank, err := dev.Blank(ctx); {
	case err != nil:
		return err
	case !blank:
		return fmt.Errorf("the disk holds data, but no known file system: %w", ErrContents)
	case readOnly:
		return fmt.Errorf("the disk is blank and cannot be formatted because it is read-only: %w", ErrContents)
	}
	return run(exec.Command("mkfs."+kind, append(slices.Clip(formats[kind]), dev.Path())...))
}

// Fill grows the file system that is mounted at dir to the size of its device. It retries, because resize2fs
// can miss the mount while other mounts change, and then reports the device as busy.
func (f Mounter) Fill(dev host.Device, dir string) (err error) {
	for range 5 {
		if _, err = mount.NewResizeFs(f.Exec).Resize(dev.Path(), dir); err == nil {
			break
		}
	}
	return err
}

// run runs a command, and fails unless it exits with 0 or one of the harmless codes.
func run(cmd *exec.Cmd, harmless ...int) error {
	out, err := cmd.CombinedOutput()
	if err == nil || slices.Contains(harmless, cmd.ProcessState.ExitCode()) {
		return nil
	}
	return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, strings.Join(strings.Fields(string(out)), " "))
}
