package meta

import (
	"slices"
	"testing"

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
		want    []Merge
	}{
		{"a disk without snapshots", []placement.Epoch{0}, []string{live}, 0, nil},
		{"a snapshot", []placement.Epoch{0, 1}, []string{named, live}, 0, nil},
		{"the only one is deleted", []placement.Epoch{0, 1}, []string{unnamed, live}, 0, []Merge{{1, 1, 2, true, 0}}},
		{"the older one is deleted", []placement.Epoch{0, 1, 2}, []string{unnamed, named, live}, 0, []Merge{{1, 1, 2, false, 0}}},
		{"both are deleted", []placement.Epoch{0, 1, 2}, []string{unnamed, unnamed, live}, 0, []Merge{{1, 1, 2, false, 0}}},
		{"a clone is built upon it", []placement.Epoch{0, 1, 1}, []string{unnamed, live, live}, 3, []Merge{{1, 1, 3, true, 0}}},
		{"a clone was built upon it", []placement.Epoch{0, 1, 1}, []string{unnamed, live, dropped}, 0, []Merge{{1, 1, 2, true, 0}}},
		{"a clone with a snapshot", []placement.Epoch{0, 1, 2}, []string{unnamed, named, live}, 2, []Merge{{1, 1, 2, true, 0}}},
		{"a clone without its snapshot", []placement.Epoch{0, 1, 2}, []string{unnamed, unnamed, live}, 2, []Merge{{1, 1, 2, true, 0}, {1, 2, 3, true, 0}}},
	} {
		s, f := &State{}, &Family{ID: 1}
		for i, parent := range x.parents {
			n := Epoch{ID: placement.Epoch(i + 1), Parent: parent, Frozen: x.at[i] != live, Unnamed: x.at[i] == unnamed, Dropped: x.at[i] == dropped}
			if f.set(n); x.at[i] == live {
				d := &Disk{ID: ID{byte(i)}, Name: x.at[i] + string(rune('a'+i)), Family: 1, Epoch: n.ID, FirstEpoch: 1}
				if x.first != 0 && n.ID >= x.first {
					d.FirstEpoch = x.first
				}
				s.disks.set(d.ID, d)
				s.diskNames.set(d.Name, d.ID)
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
		change func(*Family, *Link)
		want   bool
	}{
		"a member is absent":   {func(*Family, *Link) {}, true},
		"it was given up":      {func(_ *Family, l *Link) { l.Blank = l.Slots &^ l.InSync }, false},
		"its copy was rebuilt": {func(_ *Family, l *Link) { l.Degraded = unixMs(0) }, false},
		"it is catching up":    {func(_ *Family, l *Link) { l.InSync = l.Slots }, false},
		"many merges are pending": {func(f *Family, _ *Link) {
			for id := range placement.Epoch(maxPausedMerges) {
				include(&f.absorbing, id+1, true)
			}
		}, false},
	} {
		s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
		f := s.Family(s.Disk("data").Family)
		l := s.LinkInfo(s.LinksIn(f.GMap)[0])
		l.InSync, l.Degraded = placement.Members(0).With(l.Head), unixMs(1)
		c.change(f, &l)
		if s.links.set(l.ID, &l); s.MergesPaused(f) != c.want {
			t.Errorf("%s: paused is %v", name, !c.want)
		}
	}
}
