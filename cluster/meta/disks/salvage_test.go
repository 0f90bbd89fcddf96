package disks_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// largeState returns a state with 1,000 disks of 10 snapshots each.
func largeState(tb testing.TB) *meta.State {
	s, err := new(meta.State).Apply(InitCmd())
	for i := 0; err == nil && i < 1000; i++ {
		name := fmt.Sprint("disk-", i)
		c := CreateCmd(name, 1, "iqn.2026-11.petal:"+name)
		binary.BigEndian.PutUint32(c.GetCreateDisk().Id, uint32(i))
		if s, err = s.Apply(c); err != nil {
			break
		}
		d := *s.Disk(name)
		f := new(*s.Family(d.Family))
		for range 10 {
			x := &disks.Snapshot{Disk: d.ID, Name: fmt.Sprint("hourly-2026-12-26T10:00-", d.Epoch), Family: f.ID, Epoch: d.Epoch, Size: d.Size,
				Created: conv.Time(1e12), Labels: []string{disks.ScheduleLabel + "hourly"}, Cut: d.ID}
			s.PutSnapshot(x)
			f.ChangeEpoch(d.Epoch, func(x *disks.Epoch) { x.Frozen = true })
			d.Epoch = f.AddEpoch(d.Epoch)
		}
		s.PutFamily(f)
		s.PutDisk(&d)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// BenchmarkBrickCopy measures what a brick's copy of a large state costs when it is written as a
// whole, and at a start.
func BenchmarkBrickCopy(b *testing.B) {
	s := largeState(b)
	whole, _ := s.EncodeCopy()
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			s.EncodeCopy()
		}
		b.ReportMetric(float64(len(whole)), "bytes")
	})
	b.Run("start", func(b *testing.B) {
		for b.Loop() {
			if copied, err := meta.DecodeCopy(whole, nil); err != nil || s.CheckNotOlder(copied) != nil {
				b.Fatal(err)
			}
		}
	})
}

// TestCheckNotOlder checks that a state is older than a brick's copy if it lacks a change, even if its log is
// longer.
func TestCheckNotOlder(t *testing.T) {
	testenv.PastLoss(t)
	old := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	changed := func(f func(*meta.State)) *meta.State { s := Clone(old); f(s); return s }
	family := func(f func(*disks.Family)) *meta.State {
		return changed(func(s *meta.State) { c := new(*s.Family(s.Disk("a").Family)); f(c); s.PutFamily(c) })
	}
	for name, later := range map[string]*meta.State{
		"a new disk":       With(t, old, DiskOf("b", 2, "mirror")),
		"a start":          With(t, old, StartCmd(2)),
		"a snapshot":       family(func(f *disks.Family) { f.NextEpoch++ }),
		"an erased node":   family(func(f *disks.Family) { f.SetEpoch(disks.Epoch{ID: 1, Dropped: true}) }),
		"an erased family": family(func(f *disks.Family) { f.Dropped = true }),
		"a resize":         changed(func(s *meta.State) { d := *s.Disk("a"); d.VVer++; s.PutDisk(&d) }),
		"a link":           changed(func(s *meta.State) { l := s.LinkInfo(placement.LinkID{GMap: 1}); EditLayout(s).NewVersion(&l) }),
	} {
		outgrown := changed(func(s *meta.State) { Alter(s, func(p *metapb.Snapshot) { p.Index += 100 }) })
		if err := outgrown.CheckNotOlder(later); !errors.Is(err, change.ErrOld) {
			t.Errorf("%s is not noticed: %v", name, err)
		}
		if err := later.CheckNotOlder(old); err != nil {
			t.Errorf("a state with %s counts as older: %v", name, err)
		}
	}
}

// TestRecoverySkipsEpochNodes checks that a recovery skips epoch numbers under which other nodes may hold
// data.
func TestRecoverySkipsEpochNodes(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	n, _, err := s.Recover(1, s, meta.Recovery{Keep: []placement.NodeID{2}})
	if err != nil {
		t.Fatal(err)
	}
	if family := s.Disk("a").Family; n.Family(family).NextEpoch < s.Family(family).NextEpoch+disks.LeapEpoch {
		t.Errorf("the next epoch node is %d", n.Family(family).NextEpoch)
	}
}

