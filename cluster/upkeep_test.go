package cluster

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/control"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/shard"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// writeSameSum changes the first block. It ends with its own CRC32C, so its checksum is always the same.
func (d *modelled) writeSameSum() {
	const end = placement.BlockSize - 4
	d.want[0]++
	binary.LittleEndian.PutUint32(d.want[end:], wire.Sum(d.want[:end]))
	d.must(<-volumetest.Write(d.volume(0, "data"), 0, d.want[:placement.BlockSize], false))
}

// holder returns the node that has a shard of the first stripes.
func (d *modelled) holder(place int) *memMachine {
	return d.nodes[d.up()[0].State().Shards(d.link()).Places[place].At.Server-1]
}

// TestWriteWhileRepaired writes a block while its former content, which has the same checksum, is being sent
// to repair a corrupt copy.
func TestWriteWhileRepaired(t *testing.T) { virtual(t, writeWhileRepaired) }

func writeWhileRepaired(t *testing.T) {
	d := newModelled(t, 2, "mirror", placement.ChunkSize, 0)
	d.writeSameSum()
	for i, s := range d.nodes { // the head, and the other
		d.reaches("nodes with the block in its extent", 2, func(s *memMachine) int { return int(min(1, d.find(s, d.want)+1)) })
		d.flip(s, d.block(0, 0))
		held, repaired := make(chan []byte, 1), make(chan struct{})
		d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
			if m.Kind == wire.Fetched {
				frame, _ := m.AppendFrame(nil)
				held <- frame
			}
			return m.Kind == wire.Fetched
		})
		s.storage.Load().replica.Repair(d.link(), 0, placement.Key{Family: d.family, Node: 1}, 1, func() { close(repaired) })
		var m wire.Message
		if _, err := m.DecodeFrame(<-held, s.pool); err != nil || m.Mask != 1 {
			t.Fatalf("the other node answers %v: %v", &m, err)
		}
		d.net.lose(nil)
		d.writeSameSum()
		s.Receive(d.nodes[1-i].id, 1, &m)
		m.Data.Release()
		<-repaired
		d.holds("data", d.want)
	}
}

// TestReadsGoToTheShard checks that a third node reads from the member that holds the shard itself.
func TestReadsGoToTheShard(t *testing.T) { virtual(t, readsGoToTheShard) }

func readsGoToTheShard(t *testing.T) {
	const size, reads = 2 * placement.ChunkSize, 32
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	var calls atomic.Int32
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.Got {
			calls.Add(1)
		}
		return false
	})
	v := d.volume(int(d.holder(2).id)-1, "data")
	for i := range uint64(reads) {
		readAt(t, v, i/2%2*placement.ChunkSize, placement.BlockSize)
	}
	if calls.Load() > reads/8 { // a few find out how fast the other one is
		t.Errorf("%d of %d reads went by way of another node", calls.Load(), reads)
	}
}

// TestCloseWhileSealing checks that sealing returns its buffers. Close fails if any is still in use.
func TestCloseWhileSealing(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, closeWhileSealing)
}

func closeWhileSealing(t *testing.T) {
	const size = 1 << 20
	d := newModelled(t, 3, "parity:2+1", size, 0)
	for round, at := range []func(*wire.Message) bool{
		func(m *wire.Message) bool { return m.Kind == wire.Put && m.Index > 2 },
		func(m *wire.Message) bool { return m.Seals != nil },
		func(m *wire.Message) bool { return m.Kind == wire.Got && m.Index > 2 },
	} {
		if round == 2 { // sealing again reads the old stripes
			d.seal()
			for off := 0; off < size; off += 2 * placement.ChunkSize {
				d.write(off, placement.ChunkSize-placement.BlockSize)
				d.write(off+placement.ChunkSize, placement.BlockSize)
			}
		}
		reached := make(chan struct{})
		tell := sync.OnceFunc(func() { close(reached) })
		d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
			if at(m) {
				tell()
			}
			return at(m)
		})
		d.propose(&metapb.Freeze{Family: uint32(d.family)})
		<-reached
		var all sync.WaitGroup
		for _, s := range d.nodes {
			all.Go(func() {
				if err := s.Close(t.Context()); err != nil {
					t.Errorf("round %d, node %d: %v", round, s.id, err)
				}
			})
		}
		all.Wait()
		d.net.lose(nil)
		for i := range d.nodes {
			d.open(i)
		}
		for i := range d.nodes {
			d.leased(i)
		}
	}
	d.seal()
	d.takes(0, size*3/2)
	d.holds("data", d.want)
}

// TestLongLists uses a link with more chunks than fit in one list, where the first list ends within a stripe.
// Most chunks have one block, so they stay mirrored. One place has several lists of unreferenced shards.
func TestLongLists(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, longLists)
}

