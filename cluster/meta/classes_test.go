package meta

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func classOf(node string, brick uint32, class string) *metapb.Command {
	return Command(&metapb.SetBrickClass{Node: node, Brick: brick, Class: class})
}

func classedDisk(name string, id byte, scheme string, copies, shards placement.Class) *metapb.Command {
	c := spreadDisk(name, id, scheme)
	c.GetCreateDisk().Classes = EncodeClasses(placement.Classes{Copies: copies, Shards: shards})
	return c
}

// mixedCluster returns five nodes. n1 to n3 have a brick of class ssd, and n2 to n5 have one of class hdd.
func mixedCluster(t *testing.T) *State {
	s := clusterOf(t, 5).with(t, classOf("n1", 0, "ssd"), classOf("n2", 0, "SSD"), classOf("n3", 0, "ssd"), classOf("n4", 0, "hdd"), classOf("n5", 0, "hdd"))
	for _, node := range []byte{2, 3} {
		s = s.with(t, openBrickOf(s, node, 0x50+node, "/hdd", 0, false),
			Command(&metapb.Confirm{Node: uint32(node), Incarnation: 1, Brick: 1, Class: "hdd"}))
	}
	return s
}

// misplacedParts lists each copy and place that is in the wrong class. It does not rely on Misplaced.
func misplacedParts(s *State) (all []string) {
	for _, id := range s.Links() {
		check := func(what string, want placement.Class, bricks ...placement.Brick) {
			for _, at := range bricks {
				if node := s.Node(at.Server); node != nil && node.Brick(at.Number).Class != want {
					all = append(all, fmt.Sprint(what, " of ", id, " on ", at))
				}
			}
		}
		classes := s.GMap(id.GMap).Classes
		check("copy", classes.Copies, s.LinkBricks(id)...)
		if x := s.Shards(id); x != nil {
			for i, p := range x.Places {
				check(fmt.Sprint("place ", i), classes.Shards, p.At, p.To)
			}
		}
	}
	return all
}

func classesOf(s *State, disk string) placement.Classes {
	return s.GMap(s.Family(s.Disk(disk).Family).GMap).Classes
}

func TestNewDisksHaveClasses(t *testing.T) {
	copyOf := spreadDisk("copy", 6, "")
	copyOf.GetCreateDisk().Copy, copyOf.GetCreateDisk().FromDisk = true, "tiered"
	s := mixedCluster(t).with(t, spreadDisk("plain", 1, ""), classedDisk("slow", 2, "mirror", "hdd", "hdd"),
		classedDisk("tiered", 3, "parity:2+2", "ssd", "hdd"), classedDisk("cold", 4, "parity:2+2", "hdd", "hdd"), diskAt("home", 5, "mirror", 1), copyOf)
	s = reread(t, s)
	for disk, want := range map[string]string{"plain": "{ssd ssd}", "slow": "{hdd hdd}", "tiered": "{ssd hdd}", "home": "{ssd ssd}", "copy": "{ssd hdd}"} {
		if got := fmt.Sprint(classesOf(s, disk)); got != want {
			t.Errorf("disk %s has the classes %s, want %s", disk, got, want)
		}
	}
	if parts := misplacedParts(s); len(parts) > 0 {
		t.Error(parts)
	}
	refused(t, s, classedDisk("x", 9, "mirror", "nvme", "nvme"), ErrNotFound, "nvme", "classes ssd and hdd")
	refused(t, s, classedDisk("x", 9, "mirror", "ssd", "hdd"), ErrInvalid, "only a disk with parity")
	refused(t, s, classedDisk("x", 9, "parity:2+2", "hdd", "ssd"), ErrInvalid, "4 nodes that hold data of class ssd", "has 3", "class with --sealed-class")
	refused(t, s.with(t, classOf("n1", 0, "nvme")), classedDisk("x", 9, "parity:2+1", "nvme", "hdd"), ErrInvalid, "2 nodes that hold data of class nvme")
	refused(t, s, diskAt("x", 9, "mirror", 4), ErrInvalid, "no brick of class ssd")
	refused(t, s, classOf("n1", 0, "fast one"), ErrInvalid, "not the name of a class")

	// A new disk does not share a placement whose data has yet to leave a brick of another class.
	s = s.with(t, classOf("n2", 1, "ssd"))
	before := misplacedParts(s)
	s = s.with(t, classedDisk("later", 7, "mirror", "hdd", "hdd"))
	if gmap := s.Family(s.Disk("later").Family).GMap; len(before) == 0 || !slices.Equal(before, misplacedParts(s)) || s.usesUnfitBricks(s.GMap(gmap)) {
		t.Errorf("misplaced: %v, and with the new disk %v", before, misplacedParts(s))
	}
}

