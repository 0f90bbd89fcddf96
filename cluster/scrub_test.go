package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/placement/erasure"
	"petal/tools/testenv"
)

// find returns the offset of a block or a chunk in a node's data file, or -1.
func (d *modelled) find(s *memMachine, block []byte) int64 {
	f, err := s.disk.Open(firstDataFile, 0)
	if err != nil {
		return -1
	}
	defer f.Close()
	b := make([]byte, len(block))
	for at := int64(0); at < max(16<<20, 2*int64(len(d.want))); at += int64(len(b)) {
		if n, _ := f.ReadAt(b, at); bytes.Equal(b[:n], block) {
			return at
		}
	}
	return -1
}

// flip flips a bit in every current or former copy of a block on a node's drive.
func (d *modelled) flip(s *memMachine, block []byte) {
	d.t.Helper()
	at := d.find(s, block)
	if at < 0 {
		d.t.Fatalf("node %d does not have the block", s.id)
	}
	for ; at >= 0; at = d.find(s, block) {
		d.must(s.disk.Damage(firstDataFile, at+100, func(p []byte) { p[0] ^= 4 }, 1))
	}
}

func (d *modelled) block(chunk, i int) []byte {
	return d.want[chunk*placement.ChunkSize+i*placement.BlockSize:][:placement.BlockSize]
}

// link returns the link of the first MiB.
func (d *modelled) link() placement.LinkID {
	s := d.nodes[0].State()
	return s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, 0))
}

// scrub scrubs all links, and checks the number of repairs and the findings.
func (d *modelled) scrub(repaired uint64, found ...string) (bytes uint64) {
	d.t.Helper()
	bytes, blocks, got := d.scrubResult()
	if blocks != repaired || !slices.Equal(got, found) {
		d.t.Fatalf("%d blocks were repaired and the findings are %q, want %d and %q", blocks, got, repaired, found)
	}
	return bytes
}

// scrubResult scrubs all links, and returns the bytes that were read, the number of repaired blocks, and the findings.
func (d *modelled) scrubResult() (bytes, repaired uint64, got []string) {
	d.t.Helper()
	asked := d.propose(&metapb.SetScrub{Now: true}).Scrub().Asked
	eventually(d.t, d.nodes[0].Node, func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return s.Scrubbed(id).Asked < asked })
	})
	s := d.nodes[0].State()
	for _, id := range s.Links() {
		x := s.Scrubbed(id)
		bytes, repaired = bytes+x.Bytes, repaired+x.Repaired
		for _, f := range x.Findings {
			got = append(got, fmt.Sprintf("%v chunk %d blocks %v", f.Kind, f.Chunk, slices.Collect(f.Mask.All())))
		}
	}
	return bytes, repaired, got
}

func TestScrubOfCopies(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, scrubOfCopies)
}

func scrubOfCopies(t *testing.T) {
	const size = 2 << 20
	d := newModelled(t, 3, "mirror3", size, 0)
	d.takes(3*size, 0)
	if read := d.scrub(0); read != 3*size {
		t.Errorf("%d bytes were read", read)
	}
	for i, s := range d.nodes { // each block stays intact on one node
		d.flip(s, d.block(1, i))
		d.flip(s, d.block(1, (i+1)%3))
	}
	d.scrub(6)
	d.reaches("blocks that are repaired on the drives", 3, func(s *memMachine) int {
		return int(min(1, d.find(s, d.want[placement.ChunkSize:][:placement.ChunkSize])+1))
	})
	d.scrub(0)

	for _, s := range d.nodes {
		d.flip(s, d.block(2, 7))
	}
	b, done := d.nodes[1].brickAt(0), make(chan error)
	d.must(b.Append(&brick.Record{Kind: brick.Zero, Key: placement.Key{Family: d.family, Node: 1, Chunk: 3}, Mask: placement.Full,
		Done: func(r *brick.Record, err error) { b.Commit(r); done <- err }}))
	d.must(<-done)
	for range 2 { // a scrub never guesses which copy is right
		d.scrub(0, "LOST chunk 2 blocks [7]", "DIFFERS chunk 3 blocks [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15]")
	}
	d.write(2*placement.ChunkSize, 2*placement.ChunkSize)
	d.scrub(0)

	d.kill(2)
	d.without(2)
	d.scrub(0)
	d.start(2)
	d.reaches("bytes of the scrubs that covered all members", 3*3*size, func(s *memMachine) (sum int) {
		for _, id := range s.State().Links() {
			sum += int(s.State().Scrubbed(id).Bytes)
		}
		return sum
	})
}

