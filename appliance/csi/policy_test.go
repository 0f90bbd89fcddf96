package csi

import (
	"testing"

	"petal/appliance/api"
)

// testPolicy checks that volumes with the locked snapshots of a policy can be deleted, and that the driver's token cannot weaken the policy.
func testPolicy(t *testing.T, p *petal, c client) {
	const week = 7 * 86400
	ctx := t.Context()
	for _, n := range []api.NewPolicy{{Name: "locking", Lock: week}, {Name: "plain"}} {
		n.Match, n.Every, n.Keep = []string{"policy-*"}, week, api.Keep{Last: 1}
		c.ok(p.SetPolicy(ctx, n))
	}
	plain, outlived := c.create("plain", mib, "", nil), c.create("outlived", mib, "", nil)
	eventually(t, "both volumes have their snapshots", func() bool {
		check(t, p.Sync(ctx))
		return min(p.disk(t, plain).PolicySnapshots, p.disk(t, outlived).PolicySnapshots) >= 2 // more if a week has just begun
	})

	access, err := p.CreateAccess(ctx, api.NewAccess{Name: "tenant", Role: api.Admin, AccessLimits: api.AccessLimits{Prefix: "policy-"}})
	check(t, err)
	tenant, err := api.NewRemoteClient(p.addresses[2], access.Token)
	check(t, err)
	snapshots, err := tenant.Snapshots(ctx, plain)
	check(t, err)
	_, set := tenant.SetPolicy(ctx, api.NewPolicy{Name: "plain", Match: []string{"none"}, Keep: api.Keep{Last: 1}})
	_, release := tenant.ReleaseDisks(ctx, "plain", api.PolicyRelease{Disks: []string{plain}})
	for i, err := range []error{set, release, tenant.DeletePolicy(ctx, "plain"),
		tenant.DeleteSnapshot(ctx, plain, snapshots[0].Name), tenant.DeleteSnapshot(ctx, plain, snapshots[1].Name)} {
		if !api.IsKind(err, api.Forbidden) {
			t.Errorf("request %d of a token with a prefix: %v", i, err)
		}
	}

	snapshot := c.snapshot("s", outlived)
	c.delete(plain, outlived)
	c.deleteSnapshot(snapshot)
}