// TestConfiguredClass checks that the later of a command and a change of the configuration decides.
func TestConfiguredClass(t *testing.T) {
	report := func(class string) *metapb.Command {
		return Command(&metapb.BrickSpace{Node: 1, Incarnation: 1, Class: class})
	}
	s := clusterOf(t, 2)
	for i, step := range []struct {
		cmd  *metapb.Command
		want placement.Class
	}{
		{report("hdd"), "hdd"}, {classOf("n1", 0, "ssd"), "ssd"}, {report("hdd"), "ssd"},
		{report(""), "ssd"}, {report("not valid"), "ssd"}, {report("default"), ""},
	} {
		if s = reread(t, s.with(t, step.cmd)); s.Node(1).Brick(0).Class != step.want {
			t.Fatalf("step %d: class %s, want %s", i, s.Node(1).Brick(0).Class, step.want)
		}
	}
}

func TestRenameClass(t *testing.T) {
	old := clusterOf(t, 3).with(t, spreadDisk("a", 1, "mirror"), spreadDisk("b", 2, "parity:2+1"))
	s := old.with(t, Command(&metapb.RenameClass{From: "default", To: "ssd"}))
	if got := fmt.Sprint(s.Classes(), classesOf(s, "a"), classesOf(s, "b"), len(s.moves(1))); got != "[ssd] {ssd ssd} {ssd ssd} 0" {
		t.Error(got)
	}
	if got := fmt.Sprint(old.Classes(), classesOf(old, "a")); got != "[default] {default default}" {
		t.Error("the earlier state has changed:", got)
	}
	refused(t, s, Command(&metapb.RenameClass{From: "default", To: "hdd"}), ErrNotFound, "class ssd")
}

// TestDataStaysInItsClass lets nodes fail and drain, and bricks change their class. Nothing but a change of class may
// put data into the wrong class, and that data must then move if its class has enough nodes.
func TestDataStaysInItsClass(t *testing.T) {
	base := mixedCluster(t)
	rapid.Check(t, func(t *rapid.T) {
		w := &movers{t: t, s: base, ms: 1, down: map[placement.NodeID]bool{}, has: map[placement.LinkID]map[placement.Brick]uint64{},
			acked: map[placement.LinkID]uint64{}}
		d := drawn{t}
		classes := []placement.Classes{{Copies: "ssd", Shards: "hdd"}, placement.OneClass("hdd"), placement.OneClass("ssd")}[d.n(0, 2, "classes")]
		w.apply(classedDisk("a", 1, "parity:2+1", classes.Copies, classes.Shards))
		w.apply(classedDisk("b", 2, "mirror", "ssd", "ssd"))
		for range d.n(1, 3, "steps") {
			node := w.s.Node(placement.NodeID(d.n(1, 5, "node")))
			switch d.n(0, 3, "step") {
			case 0:
				w.down[node.ID] = w.down[node.ID] || len(w.down) == 0
			case 1:
				w.apply(drainOf(node.Name))
			default:
				w.apply(classOf(node.Name, uint32(d.n(0, len(node.AllBricks())-1, "brick")), []string{"ssd", "hdd"}[d.n(0, 1, "class")]))
			}
			allowed := misplacedParts(w.s)
			for range 2 {
				for steps := 0; w.lead() || w.serve(); steps++ {
					if slices.ContainsFunc(misplacedParts(w.s), func(part string) bool { return !slices.Contains(allowed, part) }) || steps > 5000 {
						t.Fatalf("step %d: misplaced %v, and before only %v", steps, misplacedParts(w.s), allowed)
					}
				}
				w.ms += goneAfter.Milliseconds()
			}
		}
		enough := func(class placement.Class) bool { return len(NodesWith(w.s.destinations(w.ms), class)) >= 3 }
		if parts := misplacedParts(w.s); len(parts) > 0 && enough("ssd") && enough("hdd") {
			t.Fatalf("still misplaced: %v", parts)
		}
	})
}

// TestFullClassIsNamed checks that the event about a full brick, and the reason why work waits for it, name its class.
func TestFullClassIsNamed(t *testing.T) {
	s := mixedCluster(t).with(t, classedDisk("tiered", 1, "parity:2+1", "ssd", "hdd"),
		Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/ssd", FullPercent: FullPercent}))
	if got := s.Events()[len(s.Events())-1].Text; got != "brick /ssd (class ssd) of node n2 is more than 95% full" {
		t.Errorf("the event is %q", got)
	}
	for class, want := range map[placement.Class]string{"ssd": "a brick of class ssd on n2 is nearly full", "hdd": ""} {
		if got := s.FullBrickIn(s.Disk("tiered"), class); got != want {
			t.Errorf("class %s: %q, want %q", class, got, want)
		}
	}
}
