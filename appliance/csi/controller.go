package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"petal/appliance/api"
)

// controller implements the CSI services that need petal's API.
type controller struct {
	spec.UnimplementedControllerServer
	spec.UnimplementedGroupControllerServer
	spec.UnimplementedSnapshotMetadataServer
	cluster  *cluster
	prefix   string
	topology bool
	secret   string // Config.CHAPSecret
}

func newController(conf Config) (*controller, error) {
	if !validPrefix.MatchString(conf.Prefix) {
		return nil, fmt.Errorf("prefix %q: use 1 to 10 characters from a-z and 0-9", conf.Prefix)
	}
	if slices.Contains(conf.Nodes, "") {
		return nil, fmt.Errorf("nodes %q: an address is empty", conf.Nodes)
	}
	c := &cluster{addresses: conf.Nodes, tokenFile: conf.TokenFile, log: conf.Log}
	if _, err := c.client(conf.Nodes[0]); err != nil {
		return nil, errors.New(explain(err))
	}
	return &controller{cluster: c, prefix: conf.Prefix, topology: conf.Topology, secret: conf.CHAPSecret}, nil
}

func (c *controller) ControllerGetCapabilities(context.Context, *spec.ControllerGetCapabilitiesRequest) (*spec.ControllerGetCapabilitiesResponse, error) {
	out := &spec.ControllerGetCapabilitiesResponse{}
	for _, can := range []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		spec.ControllerServiceCapability_RPC_CLONE_VOLUME,
		spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		spec.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		spec.ControllerServiceCapability_RPC_LIST_VOLUMES,
		spec.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES,
		spec.ControllerServiceCapability_RPC_GET_CAPACITY,
		spec.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		spec.ControllerServiceCapability_RPC_PUBLISH_READONLY,
		spec.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		spec.ControllerServiceCapability_RPC_GET_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		spec.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH,
	} {
		out.Capabilities = append(out.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: can}}})
	}
	return out, nil
}

// disk returns the disk of a volume. Disks that this driver did not create are reported as not found.
func (c *controller) disk(ctx context.Context, petal *api.Client, id string) (api.Disk, error) {
	if !c.owns(id) {
		return api.Disk{}, errNoVolume(id)
	}
	return petal.Disk(ctx, id)
}

func errNoVolume(id string) error {
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("volume %q was not created by this driver", id)}
}

// DeleteVolume deletes the disk. If Kubernetes still has snapshots of it, the disk is renamed instead, and is
// deleted with its last snapshot.
func (c *controller) DeleteVolume(ctx context.Context, r *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if err := require("volume ID", r.VolumeId); err != nil || !c.owns(r.VolumeId) {
		return &spec.DeleteVolumeResponse{}, err
	}
	return &spec.DeleteVolumeResponse{}, perform(ctx, c.cluster, func(petal *api.Client) error {
		if err := unlessMissing(c.deleteVolume(ctx, petal, r.VolumeId)); err != nil {
			return err
		}
		return c.reap(ctx, petal, r.VolumeId) // its last snapshot may have been deleted in the meantime
	})
}

func (c *controller) deleteVolume(ctx context.Context, petal *api.Client, id string) error {
	d, err := petal.Disk(ctx, id)
	if err != nil {
		return err
	}
	for _, x := range d.Exports {
		t, err := petal.Target(ctx, x.Target)
		if err != nil {
			return err
		}
		if hosts := hostsOf(t); len(hosts) > 0 {
			return status.Errorf(codes.FailedPrecondition, "volume %s is still published to %s", id, hosts[0])
		}
	}
	snapshots, err := petal.Snapshots(ctx, id)
	if err != nil {
		return err
	}
	kept := false
	d.Snapshots -= d.PolicySnapshots // they go with the disk
	for _, s := range snapshots {
		switch s.Labels[kindLabel] {
		case kindSingle, kindGroup:
			kept = true
			d.Snapshots--
		case kindClone: // left over from an abandoned clone
			if err := unlessMissing(petal.DeleteSnapshot(api.IfVersion(ctx, s.Contents), id, s.Name)); err != nil {
				return err
			}
			d.Snapshots--
		}
	}
	// d.Snapshots now counts only the snapshots that neither Kubernetes nor a policy created. If there are any, fail, even if the
	// disk would merely be renamed. Once DeleteVolume has succeeded, the driver tries to delete a renamed disk only
	// when Kubernetes deletes a snapshot. The other snapshots would still exist at the last such attempt, so the
	// disk would remain forever.
	if d.Snapshots > 0 {
		return status.Errorf(codes.FailedPrecondition,
			"volume %s has snapshots that Kubernetes did not create: delete them and their schedule first; see `petal snapshot list %[1]s`", id)
	}
	if kept {
		_, err = petal.ChangeDisk(ctx, id, api.DiskChange{Name: new(id + goneSuffix)})
		return err
	}
	return deleteUnpublished(ctx, petal, id)
}

