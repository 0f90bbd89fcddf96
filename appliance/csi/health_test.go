package csi

import (
	"fmt"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"petal/appliance/api"
)

func TestVolumeHealth(t *testing.T) {
	for want, h := range map[string]api.Health{
		"[]":                       {State: api.DiskHealthy},
		"[DEGRADED]":               {State: api.DiskDegraded},
		"[INACCESSIBLE]":           {State: api.DiskUnavailable},
		"[DATA_LOSS]":              {State: api.DiskDegraded, DataLost: true},
		"[DATA_LOSS INACCESSIBLE]": {State: api.DiskUnavailable, DataLost: true},
	} {
		var got []string
		for _, e := range volumeHealth(api.Disk{Health: h}).HealthStatuses {
			got = append(got, e.Status.String())
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%+v: %v, want %s", h, got, want)
		}
	}
}

// testHealth checks the calls for a healthy volume, and for one that does not exist.
func testHealth(t *testing.T, _ *petal, c client) {
	id := c.create("v", mib, "", nil)
	eventually(t, "the new volume is healthy", func() bool {
		one, err := c.ControllerGetVolumeHealth(t.Context(), &spec.ControllerGetVolumeHealthRequest{VolumeId: id})
		check(t, err)
		all, err := c.ControllerListVolumeHealth(t.Context(), &spec.ControllerListVolumeHealthRequest{})
		check(t, err)
		return one.VolumeHealth.VolumeId == id && len(one.VolumeHealth.HealthStatuses) == 0 && len(all.Entries) == 0
	})
	c.ok(c.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: id}))
	c.refuses(codes.NotFound, "")(c.ControllerGetVolumeHealth(t.Context(), &spec.ControllerGetVolumeHealthRequest{VolumeId: id}))
}
