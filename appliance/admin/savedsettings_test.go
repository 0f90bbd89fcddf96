package admin

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/internal/lists"
	"petal/appliance/rebuild"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// TestEverySettingIsSaved fails when a record of the cluster state gains a field that is in neither list.
func TestEverySettingIsSaved(t *testing.T) {
	for _, x := range []struct {
		record         any
		saved, leftOut string
	}{
		{disks.Disk{}, "ID Name Size WriteBack ReadOnly Family Created Replica Limits ByMap Labels",
			// The backup has the block size and the loss. A replication is set again by hand. The rest is the state of the moment.
			"BlockSize Loss Sender OtherRules Epoch FirstEpoch Held ReadsHeld VVer Revoked Resets HardResets Slowed Copy Trash"},
		{disks.Limits{}, "IOPS Bandwidth Burst", ""},
		{placement.Classes{}, "Copies Shards", ""},
		{exports.Target{}, "Name LUNs ACL CHAP Users Subnets Nodes PortalGroups WithDisk", ""},
		{exports.LUN{}, "Number Disk Mask", ""},
		{exports.CHAP{}, "User Secret MutualUser MutualSecret", ""},
		{exports.Guard{}, "Target Closed", ""},
		{exports.InitiatorGroup{}, "Name Initiators System", "Secret"},                            // a host takes it from its targets
		{exports.Rules{}, "targets discovery groups guards", "exports retired remembered former"}, // derived, or about the past
		{plans.Schedule{}, "Name Disks Every At Zone Keep Lock", "Charged"},                       // the quotas belong to tokens
		{plans.BackupPlan{}, "Schedule Store KeepFor Lock Policy", "ID Created Replicated Last ExpiryPaused muted"},
		{plans.BackupStore{}, "Name Recipients Limit Verify LendKey SaveSettings",
			"URL Endpoint Region CA Secrets Origin Locks KeyChecked ProofRound"}, // the command gives the place, and the new cluster derives the rest
	} {
		var fields []string
		for f := range reflect.TypeOf(x.record).Fields() {
			fields = append(fields, f.Name)
		}
		listed := strings.Fields(x.saved + " " + x.leftOut)
		if more, gone := lists.Without(fields, listed), lists.Without(listed, fields); len(more)+len(gone) > 0 {
			t.Errorf("%T has the new fields %v, and no longer %v: save a new setting in savedsettings.go and restore it in package rebuild, "+
				"or list it here as left out", x.record, more, gone)
		}
	}
}

func savedOf(t *testing.T, a *core) *rebuild.Settings {
	t.Helper()
	s, err := a.api.SavedSettings(a.node.State())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestRestoreAccess checks that saved rules come back exactly, and that no existing rule can widen them.
func TestRestoreAccess(t *testing.T) {
	const web, stranger = "iqn.2026-11.host:web", "iqn.2026-11.host:stranger"
	a, ctx, ok := loneService(t), t.Context(), succeeds(t)
	refused := func(kind api.Kind, x api.SavedAccess) {
		t.Helper()
		if err := a.api.RestoreAccess(ctx, x); !api.IsKind(err, kind) {
			t.Errorf("%+v: the error is %v, want the kind %s", x, err, kind)
		}
	}
	for _, name := range []string{"a", "b", "c"} {
		ok(a.api.CreateDisk(ctx, api.NewDisk{Name: name, Size: 1 << 20, NoExport: true}))
	}
	shared := api.CHAPAccount{User: "all", Secret: "secret of all", MutualUser: "target", MutualSecret: "secret of the target"}
	host := api.SavedGroup{Name: "web", Initiators: []string{web}, System: "linux"}
	rules := api.SavedRules{Initiators: []string{"web"}, Subnets: []string{"192.0.2.0/24"}, Nodes: []string{"n1"}, PortalGroups: []uint16{2},
		Accounts: []api.SavedAccount{{CHAPAccount: shared}, {For: stranger, CHAPAccount: api.CHAPAccount{User: "own", Secret: "secret of its own"}}}}
	target := api.SavedTarget{Name: "iqn.2026-11.old:t", SavedRules: rules, WithDisk: true,
		LUNs: []api.LUN{{Number: 7, Disk: "a", Initiators: []string{"web"}}}}
	guard := api.SavedGuard{Name: "c", SavedRules: rules}
	for range 2 {
		for _, x := range []api.SavedAccess{{Discovery: &shared}, {Group: &host}, {Target: &target}, {Disk: &guard}} {
			ok(nil, a.api.RestoreAccess(ctx, x))
		}
		s := savedOf(t, a)
		got, want := []any{s.Discovery, s.Groups, s.Targets, s.Disks[2].Rules}, []any{&shared, []api.SavedGroup{host}, []api.SavedTarget{target}, &guard}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("the rules are\n%+v, want\n%+v", got, want)
		}
	}

	refused(api.Invalid, api.SavedAccess{})
	refused(api.Invalid, api.SavedAccess{Group: &host, Target: &target})
	refused(api.Exists, api.SavedAccess{Group: &api.SavedGroup{Name: "web"}})
	refused(api.NotFound, api.SavedAccess{Target: &api.SavedTarget{Name: "iqn.2026-11.old:u", SavedRules: api.SavedRules{Nodes: []string{"gone"}}}})
	target.LUNs = []api.LUN{{Number: 8, Disk: "b"}}
	for _, narrow := range []func(*api.SavedRules){
		func(r *api.SavedRules) { r.Initiators = []string{stranger} },
		func(r *api.SavedRules) { r.Subnets = []string{"198.51.100.0/24"} },
		func(r *api.SavedRules) { r.PortalGroups = []uint16{1} },
		func(r *api.SavedRules) { r.Accounts = r.Accounts[1:] },
	} {
		saved := target
		narrow(&saved.SavedRules)
		refused(api.Exists, api.SavedAccess{Target: &saved})
	}
	open := target
	open.Name = "iqn.2026-11.old:open"
	ok(a.api.CreateTarget(ctx, open.Name))
	refused(api.Exists, api.SavedAccess{Target: &open})
	if s := a.node.State(); len(s.Exports(s.Disk("b").ID)) > 0 {
		t.Error("a refused request has exported a disk")
	}
	ok(nil, a.api.RestoreAccess(ctx, api.SavedAccess{Target: &target}))
	if !slices.ContainsFunc(savedOf(t, a).Targets, func(x api.SavedTarget) bool { return len(x.LUNs) == 2 }) {
		t.Error("the second LUN is missing")
	}
}
