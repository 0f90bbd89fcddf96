package admin

import (
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

func TestTokenMakesNothingThatOutlivesIt(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, must, forbidden := loneService(t), t.Context(), succeeds(t), forbids(t)
	const hour, password = 3600, "a long enough password"
	must(a.api.AddUser(ctx, api.NewUser{Name: "anna", Role: api.Operator, Password: password}))
	c := remoteClient(t, a, api.NewAccess{Name: "brief", Role: api.Admin, Seconds: 2 * hour})
	forbidden(c.CreateAccess(ctx, api.NewAccess{Name: "x", Role: api.Viewer}))
	forbidden(c.CreateAccess(ctx, api.NewAccess{Name: "x", Role: api.Viewer, Seconds: 3 * hour}))
	forbidden(c.Users().Add(ctx, api.NewUser{Name: "bob", Role: api.Viewer, Password: password}))
	forbidden(c.Users().Change(ctx, "anna", api.UserChange{Password: password}))
	forbidden(c.Users().Change(ctx, "anna", api.UserChange{Role: api.Admin}))
	forbidden(c.OIDC().Set(ctx, api.OIDCChange{AdminGroups: &[]string{"everyone"}}))
	a.conf.Cluster.Listen = "127.0.0.1:0" // without it, nobody gets a join token
	forbidden(c.CreateToken(ctx, api.NewToken{}))
	must(c.Users().Change(ctx, "anna", api.UserChange{Role: api.Creator}))

	if made, err := c.CreateAccess(ctx, api.NewAccess{Name: "shorter", Role: api.Viewer, Seconds: hour}); err != nil || made.Maker != "token brief" {
		t.Fatalf("%+v, %v", made, err)
	}
	if err := a.api.RemoveAccessWith(ctx, "brief", api.Removal{}); !api.IsKind(err, api.InUse) {
		t.Errorf("the removal of the maker: %v", err)
	}
	must(nil, a.api.RemoveAccessWith(ctx, "brief", api.Removal{MadeTokens: api.RemoveMade}))
	if left := a.node.State().Access(); len(left) > 0 {
		t.Errorf("%+v", left)
	}
}

func TestOnlyAdminsSeeWhichPersonMadeAToken(t *testing.T) {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	must(a.api.AddUser(ctx, api.NewUser{Name: "anna", Role: api.Admin, Password: "a long enough password"}))
	must(clientOf(a, api.Caller{Name: "user anna", Role: api.Admin}).CreateAccess(ctx, api.NewAccess{Name: "ci", Role: api.Viewer}))
	for role, want := range map[api.Role]string{api.Admin: "user anna", api.Operator: "user (hidden)"} {
		if all, err := clientOf(a, api.Caller{Name: "user bob", Role: role}).AccessTokens(ctx); err != nil || all[0].Maker != want {
			t.Errorf("the role %s sees %+v, %v", role, all, err)
		}
	}
}
