package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// forgottenDisk creates and changes a disk, and then recovers the cluster with a state from before that. The disk is found, but
// the first node does not know where all its blocks are. The bytes that stored returns must not become fewer.
func forgottenDisk(t *testing.T, nodes int, scheme string, change func(*modelled), stored func(*modelled) int) *modelled {
	x := &restoreTest{memCluster: newMemClusterWith(t, nodes, 1, func(int, *Options) {})}
	x.create(DiskSpec{Name: "known", Size: restoreBytes, BlockSize: 512, Scheme: scheme}) // so that the old state has the placement
	var backups []*vfs.Memory
	var others []string
	for i, s := range x.nodes {
		backups, others = append(backups, x.backup(i)), append(others, s.State().NameOf(s.Self()))
	}
	x.create(DiskSpec{Name: "data", Size: 16 << 20, BlockSize: 512, Scheme: scheme})
	d := &modelled{memCluster: x.memCluster, family: x.nodes[0].State().Disk("data").Family, want: make([]byte, 16<<20)}
	d.writeEachLink()
	change(d)
	<-time.After(time.Minute) // until the maps have the writes and the discards
	before := stored(d)
	for i, s := range x.nodes {
		x.kill(i)
		s.dir = backups[i]
		x.removeCopies(s.disk)
	}
	x.recoverFrom(0, others[1:]...)
	for i := range x.nodes {
		x.start(i)
	}
	<-time.After(time.Minute)
	if s := x.nodes[0].State(); s.PlacementOf(d.family).Scheme.String() != scheme {
		t.Fatalf("the disk is found with the scheme %s", s.PlacementOf(d.family).Scheme)
	}
	if after := stored(d); before == 0 || after < before {
		t.Errorf("the bricks had %d bytes of the disk, and have %d after the recovery", before, after)
	}
	return d
}

// writeEachLink writes two chunks, which fill a stripe of 2+1, in each link that the disk reaches.
func (d *modelled) writeEachLink() {
	for off := 0; off < len(d.want); off += 1 << 20 {
		d.write(off, 2*placement.ChunkSize)
	}
}

// usage returns the bytes that all nodes store for some families, in one epoch or in all if that is 0.
func (d *modelled) usage(epoch placement.Epoch, families ...placement.Family) (sum int) {
	for _, s := range d.nodes {
		for _, f := range families {
			sum += int(localBricks{s.Node}.Usage(f, epoch))
		}
	}
	return sum
}

// heldShard is a shard on one node.
type heldShard struct {
	node placement.NodeID
	key  placement.Key
}

// heldShards lists the disk's shards on all nodes.
func (d *modelled) heldShards() (all []heldShard) {
	for _, s := range d.nodes {
		for _, f := range []placement.Family{d.family.DataShards(), d.family.ParityShards()} {
			list, err := s.storage.Load().bricks[0].List(f, func(c placement.Chunk) placement.Chunk { return c }, placement.Key{}, 1000)
			d.must(err)
			for _, x := range list {
				if x.Valid == placement.Full {
					all = append(all, heldShard{s.id, x.Key})
				}
			}
		}
	}
	return all
}

// TestFoundDiskKeepsItsShards checks that no shard is erased because it is outside the inferred placement, or because the inferred
// head of its link lacks the seals. It follows each shard, because rebuilds add others, which would hide a loss in the total.
func TestFoundDiskKeepsItsShards(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		var held []heldShard
		forgottenDisk(t, 5, "parity:2+1", func(d *modelled) {
			d.propose(&metapb.Freeze{Family: uint32(d.family)})
			d.takes(0, 16*3*placement.ChunkSize)
			d.drain("n5", true)
			d.until("the node is empty", func(s *meta.State) bool { return len(s.PartsOf(5)) == 0 })
		}, func(d *modelled) int {
			if held == nil {
				held = d.heldShards()
			}
			return len(slices.DeleteFunc(d.heldShards(), func(x heldShard) bool { return !slices.Contains(held, x) })) * placement.ChunkSize
		})
	})
}

// TestFoundDiskKeepsItsEpochs checks that an epoch stays although the recovering node has none of it, and that the deleted snapshots of
// the found disk are merged only when its loss is cleared.
func TestFoundDiskKeepsItsEpochs(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		var unseen placement.Epoch
		d := forgottenDisk(t, 3, "stripe", func(d *modelled) {
			d.snapshot("one")
			s, c := d.nodes[0].State(), placement.Chunk(0)
			for slices.Contains(s.LinksOf(1), s.PlacementOf(d.family).LinkOf(placement.BucketOf(d.family, c))) {
				c++
			}
			unseen = s.Disk("data").Epoch
			d.write(int(c)*placement.ChunkSize, placement.ChunkSize)
			for _, name := range []string{"two", "three"} {
				d.snapshot(name)
				d.writeEachLink()
			}
		}, func(d *modelled) int { return d.usage(unseen, d.family) })

		merging := func(s *meta.State) bool { return len(s.Merges(s.Family(d.family))) > 0 }
		before := d.usage(0, d.family)
		d.must(d.nodes[0].Snapshots().Delete(t.Context(), "found", "found-1"))
		if <-time.After(time.Minute); !merging(d.nodes[0].State()) || d.usage(0, d.family) != before {
			t.Errorf("the snapshot was merged: %d of %d bytes are left", d.usage(0, d.family), before)
		}
		d.propose(&metapb.UpdateDisk{Name: "found", ClearLoss: true})
		d.until("the merge is complete", func(s *meta.State) bool { return !merging(s) })
	})
}