// TestFoundDiskKeepsItsPlacement recovers with a state that is older than a disk, which lies in the older placement of a pool.
func TestFoundDiskKeepsItsPlacement(t *testing.T) {
	old := Large(t, 3, 12, 16)
	old = With(t, old, PooledDisk(old, 0, "mirror", 1<<30), PooledDisk(old, 1, "mirror", 1<<40))
	s := With(t, old, PooledDisk(old, 2, "mirror", 1<<30))
	f := s.Family(s.Disk("d2").Family)
	r := meta.Recovery{Keep: []placement.NodeID{2, 3}, Stale: true, Holdings: disks.Holdings{}, Sightings: disks.Sightings{},
		NewID: func() meta.ID { return meta.ID{9} }}
	for c := range placement.Chunk(256) {
		k := placement.Key{Family: f.ID, Node: 1, Chunk: c}
		for _, at := range s.LinkBricks(s.GMap(f.GMap).LinkOf(placement.BucketOf(f.ID, c))) {
			if r.Holdings.Add(k); at.Server == 1 {
				r.Sightings.Add(at, k)
			}
		}
	}
	n, _, err := old.Recover(1, old, r)
	if err != nil {
		t.Fatal(err)
	}
	if got := n.Family(f.ID).GMap; got != f.GMap || got == old.GMaps()[1].ID {
		t.Errorf("the disk had the placement %d, and is found in %d", f.GMap, got)
	}
}

// TestFoundParityDiskKeepsItsPlacement recovers on a node that holds only a shard of an unknown disk. A newer placement has no shards.
func TestFoundParityDiskKeepsItsPlacement(t *testing.T) {
	testenv.PastLoss(t)
	old := With(t, ClusterOf(t, 3), DiskOf("a", 1, "parity:2+1"), DiskOf("b", 2, "mirror3"))
	s := With(t, old, DiskOf("c", 3, "parity:2+1"))
	f := s.Family(s.Disk("c").Family)
	r := meta.Recovery{Keep: []placement.NodeID{2, 3}, Stale: true, Holdings: disks.Holdings{}, Sightings: disks.Sightings{},
		NewID: func() meta.ID { return meta.ID{9} }}
	shard := placement.Key{Family: f.ID.ParityShards(), Node: 7, Chunk: 1<<28 | 2<<24 | 5}
	r.Holdings.Add(shard)
	r.Sightings.Add(s.Shards(placement.LinkID{GMap: f.GMap, Position: 1}).Places[2].At, shard)
	n, _, err := old.Recover(1, old, r)
	if err != nil {
		t.Fatal(err)
	}
	if d := n.Disk("found"); d == nil || d.Size != placement.ChunkSize || n.Family(d.Family).GMap != f.GMap {
		t.Errorf("the disk had the placement %d, and is found as %+v in %d", f.GMap, d, n.Family(f.ID).GMap)
	}
}

// TestFoundDiskOutsideAllPlacements checks that a recovery names a found disk if no placement fits all of its data.
func TestFoundDiskOutsideAllPlacements(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	r := meta.Recovery{Keep: []placement.NodeID{2, 3}, Stale: true, Holdings: disks.Holdings{}, Sightings: disks.Sightings{},
		NewID: func() meta.ID { return meta.ID{9} }}
	shard := placement.Key{Family: (s.Disk("a").Family + 1).DataShards(), Node: 7}
	r.Holdings.Add(shard)
	r.Sightings.Add(placement.Brick{Server: 1}, shard)
	if _, salvage, err := s.Recover(1, s, r); err != nil || len(salvage.Partial) != 1 || salvage.Partial[0] != "found" {
		t.Errorf("%+v, error %v", salvage, err)
	}
}

