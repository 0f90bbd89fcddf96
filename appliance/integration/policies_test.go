package integration

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// awaitProtected waits until a disk has a snapshot of the policy "vms" and a backup, and returns that snapshot.
func (d *demo) awaitProtected(name string) api.Snapshot {
	d.t.Helper()
	var all []api.Snapshot
	eventually(d.t, healLimit, name+" has a snapshot and a backup", func() bool {
		disk, _ := d.client().Disk(d.t.Context(), name)
		all, _ = d.client().Snapshots(d.t.Context(), name)
		all = slices.DeleteFunc(all, func(x api.Snapshot) bool { return x.Labels["schedule"] != "policy/vms" })
		return disk.LastBackup != nil && len(all) > 0
	})
	return all[0]
}

// TestPolicyCoversProxmox lets the plugin create, move and free volumes that a policy with locks protects.
func TestPolicyCoversProxmox(t *testing.T) {
	testenv.Long(t)
	d, token := startProxmoxCluster(t)
	p, v := newLocalProxmox(t), newVault(t, nil)
	d.well("trash", "set", "--keep", "off")
	d.well(v.add("offsite")...)
	p.do(fmt.Sprintf(`add_storage($_, 'petal-nodes' => '%s', 'petal-token' => '%s') for qw(fast slow);`, d.apiAddresses(), token) +
		`vdisk_alloc($_, 100, 'raw', undef, 1024) for qw(fast slow)`)
	d.well("policy", "set", "vms", "--match", "pve-*", "--every", "30d", "--keep-last", "2", "--lock", "30d", "--backup", "offsite", "--backup-every", "366d")
	first, second := d.awaitProtected("pve-fast.vm-100-disk-0"), d.awaitProtected("pve-slow.vm-100-disk-0")
	if first.Cut != second.Cut || first.LockedUntil == nil {
		t.Errorf("the disks of one guest have the snapshots %+v and %+v", first, second)
	}

	// A new volume needs no command. The disk that is already in its group gets no further snapshot.
	p.do(`vdisk_alloc('fast', $_, 'raw', undef, 1024) for 100, 101`)
	d.awaitProtected("pve-fast.vm-100-disk-1")
	d.awaitProtected("pve-fast.vm-101-disk-0")
	if !bytes.Equal(v.image("pve-fast.vm-101-disk-0"), make([]byte, 1<<20)) {
		t.Error("the backup of the new volume is wrong")
	}
	if list := d.well("snapshot", "list", first.Disk); strings.Count(list, "@policy:vms-") != 1 {
		t.Errorf("the snapshots are\n%s", list)
	}

	p.do(`
		is_deeply(volume_snapshot_info('fast:vm-101-disk-0'), {});
		volume_snapshot('fast:vm-101-disk-0', 'One');
		activate_volumes(['fast:vm-101-disk-0'], 'One');`)
	if policies, err := d.client().Policies(t.Context()); err != nil || len(policies[0].Disks) != 4 {
		t.Errorf("with a view, the policies are %+v, %v", policies, err)
	}
	p.do(`
		local $SIG{__WARN__} = sub { die @_ if $_[0] !~ /is in the trash/ };
		is(rename_volume('fast:vm-101-disk-0', 102), 'fast:vm-102-disk-0');
		vdisk_free("fast:vm-$_") for qw(100-disk-0 100-disk-1 102-disk-0);`)
	d.well("disk", "delete", second.Disk)
	d.wantOnlyDemo()
}

// TestPolicyWithManyDisks measures how long the first snapshots and backups of 2,000 disks take, and what the nodes do between them.
func TestPolicyWithManyDisks(t *testing.T) {
	testenv.Long(t)
	const count = 2000
	d, v := startDemo(t, t.TempDir(), "--size", "1MiB"), newVault(t, nil)
	ctx, c := t.Context(), d.client()
	d.well(v.add("offsite")...)
	d.inParallel(count, func(i int) error {
		_, err := c.CreateDisk(ctx, api.NewDisk{Name: fmt.Sprintf("pve-vm-%d-disk-%d", i/2, i%2), Size: 1 << 20, NoExport: true})
		return err
	})
	began, used := time.Now(), d.processorTime()
	d.well("policy", "set", "vms", "--match", "pve-*", "--every", "30d", "--keep-last", "1", "--lock", "30d", "--backup", "offsite", "--backup-every", "366d")
	await := func(what string, done func(api.Disk) bool) {
		poll := time.NewTicker(2 * time.Second) // a list costs more than the work for a disk
		defer poll.Stop()
		eventually(t, 10*healLimit, what, func() bool {
			<-poll.C
			all, err := api.DiskSearch{Prefix: "pve-"}.At(ctx, c)
			return err == nil && !slices.ContainsFunc(all, func(x api.Disk) bool { return !done(x) })
		})
		t.Logf("%s after %v, with %v of processor time", what, time.Since(began).Round(time.Second), d.processorTime()-used)
	}
	await("all disks have both snapshots", func(x api.Disk) bool { return x.PolicySnapshots == 2 })
	await("all disks have a backup", func(x api.Disk) bool { return x.LastBackup != nil })
	if st := d.status(); st.State != api.StatusOK {
		t.Errorf("the problems are %q", st.Problems)
	}
	if events := d.well("events"); !strings.Contains(events, "set policy vms") {
		t.Error("the members have flooded the events")
	}
}
