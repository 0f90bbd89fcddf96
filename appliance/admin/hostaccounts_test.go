package admin

import (
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// TestHostWithoutCHAPIsRecorded gives disks to the initiator of a host. A token that may not name the host is not told of it.
func TestHostWithoutCHAPIsRecorded(t *testing.T) {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	initiators := []string{"iqn.2026-11.host:a"}
	must(nil, a.node.Submit(ctx, &metapb.ChangeHost{Name: "db1", Create: true, System: "linux", Add: initiators}))
	for name, prefix := range map[string]string{"wide": "", "narrow": "pve."} {
		c, warnings := remoteClient(t, a, api.NewAccess{Name: name, Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: prefix}}), ""
		c.OnWarning = func(text string) { warnings += text }
		target := a.admit.DefaultTarget(prefix + name)
		must(c.CreateDisk(ctx, api.NewDisk{Name: prefix + name, Size: 1 << 20, Open: true}))
		must(c.SetACL(ctx, target, initiators))
		recorded := slices.ContainsFunc(a.node.State().Events(), func(e *change.Event) bool {
			return e.Code == "target.host-without-chap" && e.About.Name == target && strings.Contains(e.Text, "db1")
		})
		if !recorded || strings.Contains(warnings, "db1") != (prefix == "") {
			t.Errorf("%s token: there is an event: %t; the warnings are %q", name, recorded, warnings)
		}
	}
}
