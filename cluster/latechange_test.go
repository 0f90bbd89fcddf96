package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// The tests in this file check R13: a change that its host has abandoned must not end up over a newer one from another path.

// TestStalledReference resumes a copy whose thread has stalled since the target admitted it.
func TestStalledReference(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, stalledReference)
}

func stalledReference(t *testing.T) {
	d := newReferring(t, 3)
	source := d.source(d.nodes[0], "data", 0, mebi)
	<-time.After(5 * d.nodes[0].Times().Current().Lease) // the disk may be cut again
	d.write(2*mebi, mebi)
	for _, silent := range []time.Duration{5 * time.Second, time.Second} {
		claim := volume.Unconditional
		claim.Renew = func() (time.Duration, error) { return silent, nil }
		ok, err := d.referFor(claim, d.nodes[2], source, 0, "data", 2*mebi, mebi)
		if waits := silent <= time.Second; ok != waits || err != nil {
			t.Errorf("after %v of silence, the copy is said to be made: %v, %v", silent, ok, err)
		} else if waits {
			copy(d.want[2*mebi:], d.want[:mebi])
		}
		d.reads(d.want)
	}
}

// newSparse makes a cluster with a disk that has data only in its first MiB. A zeroing of its second half skips the unallocated chunks.
func newSparse(t *testing.T) (d *modelled, half int) {
	d = emptyModelledIn(newMemCluster(t, 3, 1), "mirror", 16*mebi)
	d.write(0, mebi)
	return d, 8 * mebi
}

// TestZeroingFollowsStalledWrite zeroes a chunk whose first write is admitted, but waits for the drives.
func TestZeroingFollowsStalledWrite(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, zeroingFollowsStalledWrite)
}

func zeroingFollowsStalledWrite(t *testing.T) {
	d, half := newSparse(t)
	var drives stall
	synctest.Wait()
	for _, n := range d.nodes {
		n.disk.OnOp(drives.wait)
	}
	time.AfterFunc(time.Second, drives.begin())
	written := volumetest.Write(d.volume(0, "data"), uint64(half+mebi), d.want[:4096], false)
	<-time.After(time.Second / 10)
	if mapped, run, err := d.volume(1, "data").Provisioned(uint64(half), uint64(half)); mapped || run != mebi {
		t.Errorf("a copy would take %d bytes for a hole: mapped %v, %v", run, mapped, err)
	}
	d.must(<-volumetest.Zero(d.volume(1, "data"), uint64(half), uint64(half)))
	d.must(<-written)
	d.reads(d.want)
}

// TestZeroingFollowsStalledReference zeroes a range for which the raft leader has accepted a reference that waits for the system drives.
func TestZeroingFollowsStalledReference(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, length := range map[string]int{"sector": 512, "chunks": mebi, "long": 8 * mebi} {
		t.Run(name, func(t *testing.T) { virtual(t, func(t *testing.T) { zeroingFollowsStalledReference(t, length) }) })
	}
}

func zeroingFollowsStalledReference(t *testing.T, length int) {
	d, half := newSparse(t)
	d.byMap("data")
	source, lease := d.source(d.nodes[0], "data", 0, mebi), d.nodes[0].Times().Current().Lease
	<-time.After(time.Second) // all know the source
	for _, n := range d.nodes {
		n.stallLog(lease * 3 / 2)
	}
	over := time.After(2 * lease)
	go d.refer(d.nodes[0], source, 0, "data", half, mebi)
	<-time.After(lease + lease/20)
	d.must(<-volumetest.Zero(d.volume(1, "data"), uint64(half), uint64(length)))
	copy(d.want[half:], d.want[:mebi])
	clear(d.want[half:][:max(length, placement.BlockSize)]) // the rest of a zeroed block keeps its former contents
	if <-over; len(d.nodes[0].State().Referenced()) == 0 {
		t.Fatal("the reference has not been committed")
	}
	d.reads(d.want)
}
