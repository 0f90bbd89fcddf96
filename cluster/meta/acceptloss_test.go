package meta

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// TestGiveUp checks, for each scheme, that giving up a node is refused while it may be alive, leaves it without data, and
// makes gaps exactly in the links that had no other copy. Replacing its brick makes the same gaps.
func TestGiveUp(t *testing.T) {
	for scheme, loses := range map[string]bool{"stripe": true, "mirror": false, "mirror3": false, "parity:2+1": false} {
		s := clusterOf(t, 3).with(t, diskOf("data", 1, scheme))
		bricks := []placement.Brick{{Server: 3}}
		c := AcceptLoss(bricks)
		refused(t, s, Command(c), ErrInUse, "may still be running")
		if f := s.ForecastLoss(bricks); f.Lossless() == loses || loses && !strings.Contains(f.String(), "of disk data") {
			t.Errorf("%s: the forecast is %q", scheme, f)
		}
		c.Over = []uint32{3}
		given, replaced := s.with(t, Command(c)), s.clone()
		replaced.emptyBrick(bricks[0])
		if len(given.PartsOf(3)) > 0 || !slices.Equal(replaced.PartsOf(3), s.PartsOf(3)) {
			t.Errorf("%s: the node has the links %v, or %v with an empty brick", scheme, given.PartsOf(3), replaced.PartsOf(3))
		}
		for _, after := range []*State{given, replaced} {
			for _, id := range s.Links() {
				l, want := after.LinkInfo(id), loses && slices.Contains(s.LinkNodes(id), 3)
				if (after.Disk("data").Gaps.In(id.Position) != nil) != want || !l.whole().Has(l.Head) {
					t.Fatalf("%s: link %v is %+v, and the gaps are %v", scheme, id, l, after.Disk("data").Gaps)
				}
			}
			again, err := decode(after.encode())
			if err != nil || !proto.Equal(again.encode(), after.encode()) || (len(again.ListLost()) > 0) != loses {
				t.Errorf("%s: the state changes when it is stored: %v", scheme, err)
			}
		}
	}
}

// TestAwaitedBrickStays checks that the controller does not drop a member on a failed brick while a scrub has found damage in
// the remaining copy. The node would discard the only good copy when the drive returns.
func TestAwaitedBrickStays(t *testing.T) {
	s, at := bricked(t).with(t, start(1)), placement.Brick{Server: 1, Number: 1}
	s = s.with(t, Command(&metapb.BrickFailed{Node: 1, Incarnation: s.Node(1).Incarnation, Brick: 1, Why: "unmounted"}))
	s = s.with(t, situationOf(t, s, []placement.NodeID{1, 2}, nil).next())
	links := s.LinksOn(at.Server, at.Number)
	l := s.LinkInfo(links[slices.IndexFunc(links, func(id placement.LinkID) bool { return len(s.LinkNodes(id)) == 2 })])
	for awaited, want := range []placement.Brick{at, {}} {
		scrub := &metapb.Scrubbed{Gmap: l.ID.GMap, Position: l.ID.Position, Lost: uint64(awaited), Awaited: uint64(awaited)}
		v := situationOf(t, s.with(t, Command(scrub)), []placement.NodeID{1, 2}, nil)
		v.UnixMs = s.Node(1).Brick(1).Failed.Add(s.goneAfter()).UnixMilli()
		if got := v.removable(&l, s.LinkBricks(l.ID)); got != want {
			t.Errorf("with %d damaged blocks, the member on %v is dropped, not %v", awaited, got, want)
		}
	}
}

// TestIntactSnapshotHasNoGap checks that a snapshot is neither forecast nor marked as lost if it ends before the first chunk of the
// lost links.
func TestIntactSnapshotHasNoGap(t *testing.T) {
	create := diskOf("data", 1, "stripe")
	create.GetCreateDisk().Size = placement.ChunkSize
	s := clusterOf(t, 3).with(t, create)
	s = s.with(t, cutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "small"})...)
	s = s.with(t, Command(&metapb.UpdateDisk{Name: "data", Size: new(uint64(1 << 30))}))
	d := s.Disk("data")
	holder := s.LinkNodes(s.GMap(s.Family(d.Family).GMap).LinkOf(placement.BucketOf(d.Family, 0)))[0]
	for node := placement.NodeID(1); node <= 3; node++ {
		bricks := []placement.Brick{{Server: node}}
		c := AcceptLoss(bricks)
		c.Over = []uint32{uint32(node)}
		after, forecast := s.with(t, Command(c)), s.ForecastLoss(bricks).String()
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
	s := sharded(t, 3, "parity:2+1", 8)
	want := "remaining shards (up to " + phrase.Size(s.Disk("a").Size)
	if f := s.ForecastLoss([]placement.Brick{{Server: 2}, {Server: 3}}); !strings.Contains(f.String(), want) {
		t.Errorf("the forecast is %q, want %q", f, want)
	}
}
