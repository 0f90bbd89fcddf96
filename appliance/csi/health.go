package csi

import (
	"cmp"
	"context"
	"slices"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"petal/appliance/api"
)

// volumeHealth converts the health of a disk. A disk that has lost data is never reported as merely degraded.
func volumeHealth(d api.Disk) *spec.VolumeHealth {
	out := &spec.VolumeHealth{VolumeId: d.Name}
	add := func(status spec.VolumeHealthErrorType, reason string) {
		out.HealthStatuses = append(out.HealthStatuses,
			&spec.VolumeHealth_VolumeHealthEntry{Status: status, Reason: reason, Message: strings.Join(d.Health.Why, "; ")})
	}
	if d.Health.DataLost {
		add(spec.VolumeHealthErrorType_DATA_LOSS, "DataLost")
	}
	if d.Health.State == api.DiskUnavailable {
		add(spec.VolumeHealthErrorType_INACCESSIBLE, "Unavailable")
	} else if d.Health.State == api.DiskDegraded && !d.Health.DataLost {
		add(spec.VolumeHealthErrorType_DEGRADED, "Degraded")
	}
	return out
}

// ControllerGetVolumeHealth reports whether a volume lacks copies, is unavailable or has lost data.
func (c *controller) ControllerGetVolumeHealth(ctx context.Context, r *spec.ControllerGetVolumeHealthRequest) (*spec.ControllerGetVolumeHealthResponse, error) {
	if err := require("volume ID", r.VolumeId); err != nil {
		return nil, err
	}
	return ask(ctx, c.cluster, func(petal *api.Client) (*spec.ControllerGetVolumeHealthResponse, error) {
		d, err := c.disk(ctx, petal, r.VolumeId)
		return &spec.ControllerGetVolumeHealthResponse{VolumeHealth: volumeHealth(d)}, err
	})
}

// ControllerListVolumeHealth lists the volumes that are not healthy.
func (c *controller) ControllerListVolumeHealth(
	ctx context.Context, r *spec.ControllerListVolumeHealthRequest,
) (*spec.ControllerListVolumeHealthResponse, error) {
	return ask(ctx, c.cluster, func(petal *api.Client) (*spec.ControllerListVolumeHealthResponse, error) {
		disks, err := petal.Disks(ctx)
		if err != nil {
			return nil, err
		}
		var unwell []*spec.VolumeHealth
		for _, d := range disks {
			if h := volumeHealth(d); c.owns(d.Name) && len(h.HealthStatuses) > 0 {
				unwell = append(unwell, h)
			}
		}
		slices.SortFunc(unwell, func(a, b *spec.VolumeHealth) int { return cmp.Compare(a.VolumeId, b.VolumeId) })
		out := &spec.ControllerListVolumeHealthResponse{}
		out.Entries, out.NextToken, err = page(unwell, (*spec.VolumeHealth).GetVolumeId, r.StartingToken, r.MaxEntries)
		return out, err
	})
}
