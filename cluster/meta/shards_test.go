package meta

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// sharded returns a cluster with a parity disk "a". The places of link 1.0 are on nodes 1, 2, 3 and so on.
func sharded(t *testing.T, servers int, scheme string, links uint32) *State {
	c := diskOf("a", 1, scheme)
	c.GetCreateDisk().Links = links
	return clusterOf(t, servers).with(t, c)
}

var firstLink = linkID(1, 0)

func checked(s *State, id placement.LinkID, lacks, whole, moved uint32) *metapb.Command {
	return Command(&metapb.ShardsChecked{Gmap: id.GMap, Position: id.Position,
		LinkVer: s.Link(id).Ver, Ver: s.Shards(id).Ver, Lacks: lacks, Whole: whole, Moved: moved})
}

func placeTo(s *State, id placement.LinkID, place int, node placement.NodeID, brick uint32) *metapb.Command {
	return s.moveShardsCommand([]add{{link: id, place: place, to: placement.Brick{Server: node, Number: brick}}})
}

func drainOf(name string) *metapb.Command {
	return Command(&metapb.Drain{Name: name})
}

func downSince(ms int64, servers ...uint32) *metapb.Command {
	return &metapb.Command{UnixMs: ms, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: servers}}}
}

// checkShards checks that no node is in two places, and that only a head's report completes a move or changes
// a place under the same version.
func checkShards(t *rapid.T, old, s *State, cmd *metapb.Command) {
	for id, x := range s.shards.all() {
		in, was, byHead := map[placement.NodeID]int{}, old.Shards(id), cmd.GetShardsChecked() != nil
		for i, p := range x.Places {
			for _, b := range []placement.Brick{p.At, p.To} {
				if o, had := in[b.Server]; b.Server != 0 && (had && o != i || !s.Node(b.Server).has(b.Number)) {
					t.Fatalf("%v: %v has %+v", cmd, id, x)
				}
				in[b.Server] = i
			}
			if was == nil || p == was.Places[i] {
				continue
			}
			then := was.Places[i]
			if byHead == (x.Ver > was.Ver) || p.At != then.At && !(byHead && p.At == then.To) && cmd.GetLeave() == nil && cmd.GetForceLink() == nil {
				t.Fatalf("%v: %v goes from %+v to %+v", cmd, id, was, x)
			}
		}
	}
}

func TestParityDisks(t *testing.T) {
	refused(t, clusterOf(t, 5), diskOf("a", 1, "parity:4+2"), ErrInvalid, "needs 6 nodes", "the cluster has 5", "--scheme parity")
	refused(t, clusterOf(t, 5), diskOf("a", 1, "parity:3+1"), ErrInvalid, "K is 2, 4 or 8")
	old := clusterOf(t, 3)
	old.nodes[2].Release = 2
	refused(t, old, diskOf("a", 1, "parity:2+1"), ErrInvalid, "upgrade n2")

	s := sharded(t, 3, "parity:2+1", 8).with(t, diskOf("m", 2, "mirror"))
	if s.Shards(linkID(2, 0)) != nil || testing.AllocsPerRun(1, func() { s.Shards(firstLink) }) > 0 {
		t.Error("a mirror has places, or looking them up allocates")
	}
	freeze := func(disk string) *metapb.Command {
		return &metapb.Command{UnixMs: 7, Kind: &metapb.Command_Freeze{Freeze: &metapb.Freeze{Family: uint32(s.Disk(disk).Family)}}}
	}
	refused(t, s, freeze("m"), ErrInvalid)
	f := s.Disk("a").Family
	if got := s.with(t, freeze("a"), freeze("a")).Family(f).Frozen.UnixMilli(); got != 8 {
		t.Errorf("after two freezes at 7 it is frozen at %d", got)
	}
	if s.FamilyGone(f) || s.FamilyGone(s.nextFamily) {
		t.Error("a family in use is gone, or one that is still to come")
	}
	s = s.with(t, deleteCmd("a"))
	for server := range uint32(3) {
		s = s.with(t, Command(&metapb.FamilyFreed{Family: uint32(f), Holder: server + 1}))
		if !s.FamilyGone(f) || (s.shards.len()+s.scrubs.len() == 0) != (server == 2) {
			t.Errorf("%d have freed it: gone %t, %d links with places", server+1, s.FamilyGone(f), s.shards.len())
		}
	}
}

