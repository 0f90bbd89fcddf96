package admin

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/server"
)

// remoteClient creates a token, and returns a client that uses it as if over the network.
func remoteClient(t *testing.T, a *core, n api.NewAccess) *api.Client {
	succeeds(t)(a.api.CreateAccess(t.Context(), n))
	return clientOf(a, api.Caller{Name: "token " + n.Name, Access: n.Name, Role: n.Role, Prefix: n.Prefix, Host: n.Host})
}

// clientOf returns a client whose requests come from the given caller, as if over the network.
func clientOf(a *core, who api.Caller) *api.Client {
	known := &server.Authenticator{Refused: func(netip.Addr, string) {}, Known: func([32]byte) (api.Caller, error) { return who, nil }}
	return api.NewHandlerClient(server.RemoteHandler(a.api, "test", http.NotFoundHandler(), known), api.AccessToken{}.String(), "127.0.0.1:1")
}

// succeeds returns a function that ends the test if its second argument is an error.
func succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestLocksCountAgainstQuota tries each way in which a token can lock space.
func TestLocksCountAgainstQuota(t *testing.T) {
	const size, day = 8 << 20, 24 * 60 * 60
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	c := remoteClient(t, a, api.NewAccess{Name: "ci", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "ci.", Quota: 4 * size}})
	refused := func(what string, kind api.Kind) func(any, error) {
		return func(_ any, err error) {
			t.Helper()
			if !api.IsKind(err, kind) {
				t.Errorf("%s: %v, want %s", what, err, kind)
			}
		}
	}
	must(a.api.SetTrash(ctx, api.TrashChange{Keep: day}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "ci.a", Size: size}))
	for i := range 5 {
		must(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"ci.a"}, Name: fmt.Sprint("s", i)}))
	}
	hourly := api.Schedule{Name: "ci.s", Disks: []string{"ci.a"}, Every: 3600, Keep: api.Keep{Last: 1}, Lock: day}
	refused("a schedule that locks more than the quota", api.NoSpace)(c.SetSchedule(ctx, hourly))
	refused("an automatic lock", api.Forbidden)(c.SetAutoLock(ctx, "ci.a", api.Lock{For: day}))

	for i := range 3 {
		must(c.LockSnapshot(ctx, "ci.a", fmt.Sprint("s", i), api.Lock{For: day}))
	}
	refused("a lock beyond the quota", api.NoSpace)(c.LockSnapshot(ctx, "ci.a", "s3", api.Lock{For: day}))
	refused("a disk beside the locks", api.NoSpace)(c.CreateDisk(ctx, api.NewDisk{Name: "ci.b", Size: size}))
	must(c.LockSnapshot(ctx, "ci.a", "s0", api.Lock{For: 2 * day}))
	must(a.api.LockSnapshot(ctx, "ci.a", "s4", api.Lock{For: day})) // a quota does not limit the administrator's locks

	must(nil, c.DeleteDisk(ctx, "ci.a", api.DeleteDisk{Snapshots: true, Force: true}))
	refused("a disk beside locks in the trash", api.NoSpace)(c.CreateDisk(ctx, api.NewDisk{Name: "ci.b", Size: 2 * size}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "ci.b", Size: size}))
}
