package cluster

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

const mebi = 1 << 20

// byMap lets a disk copy by map.
func (d *modelled) byMap(disk string) { d.propose(&metapb.UpdateDisk{Name: disk, ByMap: new(true)}) }

// source returns a source of a range through a node. Its name is empty if there is none.
func (d *modelled) source(n *memMachine, disk string, off, length int) disks.Source {
	id := d.nodes[0].State().Disk(disk).ID
	name, _ := job.Wait(d.t.Context(), func(done func(string, error)) {
		n.Snapshots().SourceAsync(id, []Range{{Off: uint64(off), N: uint64(length)}}, func(name string) { done(name, nil) })
	})
	return disks.Source{Disk: id, Snapshot: name}
}

func (d *modelled) refer(n *memMachine, from disks.Source, off int, disk string, to, length int) (bool, error) {
	return d.referFor(volume.Unconditional, n, from, off, disk, to, length)
}

func (d *modelled) referFor(claim volume.Claim, n *memMachine, from disks.Source, off int, disk string, to, length int) (bool, error) {
	return job.Wait(d.t.Context(), func(done func(bool, error)) {
		n.Snapshots().ReferAsync(claim, d.nodes[0].State().Disk(disk).ID, Range{Off: uint64(to), N: uint64(length)}, from, uint64(off), done)
	})
}

// copyByMap copies inside the disk, and returns the source.
func (d *modelled) copyByMap(from, to, length int) disks.Source {
	d.t.Helper()
	source := d.source(d.nodes[0], "data", from, length)
	if ok, err := d.refer(d.nodes[0], source, from, "data", to, length); !ok {
		d.t.Fatalf("no reference to %q: %v", source.Snapshot, err)
	}
	copy(d.want[to:], d.want[from:][:length])
	return source
}

// newReferring makes a cluster with a disk of 4 MiB that copies by map.
func newReferring(t *testing.T, nodes int) *modelled {
	d := newModelled(t, nodes, "mirror", 4*mebi, 0)
	d.byMap("data")
	return d
}

func (d *modelled) sourcesGo() {
	d.t.Helper()
	d.reaches("sources", 0, func(s *memMachine) int { return len(s.State().Sources(s.State().Disk("data").ID)) })
}

// TestReferences follows a copy by map from its making to the end of its source.
func TestReferences(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, references)
}

func references(t *testing.T) {
	d := newReferring(t, 3)
	v := d.volume(1, "data")
	d.takes(8*mebi, 0)
	d.holds("data", d.want) // the caches have what the copy replaces
	source := d.copyByMap(512, 2*mebi, mebi)
	if next := d.copyByMap(512+mebi, 3*mebi, mebi/2); next != source || len(d.nodes[0].State().Family(d.family).Epoch(2).References) != 1 {
		t.Errorf("a copy that goes on makes another source or reference: %+v", d.nodes[0].State().Family(d.family))
	}
	d.takes(8*mebi, 0)
	d.reads(d.want)

	d.write(0, mebi)            // the copy keeps what the source had
	d.write(2*mebi+512, 64<<10) // the rest of two blocks comes from the source
	sector := d.want[2*mebi+mebi/2:][:512]
	if r := <-volumetest.CompareAndWrite(v, 2*mebi+mebi/2, sector, make([]byte, 512)); r.Err != nil || r.Miscompare >= 0 {
		t.Errorf("COMPARE AND WRITE of copied data: %+v", r)
	}
	clear(sector)
	d.must(<-volumetest.Zero(v, 3*mebi, 128<<10))
	clear(d.want[3*mebi:][:128<<10])
	for off, want := range map[uint64]bool{3 * mebi: false, 3*mebi + 128<<10: true} {
		if mapped, run, err := v.Provisioned(off, 128<<10); mapped != want || run != 128<<10 {
			t.Errorf("at %d: mapped %v for %d bytes, %v", off, mapped, run, err)
		}
	}
	d.holds("data", d.want)

	d.must(d.nodes[0].Snapshots().Delete(t.Context(), "data", source.Snapshot))
	d.sourcesGo()
	d.reads(d.want)
	d.takes(2*(4*mebi-128<<10), 0)
	d.holds("data", d.want)
}

// reads reads the disk at all nodes, with their caches as they are.
func (d *modelled) reads(want []byte) {
	d.t.Helper()
	for i := range d.nodes {
		if r := <-volumetest.Read(d.volume(i, "data"), 0, len(want)); r.Err != nil || !bytes.Equal(r.Data, want) {
			d.t.Fatalf("at node %d the disk is not as it was written: %v", i+1, r.Err)
		}
	}
}

