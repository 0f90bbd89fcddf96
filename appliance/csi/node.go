package csi

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/mount-utils"

	"petal/appliance/attach/host"
	"petal/appliance/csi/filesystem"
)

// node serves the kubelet of one machine.
type node struct {
	spec.UnimplementedNodeServer
	secret string // Config.CHAPSecret
	host   host.Host
	fs     filesystem.Mounter
	notes  notes
	id     string
	site   string
	log    *slog.Logger
}

func newNode(conf Config) (*node, error) {
	n := &node{host: host.Host{Root: conf.HostRoot}, notes: notes(conf.StateDir), site: conf.Site, secret: conf.CHAPSecret, log: conf.Log}
	n.host.Warn = func(text string) { n.log.Warn("a volume has a problem", "problem", text) }
	if conf.Machine == "" {
		return nil, errors.New("the node service needs --machine")
	}
	own, err := n.host.InitiatorName()
	if err != nil {
		return nil, err
	}
	n.id = nodeID(conf.Machine, own)
	n.fs = filesystem.New()
	return n, os.MkdirAll(conf.StateDir, 0o700)
}

func (n *node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	out := &spec.NodeGetInfoResponse{NodeId: n.id}
	if n.site != "" {
		out.AccessibleTopology = &spec.Topology{Segments: map[string]string{siteKey: n.site}}
	}
	return out, nil
}

func (n *node) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	out := &spec.NodeGetCapabilitiesResponse{}
	for _, can := range []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		spec.NodeServiceCapability_RPC_EXPAND_VOLUME,
		spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		out.Capabilities = append(out.Capabilities,
			&spec.NodeServiceCapability{Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: can}}})
	}
	return out, nil
}

// NodeStageVolume attaches a volume, and mounts its file system unless it is used raw.
func (n *node) NodeStageVolume(ctx context.Context, r *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	u, err := parseUse(r.VolumeCapability)
	if err := cmp.Or(require("volume ID", r.VolumeId, "staging target path", r.StagingTargetPath), err, checkSecrets(r.Secrets)); err != nil {
		return nil, err
	}
	note, err := n.noteStaging(r)
	if err != nil {
		return nil, err
	}
	if err := n.host.FitMultipath(); err != nil {
		n.log.Warn("the multipath settings of this machine do not suit petal", "error", err)
	}
	var reach host.Reach
	if host.Sessions()[note.Target] < len(note.Portals) {
		reach = host.Probe(note.Portals, host.PortalTimeout)
	}
	account := host.Account{User: r.Secrets[userKey], Secret: r.Secrets[secretKey]}
	if r.PublishContext[chapKey] == "true" {
		account = host.Account{User: Name, Secret: n.secret}
	}
	dev, missed, err := n.host.Attach(ctx, note.Disk, append(reach.Answering, reach.Silent...), account)
	if missed = errors.Join(reach.Refused, missed); missed != nil {
		n.log.Warn("a volume has fewer paths than it should", "volume", r.VolumeId, "error", missed)
	}
	_, keep := note.Device()
	if err == nil && !u.block {
		dir, options := r.StagingTargetPath, stagedOptions(r.VolumeCapability, u.readOnly || note.ReadOnly)
		if err = n.remountFailed(ctx, r.VolumeId, &note, dev, dir, u.fsType, options); err == nil {
			err = n.mountStaged(ctx, r, dev, u.fsType, options)
		}
		keep = dev.IsAt(dir) || note.Remount != "" && dev.Busy()
	}
	if err != nil && !keep { // clean up now, because the kubelet does not unstage a volume whose staging failed permanently
		if err := n.detach(context.WithoutCancel(ctx), r.VolumeId, note); err != nil {
			n.log.Warn("a volume could not be staged, and detaching it failed too", "volume", r.VolumeId, "error", err)
		}
	}
	if errors.Is(err, filesystem.ErrContents) {
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s: %v", r.VolumeId, err)
	}
	return &spec.NodeStageVolumeResponse{}, err
}