// deleteUnpublished deletes a disk that admits no machine. One that Kubernetes has given up for lost is no obstacle.
func deleteUnpublished(ctx context.Context, petal *api.Client, disk string) error {
	err := petal.DeleteDisk(ctx, disk, api.DeleteDisk{})
	if hasCode(err, api.HostAbsent) {
		return petal.DeleteDisk(ctx, disk, api.DeleteDisk{Force: true})
	}
	return err
}

// reap deletes the disk of a deleted volume if it has no snapshots left but those of policies.
func (c *controller) reap(ctx context.Context, petal *api.Client, id string) error {
	d, err := petal.Disk(ctx, id+goneSuffix)
	if err == nil && d.Snapshots == d.PolicySnapshots {
		err = deleteUnpublished(ctx, petal, d.Name)
	}
	return unlessMissing(err)
}

// ControllerExpandVolume never shrinks a disk.
func (c *controller) ControllerExpandVolume(ctx context.Context, r *spec.ControllerExpandVolumeRequest) (*spec.ControllerExpandVolumeResponse, error) {
	if r.CapacityRange == nil {
		return nil, invalid("the request has no capacity range")
	}
	if err := require("volume ID", r.VolumeId); err != nil {
		return nil, err
	}
	return ask(ctx, c.cluster, func(petal *api.Client) (*spec.ControllerExpandVolumeResponse, error) {
		d, err := c.disk(ctx, petal, r.VolumeId)
		if err != nil {
			return nil, err
		}
		size, err := sizeFor(r.CapacityRange, d.Size)
		if err == nil {
			d, err = conform(ctx, petal, d, size, class{})
		}
		// Even a raw volume needs node expansion, to resize its paths and its multipath map.
		return &spec.ControllerExpandVolumeResponse{CapacityBytes: int64(d.Size), NodeExpansionRequired: true}, err
	})
}

// ControllerModifyVolume changes limits immediately, and the scheme and the home in the background.
func (c *controller) ControllerModifyVolume(ctx context.Context, r *spec.ControllerModifyVolumeRequest) (*spec.ControllerModifyVolumeResponse, error) {
	want, err := parseClass(nil, r.MutableParameters)
	if err := cmp.Or(require("volume ID", r.VolumeId), err); err != nil {
		return nil, err
	}
	return &spec.ControllerModifyVolumeResponse{}, perform(ctx, c.cluster, func(petal *api.Client) error {
		d, err := c.disk(ctx, petal, r.VolumeId)
		if err == nil {
			_, err = conform(ctx, petal, d, 0, want)
		}
		return err
	})
}

// conform grows a disk to at least size bytes, and applies the limits, the scheme and the home of a class.
func conform(ctx context.Context, petal *api.Client, d api.Disk, size uint64, want class) (api.Disk, error) {
	var change api.DiskChange
	if size > d.Size {
		change.Size = &size
	}
	if want.limits != (api.LimitsChange{}) {
		change.Limits = &want.limits
	}
	layout := d // the disk whose scheme, classes and home the volume has, or is about to get
	if d.CopiedTo != "" && want.choosesLayout() {
		next, err := petal.Disk(ctx, d.CopiedTo)
		if err != nil && !isKind(err, api.NotFound) {
			return d, err
		}
		if next.Copy != nil && next.Copy.Replaces && next.Labels[api.HomeLabel] != api.MovingHome {
			next.Labels = d.Labels
			if layout = next; !want.describes(next) {
				return d, status.Errorf(codes.Aborted, "volume %s is still being copied to the scheme %s and the class %s",
					d.Name, next.Scheme, cmp.Or(next.Class, api.DefaultClass))
			}
		}
	}
	if !want.allows(layout.Scheme) {
		change.Scheme = &want.scheme
	}
	if !want.describes(layout) && want.drives != "" {
		change.Class = &want.drives
	}
	if !want.describes(layout) && want.sealedDrives != "" {
		change.SealedClass = &want.sealedDrives
	}
	if !want.allowsHome(layout) {
		change.Home = &want.home
	}
	if change == (api.DiskChange{}) {
		return d, nil
	}
	return petal.ChangeDisk(ctx, d.Name, change)
}

