package cluster

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/layout"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// TestHangingBrickIsGivenUp checks that a hanging brick serves no old data after it was given up, although its drive responds
// again while its node has a lease and has not learned of the loss (R6).
func TestHangingBrickIsGivenUp(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, hangingBrickIsGivenUp)
}

func hangingBrickIsGivenUp(t *testing.T) {
	const size, block = 4 << 20, placement.BlockSize
	d := newModelled(t, 3, "stripe", size, 0)
	n, off := d.nodes[2], 0
	s := d.nodes[0].State()
	for s.LinkNodes(s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, placement.Chunk(off/placement.ChunkSize))))[0] != n.id {
		off += mebi
	}
	d.kill(2)
	var drive stall
	n.disk.OnOp(drive.wait)
	d.start(2)
	d.whole(0)
	lagging := d.volume(2, "data")
	d.write(off, block)
	old, respond := slices.Clone(d.want[off:][:block]), drive.begin()
	pending := volumetest.Write(d.volume(0, "data"), uint64(off+block), old, false)
	d.reportedFailed(n.id, 0, true)

	d.net.lose(func(_, to placement.NodeID, m *wire.Message) bool { return to == n.id && m.Kind == wire.Raft })
	d.propose(layout.AcceptLoss([]placement.Brick{{Server: n.id}}))
	respond()
	read := volumetest.Read(lagging, uint64(off), block)
	<-time.After(3 * time.Second) // virtual time, in which the node's lease expires
	d.net.lose(nil)
	if r := <-read; r.Err == nil && bytes.Equal(r.Data, old) {
		t.Error("the brick has served a read after it was given up")
	}
	<-pending
}