// TestMoreSchemesThanLinks checks that a large cluster refuses a scheme for whose links it has no room.
func TestMoreSchemesThanLinks(t *testing.T) {
	s := clusterOf(t, 10)
	for i, scheme := range placement.Schemes() {
		c := diskOf(fmt.Sprint("d", i), byte(i+1), scheme.String())
		if c.GetCreateDisk().Links = placement.MaxLinks; i < 8 {
			s = s.with(t, c)
		} else {
			refused(t, s, c, ErrInUse, "a scheme and a class that other disks already have")
		}
	}
}

func TestPlaceMoves(t *testing.T) {
	before := sharded(t, 4, "parity:2+1", 8).with(t, join("n5", nil), start(5))
	refused(t, before, placeTo(before, firstLink, 2, 1, 0), ErrExists)
	refused(t, before, placeTo(before, firstLink, 2, 5, 1), ErrInvalid, "accepts no data")
	s := before.with(t, placeTo(before, firstLink, 2, 5, 0))
	refused(t, s, placeTo(s, firstLink, 1, 5, 0), ErrExists)
	refused(t, s, checked(before, firstLink, 0, 0, 4), ErrStale)
	refused(t, s.with(t, start(5)), checked(s, firstLink, 0, 0, 4), ErrStale)
	refused(t, s.with(t, reconfigure(s, firstLink, 0b10, 1)), checked(s, firstLink, 0, 0, 4), ErrStale)
	refused(t, s, checked(s, firstLink, 8, 0, 0), ErrInvalid)
	s = s.with(t, checked(s, firstLink, 7, 0, 0), checked(s, firstLink, 0, 1, 4))
	want := []ShardPlace{{At: placement.Brick{Server: 1}}, {At: placement.Brick{Server: 2}, Lacks: true}, {At: placement.Brick{Server: 5}}}
	if x := s.Shards(firstLink); !slices.Equal(x.Places, want) || x.Ver != 2 || !s.ShardsChanged(before) || s.LinksChanged(before) {
		t.Errorf("the places are %+v, or the link opens again", x)
	}
	if s.with(t, checked(s, firstLink, 0, 1, 4)).ShardsChanged(s) {
		t.Error("a report that comes twice changes something")
	}
	refused(t, s, leave("n5"), ErrInUse, "shards of disks a")
	if p := s.with(t, deleteCmd("a"), leave("n5")).Shards(firstLink).Places[2]; p != (ShardPlace{Lacks: true}) {
		t.Errorf("the place of a removed server is %+v", p)
	}
}

// TestBrickWithShardsOnly checks that a brick with shards but no copies is not treated as empty.
func TestBrickWithShardsOnly(t *testing.T) {
	s := sharded(t, 3, "parity:2+1", 8)
	s = s.with(t, openBrickOf(s, 3, 0x51, "/b", 0, false), confirmBrickOf(s, 3, 1))
	s = s.with(t, placeTo(s, firstLink, 2, 3, 1))
	s = s.with(t, checked(s, firstLink, 0, 0, 4), start(3))
	refused(t, s, Command(&metapb.RemoveBrick{Node: "n3", Brick: 1}), ErrInUse)
	refused(t, s, openBrickOf(s, 3, 0x52, "/b", 0, false), ErrNotFound, "no longer contains the brick")
	refused(t, s.with(t, confirmBrickOf(s, 3, 1)), checked(s, firstLink, 0, 4, 0), ErrStale)
	setBack := openBrickOf(s, 3, 0x51, "/b", 0, false)
	if n := s.with(t, setBack); !n.Shards(firstLink).Places[2].Lacks || n.hasLoss() {
		t.Errorf("after it was set back: %+v, loss %t", n.Shards(firstLink), n.hasLoss())
	}
	s = s.with(t, checked(s, firstLink, 1, 0, 0))
	refused(t, s, setBack, ErrOld, "erasure-coded data of disks a would be lost")
	if lost := s.with(t, openBrickOf(s, 3, 0x51, "/b", 0, true)).Disk("a").Lost; !lost.Has(0) || lost.Has(1) {
		t.Errorf("two places of three are given up, and the lost links are %v", lost)
	}
}

