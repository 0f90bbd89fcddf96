package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

func cloneCmd(number int, from, snapshot string) *metapb.Command {
	id := binary.BigEndian.AppendUint64(make([]byte, 8), uint64(number+1)<<8)
	return Command(&metapb.CreateDisk{Id: id, Name: fmt.Sprint("vm", number), FromDisk: from, FromSnapshot: snapshot})
}

// snap takes a snapshot in s, which the caller may modify.
func snap(s *State, disk, name string, labels ...string) error {
	return s.cutDisk(new(*s.Disk(disk)), &metapb.CutDisk{Snapshot: name}, ID{1}, labels)
}

// withClones returns a state with clones vm0, vm1, ... of template@gold. Each has snapshots like those of a schedule.
func withClones(tb testing.TB, clones, snapshots int) *State {
	must := func(err error) {
		if err != nil {
			tb.Fatal(err)
		}
	}
	first := initCmd()
	first.GetInit().Release = Release
	s, err := FirstState(first)
	must(err)
	must(s.apply(createCmd("template", 1, "")))
	must(snap(s, "template", "gold"))
	for i := range clones {
		must(s.apply(cloneCmd(i, "template", "gold")))
	}
	for round := range snapshots {
		at := time.Date(2026, 1, 1, round, 0, 0, 0, time.UTC)
		s.now = at.UnixMilli()
		for i := range clones {
			must(snap(s, fmt.Sprint("vm", i), at.Format("hourly-2006-01-02T15:04Z"), ScheduleLabel+"hourly"))
		}
	}
	s.now = 0
	return s
}

// TestManyClones checks that 10,000 clones of a snapshot leave each of them room for 512 snapshots, and that no
// command copies or lists their family.
func TestManyClones(t *testing.T) {
	s := withClones(t, 10_000, 0)
	for _, disk := range []string{"vm7", "vm9999"} {
		for i := range MaxSnapshots {
			if err := snap(s, disk, fmt.Sprint("s", i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := snap(s.clone(), disk, "more"); !errors.Is(err, ErrInUse) || !strings.Contains(phrase.HintOf(err), "snapshot list "+disk) {
			t.Errorf("a snapshot beyond the limit: %v", err)
		}
	}
	if left := s.SnapshotsLeft(s.Disk("template")); left != MaxSnapshots-1 {
		t.Errorf("the template has room for %d snapshots", left)
	}
	family := s.Disk("vm7").Family
	parent, child := s.Snapshot(s.Disk("vm7").ID, "s3").Epoch, s.Snapshot(s.Disk("vm7").ID, "s4").Epoch
	command := func(c *metapb.Command) func(*State) error { return func(n *State) error { return n.apply(c) } }
	for _, step := range []struct {
		what string
		do   func(*State) error
	}{
		{"a clone", command(cloneCmd(10_000, "template", "gold"))},
		{"a snapshot", func(n *State) error { return snap(n, "vm5000", "one") }},
		{"deleting a snapshot", command(Command(&metapb.DeleteSnapshot{Disk: "vm7", Name: "s3"}))},
		{"a merge", command(Command(&metapb.MergeEpoch{Family: uint32(family), Into: uint32(parent), From: uint32(child)}))},
		{"freeing an epoch", command(Command(&metapb.FamilyFreed{Family: uint32(family), Epoch: uint32(child)}))},
		{"deleting a clone", command(Command(&metapb.DeleteDisk{Name: "vm5000", Snapshots: true}))},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		next := s.clone()
		if err := step.do(next); err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		changed := 0
		next.Family(family).EpochsSince(s.Family(family), func(_, _ *Epoch) { changed++ })
		next.Merges(next.Family(family))
		runtime.ReadMemStats(&after)
		if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 160<<10 || changed > 3 { // a copy of the epochs takes 800 KB
			t.Errorf("%s allocates %d bytes, and changes %d epochs", step.what, bytes, changed)
		}
		s = next
	}
}

// TestLimitsBeyondOneDisk checks the limits of the whole cluster, of a lineage and of a family's numbers. None of
// them may prevent the copy that flattens a disk.
func TestLimitsBeyondOneDisk(t *testing.T) {
	edit := func(s *State, change func(*Family, *Disk)) {
		d, f := *s.Disk("vm0"), s.Family(s.Disk("vm0").Family).clone()
		change(f, &d)
		s.setFamily(f)
		s.disks.set(d.ID, &d)
	}
	for what, c := range map[string]struct {
		approach func(*State) // leaves room for one snapshot
		hint     string
	}{
		"the cluster": {func(s *State) { s.snapshots.bytes = maxSnapshotBytes - 1 }, "delete snapshots"},
		"the numbers": {func(s *State) { edit(s, func(f *Family, _ *Disk) { f.NextEpoch = lastEpoch - 1 }) }, "flatten vm0"},
		"the lineage": {func(s *State) {
			edit(s, func(f *Family, d *Disk) {
				for range maxLineage - 3 {
					d.Epoch = f.add(d.Epoch)
				}
			})
		}, "flatten vm0"},
	} {
		s := withClones(t, 1, 0)
		c.approach(s)
		if err := snap(s, "vm0", "last"); err != nil {
			t.Errorf("%s: below the limit: %v", what, err)
		}
		if err := snap(s.clone(), "vm0", "more"); !errors.Is(err, ErrInUse) || !strings.Contains(phrase.HintOf(err), c.hint) {
			t.Errorf("%s: at the limit: %v", what, err)
		}
		if err := snap(s, "vm0", "copy", s.Disk("vm0").CopyLabel()); err != nil || s.Disk("vm0").Epoch >= ownEpoch {
			t.Errorf("%s: the snapshot of a copy: %v", what, err)
		}
	}
}

// TestStoredSize checks that the estimate which limits the snapshots of a cluster is not too low, and that it
// leaves room for 10,000 disks with 512 snapshots each.
func TestStoredSize(t *testing.T) {
	few, many := withClones(t, 10, 0), withClones(t, 10, 100)
	small, _ := few.Marshal()
	large, _ := many.Marshal()
	estimate := many.snapshots.bytes - few.snapshots.bytes
	if real := len(large) - len(small); real > estimate || estimate/1000*10_000*MaxSnapshots > maxSnapshotBytes {
		t.Errorf("1,000 snapshots take %d bytes, and are estimated at %d", real, estimate)
	}
}

// BenchmarkLargeFamily measures the size of a state with many clones, and the time to encode and decode it.
func BenchmarkLargeFamily(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	for _, c := range [][2]int{{2000, 24}, {10_000, 24}, {10_000, MaxSnapshots}} {
		b.Run(fmt.Sprintf("%dx%d", c[0], c[1]), func(b *testing.B) {
			empty, s := heap(), withClones(b, c[0], c[1])
			var data []byte
			var encoding time.Duration
			for b.Loop() {
				began := time.Now()
				data, _ = s.Marshal()
				encoding += time.Since(began)
				var err error
				if s, err = Unmarshal(data); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(data))/(1<<20), "MiB-stored")
			b.ReportMetric(heap()-empty, "MiB-in-memory")
			b.ReportMetric(encoding.Seconds()/float64(b.N), "s-encoding")
			b.ReportMetric((b.Elapsed()-encoding).Seconds()/float64(b.N), "s-decoding")
			runtime.KeepAlive(s)
		})
	}
}
