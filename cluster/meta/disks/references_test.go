package disks_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// referring returns a state with the disk "data", which copies by map and has the source "s".
func referring(t *testing.T) *meta.State {
	c := DiskOf("data", 1, "mirror")
	c.GetCreateDisk().Size = 1 << 40
	byMap := meta.Command(&metapb.UpdateDisk{Name: "data", ByMap: new(true)})
	return withCut(t, With(t, ClusterOf(t, 3), c, byMap), "s", disks.SourceLabel)
}

func holdData(s *meta.State) *metapb.Command {
	id := s.Disk("data").ID
	return meta.Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{id[:]}})
}

func withCut(t *testing.T, s *meta.State, snapshot string, labels ...string) *meta.State {
	t.Helper()
	d := s.Disk("data")
	gmap := s.Family(d.Family).GMap
	return With(t, s, holdData(s), meta.Command(&metapb.Cut{Cut: d.ID[:], Labels: labels,
		Disks: []*metapb.CutDisk{{Disk: d.ID[:], Snapshot: snapshot}}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}))
}

// refer maps one chunk of the disk to a source at offset off.
func refer(s *meta.State, at placement.Chunk, source string, off uint64) *metapb.Command {
	d := s.Disk("data")
	r := disks.Reference{At: at, End: at + 1, Source: disks.Source{Disk: d.ID, Snapshot: source}, Off: off}
	return meta.Command(&metapb.AddReference{Disk: d.ID[:], Family: uint32(d.Family), Epoch: uint32(d.Epoch), Vver: d.VVer, Reference: r.Encode()})
}

func deleteSnapshotCmd(name string) *metapb.Command {
	return meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: name})
}

func TestReferenceIsRefused(t *testing.T) {
	s := referring(t)
	first := refer(s, 0, "s", 0)
	Refused(t, s, refer(s, 1<<40/placement.ChunkSize, "s", 0), change.ErrInvalid)
	Refused(t, s, refer(s, 0, "s", 1<<40-4096), change.ErrInvalid)
	Refused(t, s, refer(s, 0, "s", 100), change.ErrInvalid)
	Refused(t, With(t, s, holdData(s)), first, change.ErrStale)
	Refused(t, With(t, s, first), first, change.ErrStale)
	Refused(t, With(t, s, first, deleteSnapshotCmd("s")), refer(s, 1, "s", 0), change.ErrNotFound)
	s = withCut(t, s, "plain")
	Refused(t, s, first, change.ErrStale)
	Refused(t, s, refer(s, 0, "plain", 0), change.ErrNotFound)
}

func TestBoundsOfReferences(t *testing.T) {
	s, source := referring(t), "s"
	for i := range placement.Chunk(disks.MaxDepth) {
		next := fmt.Sprint("s", i)
		s, source = withCut(t, With(t, s, refer(s, i+1, source, uint64(i)*placement.ChunkSize)), next, disks.SourceLabel), next
	}
	Refused(t, s, refer(s, 9, source, disks.MaxDepth*placement.ChunkSize-4096), change.ErrInUse) // a part of it is the fourth in a row
	for range disks.MaxSources - disks.MaxDepth {
		s = withCut(t, With(t, s, refer(s, 9, source, 0)), "")
	}
	Refused(t, s, refer(s, 9, source, 0), change.ErrInUse)

	s = referring(t)
	f := s.Family(s.Disk("data").Family)
	x := f.Epoch(2)
	for i := range placement.Chunk(disks.MaxReferences - 1) {
		x.References = append(x.References, disks.Reference{At: i + 2, End: i + 3})
	}
	f.SetEpoch(x)
	Refused(t, With(t, s, refer(s, 0, "s", 0)), refer(s, 1, "s", 0), change.ErrInUse)
}

// TestReferencesEnd checks that a frozen epoch is merged into itself, and that this restarts when more
// references end or a child is merged in. Each state must survive encoding.
func TestReferencesEnd(t *testing.T) {
	s := withCut(t, referring(t), "t", disks.SourceLabel)
	family := s.Disk("data").Family
	next := func(n *meta.State, want ...disks.Merge) {
		t.Helper()
		b, err := n.Marshal()
		if err == nil {
			s, err = meta.Unmarshal(b)
		}
		if err != nil || !reflect.DeepEqual(slices.Collect(s.Family(family).Epochs()), slices.Collect(n.Family(family).Epochs())) || !s.Disk("data").ByMap ||
			!slices.EqualFunc(s.Sources(s.Disk("data").ID), n.Sources(n.Disk("data").ID), func(a, b *disks.Snapshot) bool { return a.Ending == b.Ending }) {
			t.Fatalf("the stored state differs from %+v: %v", n.Family(family), err)
		}
		if got := s.Merges(s.Family(family)); !slices.Equal(got, want) {
			t.Fatalf("folds %+v, want %+v", got, want)
		}
	}
	end := func(into, from, round uint32) *metapb.Command {
		return meta.Command(&metapb.MergeEpoch{Family: uint32(family), Into: into, From: from, Round: round})
	}
	next(With(t, s, refer(s, 1, "s", 4096), refer(s, 2, "t", 0), deleteSnapshotCmd("s")))
	next(withCut(t, withCut(t, s, "a"), "b"), disks.Merge{Family: family, Into: 3, From: 3, Stays: false, Round: 1})
	next(With(t, s, deleteSnapshotCmd("t")), disks.Merge{Family: family, Into: 3, From: 3, Stays: false, Round: 2})
	Refused(t, s, end(3, 3, 1), change.ErrStale)
	next(With(t, s, deleteSnapshotCmd("a")), disks.Merge{Family: family, Into: 3, From: 4, Stays: false, Round: 0})
	next(With(t, s, end(3, 4, 0)), disks.Merge{Family: family, Into: 3, From: 3, Stays: false, Round: 3})
	if s = With(t, s, end(3, 3, 3)); len(s.NeedlessSources(time.Time{})) != 2 {
		t.Errorf("these bytes still refer to the sources: %v", s.Referenced())
	}
}

// TestLossRestartsOwnMerge checks that references do not end if the data that was to replace them may have been lost.
func TestLossRestartsOwnMerge(t *testing.T) {
	testenv.PastLoss(t)
	s := referring(t)
	s = withCut(t, With(t, s, refer(s, 1, "s", 0), deleteSnapshotCmd("s"), DiskOf("other", 2, "stripe")), "a")
	end := func(s *meta.State) *metapb.Command {
		x := s.Merges(s.Family(s.Disk("data").Family))
		if len(x) != 1 || !x[0].Itself() {
			t.Fatalf("the merges are %+v", x)
		}
		return meta.Command(&metapb.MergeEpoch{Family: uint32(x[0].Family), Into: uint32(x[0].Into), From: uint32(x[0].From), Round: x[0].Round})
	}
	lose := func(disk string, lastWrites bool) *meta.State {
		c := change.Note(change.JournalLoss, change.AboutNode(1), "a journal is damaged")
		c.GetNote().Lost, c.GetNote().LastWrites = []*metapb.SeenLink{{Gmap: s.Family(s.Disk(disk).Family).GMap}}, lastWrites
		return With(t, s, c)
	}
	With(t, lose("other", true), end(s))
	With(t, lose("data", false), end(s)) // the command of petal 0.3 keeps its effect
	lost := lose("data", true)
	Refused(t, lost, end(s), change.ErrStale)
	With(t, lost, end(lost))
}
