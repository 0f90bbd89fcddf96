package cluster

import (
	"bytes"
	"testing"
	"time"

	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
)

// TestReadsWaitForACut checks that a read which arrives while reads are held does not return the contents before the cut.
func TestReadsWaitForACut(t *testing.T) { virtual(t, readsWaitForACut) }

func readsWaitForACut(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	snapshots := c.nodes[0].Snapshots()
	v := c.volume(1, testDisk(t, c.nodes[0].Node, "data", 1<<20).Name)
	_, err := snapshots.Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: "empty"}}, nil)
	c.must(err)
	writeAt(t, v, 0, volumetest.Pattern(1, placement.BlockSize))
	var read <-chan volumetest.ReadResult
	_, err = snapshots.TakeIf(t.Context(), []CutDisk{{Disk: "data", BackTo: "empty"}}, nil, func() error {
		read = volumetest.Read(v, 0, placement.BlockSize)
		<-time.After(100 * time.Millisecond)
		return nil
	})
	c.must(err)
	if got := <-read; got.Err == nil && !volumetest.OnlyZeros(got.Data) {
		t.Error("the read has returned the former contents")
	}
}

// TestReadBehindACut checks that a member which has not learned of a snapshot does not hide the writes that have followed it.
func TestReadBehindACut(t *testing.T) { virtual(t, readBehindACut) }

func readBehindACut(t *testing.T) {
	const chunks = 64
	c := newMemCluster(t, 3, 1)
	_, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: chunks * placement.ChunkSize, BlockSize: 512, Scheme: "mirror3"})
	c.must(err)
	late, writer, reader, data := c.nodes[2], c.volume(0, "data"), c.volume(2, "data"), volumetest.Pattern(1, placement.BlockSize)
	for chunk := range uint64(chunks) {
		writeAt(t, writer, chunk*placement.ChunkSize, volumetest.Pattern(2, placement.BlockSize))
	}
	c.net.lose(func(_, to placement.NodeID, m *wire.Message) bool {
		return to == late.self && m.Kind.Class() == wire.ClassRaft && late.State().Disk("data").Held
	})
	_, err = c.nodes[0].Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: "s"}}, nil)
	c.must(err)
	early := make(chan bool, chunks) // whether a read has begun while the member was behind
	for chunk := range uint64(chunks) {
		go func() {
			written := <-volumetest.Write(writer, chunk*placement.ChunkSize, data, false)
			<-time.After(50 * time.Millisecond) // until the member knows of the commit
			behind := late.State().Disk("data").Held
			if got := <-volumetest.Read(reader, chunk*placement.ChunkSize, len(data)); written != nil || !bytes.Equal(got.Data, data) {
				t.Errorf("chunk %d does not have its write (errors: %v, %v)", chunk, written, got.Err)
			}
			early <- behind
		}()
	}
	<-time.After(200 * time.Millisecond)
	c.net.lose(nil)
	some := false
	for range chunks {
		some = <-early || some
	}
	if !some {
		t.Error("no read has begun while the member was behind")
	}
}
