package csi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"petal/appliance/api"
)

// The label of the snapshots that the driver makes, and its values.
const (
	kindLabel  = "csi"
	kindSingle = "snapshot"
	kindGroup  = "group"
	kindClone  = "clone" // exists only while a volume is being cloned
)

// maxGroup is the number of disks that petal can snapshot atomically.
const maxGroup = 256

func snapshotID(s api.Snapshot) string { return volumeOf(s.Disk) + "@" + s.Name }

// knows reports whether this controller created the snapshot at the request of Kubernetes.
func (c *controller) knows(s api.Snapshot) bool {
	kind := s.Labels[kindLabel]
	return c.owns(volumeOf(s.Disk)) && (kind == kindSingle || kind == kindGroup)
}

// atDisk calls f with the name of a volume's disk. If f returns NotFound, atDisk calls it again with the name
// that the disk has after the volume is deleted (ID.gone). A disk is only ever renamed from the first name to
// the second, so trying them in this order finds it even during a concurrent rename.
func atDisk[T any](volume string, f func(disk string) (T, error)) (T, error) {
	answer, err := f(volume)
	if isKind(err, api.NotFound) {
		if answer, second := f(volume + goneSuffix); !isKind(second, api.NotFound) {
			return answer, second
		}
	}
	return answer, err
}

// snapshot returns the snapshot with an ID. Snapshots that this driver did not create are reported as not
// found.
func (c *controller) snapshot(ctx context.Context, petal *api.Client, id string) (api.Snapshot, error) {
	if volume, name, _ := strings.Cut(id, "@"); c.owns(volume) && name != "" && name[0] != '.' {
		s, err := atDisk(volume, func(disk string) (api.Snapshot, error) { return petal.Snapshot(ctx, disk, name) })
		if err != nil || c.knows(s) {
			return s, err
		}
	}
	return api.Snapshot{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("snapshot %q was not created by this driver", id)}
}

// own returns those snapshots in the list that the driver has created and for which match returns true, sorted by
// ID.
func own(c *controller, list []api.Snapshot, match func(api.Snapshot) bool) []api.Snapshot {
	list = slices.DeleteFunc(list, func(s api.Snapshot) bool { return !match(s) || !c.knows(s) })
	slices.SortFunc(list, func(a, b api.Snapshot) int { return cmp.Compare(snapshotID(a), snapshotID(b)) })
	return list
}

// named returns the driver's snapshots of a kind and a name, sorted by ID.
func (c *controller) named(ctx context.Context, petal *api.Client, kind, name string) ([]api.Snapshot, error) {
	list, err := petal.FindSnapshots(ctx, api.SnapshotSearch{Name: name})
	return own(c, list, func(s api.Snapshot) bool { return s.Labels[kindLabel] == kind }), err
}

func describeSnapshot(s api.Snapshot) *spec.Snapshot {
	out := &spec.Snapshot{SnapshotId: snapshotID(s), SourceVolumeId: volumeOf(s.Disk), SizeBytes: int64(s.Size),
		CreationTime: timestamppb.New(s.Created), ReadyToUse: true}
	if s.Labels[kindLabel] == kindGroup {
		out.GroupSnapshotId = s.Name
	}
	return out
}

// takeSnapshots snapshots volumes atomically, or returns the snapshots from an earlier attempt.
func (c *controller) takeSnapshots(ctx context.Context, kind, name string, volumes []string) ([]api.Snapshot, error) {
	volumes = slices.Compact(slices.Sorted(slices.Values(volumes)))
	short := shortName(name, maxSnapshotName)
	return ask(ctx, c.cluster, func(petal *api.Client) ([]api.Snapshot, error) {
		made, err := c.named(ctx, petal, kind, short)
		if err != nil {
			return nil, err
		}
		if len(made) > 0 {
			if len(made) != len(volumes) || slices.ContainsFunc(made, func(s api.Snapshot) bool { return !slices.Contains(volumes, volumeOf(s.Disk)) }) {
				return nil, status.Errorf(codes.AlreadyExists, "snapshot %q already exists for other volumes", name)
			}
			return made, nil
		}
		if at := slices.IndexFunc(volumes, func(id string) bool { return !c.owns(id) }); at >= 0 {
			return nil, errNoVolume(volumes[at])
		}
		return petal.CreateSnapshots(ctx, api.NewSnapshots{Disks: volumes, Name: short, Labels: map[string]string{kindLabel: kind}})
	})
}