// TestForceGivesUpPlaces checks that ForceLink gives up only an unavailable brick whose shards are being
// rebuilt.
func TestForceGivesUpPlaces(t *testing.T) {
	force := func(accept bool) *metapb.Command {
		return Command(&metapb.ForceLink{Gmap: 1, AcceptLoss: accept})
	}
	s := sharded(t, 4, "parity:2+1", 8)
	refused(t, s.with(t, downSince(1, 3)), force(true), ErrInvalid)
	s = s.with(t, placeTo(s, firstLink, 2, 4, 0))
	refused(t, s, force(true), ErrInvalid)
	refused(t, s.with(t, downSince(1, 2, 3)), force(true), ErrInvalid)
	s = s.with(t, downSince(1, 3))
	refused(t, s, force(false), ErrInvalid, "node n3", "--accept-loss")
	n := s.with(t, force(true))
	if p := n.Shards(firstLink).Places[2]; p != (ShardPlace{To: placement.Brick{Server: 4}, Lacks: true}) || n.LinksChanged(s) {
		t.Errorf("the place is %+v, or the copies have changed", p)
	}
}

// TestLastShardsAreNamed checks that DisksOnlyOn includes disks whose sealed data needs the node.
func TestLastShardsAreNamed(t *testing.T) {
	s := sharded(t, 3, "parity:2+1", 8)
	if whole, weak := s.DisksOnlyOn(3), s.with(t, checked(s, firstLink, 1, 0, 0)).DisksOnlyOn(3); whole != "no disk" || weak != "disks a" {
		t.Errorf("%s would be lost, and %s if another place lacks shards", whole, weak)
	}
}

func TestRecoveryGivesUpPlaces(t *testing.T) {
	s := sharded(t, 6, "parity:4+2", 8)
	for _, keep := range [][]placement.NodeID{{2, 3, 4}, {3, 5}} {
		n, _, err := s.Recover(1, s, Recovery{Keep: keep, Now: time.Unix(1, 0)})
		if err != nil {
			t.Fatal(err)
		}
		x := n.Shards(firstLink)
		left := func(b placement.Brick) bool { return b.Server == 1 || slices.Contains(keep, b.Server) }
		if x.Ver < leapVersion || x.Places[5] != (ShardPlace{Lacks: true}) || n.hasLoss() != (len(keep) < 3) ||
			s.SealedSurvives(firstLink, left) == n.hasLoss() {
			t.Errorf("with %v: %+v, loss %t", keep, x, n.hasLoss())
		}
		if !situationOf(t, n, append(keep, 1), nil).movable(firstLink, x.Places[5]) {
			t.Errorf("with %v the place never gets a brick", keep)
		}
	}
}

// placesBegun runs the controller until it needs the nodes, and returns the places that are moving. bytes is
// the size of each link.
func placesBegun(t *testing.T, s *State, bytes uint64) (begun []Move) {
	ms := 2 * goneAfter.Milliseconds()
	for range 10 {
		v := situationOf(t, s, nil, nil)
		v.Live = func(id placement.NodeID) bool { return s.Serves(placement.Brick{Server: id}) }
		v.Held = func(id placement.NodeID) uint64 { return bytes * uint64(len(s.LinksOf(id))+len(s.PlacesOf(id))) }
		v.UnixMs, v.wants = ms, func() []want { return s.plan(s.rooms(ms)) }
		if cmd := v.move(); cmd != nil {
			s = s.with(t, cmd)
		}
	}
	for id, x := range s.shards.all() {
		for _, p := range x.Places {
			if p.To.Server != 0 {
				begun = append(begun, Move{Link: id, From: p.At, To: p.To})
			}
		}
	}
	return begun
}

