package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// history makes random snapshots of the disk "data", and remembers their contents.
type history struct {
	*testing.T
	c    *memCluster
	n    *Node
	r    *rand.Rand
	data []byte
	want map[string][]byte // by the name of the snapshot
	made int
}

func (h *history) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// change writes and discards a few ranges.
func (h *history) change() {
	v := h.c.volume(2, "data")
	for range 4 {
		off := 512 * h.r.IntN(len(h.data)/512)
		part := h.data[off:min(off+512*(1+h.r.IntN(100)), len(h.data))]
		if h.r.IntN(3) > 0 {
			copy(part, volumetest.Pattern(h.r.Uint64(), len(part)))
			h.must(<-volumetest.Write(v, uint64(off), part, false))
			continue
		}
		clear(part)
		done := make(chan error, 1)
		v.Zero(uint64(off), uint64(len(part)), true, func(err error) { done <- err })
		h.must(<-done)
	}
}

func (h *history) snapshot() string {
	h.change()
	h.made++
	name := fmt.Sprint("s", h.made)
	h.cut(CutDisk{Disk: "data", Snapshot: name})
	h.want[name] = bytes.Clone(h.data)
	return name
}

// cut repeats a cut while a conversion holds the disk.
func (h *history) cut(x CutDisk) {
	_, err := h.n.Snapshots().Take(h.Context(), []CutDisk{x}, nil)
	for i := 0; err != nil && i < 20; i++ {
		<-time.After(time.Second) // in virtual time
		_, err = h.n.Snapshots().Take(h.Context(), []CutDisk{x}, nil)
	}
	h.must(err)
}

func (h *history) rollBack(name string) {
	h.cut(CutDisk{Disk: "data", BackTo: name})
	h.data = bytes.Clone(h.want[name])
}

func (h *history) resize(size uint64) {
	_, err := h.n.UpdateDisk(h.Context(), "data", DiskChange{Size: &size, Shrink: true})
	h.must(err)
	h.data = append(h.data[:min(int(size), len(h.data))], make([]byte, max(0, int(size)-len(h.data)))...)
}

func (h *history) forget(name string) {
	h.must(h.n.Snapshots().Delete(h.Context(), "data", name))
	delete(h.want, name)
}

// ancestry lists the pairs of snapshots of which the first descends from the second.
func (h *history) ancestry() (pairs []string) {
	s := h.n.State()
	all := slices.DeleteFunc(s.Snapshots(s.Disk("data").ID), (*disks.Snapshot).Internal)
	for _, a := range all {
		for _, b := range all {
			if a != b && s.CommonEpoch(a, b) == b.Epoch {
				pairs = append(pairs, a.Name+" "+b.Name)
			}
		}
	}
	slices.Sort(pairs)
	return pairs
}

// convert starts a conversion, and calls during each time that it has chosen another snapshot.
func (h *history) convert(scheme string, during func(disks.Conversion)) {
	_, err := h.n.CreateDisk(h.Context(), DiskSpec{Name: "to", FromDisk: "data", Copy: true, Replaces: true, Scheme: scheme})
	h.must(err)
	for at := (disks.Conversion{}); ; during(at) {
		var to *disks.Disk
		eventually(h.T, h.n, func(s *meta.State) bool { to = s.Disk("to"); return to == nil || *to.Copy.Conversion != at })
		if to == nil {
			break
		}
		at = *to.Copy.Conversion
	}
	h.check()
	eventually(h.T, h.n, func(s *meta.State) bool {
		return len(s.Families()) == 1 && s.SnapshotCount() == len(h.want) && !slices.ContainsFunc(s.Merges(s.Families()[0]), disks.Merge.Moves)
	})
	h.check()
}

