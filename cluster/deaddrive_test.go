package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// TestBarrierPassesDeadDrive lets one drive of a mirror fail or hang with writes in flight. Snapshots, resets and preemptions must not
// wait for it, and those writes must not change the snapshot when the drive returns.
func TestBarrierPassesDeadDrive(t *testing.T) {
	testenv.CI(t)
	for _, hangs := range []bool{false, true} {
		t.Run(fmt.Sprint("hangs=", hangs), func(t *testing.T) { virtual(t, func(t *testing.T) { barrierPassesDeadDrive(t, hangs) }) })
	}
}

func barrierPassesDeadDrive(t *testing.T, hangs bool) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	var drive stall
	c.kill(2)
	c.nodes[2].more[0].disk.OnOp(drive.wait)
	c.start(2)
	c.used(2, 1)
	d := modelledIn(c, "mirror", modelledLinks*mebi)
	repair := sync.OnceFunc(func() { c.kill(2); c.start(2) })
	if hangs {
		repair = sync.OnceFunc(drive.begin())
		defer repair()
	} else {
		c.nodes[2].more[0].disk.Stop(syscall.EIO)
	}
	data := volumetest.Pattern(1, len(d.want))
	inFlight := volumetest.Write(d.volume(0, "data"), 0, data, false)
	d.until("the drive is out of sync", func(s *meta.State) bool {
		all, inSync := inSyncOn(s, 3, 1)
		return all > 0 && inSync == 0
	})
	if <-inFlight != nil { // as a host does
		d.must(<-volumetest.Write(d.volume(0, "data"), 0, data, false))
	}
	d.want = data

	n, id := c.nodes[0], c.nodes[0].State().Disk("data").ID
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := n.Snapshots().Take(ctx, []CutDisk{{Disk: "data", Snapshot: "cut"}}, nil); err != nil {
		t.Fatal("snapshot:", err)
	}
	if err := n.Reset(ctx, id, false); err != nil {
		t.Fatal("reset:", err)
	}
	if err := n.Reservations(id).Store(ctx, []byte("preempted"), 0, true); err != nil {
		t.Fatal("preemption:", err)
	}

	d.want = append([]byte(nil), data...)
	d.touchLinks(0)
	repair()
	d.until("the drive is complete again", whole)
	d.die(1) // the drive is then the only source of some blocks
	d.holds("data", d.want)
	if runs, _ := d.unreadable("cut", data); runs != nil {
		t.Errorf("the snapshot lacks the blocks %v", runs)
	}
}

// TestNewDiskAvoidsDeadDrive checks that a new disk is wholly usable or refused, while a drive or a node with single copies is out of service.
func TestNewDiskAvoidsDeadDrive(t *testing.T) {
	testenv.SlowRace(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint("nodes=", nodes), func(t *testing.T) { virtual(t, func(t *testing.T) { newDiskAvoidsDeadDrive(t, nodes) }) })
	}
}

func newDiskAvoidsDeadDrive(t *testing.T, nodes int) {
	const size = 8 * mebi
	c := newMemClusterWith(t, nodes, 1, secondBrick)
	c.used(0, 1)
	create := func(spec DiskSpec) error {
		spec.Size, spec.BlockSize, spec.Scheme = size, 512, "stripe"
		_, err := c.nodes[0].CreateDisk(t.Context(), spec)
		return err
	}
	c.must(create(DiskSpec{Name: "data"}))
	c.must(create(DiskSpec{Name: "at-home", Home: 1}))
	d := &modelled{memCluster: c, want: volumetest.Pattern(1, size)}
	d.snapshot("one")
	c.nodes[0].more[0].disk.Stop(syscall.EIO)
	volumetest.Write(c.volume(0, "at-home"), 0, d.want, false)
	c.reportedFailed(1, 1, true)
	if nodes > 1 {
		d.die(2)
	}

	for _, spec := range []DiskSpec{{Name: "blank"}, {Name: "with-home", Home: 1}} {
		c.must(create(spec))
		c.must(<-volumetest.Write(c.volume(0, spec.Name), 0, d.want, false))
		d.holds(spec.Name, d.want)
	}
	placements := len(c.nodes[0].State().GMaps())
	if c.must(create(DiskSpec{Name: "another"})); len(c.nodes[0].State().GMaps()) != placements {
		t.Error("each new disk gets its own placement")
	}
	refused := func(spec DiskSpec) {
		t.Helper()
		err := create(spec)
		if refusal, ok := errors.AsType[*change.Error](err); !ok || !strings.Contains(refusal.Advice, "back into service") {
			t.Errorf("%s: %v", spec.Name, err)
		}
	}
	refused(DiskSpec{Name: "clone", FromDisk: "data", FromSnapshot: "one"})
	if nodes == 1 {
		c.nodes[0].disk.Stop(syscall.EIO)
		volumetest.Write(c.volume(0, "blank"), 0, d.want, false)
		c.reportedFailed(1, 0, true)
		refused(DiskSpec{Name: "nowhere"})
	}
}