func TestWhichPlacesMove(t *testing.T) {
	type cmds = []*metapb.Command
	s := sharded(t, 6, "parity:4+2", 8).with(t, join("n7", nil), start(7))
	off := Command(&metapb.Rebalance{Off: true})
	maintain := func(name string) *metapb.Command {
		return Command(&metapb.Maintain{Name: name})
	}
	toSeventh := placeTo(s, firstLink, 5, 7, 0)
	for _, x := range []struct {
		name string
		cmds cmds
		want int
	}{
		{"a new server gets its share", nil, 6},
		{"but not with rebalance off", cmds{off}, 0},
		{"nor while shards are missing", cmds{checked(s, firstLink, 1, 0, 0)}, 0},
		{"a server is drained", cmds{off, drainOf("n2")}, 8},
		{"a server is briefly down", cmds{downSince(2*goneAfter.Milliseconds()-1, 2)}, 0},
		{"a server is gone", cmds{off, downSince(1, 2)}, 8},
		{"it is in maintenance", cmds{maintain("n2"), downSince(1, 2)}, 0},
		{"too few are left to rebuild from", cmds{downSince(1, 2, 4, 6)}, 0},
		{"but a place that lacks some has the rest", cmds{off, checked(s, firstLink, 0b101, 0, 0), downSince(1, 2)}, 8},
		{"what was moved by then is kept", cmds{toSeventh, drainOf("n7"), downSince(1, 2, 4, 6)}, 1},
		{"who gets shards is gone", cmds{toSeventh, downSince(1, 7)}, 0},
		{"or off for maintenance", cmds{toSeventh, maintain("n7"), downSince(1, 7)}, 0},
	} {
		if got := placesBegun(t, s.with(t, x.cmds...), 0); len(got) != x.want {
			t.Errorf("%s: %v move, want %d", x.name, got, x.want)
		}
	}
	worst := linkID(1, 7) // large links move two at a time, and this one can spare nothing
	other := slices.IndexFunc(s.Shards(worst).Places, func(p ShardPlace) bool { return p.At.Server != 2 })
	got := placesBegun(t, s.with(t, downSince(1, 2), checked(s, worst, 1<<other, 0, 0)), intoBytes)
	if len(got) > intoLarge || !slices.ContainsFunc(got, func(m Move) bool { return m.Link == worst }) {
		t.Errorf("the first to move are %v", got)
	}
}

// serveShards completes one move of a place, and reports whether there was one.
func (w *movers) serveShards() bool {
	for id, x := range w.s.shards.all() {
		for i, p := range x.Places {
			if p.To.Server != 0 && !w.down[p.To.Server] { // at most one node is down
				w.apply(checked(w.s, id, 0, 0, 1<<i))
				return true
			}
		}
	}
	return false
}

// shardsEnded checks that no place is moving, or on a node that should be empty.
func (w *movers) shardsEnded() {
	for id, x := range w.s.shards.all() {
		l := w.s.LinkInfo(id)
		waits := len(w.s.destinations(w.ms)) < len(x.Places) || !(&Situation{Live: func(id placement.NodeID) bool { return !w.down[id] }}).copied(&l)
		for _, p := range x.Places {
			if p.To.Server != 0 || !waits && (w.down[p.At.Server] || w.s.drained(p.At, w.s.GMap(id.GMap).Classes.Shards)) {
				w.t.Fatalf("%v ends with %+v", id, x)
			}
		}
	}
}

// TestOldSnapshotsKeepTheirServers checks that a node cannot be removed while it has shards of a snapshot
// from before a change of scheme.
func TestOldSnapshotsKeepTheirServers(t *testing.T) {
	s := sharded(t, 3, "parity:2+1", 8).with(t, drainOf("n3"), diskOf("b", 2, "mirror"))
	old := &Snapshot{Disk: s.Disk("b").ID, Name: "old", Family: s.Disk("a").Family, Epoch: 1}
	s = s.with(t, deleteCmd("a"))
	s.snapshots.set(snapshotKey{old.Disk, old.Name}, old)
	refused(t, s, leave("n3"), ErrInUse, "disks b")
}

func (s *State) hasLoss() bool {
	return slices.ContainsFunc(s.Disks(), func(d *Disk) bool { return !d.LostSince.IsZero() })
}
