package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/snapshot"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// manyPaths is a disk that sends each command through a different node.
type manyPaths []*volume.Volume

type pathLoan struct {
	*volume.Volume
	loan any
}

func (p manyPaths) any() *volume.Volume { return p[rand.IntN(len(p))] }

func (p manyPaths) Reserve(off uint64, n int) ([][]byte, any, error) {
	v := p.any()
	vec, loan, err := v.Reserve(off, n)
	return vec, pathLoan{v, loan}, err
}

func (p manyPaths) Write(loan any, fua bool, done func(error)) {
	x := loan.(pathLoan)
	x.Volume.Write(x.loan, fua, done)
}

func (p manyPaths) Read(off uint64, n int, done func([][]byte, any, error)) {
	v := p.any()
	v.Read(off, n, func(vec [][]byte, loan any, err error) { done(vec, pathLoan{v, loan}, err) })
}

func (p manyPaths) Release(loan any) {
	if x := loan.(pathLoan); x.loan != nil {
		x.Volume.Release(x.loan)
	}
}

func (p manyPaths) CompareAndWrite(off uint64, compare, data []byte, done func(int, error)) {
	p.any().CompareAndWrite(off, compare, data, done)
}
func (p manyPaths) Zero(off, n uint64, unmap bool, done func(error)) {
	p.any().Zero(off, n, unmap, done)
}
func (p manyPaths) Flush(done func(error)) { p.any().Flush(done) }

// copyTo writes the contents of a snapshot to a disk, or only its changes since another snapshot.
func (n *Node) copyTo(to string, disk meta.ID, snapshot, since string) error {
	s := n.State()
	from, err := n.SnapshotVolume(s.Snapshot(disk, snapshot))
	if err != nil {
		return err
	}
	into, err := n.Volume(s.Disk(to).ID)
	if err != nil {
		return err
	}
	var after placement.Epoch
	if since != "" {
		after = s.Snapshot(disk, since).Epoch
	}
	for at := placement.Chunk(0); uint64(at)*placement.ChunkSize < from.Size(); {
		found, next, err := from.Changed(after, at)
		if err != nil {
			return err
		}
		for _, c := range found {
			first, end := bits.TrailingZeros(uint(c.Mask)), bits.Len(uint(c.Mask))
			off := uint64(c.Chunk)*placement.ChunkSize + uint64(first)*placement.BlockSize
			r := <-volumetest.Read(from, off, int(min(uint64(end-first)*placement.BlockSize, from.Size()-off)))
			if r.Err != nil {
				return r.Err
			}
			if err := <-volumetest.Write(into, off, r.Data, true); err != nil {
				return err
			}
		}
		at = next
	}
	return nil
}

// switchTo switches the disk "data" to another one, and calls last while hosts wait.
func (n *Node) switchTo(ctx context.Context, to, name string, last func(context.Context) error) error {
	disk, copied := n.State().Disk("data").ID, meta.ID{}
	if d := n.State().Disk(to); d != nil {
		copied = d.ID
	}
	x, err := job.Wait(ctx, func(done func(*snapshot.Switch, error)) { n.Snapshots().BeginSwitch(disk, copied, name, done) })
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	x.End(last(ctx), func(err error) { ended <- err })
	return <-ended
}

// TestSwitchDisk changes a disk from two copies to three and back several times, while hosts use it through
// all nodes and verify their reads. The disk keeps its settings and its snapshots.
func TestSwitchDisk(t *testing.T) {
	testenv.CI(t)
	virtual(t, switchDisk)
}

func switchDisk(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	n := c.nodes[0].Node
	disk, err := n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Scheme: "mirror", Target: "iqn.2026-11.petal:t"})
	if err != nil {
		t.Fatal(err)
	}
	var paths manyPaths
	for i := range c.nodes {
		paths = append(paths, c.volume(i, "data"))
	}
	kept := volumetest.Pattern(1, 64<<10)
	if err := <-volumetest.Write(paths, 512<<10, kept, false); err != nil {
		t.Fatal(err)
	}
	over := make(chan struct{})
	go func() {
		defer close(over)
		volumetest.Linearize(t, paths, 1, 6, 400)
	}()
	scheme := func() placement.Scheme {
		s := n.State()
		return s.GMap(s.Family(s.Disk("data").Family).GMap).Scheme
	}
	switches := 0
	for running := true; running || switches < 2; switches++ {
		first, last := fmt.Sprint("first", switches), fmt.Sprint("last", switches)
		other := []string{"mirror3", "mirror"}[switches%2]
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "copy", Size: 1 << 20, BlockSize: 512, Scheme: other}); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: first}}, nil); err != nil {
			t.Fatal(err)
		}
		if err := n.copyTo("copy", disk.ID, first, ""); err != nil {
			t.Fatal(err)
		}
		if err := n.switchTo(t.Context(), "copy", last, func(context.Context) error { return n.copyTo("copy", disk.ID, last, first) }); err != nil {
			t.Fatal(err)
		}
		if now := scheme(); now.String() != other || n.State().Disk("copy") != nil {
			t.Fatalf("the disk is a %s, not a %s", now, other)
		}
		select {
		case <-over:
			running = false
		default:
		}
	}
	s := n.State()
	if now := s.Disk("data"); now.ID != disk.ID || now.Held || now.ReadsHeld || len(s.Exports(now.ID)) != 1 || len(s.Snapshots(now.ID)) != 2*switches {
		t.Errorf("after %d switches the disk is %+v, with %d snapshots", switches, now, len(s.Snapshots(now.ID)))
	}
	for _, x := range s.Snapshots(disk.ID) {
		v, err := n.SnapshotVolume(x)
		if err != nil {
			t.Fatal(err)
		}
		if r := <-volumetest.Read(v, 512<<10, len(kept)); r.Err != nil || !bytes.Equal(r.Data, kept) {
			t.Errorf("snapshot %s is not as it was: %v", x.Name, r.Err)
		}
	}
	if _, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", BackTo: "first0"}}, nil); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("the disk goes back to another family: %v", err)
	}
	if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "old", FromDisk: "data", FromSnapshot: "first0"}); err != nil {
		t.Error(err)
	}
	if r := <-volumetest.Read(c.volume(1, "old"), 512<<10, len(kept)); r.Err != nil || !bytes.Equal(r.Data, kept) {
		t.Errorf("a clone of an old snapshot is not as that was: %v", r.Err)
	}
	if err := n.DeleteDisk(t.Context(), "old", false, false); err != nil {
		t.Error(err)
	}
	if err := n.DeleteDisk(t.Context(), "data", false, true); err != nil {
		t.Error(err)
	}
	eventually(t, n, func(s *meta.State) bool { return len(s.Families()) == 0 })
}