// TestFoundDiskKeepsItsMembers recovers with a state that is older than a disk. Each link of the found disk must have the members that it had,
// including lost ones, whether or not the state knows its placement, and although one chunk lies where a later move has put it.
func TestFoundDiskKeepsItsMembers(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct {
		nodes         int
		known, scheme string // "home" is a stripe on node 1; schemes with a plus are created after the state was saved
	}{
		{3, "home mirror", "mirror"}, {3, "mirror +parity:2+1", "mirror"},
		{3, "", "mirror"}, {3, "", "stripe"}, {3, "mirror", "stripe"}, {3, "stripe mirror3", "mirror"}, {3, "mirror mirror3", "mirror"},
		{5, "mirror3", "mirror3"}, {5, "", "mirror3"}, {5, "stripe", "mirror"},
	} {
		old := ClusterOf(t, c.nodes)
		s := old
		for i, scheme := range strings.Fields(c.known) {
			cmd := PooledDisk(s, i, strings.TrimPrefix(scheme, "+"), 1<<30)
			if create := cmd.GetCreateDisk(); scheme == "home" {
				create.Scheme, create.Home = "stripe", 1
			}
			if s = With(t, s, cmd); scheme[0] != '+' {
				old = s
			}
		}
		s = With(t, s, PooledDisk(s, 9, c.scheme, 1<<30))
		f := s.Disk("d9").Family
		r := meta.Recovery{Keep: []placement.NodeID{2}, Stale: true, Holdings: disks.Holdings{}, Sightings: disks.Sightings{},
			Versions: map[placement.LinkID]uint64{}, NewID: func() meta.ID { return meta.ID{99} }}
		for _, link := range s.Links() {
			if _, member := s.MemberOn(link, placement.Brick{Server: 1}); member {
				r.Versions[link] = 1
			}
		}
		moved := false
		for chunk := range placement.Chunk(placement.Buckets) {
			k, link := placement.Key{Family: f, Node: 1, Chunk: chunk}, s.PlacementOf(f).LinkOf(placement.BucketOf(f, chunk))
			if _, member := s.MemberOn(link, placement.Brick{Server: 1}); member || !moved {
				r.Holdings.Add(k)
				r.Sightings.Add(placement.Brick{Server: 1}, k)
				r.Versions[link], moved = 1, moved || !member
			}
		}
		n, salvage, err := old.Recover(1, old, r)
		if err != nil || len(salvage.Partial) != 1 {
			t.Fatalf("%+v: %+v, error %v", c, salvage, err)
		}
		for p := range uint32(s.PlacementOf(f).NumLinks) {
			if got, want := n.PlacementOf(f).Members(p), s.PlacementOf(f).Members(p); !slices.Equal(got, want) {
				t.Errorf("%+v: link %d has the members %v, want %v", c, p, got, want)
				break
			}
		}
	}
}

// TestFoundDiskWithHome checks that a disk with a home and two copies does not get the members of a placement with three.
func TestFoundDiskWithHome(t *testing.T) {
	testenv.PastLoss(t)
	old := ClusterOf(t, 3)
	old = With(t, old, PooledDisk(old, 0, "mirror3", 1<<30))
	create := PooledDisk(old, 1, "mirror", 1<<30)
	create.GetCreateDisk().Home = 1
	s := With(t, old, create)
	f := s.Disk("d1").Family
	r := meta.Recovery{Keep: []placement.NodeID{2, 3}, Stale: true, Holdings: disks.Holdings{}, Sightings: disks.Sightings{},
		Versions: map[placement.LinkID]uint64{}, NewID: func() meta.ID { return meta.ID{99} }}
	for chunk := range placement.Chunk(placement.Buckets) {
		k := placement.Key{Family: f, Node: 1, Chunk: chunk}
		r.Holdings.Add(k)
		r.Sightings.Add(placement.Brick{Server: 1}, k)
		r.Versions[s.PlacementOf(f).LinkOf(placement.BucketOf(f, chunk))] = 1
	}
	n, salvage, err := old.Recover(1, old, r)
	if err != nil || len(salvage.Partial) > 0 {
		t.Fatalf("%+v, error %v", salvage, err)
	}
	if holders := n.Holders(n.PlacementOf(f).ID); !slices.Equal(holders, []placement.NodeID{1}) {
		t.Errorf("the disk is found on the nodes %v", holders)
	}
}

// TestBypassedDisks checks in which recoveries of three voters the disks are marked, and that their snapshots are not.
func TestBypassedDisks(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	s = With(t, s, CutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "one"})...)
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1, 2, 3}})
	for name, c := range map[string]struct {
		recovery meta.Recovery
		marked   bool
	}{
		"two are lost":     {meta.Recovery{}, true},
		"two are replaced": {meta.Recovery{Replace: []placement.NodeID{2, 3}}, true},
		"one is lost":      {meta.Recovery{Keep: []placement.NodeID{2}}, false},
		"expelled":         {meta.Recovery{Keep: []placement.NodeID{2}, Expelled: true}, true},
	} {
		n, _, err := s.Recover(1, s, c.recovery)
		if err != nil {
			t.Fatal(err)
		}
		d := n.Disk("data")
		if d.LastWrites != c.marked || !n.Snapshot(d.ID, "one").LostSince.IsZero() {
			t.Errorf("%s: the disk has the loss %+v, and its snapshot %+v", name, d.Loss, n.Snapshot(d.ID, "one").Loss)
		}
	}
}
