package admin

import (
	"errors"
	"testing"

	"petal/appliance/api"
	"petal/appliance/export"
	"petal/tools/testenv"
)

// TestLUNOfAbsentHost checks that a new disk does not get a LUN to which a returning host would send its queued writes.
func TestLUNOfAbsentHost(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	ctx := t.Context()
	for name, remove := range map[string]func(c *api.Client, force bool) error{
		"delete the disk": func(c *api.Client, force bool) error {
			return c.DeleteDisk(ctx, "copy", api.DeleteDisk{Snapshots: true, Force: force})
		},
		"unmap the disk":    func(c *api.Client, force bool) error { return c.UnmapLUN(ctx, copyTarget, 0, force) },
		"delete the target": func(c *api.Client, force bool) error { return c.DeleteTarget(ctx, copyTarget, force) },
		"rename the target": func(c *api.Client, force bool) error {
			_, err := c.RenameTarget(ctx, copyTarget, api.Rename{Name: copyTarget + "2", Force: force})
			return err
		},
	} {
		for _, c := range []struct {
			host  string
			count map[string]int
			lun   uint16
		}{
			{"none", nil, 0},
			{"shut out", map[string]int{export.Lost.Key(copyTarget): 1, export.ShutOut.Key(copyTarget): 1}, 1},
			{"retrying", map[string]int{export.Retrying.Key(copyTarget): 1}, 1},
			{"lost", map[string]int{export.Lost.Key(copyTarget): 1}, 1},
			{"moving", map[string]int{export.Expected.Key(copyTarget): 1}, 1},
		} {
			t.Run(name+"/"+c.host, func(t *testing.T) {
				x := newExportedCopy(t)
				x.sessions(func() map[string]int { return c.count })
				allowed := c.host == "none" || c.host == "retrying"
				if err := remove(x.client, false); allowed != (err == nil) || !allowed && !api.IsKind(err, api.InUse) {
					t.Fatalf("without force: %v", err)
				}
				if !allowed {
					succeeds(t)(nil, remove(x.client, true))
				}
				d, err := x.client.CreateDisk(ctx, api.NewDisk{Name: "next", Size: 1 << 20, Target: copyTarget, Open: true})
				if err != nil || len(d.Exports) != 1 || d.Exports[0].LUN != c.lun {
					t.Errorf("the next disk is exported at %v, want LUN %d (error: %v)", d.Exports, c.lun, err)
				}
			})
		}
	}
}

// TestTakingFromAbsentHost checks that a disk does not leave a host that may have it mounted. A rollback would otherwise not know of that
// host, which could then get the disk back and resend its writes.
func TestTakingFromAbsentHost(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx := serviceWithHosts(t), t.Context()
	lost := map[string]int{export.Lost.Key(a.admit.DefaultTarget("one")): 1}
	a.node.Sessions.Serve(func() map[string]int { return lost }, func(string) []string { return nil })
	_, err := a.api.ChangeHost(ctx, "web1", api.HostChange{RemoveDisks: []string{"one"}})
	for _, err := range []error{err, a.api.RemoveHost(ctx, "web1", false)} {
		if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != api.HostAbsent {
			t.Errorf("the error is %v", err)
		}
	}
	succeeds(t)(a.api.ChangeHost(ctx, "web2", api.HostChange{RemoveDisks: []string{"two"}}))
	succeeds(t)(a.api.ChangeHost(ctx, "web1", api.HostChange{RemoveDisks: []string{"one"}, Force: true}))
}