// ValidateVolumeCapabilities confirms capabilities. It does not confirm parameters.
func (c *controller) ValidateVolumeCapabilities(
	ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest,
) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	if len(r.VolumeCapabilities) == 0 {
		return nil, invalid("the request has no volume capabilities")
	}
	if err := require("volume ID", r.VolumeId); err != nil {
		return nil, err
	}
	if _, err := ask(ctx, c.cluster, func(petal *api.Client) (api.Disk, error) { return c.disk(ctx, petal, r.VolumeId) }); err != nil {
		return nil, err
	}
	if err := checkUses(r.VolumeCapabilities); err != nil {
		return &spec.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	confirmed := &spec.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.VolumeCapabilities}
	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

// ListVolumes lists the volumes in order of ID, each with the Kubernetes nodes that it is published to.
func (c *controller) ListVolumes(ctx context.Context, r *spec.ListVolumesRequest) (*spec.ListVolumesResponse, error) {
	return ask(ctx, c.cluster, func(petal *api.Client) (*spec.ListVolumesResponse, error) {
		disks, err := petal.Disks(ctx)
		if err != nil {
			return nil, err
		}
		targets, err := petal.Targets(ctx)
		if err != nil {
			return nil, err
		}
		hosts := map[string][]string{}
		for _, t := range targets {
			for _, l := range t.LUNs {
				for _, initiator := range hostsOf(t) {
					hosts[l.Disk] = append(hosts[l.Disk], nodeIDOf(initiator))
				}
			}
		}
		disks = slices.DeleteFunc(disks, func(d api.Disk) bool { return !c.owns(d.Name) })
		slices.SortFunc(disks, func(a, b api.Disk) int { return cmp.Compare(a.Name, b.Name) })
		out := &spec.ListVolumesResponse{}
		disks, out.NextToken, err = page(disks, func(d api.Disk) string { return d.Name }, r.StartingToken, r.MaxEntries)
		for _, d := range disks {
			out.Entries = append(out.Entries, &spec.ListVolumesResponse_Entry{Volume: &spec.Volume{VolumeId: d.Name, CapacityBytes: int64(d.Size)},
				Status: &spec.ListVolumesResponse_VolumeStatus{PublishedNodeIds: hosts[d.Name]}})
		}
		return out, err
	})
}

// GetCapacity reports how much data still fits with the scheme of a storage class. Disks are
// thin-provisioned, so a volume may be larger than the result. All sites share the same space.
func (c *controller) GetCapacity(ctx context.Context, r *spec.GetCapacityRequest) (*spec.GetCapacityResponse, error) {
	want, err := parseClass(r.Parameters, nil)
	if err != nil {
		return nil, err
	}
	out := &spec.GetCapacityResponse{MaximumVolumeSize: wrapperspb.Int64(0)}
	if site, ok := r.GetAccessibleTopology().GetSegments()[siteKey]; ok && want.site != "" && site != want.site {
		return out, nil
	}
	space, err := ask(ctx, c.cluster, func(petal *api.Client) (api.Space, error) { return petal.Space(ctx) })
	if out.AvailableCapacity = int64(min(available(space.CapacityIn(want.drives, want.sealedDrives), want.scheme), math.MaxInt64)); out.AvailableCapacity > 0 {
		out.MaximumVolumeSize.Value = math.MaxInt64 / sizeStep * sizeStep
	}
	return out, err
}

// available returns the number of bytes that fit with a scheme. If the cluster chooses the scheme, available
// assumes the choice that needs the most space.
func available(capacities []api.Capacity, scheme string) uint64 {
	var figures []uint64
	for _, x := range capacities {
		if scheme == "" && (x.Default || x.Scheme == "stripe" || x.Scheme == "mirror") || scheme != "" && (class{scheme: scheme}).allows(x.Scheme) {
			figures = append(figures, x.Available)
		}
	}
	if len(figures) == 0 {
		return 0
	}
	return slices.Min(figures)
}
