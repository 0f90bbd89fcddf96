package disks_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

//testenv:norace The package starts no goroutines.

// TestBarrierCompletion checks M13, M17 and the cases in between.
func TestBarrierCompletion(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	d := s.Disk("a")
	s = With(t, s, meta.Command(&metapb.BumpVVer{Disk: d.ID[:]}))
	if n := s.Disk("a"); n.VVer != d.VVer+1 || n.Revoked != n.VVer || n.Resets != 1 {
		t.Fatalf("%+v", n)
	}
	links := s.Links()
	answer := func(l placement.LinkID, m placement.Member) disks.Answer {
		return disks.Answer{Link: l, Ver: s.Link(l).Ver, Member: m}
	}
	all := []disks.Answer{answer(links[0], 0), answer(links[0], 1), answer(links[1], 0), answer(links[1], 1)}
	if got := s.Outstanding(d.ID, all); got != nil {
		t.Errorf("all have answered and %v are outstanding", got)
	}
	if got := s.Outstanding(d.ID, all[:3]); len(got) != 1 || got[0] != links[1] {
		t.Errorf("outstanding: %v", got)
	}
	complete := func(answers []disks.Answer, over ...uint32) *metapb.Command {
		c := &metapb.CompleteBarrier{Disk: d.ID[:], Vver: d.VVer + 1, Over: over}
		for _, a := range answers {
			c.Answers = append(c.Answers, &metapb.BarrierAnswer{Gmap: a.Link.GMap, Position: a.Link.Position, Ver: a.Ver, Member: uint32(a.Member)})
		}
		return meta.Command(c)
	}
	// M13: a member without a lease must be excluded while the other is live.
	Refused(t, s, complete(all[:3], 2), change.ErrNotYet, "link "+links[1].String())
	// M17: nobody has a lease, so the links get new versions.
	n := With(t, s, complete(all[:2], 1, 2))
	if n.Link(links[0]) != s.Link(links[0]) || n.Link(links[1]).Ver != s.Link(links[1]).Ver+1 {
		t.Errorf("%v, %v", n.Link(links[0]), n.Link(links[1]))
	}
	// Answers under an older version do not count.
	moved := With(t, s, StartCmd(1))
	if got := moved.Outstanding(d.ID, all); len(got) != 2 {
		t.Errorf("after new versions %v are outstanding", got)
	}
}

// TestResizeFromAnotherSize checks that one of two concurrent resizes is refused.
func TestResizeFromAnotherSize(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 1), DiskOf("a", 4, "stripe"))
	was := s.Disk("a").Size
	size := func(to, from uint64) *metapb.Command {
		return meta.Command(&metapb.UpdateDisk{Name: "a", Size: &to, AllowShrink: true, IfSize: &from})
	}
	s = With(t, s, size(was/2, was))
	Refused(t, s, size(was*2, was), change.ErrStale, "check its size")
	if got := With(t, s, size(was, was/2)).Disk("a").Size; got != was {
		t.Errorf("%d bytes, want %d", got, was)
	}
}

// TestRevocationMovesTheDisk checks that only reservations which revoke access change VVer and Revoked (B).
func TestRevocationMovesTheDisk(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	d := s.Disk("a")
	for version, revokes := range []bool{false, true, false, true} {
		before := s.Disk("a")
		s = With(t, s, meta.Command(&metapb.SwapReservation{
			Disk: d.ID[:], Version: uint64(version), Value: []byte{byte(version + 1)}, Revokes: revokes}))
		now := s.Disk("a")
		if moved := now.VVer == before.VVer+1; moved != revokes || !moved && now.VVer != before.VVer ||
			revokes != (now.Revoked > before.Revoked) || revokes && now.Revoked != now.VVer {
			t.Errorf("revokes %t: vver %d revoked %d, before %d and %d", revokes, now.VVer, now.Revoked, before.VVer, before.Revoked)
		}
	}
}

func TestSizes(t *testing.T) {
	for _, c := range []struct {
		size  uint64
		block int
		ok    bool
	}{{512, 512, true}, {4096, 4096, true}, {0, 512, false}, {513, 512, false}, {512, 4096, false}, {disks.MaxDiskSize, 4096, true},
		{disks.MaxDiskSize + 512, 512, false}, {512, 520, false}} {
		if err := disks.CheckSize(c.size, c.block); (err == nil) != c.ok {
			t.Errorf("size %d in blocks of %d: %v", c.size, c.block, err)
		}
	}
}
