package volume

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/wire"
	"petal/placement"
)

// TestStreamReadsFromFewNodes reads a mirror on four nodes in order. On hard disks, two nodes must serve each stretch, and
// the other two the next, without hedges. If a node is down, the other copy must serve its part.
func TestStreamReadsFromFewNodes(t *testing.T) {
	nodes := []placement.NodeID{2, 3, 4, 5}
	for _, c := range []struct {
		name  string
		class placement.Class
		down  placement.NodeID
		want  [][]placement.NodeID // the readers of each stretch
	}{
		{"hard disks", "hdd", 0, [][]placement.NodeID{{2, 4}, {3, 5}, {2, 4}}},
		{"a node is down", "hdd-archive", 2, [][]placement.NodeID{{3, 4, 5}, {3, 5}, {3, 4, 5}}},
		{"other drives", "ssd", 0, [][]placement.NodeID{nodes, nodes, nodes}},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := make([][]placement.NodeID, len(c.want))
			b := readBench(t, nodes, func(s placement.NodeID, m *wire.Message) (time.Duration, wire.Status) {
				if readers := &got[m.Key.Chunk/stretchChunks]; !slices.Contains(*readers, s) {
					*readers = append(*readers, s)
					slices.Sort(*readers)
				}
				return 5 * lateAtFirst, wire.OK
			})
			b.c.copies.grow(nodes)
			for _, id := range nodes {
				b.c.copies.setUp(id, id != c.down, b.clock.Now())
			}
			g, err := placement.RestoreUniform(1, placement.Mirror, nodes, placement.LinksFor(len(nodes)))
			if err != nil {
				t.Fatal(err)
			}
			g.Classes = placement.OneClass(c.class)
			b.v.update(&disks.Disk{Size: 1 << 30, Family: 3, Epoch: 1, FirstEpoch: 1, VVer: 5}, routesAtFirst(g))
			for off := uint64(0); off < uint64(len(got))*stretchChunks*placement.ChunkSize; off += 1 << 20 {
				b.v.Read(off, 2*placement.ChunkSize, func(_ [][]byte, loan any, err error) {
					if err != nil {
						t.Fatal(err)
					}
					b.v.Release(loan)
				})
				b.run(6 * lateAtFirst)
			}
			if !slices.EqualFunc(got, c.want, slices.Equal) {
				t.Errorf("the stretches were read from %v, want %v", got, c.want)
			}
		})
	}
}
