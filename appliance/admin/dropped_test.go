package admin

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta/disks"
	"petal/cluster/snapshot"
	"petal/tools/testenv"
)

// TestShorterRetentionWaits checks that no request with a token makes a schedule delete snapshots within the delay.
func TestShorterRetentionWaits(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	c, warnings := remoteClient(t, a, api.NewAccess{Name: "boss", Role: api.Admin}), ""
	c.OnWarning = func(text string) { warnings += text + "\n" }
	must(c.CreateDisk(ctx, api.NewDisk{Name: "data", Size: 1 << 20}))
	for i := range 4 {
		must(a.node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: fmt.Sprint("s", i)}}, []string{disks.ScheduleLabel + "x"}))
	}
	x := api.Schedule{Name: "x", Disks: []string{"data"}, Every: 366 * 24 * 60 * 60, Keep: api.Keep{Last: 9}}
	must(c.SetSchedule(ctx, x))
	x.Keep.Last = 1
	shorten := func(when string) disks.Deadline {
		t.Helper()
		warnings = ""
		must(c.SetSchedule(ctx, x))
		s := a.node.State()
		pending := s.PendingScheduleOf("x")
		if pending == nil || len(snapshot.Prunable(s, s.NamedSchedule("x"))) > 0 || s.Snapshot(s.Disk("data").ID, "s0") == nil {
			t.Fatalf("%s, the shorter retention applies immediately", when)
		}
		if !strings.Contains(warnings, "will then delete") || !strings.Contains(warnings, "data@s2") {
			t.Errorf("%s, the warnings do not name the snapshots:\n%s", when, warnings)
		}
		return pending.Due
	}
	if shorten("at first") != shorten("when repeated") {
		t.Error("repeating the request restarts the delay")
	}
	must(nil, c.DeleteSchedule(ctx, "x"))
	if shorten("in a new schedule of the same name") != shorten("when that is repeated") {
		t.Error("repeating the request restarts the delay")
	}
	x.DeleteNow = true
	if _, err := c.SetSchedule(ctx, x); !api.IsKind(err, api.Forbidden) {
		t.Errorf("a token has confirmed the change: %v", err)
	}
}

// TestListsChangeOnlyAsRead lets several hosts write back the same list at once. Only one of them may succeed.
func TestListsChangeOnlyAsRead(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	c := remoteClient(t, a, api.NewAccess{Name: "ci", Role: api.Operator})
	must(c.CreateDisk(ctx, api.NewDisk{Name: "data", Size: 1 << 20, NoExport: true}))
	target, version := a.admit.DefaultTarget("data"), api.NotExported
	for round, how := range []string{"share", "share", "acl", "mask"} {
		var hosts sync.WaitGroup
		errs, ctx := make([]error, 8), api.IfVersion(ctx, version)
		name := func(i int) []string { return []string{fmt.Sprintf("iqn.2026-11.host:%d-%d", round, i)} }
		for i := range errs {
			hosts.Go(func() {
				switch how {
				case "share":
					_, errs[i] = c.ShareDisk(ctx, "data", name(i))
				case "acl":
					_, errs[i] = c.SetACL(ctx, target, name(i))
				default:
					_, errs[i] = c.MaskLUN(ctx, target, 0, name(i))
				}
			})
		}
		hosts.Wait()
		now, err := c.Target(ctx, target)
		must(nil, err)
		list := now.Initiators
		if how == "mask" {
			list = now.LUNs[0].Initiators
		}
		for i, err := range errs {
			if won := slices.Equal(list, name(i)); won != (err == nil) {
				t.Errorf("%s: the list is %v, and host %d got: %v", how, list, i, err)
			}
		}
		if err := c.DeleteTarget(ctx, target, true); !api.IsKind(err, api.Unavailable) {
			t.Fatalf("%s: deleting the changed target: %v", how, err)
		}
		version = now.Version
	}
}
