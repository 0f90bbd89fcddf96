package transfer

import (
	"testing"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/volume"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRecoveredNeighboursStartOver checks that a stream which waits for a bad sector forgets the errors of the next blocks once they
// are readable, although no scrub lists them.
func TestRecoveredNeighboursStartOver(t *testing.T) {
	testenv.PastLoss(t)
	node, ctx := loneNode(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "one"}}, nil))
	c, err := openContents(node, "data", api.Contents{Snapshot: "one"})
	must(c, err)
	const at = placement.ChunkSize + 3*placement.BlockSize
	c.lasts(&volume.MediumError{Off: at, N: 3 * placement.BlockSize, Drive: true})
	failing := func() placement.Mask { return c.readErrors().Failing(placement.Key{Chunk: 1}) }
	for try := 0; try < 30 && failing() != placement.Span(3, 1); try++ { // on a busy machine, a pause can end before its reads
		must(nil, c.awaitSector(ctx, &volume.MediumError{Off: at, N: placement.BlockSize, Drive: true}, 0))
	}
	if got := failing(); got != placement.Span(3, 1) {
		t.Errorf("the blocks %#b still count as failing", got)
	}
}