// noteStaging writes the note of a volume. It must be called before the volume is attached.
func (n *node) noteStaging(r *spec.NodeStageVolumeRequest) (note, error) {
	if !isVolumeID(r.VolumeId) {
		return note{}, errNoVolume(r.VolumeId)
	}
	published := r.PublishContext
	disk := host.Disk{Target: published[targetKey], WWID: published[wwidKey], Portals: portalsIn(published, host.IsLocal),
		Initiator: published[initiatorKey]}
	if err := disk.Check(); err != nil {
		return note{}, invalid("invalid publish context for volume %s: %v", r.VolumeId, err)
	}
	now, _, err := n.notes.read(r.VolumeId)
	if err != nil {
		return now, err
	}
	now.Disk, now.ReadOnly = disk, published[readOnlyKey] == "true"
	return now, n.notes.write(r.VolumeId, now)
}

func (n *node) mountStaged(ctx context.Context, r *spec.NodeStageVolumeRequest, dev host.Device, kind string, options []string) error {
	dir := r.StagingTargetPath
	switch mounted, err := n.fs.IsMountPoint(dir); {
	case err != nil:
		return status.Errorf(codes.FailedPrecondition, "staging target path %s: %v", dir, err)
	case !mounted:
		return n.fs.MountDevice(ctx, dev, dir, kind, options)
	case !dev.IsAt(dir):
		return status.Errorf(codes.AlreadyExists, "something other than volume %s is mounted at %s", r.VolumeId, dir)
	case slices.Contains(options, "ro"):
		return nil
	}
	return n.fs.Fill(dev, dir) // an earlier attempt may have stopped before this step
}

// NodeUnstageVolume unmounts and detaches a volume, and removes its note.
func (n *node) NodeUnstageVolume(ctx context.Context, r *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	if err := require("volume ID", r.VolumeId, "staging target path", r.StagingTargetPath); err != nil {
		return nil, err
	}
	mounted, err := n.fs.IsMountPoint(r.StagingTargetPath)
	if mounted || mount.IsCorruptedMnt(err) {
		err = n.fs.Unmount(r.StagingTargetPath)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	note, staged, err := n.notes.read(r.VolumeId)
	if staged {
		err = n.detach(ctx, r.VolumeId, note)
	}
	return &spec.NodeUnstageVolumeResponse{}, err
}

func (n *node) detach(ctx context.Context, volume string, note note) error {
	if err := n.host.Detach(ctx, note.Disk); err != nil {
		return err
	}
	return n.notes.remove(volume)
}

// attached returns the note and the device of a staged volume, or an error with the given code.
func (n *node) attached(volume string, code codes.Code) (note, host.Device, error) {
	note, staged, err := n.notes.read(volume)
	if err != nil {
		return note, host.Device{}, err
	}
	dev, found := note.Device()
	if !staged || !found {
		return note, dev, status.Errorf(code, "volume %q is not staged on this node", volume)
	}
	return note, dev, nil
}

// NodePublishVolume bind-mounts the staged file system, or the device of a raw volume, into a pod.
func (n *node) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	u, err := parseUse(r.VolumeCapability)
	if err := cmp.Or(require("volume ID", r.VolumeId, "target path", r.TargetPath), err); err != nil {
		return nil, err
	}
	note, dev, err := n.attached(r.VolumeId, codes.FailedPrecondition)
	source, readOnly := r.StagingTargetPath, r.Readonly || u.readOnly || note.ReadOnly
	given := dev
	switch {
	case err != nil:
	case !u.block:
		err = n.remountFailed(ctx, r.VolumeId, &note, dev, source, u.fsType, stagedOptions(r.VolumeCapability, u.readOnly || note.ReadOnly))
	case readOnly:
		given, err = dev.ReadOnly()
	}
	if u.block {
		source = given.Path()
	}
	switch {
	case err != nil:
		return nil, err
	case !given.IsAt(source): // if the volume is not mounted at source, the pod would write to the machine's local drive
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is not staged at %q", r.VolumeId, source)
	case u.onePod && note.OnlyAt != r.TargetPath && dev.Serves(note.OnlyAt):
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is limited to one pod and is already published at %s", r.VolumeId, note.OnlyAt)
	case u.onePod:
		note.OnlyAt = r.TargetPath
		if err := n.notes.write(r.VolumeId, note); err != nil {
			return nil, err
		}
	}
	return &spec.NodePublishVolumeResponse{}, n.bind(given, source, r.TargetPath, u.block, readOnly)
}

