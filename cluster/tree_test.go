package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/control"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// treeModel is a family of disks and snapshots with the expected content of each, by DISK or DISK@SNAPSHOT.
type treeModel struct {
	*modelled
	rng   *rand.Rand
	all   map[string][]byte
	count int

	references int // number of copies by map so far
}

// TestTreeWhileLinksMove randomly writes, unmaps, copies by map, resizes, snapshots, clones, rolls back and
// deletes disks, while one node after the other is drained and the power fails. All data must be correct, and
// all space must be freed in the end.
func TestTreeWhileLinksMove(t *testing.T) {
	testenv.Long(t)
	seeds, until := testenv.Scale(2, 10), testenv.Search(t, 10)
	for seed := 0; seed < seeds || time.Now().Before(until); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { virtual(t, func(t *testing.T) { treeWhileLinksMove(t, seed) }) })
	}
}

func treeWhileLinksMove(t *testing.T, seed int) {
	d := newModelled(t, 4, []string{"mirror", "parity:2+1"}[seed%2], 2<<20, 5*time.Second)
	m := &treeModel{modelled: d, rng: rand.New(rand.NewPCG(uint64(seed), 0)), all: map[string][]byte{"data": d.want}}
	d.byMap("data")
	for _, drained := range d.nodes {
		for _, s := range d.nodes {
			s.storage.Load().replica.SetFillRate(256 << 10)
			d.drain(s.opt.Name, s == drained)
		}
		for acts := 0; acts < 40 || len(control.Moves(d.nodes[0].State(), time.Now())) > 0 && acts < 80; acts++ {
			m.act()
			<-time.After(time.Second / 10)
		}
		for _, step := range []func(int){d.kill, d.open, d.leased} {
			for i := range d.nodes {
				step(i)
			}
		}
		m.check()
	}
	if m.references == 0 {
		t.Error("no copy was made by map")
	}
	for len(m.sources()) > 0 {
		m.deleteSource(m.sources()[0])
		<-time.After(time.Second)
	}
	m.check()
	for _, disk := range d.nodes[0].State().Disks() {
		d.propose(&metapb.DeleteDisk{Name: disk.Name, Snapshots: true})
	}
	d.reaches("bytes in use", 0, func(s *memMachine) int {
		used, _, _ := s.brickAt(0).Space()
		return int(used)
	})
}

// act applies one random operation to a disk or a snapshot.
func (m *treeModel) act() {
	names, n, ctx := slices.Sorted(maps.Keys(m.all)), m.nodes[0], m.t.Context()
	name := names[m.rng.IntN(len(names))]
	disk, snapshot, isSnapshot := strings.Cut(name, "@")
	m.count++
	fresh, data := fmt.Sprint("x", m.count), m.all[disk]
	off := m.rng.IntN(len(data)/512) * 512
	part := data[off:min(len(data), off+512<<m.rng.IntN(11))]
	cut := func(c CutDisk) bool { // a cut may be refused while links open, and then changes nothing
		_, err := n.Snapshots().Take(ctx, []CutDisk{c}, nil)
		if !errors.Is(err, ErrBarrier) && !errors.Is(err, change.ErrStale) && !errors.Is(err, change.ErrNotYet) {
			m.must(err)
		}
		return err == nil
	}
	switch x := m.rng.IntN(16); {
	case x >= 13:
		m.copyByMap(disk, names[m.rng.IntN(len(names))])
	case x == 12 && len(m.sources()) > 2:
		m.deleteSource(m.sources()[m.rng.IntN(2)])
	case x < 2 && len(names) < 8 && cut(CutDisk{Disk: disk, Snapshot: fresh}):
		m.all[disk+"@"+fresh] = slices.Clone(data)
	case x == 2 && isSnapshot && cut(CutDisk{Disk: disk, BackTo: snapshot}):
		m.all[disk] = slices.Clone(m.all[name])
	case x == 7 && isSnapshot && cut(CutDisk{Disk: disk, BackTo: snapshot, Snapshot: fresh}):
		m.all[disk], m.all[disk+"@"+fresh] = slices.Clone(m.all[name]), data
	case x == 3 && isSnapshot:
		m.propose(&metapb.CreateDisk{Id: fmt.Appendf(nil, "%16d", m.count), Name: fresh, FromDisk: disk, FromSnapshot: snapshot})
		m.byMap(fresh)
		m.all[fresh] = slices.Clone(m.all[name])
	case x == 4 && isSnapshot:
		m.must(n.Snapshots().Delete(ctx, disk, snapshot))
		delete(m.all, name)
	case x == 4 && len(n.State().Disks()) > 1:
		err := n.DeleteDisk(ctx, disk, false, true)
		if errors.Is(err, change.ErrInUse) { // other disks refer to it
			return
		}
		m.must(err)
		maps.DeleteFunc(m.all, func(other string, _ []byte) bool { return strings.HasPrefix(other+"@", disk+"@") })
	case x == 5:
		size := uint64(2048+m.rng.IntN(2048)) * 512
		_, err := n.UpdateDisk(ctx, disk, DiskChange{Size: &size, Shrink: true})
		m.must(err)
		m.all[disk] = append(data, make([]byte, size)...)[:size]
	case x == 6:
		clear(part)
		m.must(<-volumetest.Zero(m.volume(0, disk), uint64(off), uint64(len(part))))
	default:
		copy(part, volumetest.Pattern(uint64(m.count), len(part)))
		m.must(<-volumetest.Write(m.volume(0, disk), uint64(off), part, false))
	}
}

// copyByMap copies some chunks from one disk to another, by map if possible.
func (m *treeModel) copyByMap(from, name string) {
	to, _, _ := strings.Cut(name, "@")
	length := (1 + m.rng.IntN(6)) * placement.ChunkSize
	off, at := m.rng.IntN((len(m.all[from])-length)/512)*512, m.rng.IntN((len(m.all[to])-length)/placement.ChunkSize)*placement.ChunkSize
	data := slices.Clone(m.all[from][off:][:length])
	if m.rng.IntN(4) == 0 {
		<-time.After(10 * time.Second) // until another source is allowed
	}
	ok, err := m.refer(m.nodes[0], m.source(m.nodes[0], from, off, length), off, to, at, length)
	if m.must(err); ok {
		m.references++
	} else {
		m.must(<-volumetest.Write(m.volume(0, to), uint64(at), data, false))
	}
	copy(m.all[to][at:], data)
}

func (m *treeModel) sources() (all []*disks.Snapshot) {
	s := m.nodes[0].State()
	for _, d := range s.Disks() {
		all = append(all, s.Sources(d.ID)...)
	}
	return all
}

func (m *treeModel) deleteSource(x *disks.Snapshot) {
	if err := m.nodes[0].Snapshots().Delete(m.t.Context(), m.nodes[0].State().DiskByID(x.Disk).Name, x.Name); !errors.Is(err, change.ErrNotFound) {
		m.must(err)
	}
}

// check reads all disks and snapshots.
func (m *treeModel) check() {
	for name, want := range m.all {
		disk, snapshot, isSnapshot := strings.Cut(name, "@")
		if !isSnapshot {
			m.holds(disk, want)
			continue
		}
		s := m.nodes[0].State()
		v, err := m.nodes[0].SnapshotVolume(s.Snapshot(s.Disk(disk).ID, snapshot))
		m.must(err)
		if r := <-volumetest.Read(v, 0, int(v.Size())); r.Err != nil || !bytes.Equal(r.Data, want) {
			m.t.Fatalf("%s has wrong content: %v", name, r.Err)
		}
	}
}