// deleteSnapshot deletes a snapshot if it exists. If the volume has been deleted and has no snapshots left,
// deleteSnapshot also deletes its disk.
func (c *controller) deleteSnapshot(ctx context.Context, petal *api.Client, volume, name string) error {
	_, err := atDisk(volume, func(disk string) (any, error) { return nil, petal.DeleteSnapshot(ctx, disk, name) })
	if err := unlessMissing(err); err != nil {
		return err
	}
	return c.reap(ctx, petal, volume)
}

// CreateSnapshot returns a snapshot that is ready to use.
func (c *controller) CreateSnapshot(ctx context.Context, r *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	if err := cmp.Or(require("name", r.Name, "source volume ID", r.SourceVolumeId), noParameters(r.Parameters)); err != nil {
		return nil, err
	}
	made, err := c.takeSnapshots(ctx, kindSingle, r.Name, []string{r.SourceVolumeId})
	if err != nil {
		return nil, err
	}
	return &spec.CreateSnapshotResponse{Snapshot: describeSnapshot(made[0])}, nil
}

// DeleteSnapshot deletes a snapshot. Volumes that were created from it are not affected.
func (c *controller) DeleteSnapshot(ctx context.Context, r *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	volume, _, _ := strings.Cut(r.SnapshotId, "@")
	if err := require("snapshot ID", r.SnapshotId); err != nil || !c.owns(volume) {
		return &spec.DeleteSnapshotResponse{}, err
	}
	return &spec.DeleteSnapshotResponse{}, perform(ctx, c.cluster, func(petal *api.Client) error {
		switch s, err := c.snapshot(ctx, petal, r.SnapshotId); {
		case isKind(err, api.NotFound):
			return c.reap(ctx, petal, volume) // an earlier attempt may have stopped before this step
		case err != nil:
			return err
		case s.Labels[kindLabel] == kindGroup:
			return invalid("snapshot %s is part of the group snapshot %s: delete the group snapshot instead", r.SnapshotId, s.Name)
		default:
			return c.deleteSnapshot(ctx, petal, volume, s.Name)
		}
	})
}

func (c *controller) GetSnapshot(ctx context.Context, r *spec.GetSnapshotRequest) (*spec.GetSnapshotResponse, error) {
	if err := require("snapshot ID", r.SnapshotId); err != nil {
		return nil, err
	}
	s, err := ask(ctx, c.cluster, func(petal *api.Client) (api.Snapshot, error) { return c.snapshot(ctx, petal, r.SnapshotId) })
	return &spec.GetSnapshotResponse{Snapshot: describeSnapshot(s)}, err
}

// ListSnapshots lists snapshots in order of ID, including those of deleted volumes.
func (c *controller) ListSnapshots(ctx context.Context, r *spec.ListSnapshotsRequest) (*spec.ListSnapshotsResponse, error) {
	list, err := ask(ctx, c.cluster, func(petal *api.Client) ([]api.Snapshot, error) {
		volume, _, _ := strings.Cut(cmp.Or(r.SourceVolumeId, r.SnapshotId), "@")
		if r.SourceVolumeId+r.SnapshotId != "" && !c.owns(volume) {
			return nil, nil
		}
		list, err := atDisk(volume, func(disk string) ([]api.Snapshot, error) { return petal.Snapshots(ctx, disk) })
		return own(c, list, func(s api.Snapshot) bool {
			return (r.SnapshotId == "" || r.SnapshotId == snapshotID(s)) && (r.SourceVolumeId == "" || r.SourceVolumeId == volumeOf(s.Disk))
		}), unlessMissing(err)
	})
	if err != nil {
		return nil, err
	}
	out := &spec.ListSnapshotsResponse{}
	list, out.NextToken, err = page(list, snapshotID, r.StartingToken, r.MaxEntries)
	for _, s := range list {
		out.Entries = append(out.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: describeSnapshot(s)})
	}
	return out, err
}

func (c *controller) GroupControllerGetCapabilities(
	context.Context, *spec.GroupControllerGetCapabilitiesRequest,
) (*spec.GroupControllerGetCapabilitiesResponse, error) {
	can := &spec.GroupControllerServiceCapability_RPC{Type: spec.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT}
	list := []*spec.GroupControllerServiceCapability{{Type: &spec.GroupControllerServiceCapability_Rpc{Rpc: can}}}
	return &spec.GroupControllerGetCapabilitiesResponse{Capabilities: list}, nil
}

