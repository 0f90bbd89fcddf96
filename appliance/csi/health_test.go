package csi

import (
	"fmt"
	"testing"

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