func longLists(t *testing.T) {
	const thin, whole = shard.ListMax - 1, 4
	d := &modelled{memCluster: newMemCluster(t, 3, 1)}
	s := d.propose(&metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 1 << 30, BlockSize: 512, Scheme: "parity:2+1", Links: modelledLinks})
	d.family = s.Disk("data").Family
	v, next := d.volume(0, "data"), s.GMap(d.link().GMap).Chunks(d.family, d.link().Position)
	var writes []<-chan error
	for c, size := next(1), placement.BlockSize; len(writes) < thin+whole; c = next(c + 1) {
		if len(writes) == thin {
			size = placement.ChunkSize
		}
		writes = append(writes, volumetest.Write(v, uint64(c)*placement.ChunkSize, volumetest.Pattern(uint64(c), size), false))
	}
	for _, w := range writes {
		d.must(<-w)
	}
	h, stored := d.holder(2), make(chan error, 1)
	buf := h.pool.Get(placement.BlockSize)
	for n := range uint32(3 * shard.ListMax) {
		key := placement.ShardKey(d.family, d.link().Position, placement.NewSeal(1, whole+n, 1), 2, 2)
		done := func(_ *brick.Record, err error) { stored <- err }
		h.brickAt(0).AppendShards([]*brick.Record{{Key: key, Mask: 1, Buf: buf, Sum: [16]uint32{wire.Sum(buf.Bytes())}, Done: done}})
		d.must(<-stored)
	}
	buf.Release()
	const copies, shards = 2 * thin * placement.BlockSize, whole * placement.ChunkSize * 3 / 2
	d.seal()
	d.takes(copies, shards)
	if read := d.scrub(0); read != copies+shards {
		t.Errorf("the scrub has read %d bytes of %d", read, copies+shards)
	}
}

// TestBrickWithShardsIsRemoved checks that a brick that has held shards is closed like any other.
func TestBrickWithShardsIsRemoved(t *testing.T) { virtual(t, brickWithShardsIsRemoved) }

func brickWithShardsIsRemoved(t *testing.T) {
	const size = 2 * placement.ChunkSize
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.seal()
	d.add(0, "/second", newMemDisk())
	d.used(0, 1)
	for from := range uint32(2) {
		d.propose(&metapb.DrainBrick{Node: "n1", Brick: 1 - from, Off: true})
		d.propose(&metapb.DrainBrick{Node: "n1", Brick: from})
		d.reaches("parts on the drained brick", 0, func(s *memMachine) int { return len(s.State().PartsOn(1, from)) })
	}
	d.must(d.nodes[0].Submit(t.Context(), &metapb.RemoveBrick{Node: "n1", Brick: 1}))
	d.reaches("open bricks", 3, func(s *memMachine) int { return len(s.Status().Bricks) })
	d.holds("data", d.want)
	d.must(d.nodes[0].Close(t.Context()))
}

// newStuck creates a cluster in which a dead node is being drained and has only one place left. The first row
// of its first stripe cannot be reconstructed, because it is corrupt at another node.
func newStuck(t *testing.T) (d *modelled, dead, rotten *memMachine) {
	const size = 4 * placement.ChunkSize
	d = newModelled(t, 4, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	n, place := d.nodes[0], 0
	if d.holder(1) == n {
		place = 1
	}
	dead, rotten = d.holder(1-place), d.holder(place)
	d.flip(rotten, d.block(place, 0))
	d.kill(int(dead.id) - 1)
	d.without(int(dead.id) - 1)
	d.drain(dead.opt.Name, true)
	eventually(t, n.Node, func(s *meta.State) bool {
		return len(s.LinksOf(dead.id)) == 0 && slices.Equal(s.PlacesOf(dead.id), []placement.LinkID{d.link()})
	})
	return d, dead, rotten
}

// TestDeadNodeAndRottenShard checks that a place with a block that cannot be rebuilt waits for the dead node
// until the link is forced. Only that row is then lost, and the node can be removed.
func TestDeadNodeAndRottenShard(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, deadNodeAndRottenShard)
}

func deadNodeAndRottenShard(t *testing.T) {
	d, dead, rotten := newStuck(t)
	n := d.nodes[0]
	<-time.After(20 * n.opt.Times.Lease) // of virtual time
	if len(n.State().PlacesOf(dead.id)) == 0 {
		t.Fatal("the node that has the block was given up unasked")
	}
	member := rotten.id
	if err := n.ForceLink(t.Context(), d.link(), member, false, "test"); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("without accepting the loss: %v", err)
	}
	d.must(n.ForceLink(t.Context(), d.link(), member, true, "test"))
	d.reaches("moves", 0, func(s *memMachine) int { return len(control.Moves(s.State(), time.Now())) })
	d.scrub(0, "LOST chunk 0 blocks [0]", "LOST chunk 1 blocks [0]")
	if r := <-volumetest.Read(d.volume(0, "data"), 0, 512); !errors.As(r.Err, new(*volume.MediumError)) {
		t.Errorf("a read of the lost block ends with %v", r.Err)
	}
	d.write(0, placement.BlockSize)
	d.write(placement.ChunkSize, placement.BlockSize)
	d.holds("data", d.want)
	d.propose(&metapb.Leave{Name: dead.opt.Name})
}

// TestRottenRowThatNobodyReads checks that the place stops waiting, and is reported as complete, once hosts
// have overwritten all blocks of the row.
func TestRottenRowThatNobodyReads(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, rottenRowThatNobodyReads)
}

func rottenRowThatNobodyReads(t *testing.T) {
	d, dead, _ := newStuck(t)
	d.write(0, placement.BlockSize)
	d.write(placement.ChunkSize, placement.BlockSize)
	d.reaches("places of the dead node", 0, func(s *memMachine) int { return len(s.State().PlacesOf(dead.id)) })
	d.scrub(0) // a tally follows
	for range 16 {
		<-time.After(d.nodes[0].opt.Times.Lease / 4) // of virtual time
		if x := d.nodes[0].State().Shards(d.link()); slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return p.Lacks }) {
			t.Fatalf("the places are %+v", x.Places)
		}
	}
	d.holds("data", d.want)
}
