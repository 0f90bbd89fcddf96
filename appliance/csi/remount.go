package csi

import (
	"context"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/attach/host"
)

// stagedOptions returns the options with which a volume's file system is mounted at its staging path.
func stagedOptions(c *spec.VolumeCapability, readOnly bool) []string {
	options := slices.Clone(c.GetMount().GetMountFlags())
	if readOnly {
		options = append(options, "ro")
	}
	return options
}

// remountFailed remounts the file system at the staging path dir if it has failed. A file system fails when
// an outage lasts longer than the time for which multipath queues I/O. The driver has to repair this itself,
// because the kubelet does not stage a volume again when it replaces a pod.
//
// While any process has the failed file system open, a new mount would get the same failed instance.
// remountFailed then returns an error, and the kubelet retries the call. Until the retry succeeds, the
// volume's note records that dir must be remounted.
func (n *node) remountFailed(ctx context.Context, volume string, note *note, dev host.Device, dir, kind string, options []string) error {
	inUse := func(how string) error {
		return status.Errorf(codes.FailedPrecondition, "the file system of volume %s has failed after I/O errors, and is still in use %s: "+
			"delete the pods that used it during the outage, and the driver will remount it", volume, how)
	}
	switch failed, elsewhere, err := dev.Failed(dir); {
	case err != nil:
		return err
	case failed && len(elsewhere) > 0:
		return inUse("at " + elsewhere[0])
	case failed:
		note.Remount = dir
		if err := n.notes.write(volume, *note); err != nil {
			return err
		}
		if err := n.fs.Unmount(dir); err != nil {
			return err
		}
	case note.Remount == "" || note.Remount != dir:
		return nil
	}
	if !dev.IsAt(dir) {
		if dev.Busy() {
			return inUse("by a container")
		}
		if err := n.fs.MountDevice(ctx, dev, dir, kind, options); err != nil {
			return err
		}
		n.log.Warn("a file system had failed after I/O errors, and was mounted again", "volume", volume)
	}
	note.Remount = ""
	return n.notes.write(volume, *note)
}
