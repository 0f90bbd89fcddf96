package disks_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/phrase"
	"petal/placement"
)

func cloneCmd(number int, from, snapshot string) *metapb.Command {
	id := binary.BigEndian.AppendUint64(make([]byte, 8), uint64(number+1)<<8)
	return meta.Command(&metapb.CreateDisk{Id: id, Name: fmt.Sprint("vm", number), FromDisk: from, FromSnapshot: snapshot})
}

// snap takes a snapshot in s, which the caller may modify.
func snap(s *meta.State, disk, name string, labels ...string) error {
	return CutInPlace(s, new(*s.Disk(disk)), &metapb.CutDisk{Snapshot: name}, meta.ID{1}, labels)
}

func applyInPlace(s *meta.State, c *metapb.Command) error {
	n, err := s.Apply(c)
	*s = *n
	return err
}

// withClones returns a state with clones vm0, vm1, ... of template@gold. Each has snapshots like those of a schedule.
func withClones(tb testing.TB, clones, snapshots int) *meta.State {
	must := func(err error) {
		if err != nil {
			tb.Fatal(err)
		}
	}
	first := InitCmd()
	first.GetInit().Release = change.Release
	s, err := meta.FirstState(first)
	must(err)
	must(applyInPlace(s, CreateCmd("template", 1, "")))
	must(snap(s, "template", "gold"))
	for i := range clones {
		must(applyInPlace(s, cloneCmd(i, "template", "gold")))
	}
	for round := range snapshots {
		at := time.Date(2026, 1, 1, round, 0, 0, 0, time.UTC)
		for i := range clones {
			cut := &metapb.CutDisk{Snapshot: at.Format("hourly-2006-01-02T15:04Z"), CreatedMs: at.UnixMilli()}
			must(CutInPlace(s, new(*s.Disk(fmt.Sprint("vm", i))), cut, meta.ID{1}, []string{disks.ScheduleLabel + "hourly"}))
		}
	}
	return s
}

// TestManyClones checks that 10,000 clones of a snapshot leave each of them room for 512 snapshots, and that no
// command copies or lists their family.
func TestManyClones(t *testing.T) {
	s := withClones(t, 10_000, 0)
	for _, disk := range []string{"vm7", "vm9999"} {
		for i := range disks.MaxSnapshots {
			if err := snap(s, disk, fmt.Sprint("s", i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := snap(Clone(s), disk, "more"); !errors.Is(err, change.ErrInUse) || !strings.Contains(phrase.HintOf(err), "snapshot list "+disk) {
			t.Errorf("a snapshot beyond the limit: %v", err)
		}
	}
	if left := s.SnapshotsLeft(s.Disk("template")); left != disks.MaxSnapshots-1 {
		t.Errorf("the template has room for %d snapshots", left)
	}
	family := s.Disk("vm7").Family
	parent, child := s.Snapshot(s.Disk("vm7").ID, "s3").Epoch, s.Snapshot(s.Disk("vm7").ID, "s4").Epoch
	command := func(c *metapb.Command) func(*meta.State) error {
		return func(n *meta.State) error { return applyInPlace(n, c) }
	}
	for _, step := range []struct {
		what string
		do   func(*meta.State) error
	}{
		{"a clone", command(cloneCmd(10_000, "template", "gold"))},
		{"a snapshot", func(n *meta.State) error { return snap(n, "vm5000", "one") }},
		{"deleting a snapshot", command(meta.Command(&metapb.DeleteSnapshot{Disk: "vm7", Name: "s3"}))},
		{"a merge", command(meta.Command(&metapb.MergeEpoch{Family: uint32(family), Into: uint32(parent), From: uint32(child)}))},
		{"freeing an epoch", command(meta.Command(&metapb.FamilyFreed{Family: uint32(family), Epoch: uint32(child)}))},
		{"deleting a clone", command(meta.Command(&metapb.DeleteDisk{Name: "vm5000", Snapshots: true}))},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		next := Clone(s)
		if err := step.do(next); err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		changed := 0
		next.Family(family).EpochsSince(s.Family(family), func(_, _ *disks.Epoch) { changed++ })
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
	edit := func(s *meta.State, change func(*disks.Family, *disks.Disk)) {
		d, f := *s.Disk("vm0"), new(*s.Family(s.Disk("vm0").Family))
		change(f, &d)
		s.PutFamily(f)
		s.PutDisk(&d)
	}
	for what, c := range map[string]struct {
		approach func(*meta.State) // leaves room for one snapshot
		hint     string
	}{
		"the cluster": {func(s *meta.State) { *s.SnapshotBytes() = disks.MaxSnapshotBytes - 1 }, "delete snapshots"},
		"the numbers": {func(s *meta.State) {
			edit(s, func(f *disks.Family, _ *disks.Disk) { f.NextEpoch = disks.LastEpoch - 1 })
		}, "flatten vm0"},
		"the lineage": {func(s *meta.State) {
			edit(s, func(f *disks.Family, d *disks.Disk) {
				for range disks.MaxLineage - 3 {
					d.Epoch = f.AddEpoch(d.Epoch)
				}
			})
		}, "flatten vm0"},
	} {
		s := withClones(t, 1, 0)
		c.approach(s)
		if err := snap(s, "vm0", "last"); err != nil {
			t.Errorf("%s: below the limit: %v", what, err)
		}
		if err := snap(Clone(s), "vm0", "more"); !errors.Is(err, change.ErrInUse) || !strings.Contains(phrase.HintOf(err), c.hint) {
			t.Errorf("%s: at the limit: %v", what, err)
		}
		if err := snap(s, "vm0", "copy", s.Disk("vm0").CopyLabel()); err != nil || s.Disk("vm0").Epoch >= disks.OwnEpoch {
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
	estimate := *many.SnapshotBytes() - *few.SnapshotBytes()
	if real := len(large) - len(small); real > estimate || estimate/1000*10_000*disks.MaxSnapshots > disks.MaxSnapshotBytes {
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
	for _, c := range [][2]int{{2000, 24}, {10_000, 24}, {10_000, disks.MaxSnapshots}} {
		b.Run(fmt.Sprintf("%dx%d", c[0], c[1]), func(b *testing.B) {
			empty, s := heap(), withClones(b, c[0], c[1])
			var data []byte
			var encoding time.Duration
			for b.Loop() {
				began := time.Now()
				data, _ = s.Marshal()
				encoding += time.Since(began)
				var err error
				if s, err = meta.Unmarshal(data); err != nil {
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

func TestLineage(t *testing.T) {
	f := &disks.Family{NextEpoch: 1}
	for _, parent := range []placement.Epoch{0, 1, 1, 2} {
		f.AddEpoch(parent)
	}
	if got := fmt.Sprint(f.Lineage(4)); got != "[4 2 1]" {
		t.Errorf("lineage of 4: %s", got)
	}
	if got := fmt.Sprint(f.Lineage(3)); got != "[3 1]" {
		t.Errorf("lineage of 3: %s", got)
	}
}