// TestReferencesOfAnotherDisk checks that unwritten ranges with references are listed and can be unmapped,
// and that their source is kept while they need it.
func TestReferencesOfAnotherDisk(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, referencesOfAnotherDisk)
}

func referencesOfAnotherDisk(t *testing.T) {
	d := newReferring(t, 3)
	n, want := d.nodes[0], make([]byte, 16*mebi)
	for i, scheme := range []string{"mirror", "mirror3"} {
		d.propose(&metapb.CreateDisk{Id: []byte{0: byte(i), 15: 2}, Name: scheme, Size: 16 * mebi, BlockSize: 4096, Scheme: scheme, Links: modelledLinks})
	}
	source := d.source(n, "data", 0, 4*mebi)
	refer := func(disk string, at int, wantOK bool) {
		t.Helper()
		if ok, err := d.refer(n, source, 0, disk, at, 4*mebi); ok != wantOK || err != nil {
			t.Fatalf("a reference of %s at %d: %v, %v", disk, at, ok, err)
		}
	}
	refer("mirror", 0, false) // it has not been allowed
	d.byMap("mirror")
	d.byMap("mirror3")
	refer("mirror3", 0, false) // it would have two copies only
	refer("mirror", 2*mebi, true)
	refer("mirror", 4*mebi, false) // it would lie under the first, and it is too soon for another cut
	refer("mirror", 10*mebi, true)
	v := d.volume(2, "mirror")
	if found, _, err := v.Changed(0, 0); len(found) != 8*mebi/placement.ChunkSize {
		t.Errorf("%d chunks are listed: %v", len(found), err)
	}
	d.must(<-volumetest.Zero(v, 8*mebi, 8*mebi))
	copy(want[2*mebi:], d.want)
	d.holds("mirror", want)

	remove := func() error { return n.DeleteDisk(t.Context(), "data", false, false) }
	if err := remove(); !errors.Is(err, change.ErrInUse) {
		t.Fatalf("deleting the source's disk: %v", err)
	}
	d.must(n.Snapshots().Delete(t.Context(), "data", source.Snapshot))
	d.sourcesGo()
	d.must(remove())
	d.holds("mirror", want)
}

// TestSourceHasWhatTheDiskHas checks that a source is reused only for unchanged ranges, and is deleted when
// nothing refers to it.
func TestSourceHasWhatTheDiskHas(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, sourceHasWhatTheDiskHas)
}

func sourceHasWhatTheDiskHas(t *testing.T) {
	d := newReferring(t, 3)
	first := d.copyByMap(0, 3*mebi, mebi)
	d.write(mebi, 512)
	d.must(<-volumetest.Zero(d.volume(0, "data"), 2*mebi, 4096))
	for at, want := range []string{first.Snapshot, "", "", ""} { // as it was, written, zeroed, copied to
		if got := d.source(d.nodes[2], "data", at*mebi, mebi).Snapshot; got != want {
			t.Errorf("the source of MiB %d is %q, want %q", at, got, want)
		}
	}
	<-time.After(15 * time.Second)
	if second := d.source(d.nodes[2], "data", mebi, mebi); second.Snapshot == "" || second == first {
		t.Errorf("later the source is %q", second.Snapshot)
	}
	<-time.After(disks.SourceLife + 5*time.Second)
	if left := d.nodes[0].State().Sources(first.Disk); len(left) != 1 || left[0].Name != first.Snapshot {
		t.Errorf("sources: %+v", left)
	}
}

// TestReferenceIsAWrite delays a reference on its way to the leader while a host writes part of a block,
// loses its access, or gives up. In none of these cases may the copy be reported as complete.
func TestReferenceIsAWrite(t *testing.T) {
	testenv.SlowRace(t)
	for name, meanwhile := range map[string]func(*modelled){
		"nothing":       nil,
		"partial write": func(d *modelled) { d.write(2*mebi+512, 512) },
		"reset":         func(d *modelled) { d.must(d.nodes[0].Reset(d.t.Context(), d.nodes[0].State().Disk("data").ID, false)) },
	} {
		t.Run(name, func(t *testing.T) { virtual(t, func(t *testing.T) { referenceIsAWrite(t, meanwhile) }) })
	}
}

