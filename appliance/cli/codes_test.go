package cli

import (
	"fmt"
	"testing"

	"petal/appliance/api"
	"petal/appliance/attach/host"
)

// TestFailureCodes checks the codes on which the Proxmox plugin depends.
func TestFailureCodes(t *testing.T) {
	for want, err := range map[api.Code]error{
		"has_sessions": &api.Error{Kind: api.InUse, Code: api.HasSessions},
		"node_silent":  &api.Error{Kind: api.InUse, Code: api.NodeSilent},
		"device_busy":  host.ErrBusy,
		"":             &api.Error{Kind: api.InUse},
	} {
		if got := failureOf(fmt.Errorf("disk data: %w", err)).Code; got != want {
			t.Errorf("the code is %q, want %q", got, want)
		}
	}
}
