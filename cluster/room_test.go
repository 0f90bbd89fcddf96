package cluster

import (
	"math"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/brick/hollow"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/cluster/query"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRoomIsRight fills bricks of different sizes with a disk that has too few links to fit them, and compares the amount
// with the prediction.
func TestRoomIsRight(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 3, 1, func(i int, o *Options) {
			o.Bricks[0].Capacity = int64(200+8*i) << 20
			o.brick = func(o *brick.Options) { o.FS, o.SegmentBytes = hollow.FS(o.FS, 16e12), 1<<20 }
		})
		c.must(c.nodes[0].Submit(t.Context(), &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 1 << 30, BlockSize: 4096, Links: 4}))
		c.whole(0)
		room, _ := c.nodes[0].BrickSpaces(t.Context()).Room(c.nodes[0].State(), placement.Mirror, "")
		v, zeros, written := c.volume(0, "data"), make([]byte, 512<<10), uint64(0)
		for ; <-volumetest.Write(v, written, zeros, false) == nil; written += uint64(len(zeros)) {
			<-time.After(100 * time.Millisecond) // reservations for records in the journal count as used
		}
		if t.Logf("%d bytes were promised, and %d were written", room, written); room == 0 || math.Abs(float64(written)/float64(room)-1) > 0.03 {
			t.Error("that differs by more than 3 %")
		}
	})
}

// TestRoomForNewScheme checks that the fullest brick also limits a scheme that no disk has yet.
func TestRoomForNewScheme(t *testing.T) {
	s, spaces := metatest.Large(t, 3, 2, 16), BrickSpaces{}
	for i := range uint32(6) {
		spaces[placement.Brick{Server: placement.NodeID(1 + i/2), Number: i % 2}] = query.BrickSpace{Used: uint64(100 * i), Total: 1000}
	}
	for kind, want := range map[placement.Scheme]uint64{
		placement.Stripe: 3000, placement.Mirror: 1500, placement.Parity(2, 1): 2000, placement.Parity(4, 1): 0,
	} {
		if room, known := spaces.Room(s, kind, ""); room != want || known != (want > 0) {
			t.Errorf("%v: %d bytes fit (%v), want %d", kind, room, known, want)
		}
	}
}

// TestDrivesOfMixedSizes checks that nodes report exact capacities, and that a drive of 16 TB then gets less than one of 20.
func TestDrivesOfMixedSizes(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 3, 1, func(i int, o *Options) {
			o.Bricks[0].Capacity = 0
			o.brick = func(o *brick.Options) {
				o.FS, o.SegmentBytes = hollow.FS(o.FS, []uint64{16e12, 20e12, 20e12}[i]), 1<<20
			}
		})
		load := newLoadOn(c, 32)
		load.during(load.some)
		<-time.After(time.Minute)
		eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return len(s.LinksOf(1)) <= 19 }) // its share is 18.3 of 64
		load.check("after the moves")
	})
}
