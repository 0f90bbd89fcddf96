package admin

import (
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

const formerHost, presentHost = "iqn.2026-11.host:former", "iqn.2026-11.host:present"

// handOver rolls the disk back while only formerHost has it, and then gives it to presentHost. It returns the entry of the trash.
func (x *exportedCopy) handOver() *disks.Disk {
	ctx, must := x.t.Context(), succeeds(x.t)
	must(nil, x.node.Submit(ctx, &metapb.SetTrash{KeepS: 3600}))
	must(x.client.SetACL(ctx, copyTarget, []string{formerHost}))
	must(x.rollBackTo("one"))
	must(x.client.SetACL(ctx, copyTarget, []string{presentHost}))
	return x.node.State().Trash()[0]
}

// interruptRestore restores an entry as the disk "old" for a new host, and ends before that host has the disk.
func (x *exportedCopy) interruptRestore(entry *disks.Disk) {
	ctx, must := x.t.Context(), succeeds(x.t)
	must(nil, x.api.trash.updateRules(ctx, x.node.State(), entry, "web"))
	must(nil, x.node.Submit(ctx, &metapb.RestoreTrash{Entry: uint64(entry.Trash.Number), Name: "old"}))
}

// TestRestoreForHostIsInterrupted checks that the former host does not get the disk instead of the new one.
func TestRestoreForHostIsInterrupted(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	x.interruptRestore(x.handOver())

	must(x.client.SetACL(ctx, copyTarget, nil))
	if got, err := x.client.MapDisk(ctx, copyTarget, api.Mapping{Disk: "old"}); !api.IsKind(err, api.Invalid) {
		t.Fatalf("an open target has the LUNs %+v (error: %v)", got.LUNs, err)
	}
	must(x.client.SetACL(ctx, copyTarget, []string{presentHost}))
	must(x.client.MapDisk(ctx, copyTarget, api.Mapping{Disk: "old"}))
	if !strings.Contains(x.warnings, "it is now for all hosts of target "+copyTarget) {
		t.Errorf("the warnings are %q", x.warnings)
	}
}

// TestInterruptedRestoreKeepsSubnets checks that rules which admit no initiator still limit the addresses of a disk's next hosts.
func TestInterruptedRestoreKeepsSubnets(t *testing.T) {
	testenv.PastLoss(t)
	const emptyTarget = copyTarget + "-empty"
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	must(x.client.LimitTarget(ctx, copyTarget, api.TargetLimits{Subnets: &[]string{"192.0.2.0/24"}}))
	x.interruptRestore(x.handOver())

	must(x.client.LimitTarget(ctx, copyTarget, api.TargetLimits{Subnets: &[]string{}}))
	if got, err := x.client.MapDisk(ctx, copyTarget, api.Mapping{Disk: "old"}); !api.IsKind(err, api.InUse) {
		t.Fatalf("a target without subnets has the LUNs %+v (error: %v)", got.LUNs, err)
	}
	must(x.client.CreateTarget(ctx, emptyTarget))
	must(x.client.SetACL(ctx, emptyTarget, []string{presentHost}))
	must(x.client.MapDisk(ctx, emptyTarget, api.Mapping{Disk: "old"}))
	if got := x.node.State().Target(emptyTarget).Subnets; len(got) != 1 || got[0].String() != "192.0.2.0/24" {
		t.Errorf("the target has the subnets %v", got)
	}
}

// TestRestoreBeyondPrefix checks that a token does not get the secrets of a disk that has left its prefix.
func TestRestoreBeyondPrefix(t *testing.T) {
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	entry := x.handOver()
	must(x.client.SetACL(ctx, copyTarget, []string{formerHost}))
	must(x.client.SetCHAP(ctx, copyTarget, api.CHAPAccount{User: "other", Secret: "twelve-letters"}))
	must(x.client.ChangeDisk(ctx, "copy", api.DiskChange{Name: new("theirs")}))

	c := remoteClient(t, x.core, api.NewAccess{Name: "narrow", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "co"}})
	c.OnWarning = x.client.OnWarning
	must(c.RestoreTrash(ctx, entry.Name, api.Restore{}))
	g, _, err := x.node.Targets.GuardOf(x.node.State(), x.disk())
	if err != nil || len(g.Accounts) > 0 || !slices.Equal(g.Initiators, []string{formerHost}) || !strings.Contains(x.warnings, "time of the rollback") {
		t.Errorf("the rules are %+v, and the warnings %q (error: %v)", g, x.warnings, err)
	}
}

// TestNoTokenBypassesTheTrash checks that not even an admin's token deletes, rolls back or shrinks a disk permanently.
func TestNoTokenBypassesTheTrash(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx := newExportedCopy(t), t.Context()
	succeeds(t)(nil, x.node.Submit(ctx, &metapb.SetTrash{KeepS: 3600}))
	c, before := remoteClient(t, x.core, api.NewAccess{Name: "stolen", Role: api.Admin}), x.disk()
	for what, err := range map[string]error{
		"rollback": errorOf(c.RollBack(ctx, "copy", api.Rollback{Snapshot: "one", Permanently: true})),
		"shrink":   errorOf(c.ChangeDisk(ctx, "copy", api.DiskChange{Size: new(uint64(4096)), Shrink: true, Permanently: true})),
		"deletion": c.DeleteDisk(ctx, "copy", api.DeleteDisk{Snapshots: true, Permanently: true}),
	} {
		if !api.IsKind(err, api.Forbidden) {
			t.Errorf("a permanent %s: %v", what, err)
		}
	}
	if x.disk() != before {
		t.Errorf("the disk has changed to %+v", x.disk())
	}
}
