package cluster

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// modelled is the disk "data" of a memCluster, with its expected content.
type modelled struct {
	*memCluster
	family placement.Family
	want   []byte
	tag    uint64
}

// modelledLinks is its number of links. With so few, each link has complete runs.
const modelledLinks = 8

// modelledCommand limits the bytes of a command that fills or verifies it.
const modelledCommand = 16 << 20

// newModelled creates a cluster with a filled disk.
func newModelled(t *testing.T, nodes int, scheme string, size int, coldAfter time.Duration) *modelled {
	c := newMemClusterWith(t, nodes, 1, func(_ int, o *Options) { o.ColdAfter = coldAfter })
	return modelledIn(c, scheme, size)
}

// modelledIn creates a filled disk in a cluster.
func modelledIn(c *memCluster, scheme string, size int) *modelled {
	d := emptyModelledIn(c, scheme, size)
	for off := 0; off < size; off += modelledCommand {
		d.write(off, min(size-off, modelledCommand))
	}
	return d
}

func emptyModelledIn(c *memCluster, scheme string, size int) *modelled {
	t := c.t
	create := &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: uint64(size), BlockSize: 512, Scheme: scheme, Links: modelledLinks}
	s, err := c.nodes[0].Propose(t.Context(), meta.Command(create))
	if err != nil {
		t.Fatal(err)
	}
	return &modelled{memCluster: c, family: s.Disk("data").Family, want: make([]byte, size)}
}

func (d *modelled) propose(cmd proto.Message) *meta.State {
	d.t.Helper()
	s, err := d.nodes[0].Propose(d.t.Context(), meta.Command(cmd))
	d.must(err)
	return s
}

func (d *modelled) write(off, n int) {
	d.t.Helper()
	d.tag++
	rand.NewChaCha8([32]byte{byte(d.tag), byte(d.tag >> 8)}).Read(d.want[off : off+n])
	d.must(<-volumetest.Write(d.volume(0, "data"), uint64(off), d.want[off:off+n], false))
}

// up returns the running nodes.
func (d *modelled) up() []*memMachine {
	return slices.DeleteFunc(slices.Clone(d.nodes), func(s *memMachine) bool { return s.Node == nil })
}

// holds verifies a disk at the first and the last running node, bypassing the cache.
func (d *modelled) holds(disk string, want []byte) {
	d.t.Helper()
	up := d.up()
	for _, s := range []*memMachine{up[0], up[len(up)-1]} {
		for _, x := range up {
			x.cache.Clear()
		}
		for off := 0; off < len(want); off += modelledCommand {
			part := want[off:min(off+modelledCommand, len(want))]
			if r := <-volumetest.Read(d.volume(int(s.id)-1, disk), uint64(off), len(part)); r.Err != nil || !bytes.Equal(r.Data, part) {
				d.t.Fatalf("at node %d, %s does not hold what was written: %v", s.id, disk, r.Err)
			}
		}
	}
}

// reaches waits, in virtual time, until the sum of of over all nodes is want.
func (d *modelled) reaches(what string, want int, of func(*memMachine) int) {
	d.t.Helper()
	for began := time.Now(); ; <-time.After(time.Second / 4) {
		sum := 0
		for _, s := range d.up() {
			sum += of(s)
		}
		if sum == want {
			return
		}
		if time.Since(began) > 2*time.Minute {
			d.t.Fatalf("%s: %d, not %d", what, sum, want)
		}
	}
}

func (d *modelled) seal() {
	d.t.Helper()
	frozen := d.propose(&metapb.Freeze{Family: uint32(d.family)}).Family(d.family).Frozen
	d.reaches("sealed links", modelledLinks, func(s *memMachine) int { return s.SealedLinks(d.family, frozen) })
}

// takes waits until all copies and all shards take the given numbers of bytes.
func (d *modelled) takes(copies, shards int) {
	d.t.Helper()
	usage := func(s *memMachine, f placement.Family) int { return int(localBricks{s.Node}.Usage(f, 0)) }
	d.reaches("bytes of copies", copies, func(s *memMachine) int { return usage(s, d.family) })
	d.reaches("bytes of shards", shards, func(s *memMachine) int { return usage(s, d.family.DataShards()) + usage(s, d.family.ParityShards()) })
}

// TestSealing checks the exact space that a parity disk takes at each stage of its life.
func TestSealing(t *testing.T) {
	testenv.CI(t)
	virtual(t, sealing)
}

