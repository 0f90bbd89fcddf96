package admin

import (
	"testing"

	"petal/appliance/api"
)

// TestHostsOfNarrowToken checks that a token with a prefix can neither name the hosts of others, nor learn their initiators.
func TestHostsOfNarrowToken(t *testing.T) {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	must(a.api.CreateDisk(ctx, api.NewDisk{Name: "theirs", Size: 1 << 20, NoExport: true}))
	for name, disks := range map[string][]string{"db1": nil, "ci.shared": {"theirs"}, "ci.own": nil} {
		must(a.api.AddHost(ctx, api.NewHost{Name: name, System: api.Linux, Initiators: []string{"iqn.2026-11.host:" + name}, Disks: disks}))
	}
	c := remoteClient(t, a, api.NewAccess{Name: "ci", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "ci."}})
	for _, host := range []string{"db1", "ci.shared"} { // the secret of the second also opens a foreign disk
		if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "ci.data", Size: 1 << 20, Host: host}); !api.IsKind(err, api.Forbidden) {
			t.Errorf("a disk for host %s: %v", host, err)
		}
	}
	if d, err := c.CreateDisk(ctx, api.NewDisk{Name: "ci.data", Size: 1 << 20, Host: "ci.own"}); err != nil || d.HostsText() != "ci.own" {
		t.Errorf("the disk for the token's own host is for %s: %v", d.HostsText(), err)
	}
	backupHost := []string{"iqn.2026-11.host:backup"}
	must(a.api.CreateDisk(ctx, api.NewDisk{Name: "ci.saved", Size: 1 << 20, Target: a.admit.DefaultTarget("backup"), Initiators: backupHost}))
	if d, err := c.Disk(ctx, "ci.saved"); err != nil || d.HostsText() != "(hidden) (no CHAP)" {
		t.Errorf("the disk in a foreign target is for %s: %v", d.HostsText(), err)
	}
}
