package admin

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
	"petal/cluster/query"
	"petal/cluster/times"
	"petal/placement"
	"petal/tools/testenv"
)

// crowdedService returns a node that has room for 6 MiB. The disk filler has the rest.
func crowdedService(t *testing.T) *core {
	must, dir := succeeds(t), t.TempDir()
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 * mib, Times: times.Default().Scale(15),
		Bricks: []cluster.BrickOptions{{Path: filepath.Join(dir, "a"), Journal: 64 * mib, Segment: 4 * mib, Capacity: 128 * mib}}})
	must(nil, err)
	t.Cleanup(func() { node.Close(context.Background()) })
	a := serviceOf(t, node)
	total := min(node.Status().Bricks[0].Total, 128*mib)
	filler := sample{id: "f", size: max(total-total/20, 7*mib)/mib*mib - 6*mib}
	must(a.api.Receive(t.Context(), "filler", api.Receive{}, filler.stream(t, 0, filler.size)))
	return a
}

// TestTransfersLeaveRoom sends 12 MiB to a node that has room for 6 MiB.
func TestTransfersLeaveRoom(t *testing.T) {
	testenv.SlowRace(t)
	a, ctx, x := crowdedService(t), t.Context(), sample{id: "a", size: 12 * mib}
	node := a.node
	restore := func(samples ...sample) error {
		return errorOf((&transfer.Restore{Chain: chainOf(t, samples...), Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, a.api))
	}
	refused := func(what, text string, err error) {
		t.Helper()
		if left := temporaryDisks(a); !api.IsKind(err, api.NoSpace) || !strings.Contains(err.Error(), text) || len(left) > 0 {
			t.Errorf("%s has left %d disks: %v", what, len(left), err)
		}
	}
	families := func() (last uint64) {
		for _, f := range node.State().Families() {
			last = uint64(f.ID)
		}
		return last
	}
	before := families()
	refused("a restore of known size", "needs at least", restore(sample{id: "a", size: x.size, random: true}))
	large := backup.Backup{Size: x.size, Bytes: x.size}
	_, err := a.api.setSettings(ctx, node.State(), &plans.Restore{Name: "new"}, api.RestoredDisk{}, stream.Layout{}, large)
	refused("a restore by the cluster", "needs at least", err)
	if families() != before {
		t.Error("the restore has begun")
	}
	refused("a restore", "reserved for hosts", restore(x))
	refused("an increment of a restore", "reserved for hosts", restore(sample{id: "s", size: mib}, x))
	refused("a stream", "reserved for hosts", errorOf(a.api.Receive(ctx, "data", api.Receive{}, x.stream(t, 0, x.size))))
	refused("a replication", "reserved for hosts", errorOf(a.api.Receive(ctx, "data", api.Receive{Replica: true}, x.stream(t, 0, x.size))))
	if _, err := a.api.CreateDisk(ctx, api.NewDisk{Name: "copy", From: "filler", Copy: true}); !api.IsKind(err, api.NoSpace) {
		t.Errorf("a copy: %v", err)
	}
}

// TestRefusedIncrementKeepsBase checks that a restore keeps its full backup if an increment is refused before it has written anything.
func TestRefusedIncrementKeepsBase(t *testing.T) {
	testenv.SlowRace(t)
	a := crowdedService(t)
	chain := chainOf(t, sample{id: "s", size: mib}, sample{id: "a", size: 12 * mib, random: true})
	_, err := (&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(t.Context(), a.api)
	left := temporaryDisks(a)
	if !api.IsKind(err, api.NoSpace) || len(left) != 1 || !strings.Contains(phrase.HintOf(err), left[0].Name+" keeps what has arrived") {
		t.Fatalf("the restore has left %d disks: %v: %s", len(left), err, phrase.HintOf(err))
	}
	succeeds(t)(a.api.ChangeDisk(t.Context(), left[0].Name, api.DiskChange{Name: new("kept")})) // a temporary disk cannot be read
	sample{id: "s", size: mib}.checkData(t, a, "kept")
}

// TestReplicationWaitsForRoom repeats a replication of 12 MiB into 6 MiB, with ever newer snapshots and no announced size.
func TestReplicationWaitsForRoom(t *testing.T) {
	testenv.SlowRace(t)
	a, ctx, must := crowdedService(t), t.Context(), succeeds(t)
	send := func(id string) error {
		x := sample{id: id, size: 12 * mib}
		return errorOf(a.api.Receive(ctx, "data", api.Receive{Replica: true}, x.stream(t, 0, x.size)))
	}
	fills := func(id string) bool {
		err := send(id)
		if !api.IsKind(err, api.NoSpace) {
			t.Fatalf("snapshot %s: %v", id, err)
		}
		return strings.Contains(err.Error(), "reserved for hosts")
	}
	filled := 0
	for _, id := range strings.Fields("a b c d e f g h") {
		if fills(id) {
			filled++
		}
	}
	if filled == 0 || filled > 3 { // an estimate of the room that is too low costs another attempt
		t.Errorf("%d of 8 attempts have filled the drive", filled)
	}
	for x, o := range a.overruns.last {
		o.until = time.Now()
		a.overruns.last[x] = o
	}
	if !fills("i") {
		t.Error("no attempt follows the pause")
	}
	must(nil, a.api.DeleteDisk(ctx, "filler", api.DeleteDisk{Snapshots: true}))
	err := send("j")
	for limit := time.Now().Add(time.Minute); err != nil && time.Now().Before(limit); { // the space is freed in the background
		err = send("j")
	}
	must(nil, err)
}

func TestOverrunPauses(t *testing.T) {
	var m overruns
	x, now := transfer.Demand{Disk: "data"}, time.Now()
	for _, days := range []time.Duration{1, 2, 4, 8, 16, 32, 32} {
		m.add(x, 2<<40, 2<<40, now)
		o, _ := m.find(x)
		if o.until.Sub(now) != days*24*time.Hour || o.enough() <= 2<<40 {
			t.Errorf("the pause is %v, want %d days; it ends with %d bytes of room", o.until.Sub(now), days, o.enough())
		}
		now = o.until
	}
}

func TestRoomOfUnequalNodes(t *testing.T) {
	mirror, _ := placement.ParseScheme("mirror")
	space := map[placement.NodeID]query.CopyProgress{1: {Available: 11 << 40, Total: 20 << 40}, 2: {Available: 3 << 40, Total: 20 << 40}}
	if room := roomAt(space, mirror); room != 2<<40 {
		t.Errorf("10 TiB and 2 TiB have room for a mirror of %d bytes", room)
	}
}
