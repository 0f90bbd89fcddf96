package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestBrickSetBack restarts a node on an earlier image of its drive. The old data must never be read, and the
// node must copy everything again (R14).
func TestBrickSetBack(t *testing.T) { virtual(t, brickSetBack) }

func brickSetBack(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 4 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	const size = 1 << 20
	fill := func(tag uint64) []byte {
		data := volumetest.Pattern(tag, size)
		for off := 0; off < size; off += placement.ChunkSize {
			if err := <-volumetest.Write(c.volume(0, "data"), uint64(off), data[off:off+placement.ChunkSize], false); err != nil {
				t.Fatal(err)
			}
		}
		return data
	}
	fill(1)
	s := c.nodes[2]
	c.kill(2)
	disk, maps := s.disk.Crash(1), s.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	c.start(2)
	c.whole(0)
	data := fill(2)
	c.kill(2)
	s.disk, s.maps = disk, maps
	c.start(2)
	c.whole(0)
	if !slices.ContainsFunc(c.nodes[0].State().Events(), func(e *change.Event) bool {
		return e.Node == 3 && e.Code == "link.discarded"
	}) {
		t.Error("no event reports the old brick")
	}
	c.kill(0) // node 3 then has the only copy of the link that it shares with node 1
	eventually(t, c.nodes[1].Node, func(st *meta.State) bool {
		return !slices.ContainsFunc(st.LinksOf(1), func(l placement.LinkID) bool {
			m, _ := st.MemberOf(l, 1)
			return st.Link(l).InSync.Has(m)
		})
	})
	if got := readAt(t, c.volume(1, "data"), 0, size); !bytes.Equal(got, data) {
		t.Error("the disk does not hold the last write")
	}
}

// TestMachineSetBackWithinAStart reverts a node to an image that was taken while it ran. The image has the node's last incarnation and
// the current versions of its links, so only the comparison with the other copies can show that it lacks writes.
func TestMachineSetBackWithinAStart(t *testing.T) {
	testenv.SlowRace(t)
	for name, dead := range map[string][]int{"the others keep running": {2}, "all nodes restart": {0, 1, 2}} {
		for _, age := range []time.Duration{0, time.Minute} { // after a minute, the writes have left the journals
			t.Run(fmt.Sprint(name, " after ", age), func(t *testing.T) {
				virtual(t, func(t *testing.T) {
					d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
					s := d.nodes[2]
					dir, disk := s.dir.Crash(1), s.disk.Crash(1)
					maps := s.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: s.rng})
					for off := 0; off < len(d.want); off += 1 << 20 {
						d.write(off, placement.ChunkSize+placement.BlockSize)
					}
					<-time.After(age)
					for _, i := range dead {
						d.kill(i)
					}
					s.dir, s.disk, s.maps = dir, disk, maps
					for _, i := range dead {
						d.open(i)
					}
					for _, i := range dead {
						d.leased(i)
					}
					d.holds("data", d.want)
					d.until("all copies are complete", whole)
					d.die(1) // the reverted node then has the only copy of some links
					d.holds("data", d.want)
				})
			})
		}
	}
}

// TestOpenRefusesStateOlderThanALink restores a backup of the state from after the last start. The brick has
// recorded a later version of a link, so the start must be refused (R14).
func TestOpenRefusesStateOlderThanALink(t *testing.T) {
	dir := t.TempDir()
	n := testNode(t, dir)
	v, err := n.Volume(testDisk(t, n, "data", 1<<20).ID)
	if err != nil {
		t.Fatal(err)
	}
	writeAt(t, v, 0, volumetest.Pattern(1, 4096)) // the brick records a link's version before the link serves
	if err := n.storage.Load().bricks[0].UpdateSuper(func(s *brick.Super) error {
		for id, mark := range s.Links {
			mark.Ver += 9
			s.Links[id] = mark
		}
		if len(s.Links) == 0 {
			t.Error("the brick has recorded no link")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	n.Close(t.Context())
	wantRefusal(t, "a state older than a link", testOptions(dir), change.ErrOld)
	// The recovery that the refusal recommends must work.
	r, err := OpenRecovery(t.Context(), testOptions(dir), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Do("test"); err != nil || !r.Restored {
		t.Errorf("%v, restored %t", err, r.Restored)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if testNode(t, dir).State().Disk("data") == nil {
		t.Error("the disk is gone")
	}
}