func (n *node) bind(dev host.Device, source, target string, block, readOnly bool) error {
	options := []string{"bind"}
	readOnly = readOnly && !block
	if readOnly {
		options = append(options, "ro")
	}
	mounted, err := n.fs.IsMountPoint(target)
	switch {
	case mounted && (!dev.IsAt(target) || !block && isReadOnly(target) != (readOnly || isReadOnly(source))):
		return status.Errorf(codes.AlreadyExists, "%s is already a mount of another volume, or has different options", target)
	case mounted:
		return nil
	case errors.Is(err, fs.ErrNotExist) && block:
		err = os.WriteFile(target, nil, 0o600)
	case errors.Is(err, fs.ErrNotExist):
		err = os.Mkdir(target, 0o750)
	}
	if err != nil {
		return err
	}
	return n.fs.Mount(source, target, "", options)
}

func isReadOnly(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

func (n *node) NodeUnpublishVolume(_ context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := require("volume ID", r.VolumeId, "target path", r.TargetPath); err != nil {
		return nil, err
	}
	return &spec.NodeUnpublishVolumeResponse{}, mount.CleanupMountPoint(r.TargetPath, n.fs, true)
}

// at returns the note and the device of a volume. It fails unless the volume is staged or published at the given
// path.
func (n *node) at(volume, path string) (note, host.Device, error) {
	if err := require("volume ID", volume, "volume path", path); err != nil {
		return note{}, host.Device{}, err
	}
	note, dev, err := n.attached(volume, codes.NotFound)
	if err == nil && !dev.Serves(path) {
		err = status.Errorf(codes.NotFound, "volume %s is not staged or published at %s", volume, path)
	} else if _, failure := os.Stat(path); err == nil && failure != nil {
		err = status.Errorf(codes.FailedPrecondition, "the file system of volume %s has failed: delete the pods that use it: %v", volume, failure)
	}
	return note, dev, err
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// NodeGetVolumeStats reports the usage of the file system, or the size of a raw volume.
func (n *node) NodeGetVolumeStats(_ context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	_, dev, err := n.at(r.VolumeId, r.VolumePath)
	if err != nil {
		return nil, err
	}
	if !isDir(r.VolumePath) {
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{{Unit: spec.VolumeUsage_BYTES, Total: dev.Size()}}}, nil
	}
	var st unix.Statfs_t
	err = unix.Statfs(r.VolumePath, &st)
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(st.Bsize) }
	return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
		{Unit: spec.VolumeUsage_BYTES, Total: bytes(st.Blocks), Available: bytes(st.Bavail), Used: bytes(st.Blocks - st.Bfree)},
		{Unit: spec.VolumeUsage_INODES, Total: int64(st.Files), Available: int64(st.Ffree), Used: int64(st.Files - st.Ffree)},
	}}, err
}

// NodeExpandVolume grows the device and its file system while they are in use.
func (n *node) NodeExpandVolume(ctx context.Context, r *spec.NodeExpandVolumeRequest) (*spec.NodeExpandVolumeResponse, error) {
	note, dev, err := n.at(r.VolumeId, r.VolumePath)
	if err == nil {
		err = n.host.Grow(ctx, note.Disk, dev, r.CapacityRange.GetRequiredBytes())
	}
	if err != nil {
		return nil, err
	}
	// Prefer the staging path, because a pod's mount may be read-only while the staged mount is writable.
	if dir := cmp.Or(r.StagingTargetPath, r.VolumePath); isDir(r.VolumePath) && !note.ReadOnly {
		err = n.fs.Fill(dev, dir)
	}
	return &spec.NodeExpandVolumeResponse{CapacityBytes: dev.Size()}, err
}