// TestTakingSharedDiskFromAbsentHost is TestTakingFromAbsentHost for a disk that stays in its target, where another host may change it.
func TestTakingSharedDiskFromAbsentHost(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, must := serviceWithHosts(t), t.Context(), succeeds(t)
	target := a.admit.DefaultTarget("one")
	count := map[string]int{export.Lost.Key(target): 1}
	a.node.Sessions.Serve(func() map[string]int { return count }, func(string) []string { return nil })
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{AddDisks: []string{"one"}, Shared: true}))
	for _, c := range []api.HostChange{
		{RemoveDisks: []string{"one"}},
		{RemoveInitiators: a.node.State().Initiators("web1"), AddInitiators: []string{"iqn.2026-11.host:successor"}},
	} {
		_, err := a.api.ChangeHost(ctx, "web1", c)
		if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != api.HostAbsent {
			t.Errorf("the error of %+v is %v", c, err)
		}
	}
	count[export.ShutOut.Key(target)] = 1 // the absent host is a third one
	must(a.api.ChangeHost(ctx, "web1", api.HostChange{RemoveDisks: []string{"one"}}))
}

// TestHostThatResumes tries each way to admit a host again that was shut out while it had a session.
func TestHostThatResumes(t *testing.T) {
	testenv.PastLoss(t)
	t.Run("it retries", func(t *testing.T) { admitAgain(t, export.Retrying, api.HostResumes) })
	t.Run("it is silent", func(t *testing.T) { admitAgain(t, export.ShutOut, api.HostShutOut) })
}

func admitAgain(t *testing.T, kind export.Absence, code api.Code) {
	a, ctx, must := serviceWithHosts(t), t.Context(), succeeds(t)
	target, old := a.admit.DefaultTarget("one"), a.node.State().Initiators("web1")[0]
	must(a.api.ChangeHost(ctx, "web1", api.HostChange{RemoveDisks: []string{"one"}}))
	key := kind.Key(target)
	a.node.Sessions.Serve(func() map[string]int { return map[string]int{key: 1} },
		func(name string) []string { return map[string][]string{key: {old}}[name] })
	wantRefusal := func(_ any, err error) {
		t.Helper()
		if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != code {
			t.Errorf("the error is %v", err)
		}
	}
	wantRefusal(a.api.ShareDisk(ctx, "one", []string{"web1"}))
	wantRefusal(nil, a.api.RestoreAccess(ctx, api.SavedAccess{Target: &api.SavedTarget{Name: target}}))
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{AddDisks: []string{"one"}}))
	wantRefusal(a.api.SetACL(ctx, target, []string{"web2", old}))
	wantRefusal(a.api.SetACL(ctx, target, nil))
	wantRefusal(a.api.ShareDisk(ctx, "one", []string{"web1", "web2"}))
	wantRefusal(a.api.ChangeGroup(ctx, "web2", api.GroupChange{Add: []string{old}}))
	wantRefusal(a.api.ChangeHost(ctx, "web2", api.HostChange{AddInitiators: []string{old}}))
	wantRefusal(a.api.ChangeHost(ctx, "web1", api.HostChange{AddDisks: []string{"one"}, Shared: true}))
	must(a.api.SetACL(ctx, target, []string{"web2", "iqn.2026-11.host:other"}))
	must(nil, a.api.DeleteDisk(ctx, "one", api.DeleteDisk{Snapshots: true, Force: true}))
	wantRefusal(a.api.RestoreTrash(ctx, a.node.State().Trash()[0].Name, api.Restore{Host: "web1"}))
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{AddDisks: []string{"one"}}))
	must(a.api.SetACL(api.Forced(ctx), target, []string{"web2", old}))
}

// TestRestoreAtLUNInUse checks that saved settings do not put a disk where the hosts of another one may still write.
func TestRestoreAtLUNInUse(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	must(nil, x.client.UnmapLUN(ctx, copyTarget, 0, true))
	saved := api.SavedAccess{Target: &api.SavedTarget{Name: copyTarget, LUNs: []api.LUN{{Number: 0, Disk: "data"}}}}
	err := x.api.RestoreAccess(ctx, saved)
	if luns := x.node.State().Target(copyTarget).LUNs; !api.IsKind(err, api.InUse) || len(luns) > 0 {
		t.Fatalf("the target has the LUNs %v, and the error is %v", luns, err)
	}
	must(x.client.MapDisk(ctx, copyTarget, api.Mapping{Disk: "data", LUN: new(uint16), Open: true, Force: true}))
	must(nil, x.api.RestoreAccess(ctx, saved))
}