func referenceIsAWrite(t *testing.T, meanwhile func(*modelled)) {
	d := newReferring(t, 3)
	source, n := d.source(d.nodes[0], "data", 0, mebi), d.nodes[2]
	<-time.After(time.Second) // all know the source
	var held atomic.Bool
	held.Store(true)
	d.net.lose(func(from, _ placement.NodeID, m *wire.Message) bool {
		return from == n.id && held.Load() && bytes.Contains(m.Body, []byte(source.Snapshot))
	})
	made := make(chan bool)
	go func() {
		ok, _ := d.refer(n, source, 0, "data", 2*mebi, mebi)
		made <- ok
	}()
	<-time.After(time.Second / 10)
	if len(d.nodes[0].State().Referenced()) > 0 {
		t.Fatal("the proposal was not held up")
	}
	if meanwhile != nil {
		meanwhile(d)
	}
	held.Store(false)
	if ok := <-made; ok != (meanwhile == nil) {
		t.Errorf("the copy is said to be made: %v", ok)
	}
}

// TestReferenceOverRottenBlocks checks that a block without a good copy in the source is a medium error at
// the destination.
func TestReferenceOverRottenBlocks(t *testing.T) { virtual(t, referenceOverRottenBlocks) }

func referenceOverRottenBlocks(t *testing.T) {
	d := newReferring(t, 2)
	d.takes(8*mebi, 0)
	rotten := slices.Clone(d.block(1, 3))
	d.copyByMap(0, 3*mebi, mebi)
	for _, s := range d.nodes {
		d.flip(s, rotten)
		s.cache.Clear()
	}
	for i := range d.nodes {
		r := <-volumetest.Read(d.volume(i, "data"), 3*mebi, mebi)
		if e, ok := errors.AsType[*volume.MediumError](r.Err); !ok || e.Off != 3*mebi+placement.ChunkSize+3*placement.BlockSize || e.N != placement.BlockSize {
			t.Errorf("at node %d: %v", i+1, r.Err)
		}
	}
}

// TestRottenBlockOfSourceIsHidden checks that a block lost in the source does not affect a destination that
// has overwritten it.
func TestRottenBlockOfSourceIsHidden(t *testing.T) { virtual(t, rottenBlockOfSourceIsHidden) }

func rottenBlockOfSourceIsHidden(t *testing.T) {
	d := newReferring(t, 2)
	d.takes(8*mebi, 0)
	d.copyByMap(0, 3*mebi, mebi)
	for _, i := range []int{3, 9} {
		for _, s := range d.nodes {
			d.flip(s, d.block(1, i))
		}
		d.write(placement.ChunkSize+i*placement.BlockSize, placement.BlockSize)
		d.write(3*mebi+placement.ChunkSize+i*placement.BlockSize, placement.BlockSize)
	}
	d.holds("data", d.want)
}

// TestHeadMissesBlocksOverReference makes the head miss a chunk in which half of a copied range was
// overwritten. The other member supplies that half. The rest must come from the source, and not from the data
// below the reference.
func TestHeadMissesBlocksOverReference(t *testing.T) { virtual(t, headMissesBlocksOverReference) }

func headMissesBlocksOverReference(t *testing.T) {
	d := newReferring(t, 2)
	d.copyByMap(2*mebi, 0, mebi)
	d.write(0, placement.ChunkSize/2)
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Fetch && m.Code != 0 }) // so it is not filled
	l, key := d.nodes[0].State().LinkInfo(d.link()), placement.Key{Family: d.family, Node: 2}
	marked := make(chan error, 1)
	head := d.nodes[l.Nodes[l.Head]-1].storage.Load().bricks[0]
	head.AddMissing(l.ID, placement.BucketOf(d.family, 0), []brick.Mark{{Key: key, Mask: placement.Full}}, placement.Stamp{}, func(err error) { marked <- err })
	d.must(<-marked)
	d.write(placement.ChunkSize-512, 512)
	d.holds("data", d.want)
	if head.MissingCount(l.ID) == 0 {
		t.Error("the head misses nothing")
	}
}

// TestRottenSourceGoes deletes a source that has no good copy of one block. Only that block of the copy is lost.
func TestRottenSourceGoes(t *testing.T) { virtual(t, rottenSourceGoes) }

func rottenSourceGoes(t *testing.T) {
	d := newReferring(t, 2)
	d.takes(8*mebi, 0)
	source := d.copyByMap(0, 3*mebi, 2*placement.ChunkSize)
	d.rot(1, 3)
	const bad = placement.ChunkSize + 3*placement.BlockSize
	d.write(bad, placement.BlockSize)
	d.must(d.nodes[0].Snapshots().Delete(t.Context(), "data", source.Snapshot))
	d.sourcesGo()
	d.lacksOnly("data", 3*mebi+bad)
	if codes := lossEvents(d.nodes[0].State()); !slices.Contains(codes, "loss.merge") {
		t.Errorf("no event says that the merge has given up the block: %v", codes)
	}
}