// TestSwitchTakesTooLong checks that the disk continues unchanged if the last changes cannot be copied in
// time.
func TestSwitchTakesTooLong(t *testing.T) { virtual(t, switchTakesTooLong) }

func switchTakesTooLong(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	n := c.nodes[0].Node
	for _, name := range []string{"data", "copy", "short"} {
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: uint64(len(name)) << 20, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
	}
	v := c.volume(1, "data")
	want := volumetest.Pattern(1, 4096)
	if err := <-volumetest.Write(v, 0, want, false); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	for i, x := range []struct {
		to    string
		last  func(context.Context) error
		kinds []error
	}{
		{"copy", func(context.Context) error { <-time.After(3 * time.Second); return nil }, []error{ErrBarrier, change.ErrStale}},
		{"copy", func(context.Context) error { return broken }, []error{broken}},
		{"short", nil, []error{change.ErrInvalid}},
		{"data", nil, []error{change.ErrInvalid}},
		{"none", nil, []error{change.ErrNotFound}},
	} {
		began := time.Now()
		read := make(chan time.Duration, 1)
		err := n.switchTo(t.Context(), x.to, fmt.Sprint("s", i), func(ctx context.Context) error {
			go func() {
				if r := <-volumetest.Read(v, 0, len(want)); r.Err != nil || !bytes.Equal(r.Data, want) {
					t.Errorf("a read that has waited: %v", r.Err)
				}
				read <- time.Since(began)
			}()
			return x.last(ctx)
		})
		if !slices.ContainsFunc(x.kinds, func(k error) bool { return errors.Is(err, k) }) {
			t.Errorf("a switch to %s: %v", x.to, err)
		}
		if x.last == nil {
			continue
		}
		if took := <-read; took > 2*time.Second {
			t.Errorf("hosts wait for %v", took)
		}
		if d := n.State().Disk("data"); d.Held || d.ReadsHeld {
			t.Error("hosts wait for nothing")
		}
	}
	if err := <-volumetest.Write(v, 0, want, false); err != nil {
		t.Error(err)
	}
}

// TestSwitchSettlesWrites checks that a write whose answer was lost is not repeated after the switch, because
// another host may have overwritten it.
func TestSwitchSettlesWrites(t *testing.T) { virtual(t, switchSettlesWrites) }

func switchSettlesWrites(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	n := c.nodes[0].Node
	disk, err := n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Scheme: "mirror"})
	if err != nil {
		t.Fatal(err)
	}
	s := n.State()
	g := s.GMap(s.Family(s.Disk("data").Family).GMap)
	l := s.LinkInfo(placement.LinkID{GMap: g.ID, Position: uint32(g.Table[placement.BucketOf(s.Disk("data").Family, 0)])})
	head := slices.IndexFunc(c.nodes, func(x *memMachine) bool { return x.id == l.Nodes[l.Head] })
	other := (head + 1) % len(c.nodes)
	from, to := c.nodes[head].id, c.nodes[other].id
	c.net.lose(func(a, b placement.NodeID, m *wire.Message) bool { return a == from && b == to && m.Kind == wire.Reply })
	first, second := volumetest.Pattern(1, 4096), volumetest.Pattern(2, 4096)
	unanswered := volumetest.Write(c.volume(other, "data"), 0, first, false)
	for {
		if r := <-volumetest.Read(c.volume(head, "data"), 0, len(first)); r.Err != nil {
			t.Fatal(r.Err)
		} else if bytes.Equal(r.Data, first) {
			break
		}
	}
	if err := <-volumetest.Write(c.volume(head, "data"), 0, second, false); err != nil {
		t.Fatal(err)
	}
	if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "copy", Size: 1 << 20, BlockSize: 512, Scheme: "mirror3"}); err != nil {
		t.Fatal(err)
	}
	if err := n.switchTo(t.Context(), "copy", "last", func(context.Context) error { return n.copyTo("copy", disk.ID, "last", "") }); err != nil {
		t.Fatal(err)
	}
	c.net.cut(from, to, true) // so the other node learns that it has no answer
	c.net.lose(nil)
	c.net.cut(from, to, false)
	if err := <-unanswered; err != nil {
		t.Errorf("a write that was done: %v", err)
	}
	if r := <-volumetest.Read(c.volume(head, "data"), 0, len(second)); r.Err != nil || !bytes.Equal(r.Data, second) {
		t.Errorf("the write without an answer is over the later one: %v", r.Err)
	}
}
