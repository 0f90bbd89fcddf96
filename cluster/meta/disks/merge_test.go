package disks_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestMerges checks which children of a deleted snapshot are merged into its epoch, and which stay.
func TestMerges(t *testing.T) {
	const live, named, unnamed, dropped = "live", "named", "unnamed", "dropped"
	for _, x := range []struct {
		what    string
		parents []placement.Epoch // of epochs 1, 2, ...
		at      []string
		first   placement.Epoch // of a clone
		want    []disks.Merge
	}{
		{"a disk without snapshots", []placement.Epoch{0}, []string{live}, 0, nil},
		{"a snapshot", []placement.Epoch{0, 1}, []string{named, live}, 0, nil},
		{"the only one is deleted", []placement.Epoch{0, 1}, []string{unnamed, live}, 0, []disks.Merge{{Family: 1, Into: 1, From: 2, Stays: true, Round: 0}}},
		{"the older one is deleted", []placement.Epoch{0, 1, 2}, []string{unnamed, named, live}, 0,
			[]disks.Merge{{Family: 1, Into: 1, From: 2, Stays: false, Round: 0}}},
		{"both are deleted", []placement.Epoch{0, 1, 2}, []string{unnamed, unnamed, live}, 0,
			[]disks.Merge{{Family: 1, Into: 1, From: 2, Stays: false, Round: 0}}},
		{"a clone is built upon it", []placement.Epoch{0, 1, 1}, []string{unnamed, live, live}, 3,
			[]disks.Merge{{Family: 1, Into: 1, From: 3, Stays: true, Round: 0}}},
		{"a clone was built upon it", []placement.Epoch{0, 1, 1}, []string{unnamed, live, dropped}, 0,
			[]disks.Merge{{Family: 1, Into: 1, From: 2, Stays: true, Round: 0}}},
		{"a clone with a snapshot", []placement.Epoch{0, 1, 2}, []string{unnamed, named, live}, 2,
			[]disks.Merge{{Family: 1, Into: 1, From: 2, Stays: true, Round: 0}}},
		{"a clone without its snapshot", []placement.Epoch{0, 1, 2}, []string{unnamed, unnamed, live}, 2,
			[]disks.Merge{{Family: 1, Into: 1, From: 2, Stays: true, Round: 0}, {Family: 1, Into: 2, From: 3, Stays: true, Round: 0}}},
	} {
		s, f := &meta.State{}, &disks.Family{ID: 1}
		for i, parent := range x.parents {
			n := disks.Epoch{ID: placement.Epoch(i + 1), Parent: parent, Frozen: x.at[i] != live, Unnamed: x.at[i] == unnamed, Dropped: x.at[i] == dropped}
			if f.SetEpoch(n); x.at[i] == live {
				d := &disks.Disk{ID: meta.ID{byte(i)}, Name: x.at[i] + string(rune('a'+i)), Family: 1, Epoch: n.ID, FirstEpoch: 1}
				if x.first != 0 && n.ID >= x.first {
					d.FirstEpoch = x.first
				}
				s.PutDisk(d)
			}
		}
		if got := s.Merges(f); !slices.Equal(got, x.want) {
			t.Errorf("%s: %+v, want %+v", x.what, got, x.want)
		}
	}
}

// TestMergesPaused checks when merges wait for an absent member, and what ends the wait.
func TestMergesPaused(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*disks.Family, *layout.Link)
		want   bool
	}{
		"a member is absent":   {func(*disks.Family, *layout.Link) {}, true},
		"it was given up":      {func(_ *disks.Family, l *layout.Link) { l.Blank = l.Slots &^ l.InSync }, false},
		"its copy was rebuilt": {func(_ *disks.Family, l *layout.Link) { l.Degraded = conv.Time(0) }, false},
		"it is catching up":    {func(_ *disks.Family, l *layout.Link) { l.InSync = l.Slots }, false},
		"many merges are pending": {func(f *disks.Family, _ *layout.Link) {
			for id := range placement.Epoch(disks.MaxPausedMerges) {
				f.MarkAbsorbing(id + 1)
			}
		}, false},
	} {
		s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
		f := s.Family(s.Disk("data").Family)
		l := s.LinkInfo(s.LinksIn(f.GMap)[0])
		l.InSync, l.Degraded = placement.Members(0).With(l.Head), conv.Time(1)
		c.change(f, &l)
		stored := l
		EditLayout(s).NewVersion(&stored)
		stored = l // undoes what NewVersion has derived
		if s.MergesPaused(f) != c.want {
			t.Errorf("%s: paused is %v", name, !c.want)
		}
	}
}
