package layout_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestUniformPlacement checks that new disks of a scheme share one placement, unless it includes a node that
// accepts no data.
func TestUniformPlacement(t *testing.T) {
	of := func(name string, n byte) *metapb.Command {
		c := DiskOf(name, n, "mirror")
		c.GetCreateDisk().Links = 128
		return c
	}
	s := With(t, ClusterOf(t, 3), DiskOf("old", 1, "mirror"), of("a", 2), JoinCmd("n4", nil), StartCmd(4), of("b", 3))
	back, err := Decode(Encode(s))
	if err != nil || Encoded(back) != Encoded(s) {
		t.Fatalf("it comes back otherwise: %v", err)
	}
	gmap := func(s *meta.State, disk string) *placement.GMap { return s.GMap(s.Family(s.Disk(disk).Family).GMap) }
	if a, b := gmap(back, "a"), gmap(back, "b"); a != b || a == gmap(back, "old") || !a.Uniform || a.NumLinks != 128 || len(back.LinksIn(a.ID)) != 128 {
		t.Errorf("disk a has placement %d of %d links, b has %d", a.ID, a.NumLinks, b.ID)
	}
	for _, disk := range []string{"a", "b"} {
		g, f := gmap(s, disk), s.Disk(disk).Family
		for chunk := range placement.Chunk(64) {
			if g.LinkOf(placement.BucketOf(f, chunk)) != g.LinkOf(placement.BucketOf(f, chunk/16*16)) {
				t.Fatalf("disk %s: chunk %d has another link than the rest of its MiB", disk, chunk)
			}
		}
	}
	off := meta.Command(&metapb.Rebalance{Off: true})
	drain := meta.Command(&metapb.Drain{Name: "n2"})
	for what, cmd := range map[string]*metapb.Command{"nothing moves to n4": off, "n2 is drained": drain} {
		c := With(t, s, cmd, of("c", 4))
		if g := gmap(c, "c"); g == gmap(c, "a") || slices.Contains(g.Ring, 2) != (cmd == off) || !slices.Contains(g.Ring, 4) {
			t.Errorf("%s, and a new disk lies on %v", what, g.Ring)
		}
	}
	Refused(t, AtRelease(s, 3), startOf(4, 2), change.ErrInvalid, "uses features of petal 0.2")
	two := With(t, AtRelease(ClusterOf(t, 3), 3), startOf(3, 2), of("a", 1))
	if g := gmap(two, "a"); g.Uniform || With(t, two, DiskOf("next", 99, "")).Disk("next").Family != 3 {
		t.Errorf("a server of release 2 knows nothing of %d links", g.NumLinks)
	}
}

// TestEnoughLinks checks that new disks share an imperfect placement before the links exceed maxLinks, even
// if some node is always new or down. The first nodes run petal 0.3, so the limit does not grow with the cluster.
func TestEnoughLinks(t *testing.T) {
	s, n := AtRelease(ClusterOf(t, 3), 4), byte(0)
	of := func(scheme string) *metapb.Command {
		n++
		c := DiskOf(fmt.Sprint("d", n), n, scheme)
		c.GetCreateDisk().Links = s.NewLinks()
		return c
	}
	s = With(t, s, meta.Command(&metapb.Rebalance{Off: true}))
	for i := 4; i < 24; i++ {
		join := JoinCmd(fmt.Sprint("n", i), nil)
		join.GetJoin().Release = 5
		s = With(t, s, join, startOf(i, 5), of("mirror"))
	}
	if all := len(s.Links()); all > layout.EnoughLinks || all < layout.EnoughLinks/2 {
		t.Errorf("there are %d links", all)
	}
	s = With(t, s, of("mirror3"))
	for i := range uint32(20) { // a disk with one copy cannot use a node that is down
		down := &metapb.Command{UnixMs: 1, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: []uint32{i + 1}}}}
		c := of("stripe")
		c.UnixMs = GoneAfter.Milliseconds() + 1
		next, err := With(t, s, down).Apply(c)
		if err != nil {
			if !errors.Is(err, change.ErrInUse) || i < 3 {
				t.Errorf("with server %d down: %v", i+1, err)
			}
			With(t, s, of("stripe"))
			return
		}
		s = With(t, next, meta.Command(&metapb.Reconfigure{Up: []uint32{i + 1}}))
	}
	t.Errorf("there are %d links, and no end", len(s.Links()))
}

func startOf(server int, release uint32) *metapb.Command {
	c := StartCmd(server)
	c.GetStart().Release = release
	return c
}

// TestDefaultScheme checks that the default is mirror if there are two data nodes. If one has been down for
// long, the result is an error with advice, not a disk with one copy.
func TestDefaultScheme(t *testing.T) {
	of := func(name string, n byte, scheme string, ms int64) *metapb.Command {
		c := DiskOf(name, n, scheme)
		c.UnixMs = ms
		return c
	}
	scheme := func(s *meta.State, disk string) placement.Scheme {
		return s.GMap(s.Family(s.Disk(disk).Family).GMap).Scheme
	}
	one := With(t, ClusterOf(t, 1), DiskOf("a", 1, ""))
	if got := scheme(one, "a"); got != placement.Stripe {
		t.Errorf("on one server: %v", got)
	}
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, ""))
	down := ReconfigureCmd(s, placement.LinkID{}, 0, 0)
	down.GetReconfigure().Links, down.GetReconfigure().Down = nil, []uint32{2}
	s = With(t, s, down, of("b", 2, "", down.UnixMs+GoneAfter.Milliseconds()-1))
	if a, b := scheme(s, "a"), scheme(s, "b"); a != placement.Mirror || b != placement.Mirror {
		t.Errorf("on two servers: %v; one is down for a moment: %v", a, b)
	}
	late := down.UnixMs + GoneAfter.Milliseconds()
	Refused(t, s, of("c", 3, "", late), change.ErrInvalid, "scheme mirror",
		"it needs 2 nodes that hold data, but the cluster has 1, not counting nodes that have been down for a long time (n2)", "start n2", "--scheme stripe")
	if s = With(t, s, of("c", 3, "stripe", late)); scheme(s, "c") != placement.Stripe {
		t.Errorf("asked for: %v", scheme(s, "c"))
	}
	s = With(t, s, &metapb.Command{UnixMs: late, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Up: []uint32{2}}}}, of("d", 4, "", late))
	if got := scheme(s, "d"); got != placement.Mirror {
		t.Errorf("it is back: %v", got)
	}
}
