package integration

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestLocks overwrites a disk that has an automatic lock, after the first node has failed. The webhook must receive the
// alarm, an admin token must not be able to remove the last good snapshot, and the snapshot must restore the data.
func TestLocks(t *testing.T) {
	testenv.Long(t)
	const size, piece = 8 << 20, 256 << 10
	h := startHook(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "8MiB", "--set", fmt.Sprintf("notify.webhook=%q", h.url), "--set", `notify.gather="100ms"`,
		"--set", `cluster.initial_trash="0s"`) // the trash would accept the deletion of a locked disk
	d.awaitVoters(3)
	ctx, second := t.Context(), d.clientOf(2)
	fill := func(text string) []byte {
		disk, data := d.disk(2), bytes.Repeat(blockOf(text), piece/4096)
		for off := uint64(0); off < size; off += piece {
			retryTimeouts(t, func() error { return disk.Write(ctx, off/uint64(disk.Capacity.BlockLength), data) })
		}
		return data
	}
	d.well("disk", "create", "scratch", "--open", "--size", "1MiB", "--scheme", "stripe")
	d.well("snapshot", "create", "scratch", "--name", "kept")
	d.well("snapshot", "lock", "scratch@kept", "--for", "1d")
	d.well("snapshot", "schedule", "set", "daily", "scratch", "--every", "1d", "--keep-last", "1", "--lock", "2d")
	d.well("snapshot", "schedule", "delete", "daily")
	h.await(t, "ATTENTION: schedule daily, which locks its snapshots, will be deleted")

	good := fill("good")
	d.well("snapshot", "create", "demo", "--name", "good")
	d.well("lock", "auto", "demo")
	token := d.well("access", "create", "stolen", "--role", "admin")
	d.play("kill", 1)
	fill("encrypted")
	// The node that takes over the examination may raise the alarm while the writes are in progress. The alarm then
	// keeps the share of that moment. The history follows the rest, except for a growth of less than 1%.
	var auto *api.AutoLock
	eventually(t, healLimit, "the whole disk counts as overwritten", func() bool {
		_, _ = second.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"demo"}}) // each snapshot starts an examination
		all, err := second.Locks(ctx)
		if err != nil {
			return false
		}
		auto = all.Disks[0].Auto
		return auto.Rewritten > 0.99
	})
	if !regexp.MustCompile(`^([5-9]\d|100)% of its data was overwritten or discarded since snapshot good`).MatchString(auto.Alarm) {
		t.Fatalf("the alarm is %q", auto.Alarm)
	}
	h.await(t, "ATTENTION: disk demo may be under attack by ransomware: "+auto.Alarm)

	stolen, err := api.NewRemoteClient(d.dashboard(2), token)
	if err != nil {
		t.Fatal(err)
	}
	refused := func(what string, kind api.Kind, err error) {
		t.Helper()
		if !api.IsKind(err, kind) || !strings.Contains(err.Error(), "locked") {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("deleting the snapshot", api.InUse, stolen.DeleteSnapshot(ctx, "demo", "good"))
	refused("deleting the disk", api.InUse, stolen.DeleteDisk(ctx, "demo", api.DeleteDisk{Force: true, Snapshots: true}))
	_, err = stolen.ChangeDisk(ctx, "demo", api.DiskChange{Scheme: new("stripe")})
	refused("removing the second copy", api.InUse, err)
	_, err = stolen.LockSnapshot(ctx, "demo", "good", api.Lock{For: 1})
	refused("shortening the lock", api.Invalid, err)
	_, err = stolen.AcceptLoss(ctx, api.AcceptLoss{Nodes: []string{"n1"}})
	refused("giving up the node that is down", api.Forbidden, err)

	d.play("start", 1)
	d.awaitHealthy()
	if status := d.petal("status", "--json").stdout; !strings.Contains(status, `"disk-overwritten"`) {
		t.Errorf("the status lacks the alarm: %s", status)
	}
	d.well("snapshot", "rollback", "demo@good", "--yes", "--force")
	d.well("lock", "dismiss", "demo", "--forget")
	h.await(t, "resolved: the alarm about overwritten data of disk demo is over")
	disk, got := d.disk(2), make([]byte, piece)
	for off := uint64(0); off < size; off += piece {
		if retryTimeouts(t, func() error { return disk.Read(ctx, off/uint64(disk.Capacity.BlockLength), got) }); !bytes.Equal(got, good) {
			t.Fatalf("the restored disk differs at offset %d", off)
		}
	}
}