func describeGroup(members []api.Snapshot) *spec.VolumeGroupSnapshot {
	out := &spec.VolumeGroupSnapshot{GroupSnapshotId: members[0].Name, CreationTime: timestamppb.New(members[0].Created), ReadyToUse: true}
	for _, s := range members {
		out.Snapshots = append(out.Snapshots, describeSnapshot(s))
	}
	return out
}

// CreateVolumeGroupSnapshot snapshots all volumes atomically.
func (c *controller) CreateVolumeGroupSnapshot(ctx context.Context, r *spec.CreateVolumeGroupSnapshotRequest) (*spec.CreateVolumeGroupSnapshotResponse, error) {
	if err := cmp.Or(require("name", r.Name), noParameters(r.Parameters)); err != nil {
		return nil, err
	}
	if n := len(r.SourceVolumeIds); n == 0 || n > maxGroup {
		return nil, invalid("the request has %d volumes; a group snapshot takes 1 to %d", n, maxGroup)
	}
	made, err := c.takeSnapshots(ctx, kindGroup, r.Name, r.SourceVolumeIds)
	if err != nil {
		return nil, err
	}
	return &spec.CreateVolumeGroupSnapshotResponse{GroupSnapshot: describeGroup(made)}, nil
}

// members returns the snapshots of a group. The parameter listed holds the snapshot IDs from the request. If the
// request has any IDs, they must include every snapshot of the group; otherwise the method fails.
func (c *controller) members(ctx context.Context, petal *api.Client, group string, listed []string) ([]api.Snapshot, error) {
	members, err := c.named(ctx, petal, kindGroup, group)
	for _, s := range members {
		if len(listed) > 0 && !slices.Contains(listed, snapshotID(s)) {
			return nil, invalid("group snapshot %s also has the snapshot %s, which the request leaves out", group, snapshotID(s))
		}
	}
	return members, err
}

// GetVolumeGroupSnapshot fails for a group that has lost a snapshot.
func (c *controller) GetVolumeGroupSnapshot(ctx context.Context, r *spec.GetVolumeGroupSnapshotRequest) (*spec.GetVolumeGroupSnapshotResponse, error) {
	if err := require("group snapshot ID", r.GroupSnapshotId); err != nil {
		return nil, err
	}
	members, err := ask(ctx, c.cluster, func(petal *api.Client) ([]api.Snapshot, error) {
		return c.members(ctx, petal, r.GroupSnapshotId, r.SnapshotIds)
	})
	switch {
	case err != nil:
		return nil, err
	case len(members) == 0:
		return nil, status.Errorf(codes.NotFound, "group snapshot %q does not exist", r.GroupSnapshotId)
	case len(members) < len(r.SnapshotIds):
		return nil, invalid("group snapshot %s has %d snapshots, and the request names %d", r.GroupSnapshotId, len(members), len(r.SnapshotIds))
	}
	return &spec.GetVolumeGroupSnapshotResponse{GroupSnapshot: describeGroup(members)}, nil
}

// DeleteVolumeGroupSnapshot deletes the snapshots of a group one by one.
func (c *controller) DeleteVolumeGroupSnapshot(ctx context.Context, r *spec.DeleteVolumeGroupSnapshotRequest) (*spec.DeleteVolumeGroupSnapshotResponse, error) {
	if err := require("group snapshot ID", r.GroupSnapshotId); err != nil {
		return nil, err
	}
	return &spec.DeleteVolumeGroupSnapshotResponse{}, perform(ctx, c.cluster, func(petal *api.Client) error {
		members, err := c.members(ctx, petal, r.GroupSnapshotId, r.SnapshotIds)
		for _, s := range members {
			if err := c.deleteSnapshot(ctx, petal, volumeOf(s.Disk), s.Name); err != nil {
				return err
			}
		}
		for _, id := range r.SnapshotIds { // an earlier attempt may have deleted a snapshot but not its disk
			if volume, _, _ := strings.Cut(id, "@"); err == nil && c.owns(volume) {
				err = c.reap(ctx, petal, volume)
			}
		}
		return err
	})
}
