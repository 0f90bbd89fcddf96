package cluster

import (
	"bytes"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// This test copies a disk while a host writes to it. The copying node is killed, another node continues, and
// then the first one takes over again. The copy must equal the snapshot, including its holes.
func TestCopyDisk(t *testing.T) {
	testenv.CI(t)
	virtual(t, copyDisk)
}

func copyDisk(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) { o.ResyncRate = 16 << 10 })
	n := c.nodes[2].Node
	if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 8<<20 + 512, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	data := c.volume(2, "data")
	for i := range uint64(32) { // every fourth chunk, and zeros in some
		piece := append(volumetest.Pattern(i, 3*placement.BlockSize), make([]byte, 8192)...)
		if err := <-volumetest.Write(data, i*4*placement.ChunkSize, piece, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := <-volumetest.Write(data, 8<<20, volumetest.Pattern(99, 512), false); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: "then"}}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "copy", FromDisk: "data", FromSnapshot: "then", Copy: true, Scheme: "mirror3"}); err != nil {
		t.Fatal(err)
	}
	runs := func(want uint64) {
		t.Helper()
		eventually(t, n, func(s *meta.State) bool { x := s.Disk("copy").Copy; return x.Run == want && x.At > 0 })
		if err := <-volumetest.Write(data, want*4*placement.ChunkSize, volumetest.Pattern(want<<8, placement.ChunkSize), false); err != nil {
			t.Fatal(err) // the copy is not to have it
		}
	}
	runs(1)
	c.kill(0)
	runs(2)
	c.start(0)
	runs(3)
	eventually(t, n, func(s *meta.State) bool { return s.Disk("copy").Copy == nil })
	s := n.State()
	was, err := n.SnapshotVolume(s.Snapshot(s.Disk("data").ID, "then"))
	if err != nil {
		t.Fatal(err)
	}
	now := c.volume(2, "copy")
	if !bytes.Equal(readAt(t, now, 0, int(now.Size())), readAt(t, was, 0, int(was.Size()))) {
		t.Error("the copy is not as the snapshot")
	}
	if all := chunksIn(t, now); len(all) != 33 || slices.ContainsFunc(all, func(x replica.MappedChunk) bool { return x.Mask&^0b111 != 0 }) {
		t.Errorf("it has data where there were holes or zeros: %v", all)
	}
	if g := s.GMap(s.Family(s.Disk("copy").Family).GMap); g.Copies != 3 {
		t.Errorf("%d copies", g.Copies)
	}
}

// chunksIn lists the chunks in which a disk holds data.
func chunksIn(t *testing.T, v *volume.Volume) (out []replica.MappedChunk) {
	t.Helper()
	for at := placement.Chunk(0); uint64(at)*placement.ChunkSize < v.Size(); {
		found, next, err := v.Changed(0, at)
		if err != nil {
			t.Fatal(err)
		}
		out, at = append(out, found...), next
	}
	return out
}

// This test changes a disk to three copies while hosts write to it through two nodes at full speed. No write
// may be lost or refused, the disk keeps its identity, and no temporary disk or snapshot remains.
func TestReplaceDisk(t *testing.T) {
	testenv.Long(t)
	virtual(t, replaceDisk)
}

func replaceDisk(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	l := newLoad(c)
	n := c.nodes[0].Node
	was := n.State().Disk("data")
	l.during(func() {
		l.some()
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "to", FromDisk: "data", Copy: true, Replaces: true, Scheme: "mirror3"}); err != nil {
			t.Fatal(err)
		}
		eventually(t, n, func(s *meta.State) bool { return s.Disk("to") == nil })
		l.some()
	})
	l.check("mirror3")
	s := n.State()
	d := s.Disk("data")
	if g := s.GMap(s.Family(d.Family).GMap); d.ID != was.ID || d.Slowed != 0 || g.Copies != 3 {
		t.Errorf("%d copies: %+v", g.Copies, d)
	}
	eventually(t, n, func(s *meta.State) bool { return len(s.Families()) == 1 && s.SnapshotCount() == 0 })

	if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "to", FromDisk: "data", Copy: true, Replaces: true, Scheme: "mirror"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, n, func(s *meta.State) bool { return s.Disk("to") == nil })
	if _, err := n.Propose(t.Context(), meta.Command(&metapb.DeleteDisk{Name: "data"})); err != nil {
		t.Errorf("the copy's own snapshot is in the way: %v", err)
	}
}
