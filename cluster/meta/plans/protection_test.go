package plans_test

import (
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
)

// TestReducedProtectionAlerts lists the ways in which a command can take protection from a disk, and some that take none.
func TestReducedProtectionAlerts(t *testing.T) {
	type commands = []*metapb.Command
	base := MustCut(t, WithStores(t), "a", &metapb.CutDisk{Snapshot: "one"}, 1)
	a, b := base.Disk("a").ID, base.Disk("b").ID
	schedule := func(name string, every time.Duration, keep int, ids ...meta.ID) *metapb.Command {
		return meta.Command((&plans.Schedule{Name: name, Disks: ids, Every: every, Keep: plans.Keep{Last: keep}}).Command())
	}
	replication := func(to string, every time.Duration, keep int) *metapb.Command {
		x := plans.Replication{Disks: []meta.ID{a}, Names: []string{"a"}, To: strings.Fields(to), Token: []byte("t"), Every: every, Keep: keep}
		return meta.Command(x.Command())
	}
	policy := func(changes ...func(*plans.Policy)) *metapb.Command {
		c := hourly("p", "a", changes...).Command()
		c.Now = true
		return meta.Command(c)
	}
	scheduled, replicated := commands{schedule("s", time.Hour, 9, a, b)}, commands{replication("x", time.Hour, 9)}
	planned, member := commands{planCmd(base, 1, "far", true, "a")}, commands{policy()}
	removePlan := meta.Command(&metapb.RemoveBackupPlan{Id: new(meta.ID{1})[:]})
	removeSchedule := meta.Command(&metapb.RemoveSchedule{Name: "s"})
	deleteDisk := meta.Command(&metapb.DeleteDisk{Name: "a", Snapshots: true})
	trash := meta.Command(&metapb.SetTrash{KeepS: 3600})
	yield := CutOf(base, "a", 2, &metapb.CutDisk{Snapshot: "yielded", Replica: metapb.ReplicaRule_YIELD})
	for _, x := range []struct {
		before commands
		cmd    *metapb.Command
		want   string // empty for no alert
	}{
		{scheduled, removeSchedule, "disks a and b: the snapshots of schedule s have ended"},
		{scheduled, schedule("s", time.Hour, 9, a), "disk b: the snapshots of schedule s have ended"},
		{scheduled, schedule("s", LockDay, 9, a, b), "are now made every 24h instead of every 1h"},
		{scheduled, schedule("s", time.Hour, 2, a, b), "limited to 2 newest instead of 9 newest"},
		{scheduled, schedule("s", time.Minute, 99, a, b), ""},
		{scheduled, deleteDisk, "disk a: the snapshots of schedule s have ended"},
		{append(scheduled, trash), deleteDisk, "disk a: the snapshots of schedule s have ended"},
		{append(scheduled, yield[0]), yield[1], "disk a: the snapshots of schedule s have ended"},
		{append(scheduled, schedule("t", time.Hour, 9, a, b)), removeSchedule, ""},
		{append(scheduled, schedule("t", LockDay, 9, a, b)), removeSchedule, "have ended"},

		{replicated, meta.Command(&metapb.RemoveReplication{Disk: a[:]}), "the transfers to replica a at x have ended"},
		{replicated, replication("y", time.Hour, 9), "at x have ended"},
		{replicated, replication("y x", time.Hour, 9), ""},
		{replicated, replication("x", 0, 9), "no longer made every 1h"},
		{replicated, replication("x", time.Hour, 1), "limited to 1 newest"},

		{planned, removePlan, "disk a: the backups to store far have ended"},
		{planned, planCmd(base, 2, "far", false, "a"), "no longer locked"},
		{planned, manualCmd(base, "a", time.Hour), "kept for 1h instead of 24h"},
		{planned, planCmd(base, 2, "far", true, "a", "b"), ""},
		{append(planned, planCmd(base, 2, "near", false, "a")), removePlan, "to store far have ended"},
		{append(planned, policy()), removePlan, "every 24h instead of every 1h"},
		{nil, meta.Command(&metapb.RemoveBackupStore{Name: "far"}), "store far is removed"},

		{member, meta.Command(&metapb.RemovePolicy{Name: "p"}), "the snapshots of policy p have ended"},
		{member, policy(func(p *plans.Policy) { p.Snapshots = plans.Schedule{} }), "the snapshots of policy p have ended"},
		{member, policy(func(p *plans.Policy) { p.Backups.Store = "near" }), "to store far have ended"},
		{member, policy(func(p *plans.Policy) { p.Backups.Every *= 2 }), "every 2d instead of every 24h"},
		{member, policy(func(p *plans.Policy) { p.Backups.KeepFor /= 2 }), "kept for 5d instead of 10d"},
		{member, policy(func(p *plans.Policy) { p.Except = []string{"a"} }), "policy p selects fewer new disks"},
		{member, manualCmd(base, "b", LockDay), ""},
		{member, renameCmd("a", "c"), ""}, // it stays a member
		{member, deleteDisk, ""},          // its backups have their own alert
		{append(member, trash), deleteDisk, ""},
		{append(member, renameCmd("a", "c")), releaseCmd("p", a), "disk c: the backups to store far have ended"},
		{append(member, renameCmd("a", "c"), trash, meta.Command(&metapb.DeleteDisk{Name: "c", Snapshots: true})), releaseCmd("p", a), "have ended"},
		{append(member, yield[0]), yield[1], "the snapshots of policy p have ended"},
	} {
		x.cmd.Caller = "token ci"
		old := With(t, base, x.before...)
		var got []string
		for _, e := range With(t, old, x.cmd).Events()[len(old.Events()):] {
			if e.Code == "protection.reduced" {
				got = append(got, e.Text+" by "+e.Caller)
			}
		}
		if x.want == "" && got != nil || x.want != "" && (len(got) != 1 || !strings.Contains(got[0], x.want) || !strings.HasSuffix(got[0], "token ci")) {
			t.Errorf("%v: the alerts are %q, want %q", x.cmd, got, x.want)
		}
	}
	if s := With(t, AtRelease(With(t, base, scheduled...), 5), removeSchedule); countEvents(s, "protection.reduced") > 0 {
		t.Error("the event is logged although nodes of petal 0.4 would not log it")
	}
}

// TestFewerCopiesAlert checks that a conversion alerts once if its scheme survives fewer failures, and that a mere copy does not.
func TestFewerCopiesAlert(t *testing.T) {
	for _, x := range []struct {
		from, to string
		replaces bool
		alerts   int
	}{
		{"mirror", "stripe", true, 1}, {"mirror3", "mirror", true, 1},
		{"mirror", "mirror", true, 0}, {"stripe", "mirror", true, 0}, {"mirror", "stripe", false, 0},
	} {
		begin := CopyOf("copy", 2, "a", x.to)
		begin.GetCreateDisk().Replaces = x.replaces
		s := With(t, ClusterOf(t, 3), DiskOf("a", 1, x.from), begin, DiskOf("b", 3, "stripe"))
		if got := countEvents(s, plans.ProtectionReduced); got != x.alerts {
			t.Errorf("%+v: %d alerts", x, got)
		}
	}
}
