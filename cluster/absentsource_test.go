package cluster

import (
	"io/fs"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestAbsentSourceIsNotLost deletes the source of a copy by map while the drive with its data is not mounted.
// The copy must have the data when the drive is back.
func TestAbsentSourceIsNotLost(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, absentSourceIsNotLost)
}

func absentSourceIsNotLost(t *testing.T) {
	const size = 16 * mebi
	d := &modelled{memCluster: newMemClusterWith(t, 1, 1, secondBrick), want: make([]byte, size)}
	d.used(0, 1)
	state := d.propose(&metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: size, BlockSize: 512, Links: modelledLinks})
	family := state.Family(state.Disk("data").Family)
	var onBrick [2]int // one offset on each brick
	for off := 0; off < size; off += mebi {
		link := state.GMap(family.GMap).LinkOf(placement.BucketOf(family.ID, placement.Chunk(off/placement.ChunkSize)))
		onBrick[state.BrickOf(link, 1)] = off
	}
	d.byMap("data")
	d.write(onBrick[1], placement.ChunkSize)
	source := d.copyByMap(onBrick[1], onBrick[0], placement.ChunkSize)
	d.snapshot("one") // so that no cut is needed later

	d.kill(0)
	s := d.nodes[0]
	env := d.env(s)
	env.Bricks[1].FS = vfs.Unusable(fs.ErrPermission)
	n, err := OpenWith(s.opt, env)
	d.must(err)
	s.Node = n
	d.leased(0)
	d.must(s.Snapshots().Delete(t.Context(), "data", source.Snapshot))
	<-time.After(10 * s.opt.Times.Lease)

	d.kill(0)
	d.start(0)
	d.used(0, 1)
	d.sourcesGo()
	d.holds("data", d.want)
}