func (h *history) check() {
	h.Helper()
	s := h.n.State()
	d := s.Disk("data")
	if !bytes.Equal(readAt(h.T, h.c.volume(2, "data"), 0, int(d.Size)), h.data) {
		h.Error("the disk has other contents")
	}
	for name, want := range h.want {
		x := s.Snapshot(d.ID, name)
		v, err := h.n.SnapshotVolume(x)
		h.must(err)
		if x.Family != d.Family || !bytes.Equal(readAt(h.T, v, 0, int(v.Size())), want) {
			h.Errorf("snapshot %s has other contents, or is in family %d instead of %d", name, x.Family, d.Family)
		}
	}
}

func newHistory(t *testing.T, seed uint64) *history {
	c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) { o.ResyncRate = 256 << 10 })
	h := &history{T: t, c: c, n: c.nodes[2].Node, r: rand.New(rand.NewPCG(seed, seed)), want: map[string][]byte{}}
	h.data = volumetest.Pattern(seed, 8*placement.ChunkSize)
	_, err := h.n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: uint64(len(h.data)), BlockSize: 512})
	h.must(err)
	h.must(<-volumetest.Write(c.volume(2, "data"), 0, h.data, false))
	return h
}

// TestConvertSnapshots checks that a conversion keeps the contents and the tree of snapshots that have different
// sizes and branches. It also checks that the conversion survives the death of the copying node, and new and
// deleted snapshots.
func TestConvertSnapshots(t *testing.T) {
	testenv.Long(t)
	virtual(t, convertSnapshots)
}

func convertSnapshots(t *testing.T) {
	h := newHistory(t, 1)
	root := h.snapshot()
	h.resize(3*placement.ChunkSize + 512)
	small := h.snapshot()
	h.resize(10 * placement.ChunkSize)
	large := h.snapshot()
	h.rollBack(root)
	branch := h.snapshot()
	h.snapshot()
	h.rollBack(small)
	h.change()
	before := h.ancestry()
	h.convert("mirror3", func(disks.Conversion) {})
	if after := h.ancestry(); !slices.Equal(before, after) {
		t.Errorf("the ancestry has changed from %q to %q", before, after)
	}

	h.forget(root) // the two branches have no snapshot in common
	killed := false
	h.convert("mirror", func(at disks.Conversion) {
		if at.Next == branch && !killed {
			killed = true
			h.c.kill(0)
			h.resize(6 * placement.ChunkSize)
			h.snapshot()
			h.c.start(0)
		}
	})
	h.rollBack(large)
	h.snapshot()

	deleted := 0
	h.convert("mirror3", func(at disks.Conversion) {
		for _, name := range []string{at.Base, at.Next} {
			if h.want[name] != nil && deleted < 3 {
				deleted++
				h.forget(name)
				h.snapshot()
			}
		}
	})
	if !killed || deleted < 3 {
		t.Errorf("the conversions ended too early: killed %t, deleted %d", killed, deleted)
	}
}

// TestConvertUnrelatedSnapshots checks a conversion of sibling snapshots whose parent is deleted, and of
// snapshots that an earlier change of scheme has left in another family.
func TestConvertUnrelatedSnapshots(t *testing.T) {
	testenv.CI(t)
	virtual(t, convertUnrelatedSnapshots)
}

func convertUnrelatedSnapshots(t *testing.T) {
	h := newHistory(t, 2)
	root := h.snapshot()
	h.resize(2*placement.ChunkSize + 1024)
	h.snapshot()
	for range 3 {
		h.rollBack(root)
		h.snapshot()
	}
	h.forget(root)
	h.must(h.n.Submit(t.Context(), &metapb.CreateDisk{Id: bytes.Repeat([]byte{1}, 16), Name: "to", FromDisk: "data", Copy: true, Replaces: true}))
	eventually(t, h.n, func(s *meta.State) bool { return s.Disk("to") == nil })
	h.change()
	h.snapshot()
	if left := h.n.State().Unconverted(); len(left) != 4 {
		t.Fatalf("a copy in the manner of petal 0.2 has left %d snapshots behind", len(left))
	}
	h.convert("parity:2+1", func(disks.Conversion) {})
	h.rollBack("s2")
	h.check()
}
