package meta

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// referring returns a state with the disk "data", which copies by map and has the source "s".
func referring(t *testing.T) *State {
	c := diskOf("data", 1, "mirror")
	c.GetCreateDisk().Size = 1 << 40
	byMap := Command(&metapb.UpdateDisk{Name: "data", ByMap: new(true)})
	return clusterOf(t, 3).with(t, c, byMap).withCut(t, "s", SourceLabel)
}

func holdData(s *State) *metapb.Command {
	id := s.Disk("data").ID
	return Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{id[:]}})
}

func (s *State) withCut(t *testing.T, snapshot string, labels ...string) *State {
	t.Helper()
	d := s.Disk("data")
	gmap := s.Family(d.Family).GMap
	return s.with(t, holdData(s), Command(&metapb.Cut{Cut: d.ID[:], Labels: labels,
		Disks: []*metapb.CutDisk{{Disk: d.ID[:], Snapshot: snapshot}}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}))
}

// refer maps one chunk of the disk to a source at offset off.
func refer(s *State, at placement.Chunk, source string, off uint64) *metapb.Command {
	d := s.Disk("data")
	r := Reference{At: at, End: at + 1, Source: Source{d.ID, source}, Off: off}
	return Command(&metapb.AddReference{Disk: d.ID[:], Family: uint32(d.Family), Epoch: uint32(d.Epoch), Vver: d.VVer, Reference: r.Encode()})
}

func deleteSnapshotCmd(name string) *metapb.Command {
	return Command(&metapb.DeleteSnapshot{Disk: "data", Name: name})
}

func TestReferenceIsRefused(t *testing.T) {
	s := referring(t)
	first := refer(s, 0, "s", 0)
	refused(t, s, refer(s, 1<<40/placement.ChunkSize, "s", 0), ErrInvalid)
	refused(t, s, refer(s, 0, "s", 1<<40-4096), ErrInvalid)
	refused(t, s, refer(s, 0, "s", 100), ErrInvalid)
	refused(t, s.with(t, holdData(s)), first, ErrStale)
	refused(t, s.with(t, first), first, ErrStale)
	refused(t, s.with(t, first, deleteSnapshotCmd("s")), refer(s, 1, "s", 0), ErrNotFound)
	s = s.withCut(t, "plain")
	refused(t, s, first, ErrStale)
	refused(t, s, refer(s, 0, "plain", 0), ErrNotFound)
}

func TestBoundsOfReferences(t *testing.T) {
	s, source := referring(t), "s"
	for i := range placement.Chunk(maxDepth) {
		next := fmt.Sprint("s", i)
		s, source = s.with(t, refer(s, i+1, source, uint64(i)*placement.ChunkSize)).withCut(t, next, SourceLabel), next
	}
	refused(t, s, refer(s, 9, source, maxDepth*placement.ChunkSize-4096), ErrInUse) // a part of it is the fourth in a row
	for range MaxSources - maxDepth {
		s = s.with(t, refer(s, 9, source, 0)).withCut(t, "")
	}
	refused(t, s, refer(s, 9, source, 0), ErrInUse)

	s = referring(t)
	f := s.Family(s.Disk("data").Family)
	x := f.Epoch(2)
	for i := range placement.Chunk(maxReferences - 1) {
		x.References = append(x.References, Reference{At: i + 2, End: i + 3})
	}
	f.set(x)
	refused(t, s.with(t, refer(s, 0, "s", 0)), refer(s, 1, "s", 0), ErrInUse)
}

// TestReferencesEnd checks that a frozen epoch is merged into itself, and that this restarts when more
// references end or a child is merged in. Each state must survive encoding.
func TestReferencesEnd(t *testing.T) {
	s := referring(t).withCut(t, "t", SourceLabel)
	family := s.Disk("data").Family
	next := func(n *State, want ...Merge) {
		t.Helper()
		b, err := n.Marshal()
		if err == nil {
			s, err = Unmarshal(b)
		}
		if err != nil || !reflect.DeepEqual(s.Family(family).epochs.values(), n.Family(family).epochs.values()) || !s.Disk("data").ByMap ||
			!slices.EqualFunc(s.Sources(s.Disk("data").ID), n.Sources(n.Disk("data").ID), func(a, b *Snapshot) bool { return a.Ending == b.Ending }) {
			t.Fatalf("the stored state differs from %+v: %v", n.Family(family), err)
		}
		if got := s.Merges(s.Family(family)); !slices.Equal(got, want) {
			t.Fatalf("folds %+v, want %+v", got, want)
		}
	}
	end := func(into, from, round uint32) *metapb.Command {
		return Command(&metapb.MergeEpoch{Family: uint32(family), Into: into, From: from, Round: round})
	}
	next(s.with(t, refer(s, 1, "s", 4096), refer(s, 2, "t", 0), deleteSnapshotCmd("s")))
	next(s.withCut(t, "a").withCut(t, "b"), Merge{family, 3, 3, false, 1})
	next(s.with(t, deleteSnapshotCmd("t")), Merge{family, 3, 3, false, 2})
	refused(t, s, end(3, 3, 1), ErrStale)
	next(s.with(t, deleteSnapshotCmd("a")), Merge{family, 3, 4, false, 0})
	next(s.with(t, end(3, 4, 0)), Merge{family, 3, 3, false, 3})
	if s = s.with(t, end(3, 3, 3)); len(s.NeedlessSources(time.Time{})) != 2 {
		t.Errorf("these bytes still refer to the sources: %v", s.Referenced())
	}
}
