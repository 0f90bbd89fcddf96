package disks_test

import (
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestIndexes checks the indexes after each of a series of random commands.
func TestIndexes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := Drawn{T: t}
		s := d.Beginning()
		for range d.N(1, 80, "commands") {
			if next, err := s.Apply(d.Command(s)); err == nil {
				s = next
				checkIndexes(t, s)
			}
		}
	})
}

type epochKey struct {
	family placement.Family
	epoch  placement.Epoch
}

// checkIndexes checks that the indexes of a state give the same answers as a search of all its epochs, disks
// and snapshots.
func checkIndexes(t *rapid.T, s *meta.State) {
	addressed, internal := map[epochKey]*disks.Disk{}, 0
	for _, d := range s.Disks() {
		addressed[epochKey{d.Family, d.FirstEpoch}] = d
		for _, x := range s.Snapshots(d.ID) {
			addressed[epochKey{x.Family, x.AsDisk().FirstEpoch}] = x.AsDisk()
			if x.Internal() {
				internal++
			}
		}
		if n := s.CountedSnapshots(d.ID); n != len(s.Snapshots(d.ID)) {
			t.Fatalf("disk %s has %d snapshots, but %d are counted", d.Name, len(s.Snapshots(d.ID)), n)
		}
	}
	if n := s.IndexedInternal(); n != internal {
		t.Fatalf("%d of %d internal snapshots are indexed", n, internal)
	}
	for _, f := range s.Families() {
		merges := searchMerges(s, f)
		if got := s.Merges(f); !slices.Equal(got, merges) {
			t.Fatalf("merges %+v, want %+v", got, merges)
		}
		for _, x := range merges {
			addressed[epochKey{f.ID, x.AsDisk().FirstEpoch}] = x.AsDisk()
		}
		for epoch := range min(f.NextEpoch+1, 20) {
			for _, flag := range []placement.Epoch{0, disks.ReadOnlyEpoch, disks.MergedEpoch, disks.CoveredEpoch, disks.OwnEpoch} {
				got, _ := s.Addressed(f, epoch|flag)
				if want := addressed[epochKey{f.ID, epoch | flag}]; (got == nil) != (want == nil) || got != nil && !reflect.DeepEqual(got, want) {
					t.Fatalf("epoch %#x of family %d addresses %+v, want %+v", epoch|flag, f.ID, got, want)
				}
			}
		}
	}
}

// searchMerges computes the result of Merges without indexes, as petal 0.2 does.
func searchMerges(s *meta.State, f *disks.Family) (stay []disks.Merge) {
	epochs := slices.Collect(f.Epochs())
	for _, x := range epochs {
		if x.Frozen && slices.ContainsFunc(x.References, func(r disks.Reference) bool { return r.Ending }) {
			stay = append(stay, disks.Merge{Family: f.ID, Into: x.ID, From: x.ID, Round: x.Round})
		}
		children := slices.DeleteFunc(slices.Clone(epochs), func(c disks.Epoch) bool { return c.Parent != x.ID || c.Dropped })
		if !x.Unnamed || x.Dropped || len(children) == 0 {
			continue
		}
		youngest := children[len(children)-1]
		first := slices.ContainsFunc(s.Disks(), func(d *disks.Disk) bool { return d.Family == f.ID && d.FirstEpoch == youngest.ID })
		if len(children) == 1 && youngest.Frozen && len(youngest.References) == 0 && !first {
			return []disks.Merge{{Family: f.ID, Into: x.ID, From: youngest.ID}}
		}
		stay = append(stay, disks.Merge{Family: f.ID, Into: x.ID, From: youngest.ID, Stays: true})
	}
	return stay
}
