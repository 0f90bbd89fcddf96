package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"petal/placement"
)

// largeState returns a state with 1,000 disks of 10 snapshots each.
func largeState(tb testing.TB) *State {
	s, err := apply(&State{}, initCmd())
	for i := 0; err == nil && i < 1000; i++ {
		name := fmt.Sprint("disk-", i)
		c := createCmd(name, 1, "iqn.2026-11.petal:"+name)
		binary.BigEndian.PutUint32(c.GetCreateDisk().Id, uint32(i))
		if s, err = apply(s, c); err != nil {
			break
		}
		d := *s.Disk(name)
		f := s.Family(d.Family).clone()
		for range 10 {
			x := &Snapshot{Disk: d.ID, Name: fmt.Sprint("hourly-2026-12-26T10:00-", d.Epoch), Family: f.ID, Epoch: d.Epoch, Size: d.Size,
				Created: unixMs(1e12), Labels: []string{ScheduleLabel + "hourly"}, Cut: d.ID}
			s.snapshots.set(snapshotKey{d.ID, x.Name}, x)
			f.change(d.Epoch, func(x *Epoch) { x.Frozen = true })
			d.Epoch = f.add(d.Epoch)
		}
		s.setFamily(f)
		s.disks.set(d.ID, &d)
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
			if copied, err := DecodeCopy(whole, nil); err != nil || s.CheckNotOlder(copied) != nil {
				b.Fatal(err)
			}
		}
	})
}

// TestCheckNotOlder checks that a state is older than a brick's copy if it lacks a change, even if its log is
// longer.
func TestCheckNotOlder(t *testing.T) {
	old := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	changed := func(f func(*State)) *State { s := old.clone(); f(s); return s }
	family := func(f func(*Family)) *State {
		return changed(func(s *State) { c := s.Family(s.Disk("a").Family).clone(); f(c); s.setFamily(c) })
	}
	for name, later := range map[string]*State{
		"a new disk":       old.with(t, diskOf("b", 2, "mirror")),
		"a start":          old.with(t, start(2)),
		"a snapshot":       family(func(f *Family) { f.NextEpoch++ }),
		"an erased node":   family(func(f *Family) { f.set(Epoch{ID: 1, Dropped: true}) }),
		"an erased family": family(func(f *Family) { f.Dropped = true }),
		"a resize":         changed(func(s *State) { d := *s.Disk("a"); d.VVer++; s.disks.set(d.ID, &d) }),
		"a link":           changed(func(s *State) { l := s.LinkInfo(placement.LinkID{GMap: 1}); s.newVersion(&l) }),
	} {
		outgrown := changed(func(s *State) { s.index += 100 })
		if err := outgrown.CheckNotOlder(later); !errors.Is(err, ErrOld) {
			t.Errorf("%s is not noticed: %v", name, err)
		}
		if err := later.CheckNotOlder(old); err != nil {
			t.Errorf("a state with %s counts as older: %v", name, err)
		}
	}
}

func TestCopyOfNewerRelease(t *testing.T) {
	whole, _ := clusterOf(t, 1).EncodeCopy()
	if _, err := DecodeCopy(whole, [][]byte{binary.LittleEndian.AppendUint32(nil, Release+1)}); !errors.Is(err, ErrNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}

func FuzzDecodeCopy(f *testing.F) {
	s, _ := apply(&State{}, initCmd())
	whole, _ := s.EncodeCopy()
	f.Add(whole, []byte{Release, 0, 0, 0, 0x12, 2, 0x10, 1})
	f.Fuzz(func(t *testing.T, whole, changes []byte) {
		if _, err := DecodeCopy(whole, [][]byte{changes}); err != nil && !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrNewer) {
			t.Error(err)
		}
	})
}

// TestRecoverySkipsEpochNodes checks that a recovery skips epoch numbers under which other nodes may hold
// data.
func TestRecoverySkipsEpochNodes(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	n, _, err := s.Recover(1, s, Recovery{Keep: []placement.NodeID{2}})
	if err != nil {
		t.Fatal(err)
	}
	if family := s.Disk("a").Family; n.Family(family).NextEpoch < s.Family(family).NextEpoch+leapEpoch {
		t.Errorf("the next epoch node is %d", n.Family(family).NextEpoch)
	}
}

// TestConflict checks that conflicts are detected by term and index, because a partitioned leader may have a
// longer log.
func TestConflict(t *testing.T) {
	survivor := &State{recovered: []Recovered{{Term: 5, Index: 103}}}
	for _, c := range []struct {
		term, index uint64
		want        bool
	}{
		{4, 90, false}, {5, 103, false}, {5, 104, true}, {6, 102, true}, {6, 110, true}, {5 + leapTerm, 103 + leapIndex + 1, false},
	} {
		if err := (&State{term: c.term, index: c.index}).CheckCanFollow(survivor); (err != nil) != c.want {
			t.Errorf("entry %d of term %d: %v", c.index, c.term, err)
		}
	}
}
