package meta_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/phrase"
	"petal/placement"
)

//testenv:norace The package starts no goroutines.

// TestGiveUp checks, for each scheme, that giving up a node is refused while it may be alive, leaves it without data, and
// makes gaps exactly in the links that had no other copy. Replacing its brick makes the same gaps.
func TestGiveUp(t *testing.T) {
	for scheme, loses := range map[string]bool{"stripe": true, "mirror": false, "mirror3": false, "parity:2+1": false} {
		s := With(t, ClusterOf(t, 3), DiskOf("data", 1, scheme))
		bricks := []placement.Brick{{Server: 3}}
		c := layout.AcceptLoss(bricks)
		Refused(t, s, meta.Command(c), change.ErrInUse, "may still be running")
		if f := s.ForecastLoss(bricks); f.Lossless() == loses || loses && !strings.Contains(f.String(), "of disk data") {
			t.Errorf("%s: the forecast is %q", scheme, f)
		}
		c.Over = []uint32{3}
		given, replaced := With(t, s, meta.Command(c)), Clone(s)
		replaced.EmptyBrick(bricks[0])
		if len(given.PartsOf(3)) > 0 || !slices.Equal(replaced.PartsOf(3), s.PartsOf(3)) {
			t.Errorf("%s: the node has the links %v, or %v with an empty brick", scheme, given.PartsOf(3), replaced.PartsOf(3))
		}
		for _, after := range []*meta.State{given, replaced} {
			for _, id := range s.Links() {
				l, want := after.LinkInfo(id), loses && slices.Contains(s.LinkNodes(id), 3)
				if (after.Disk("data").Gaps.In(id.Position) != nil) != want || !l.Whole().Has(l.Head) {
					t.Fatalf("%s: link %v is %+v, and the gaps are %v", scheme, id, l, after.Disk("data").Gaps)
				}
			}
			again, err := Decode(Encode(after))
			if err != nil || !proto.Equal(Encode(again), Encode(after)) || (len(again.ListLost()) > 0) != loses {
				t.Errorf("%s: the state changes when it is stored: %v", scheme, err)
			}
		}
	}
}

// TestIntactSnapshotHasNoGap checks that a snapshot is neither forecast nor marked as lost if it ends before the first chunk of the
// lost links.
func TestIntactSnapshotHasNoGap(t *testing.T) {
	create := DiskOf("data", 1, "stripe")
	create.GetCreateDisk().Size = placement.ChunkSize
	s := With(t, ClusterOf(t, 3), create)
	s = With(t, s, CutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "small"})...)
	s = With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Size: new(uint64(1 << 30))}))
	d := s.Disk("data")
	holder := s.LinkNodes(s.GMap(s.Family(d.Family).GMap).LinkOf(placement.BucketOf(d.Family, 0)))[0]
	for node := placement.NodeID(1); node <= 3; node++ {
		bricks := []placement.Brick{{Server: node}}
		c := layout.AcceptLoss(bricks)
		c.Over = []uint32{uint32(node)}
		after, forecast := With(t, s, meta.Command(c)), s.ForecastLoss(bricks).String()
		if gaps := after.Snapshot(d.ID, "small").Gaps; (gaps != nil) != (node == holder) || strings.Contains(forecast, "snapshot") != (node == holder) {
			t.Errorf("without node %d, the snapshot on node %d has the gaps %v, and the forecast is %q", node, holder, gaps, forecast)
		}
		if after.Disk("data").Gaps == nil {
			t.Errorf("without node %d, the disk has no gap", node)
		}
	}
}

// TestForecastBoundsSealedLoss checks that the forecast gives an upper limit for the loss of erasure-coded data.
func TestForecastBoundsSealedLoss(t *testing.T) {
	s := Sharded(t, 3, "parity:2+1", 8)
	want := "remaining shards (up to " + phrase.Size(s.Disk("a").Size)
	if f := s.ForecastLoss([]placement.Brick{{Server: 2}, {Server: 3}}); !strings.Contains(f.String(), want) {
		t.Errorf("the forecast is %q, want %q", f, want)
	}
}