func sealing(t *testing.T) {
	const size, stripe, block = 4 << 20, 4 * placement.ChunkSize, placement.BlockSize
	d := newModelled(t, 6, "parity:4+2", size, 0)
	d.takes(3*size, 0)
	d.seal()
	d.takes(0, size*3/2)
	d.holds("data", d.want)

	d.write(512, 1024) // the rest of the block comes from a shard
	d.write(stripe+block, 3*block)
	d.write(2*stripe, stripe)
	d.takes(3*(4*block+stripe), size*3/2)
	d.holds("data", d.want)
	d.seal()
	d.takes(3*block, size*3/2) // one block is not worth a new stripe
	d.holds("data", d.want)

	d.must(<-volumetest.Zero(d.volume(1, "data"), 0, size/2+placement.ChunkSize))
	clear(d.want[:size/2+placement.ChunkSize])
	d.takes(0, size/2*3/2) // whole stripes are freed without a cut
	d.seal()
	d.takes(0, size/2*3/2-placement.ChunkSize)
	if mapped, run, err := d.volume(2, "data").Provisioned(size-stripe, stripe); !mapped || run != stripe {
		t.Errorf("sealed chunks are mapped: %t, for %d bytes: %v", mapped, run, err)
	}

	d.kill(4)
	d.kill(5)
	d.without(4)
	d.without(5)
	d.write(size-512, 512)
	d.holds("data", d.want)
	d.propose(&metapb.DeleteDisk{Name: "data"})
	d.start(4)
	d.start(5)
	d.takes(0, 0)
}

// TestSealedSnapshots checks that a snapshot is sealed immediately and the disk after ColdAfter, that clones
// read both, and that merged data is sealed again.
func TestSealedSnapshots(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, sealedSnapshots)
}

func sealedSnapshots(t *testing.T) {
	const size = 2 << 20
	d := newModelled(t, 3, "parity:2+1", size, time.Minute)
	n, first := d.nodes[0], slices.Clone(d.want)
	for i, name := range []string{"one", "two"} {
		_, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: name}}, nil)
		d.must(err)
		d.write(0, size/2)
		d.takes(size, (size+i*size/2)*3/2)
	}
	d.takes(0, 2*size*3/2)
	d.propose(&metapb.CreateDisk{Id: make([]byte, 16), Name: "clone", FromDisk: "data", FromSnapshot: "one"})
	d.holds("clone", first)
	d.propose(&metapb.DeleteDisk{Name: "clone"})
	d.must(n.Snapshots().Delete(t.Context(), "data", "one"))
	d.takes(0, (size+size/2)*3/2)
	d.must(n.Snapshots().Delete(t.Context(), "data", "two"))
	d.takes(0, size*3/2)
	d.holds("data", d.want)
}

// TestWriteWhileSealed overwrites a block after it was read for its stripe and before it is sealed. Both
// contents end with their own CRC32C, so their checksums are equal.
func TestWriteWhileSealed(t *testing.T) { virtual(t, writeWhileSealed) }

func writeWhileSealed(t *testing.T) {
	const size = 2 * placement.ChunkSize
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.writeSameSum()
	d.takes(2*size, 0)
	s := d.nodes[0].State()
	link := s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, 0))
	holder := d.nodes[slices.IndexFunc(d.nodes, func(x *memMachine) bool { return !slices.Contains(s.LinkNodes(link), x.id) })]
	putting, written := make(chan struct{}), make(chan struct{})
	holder.spy(func(kind vfs.Kind, _ int) {
		if kind == vfs.OpWrite {
			close(putting)
			<-written
		}
	})
	d.propose(&metapb.Freeze{Family: uint32(d.family)})
	<-putting
	d.writeSameSum()
	close(written)
	d.takes(2*placement.ChunkSize, size*3/2)
	d.holds("data", d.want)
}

// TestShardsAreRebuilt checks that the shards of a dead node are rebuilt in runs of 1 MiB, after which
// another node may die. The first node deletes its shards when it returns.
func TestShardsAreRebuilt(t *testing.T) {
	testenv.CI(t)
	virtual(t, shardsAreRebuilt)
}

func shardsAreRebuilt(t *testing.T) {
	const size = modelledLinks * 2 << 20
	d := newModelled(t, 5, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	var whole, small atomic.Int64
	for _, s := range d.nodes {
		s.spy(func(_ vfs.Kind, bytes int) {
			if bytes >= 1<<20 {
				whole.Add(int64(bytes))
			} else {
				small.Add(1)
			}
		})
	}
	gone := localBricks{d.nodes[4].Node}
	had := gone.Usage(d.family.DataShards(), 0) + gone.Usage(d.family.ParityShards(), 0)
	d.propose(&metapb.Rebalance{Off: true})
	d.kill(4)
	d.without(4)
	d.drain("n5", true)
	d.moved(func(*meta.State) bool { return true })
	d.takes(0, size*3/2)
	if small.Load() > 0 || whole.Load() != 3*had || had == 0 {
		t.Errorf("%d bytes were rebuilt by %d in runs, and %d smaller requests", had, whole.Load(), small.Load())
	}
	d.kill(3)
	d.without(3)
	d.holds("data", d.want)
	d.start(3)
	d.start(4)
	d.takes(0, size*3/2)
	d.hasLabels(size * 3 / 2 / placement.ChunkSize)
}