// TestScrubUnderWrites checks that copies that are being written are not reported as different.
func TestScrubUnderWrites(t *testing.T) { virtual(t, scrubUnderWrites) }

func scrubUnderWrites(t *testing.T) {
	d := newModelled(t, 3, "mirror", placement.ChunkSize, 0)
	d.takes(2*placement.ChunkSize, 0)
	v, tag := d.volume(0, "data"), atomic.Uint64{}
	slow := d.nodes[d.nodes[0].State().LinkNodes(d.link())[1]-1]
	d.flip(slow, d.block(0, 5)) // from now on, this copy is also read during the comparison
	d.scrub(1)
	d.write(0, placement.ChunkSize)
	<-time.After(5 * time.Second)             // until the write is destaged
	slow.spy(func(kind vfs.Kind, bytes int) { // this copy sees a write that arrives after the other copy was checked
		if kind == vfs.OpRead && bytes == placement.ChunkSize && tag.Add(1)%2 == 0 {
			<-time.After(time.Millisecond)
			<-volumetest.Write(v, 0, volumetest.Pattern(tag.Load(), placement.BlockSize), false)
			<-time.After(time.Second) // until the write is destaged
		}
	})
	if d.scrub(0); tag.Load() < 2 {
		t.Error("nothing was written meanwhile")
	}
}

func TestScrubOfShards(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, scrubOfShards)
}

func scrubOfShards(t *testing.T) {
	const size = 2 << 20
	d := newModelled(t, 6, "parity:4+2", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	if read := d.scrub(0); read != size*3/2 {
		t.Errorf("%d bytes were read", read)
	}
	flip := func(shard, i int) {
		row := erasure.Row{d.block(0, i), d.block(1, i), d.block(2, i), d.block(3, i), make([]byte, placement.BlockSize), make([]byte, placement.BlockSize)}
		d.must((&erasure.Coder{K: 4, M: 2}).Fill(&row, 0b1111, 0b110000))
		d.flip(d.nodes[d.nodes[0].State().Shards(d.link()).Places[shard].At.Server-1], row[shard])
	}
	for shard := range 6 { // every shard of the stripe is damaged, but each row has four intact blocks
		flip(shard, shard)
		flip(shard, (shard+1)%6)
	}
	d.scrub(12)
	d.scrub(0)

	flip(2, 9)
	d.holds("data", d.want) // the read repairs the damage
	d.scrub(0)

	for _, shard := range []int{1, 4, 5} {
		flip(shard, 12)
	}
	d.propose(&metapb.SetScrub{Now: true})
	d.until("the readable blocks of the row are sealed again", func(s *meta.State) bool { return len(s.Scrubbed(d.link()).Findings) == 1 })
	d.scrub(0, "LOST chunk 1 blocks [12]")
	for i, s := range d.nodes {
		s.cache.Clear()
		defer func() {
			r := <-volumetest.Read(d.volume(i, "data"), 0, size)
			bad, ok := errors.AsType[*volume.MediumError](r.Err)
			if !ok || bad.Off != placement.ChunkSize+12*placement.BlockSize || bad.N != placement.BlockSize {
				t.Errorf("a read at node %d returns %v", s.id, r.Err)
			}
		}()
	}
}
