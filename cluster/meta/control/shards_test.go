package control

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

func TestRecoveryGivesUpPlaces(t *testing.T) {
	s := Sharded(t, 6, "parity:4+2", 8)
	for _, keep := range [][]placement.NodeID{{2, 3, 4}, {3, 5}} {
		n, _, err := s.Recover(1, s, meta.Recovery{Keep: keep, Now: time.Unix(1, 0)})
		if err != nil {
			t.Fatal(err)
		}
		x := n.Shards(FirstLink)
		left := func(b placement.Brick) bool { return b.Server == 1 || slices.Contains(keep, b.Server) }
		if x.Ver < 1<<20 || x.Places[5] != (layout.ShardPlace{Lacks: true}) || HasLoss(n) != (len(keep) < 3) ||
			s.SealedSurvives(FirstLink, left) == HasLoss(n) {
			t.Errorf("with %v: %+v, loss %t", keep, x, HasLoss(n))
		}
		if !situationOf(t, n, append(keep, 1), nil).movable(FirstLink, x.Places[5]) {
			t.Errorf("with %v the place never gets a brick", keep)
		}
	}
}

// placesBegun runs the controller until it needs the nodes, and returns the places that are moving. bytes is
// the size of each link.
func placesBegun(t *testing.T, s *meta.State, bytes uint64) (begun []Move) {
	ms := 2 * GoneAfter.Milliseconds()
	for range 10 {
		v := situationOf(t, s, nil, nil)
		v.Live = func(id placement.NodeID) bool { return s.Serves(placement.Brick{Server: id}) }
		v.Held = func(id placement.NodeID) uint64 { return bytes * uint64(len(s.LinksOf(id))+len(s.PlacesOf(id))) }
		v.UnixMs, v.wants = ms, func() []want { return plan(s, rooms(s, ms)) }
		if cmd := v.move(); cmd != nil {
			s = With(t, s, cmd)
		}
	}
	for id, x := range AllShards(s) {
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
	s := With(t, Sharded(t, 6, "parity:4+2", 8), JoinCmd("n7", nil), StartCmd(7))
	off := meta.Command(&metapb.Rebalance{Off: true})
	maintain := func(name string) *metapb.Command {
		return meta.Command(&metapb.Maintain{Name: name})
	}
	toSeventh := PlaceTo(s, FirstLink, 5, 7, 0)
	for _, x := range []struct {
		name string
		cmds cmds
		want int
	}{
		{"a new server gets its share", nil, 6},
		{"but not with rebalance off", cmds{off}, 0},
		{"nor while shards are missing", cmds{Checked(s, FirstLink, 1, 0, 0)}, 0},
		{"a server is drained", cmds{off, DrainOf("n2")}, 8},
		{"a server is briefly down", cmds{DownSince(2*GoneAfter.Milliseconds()-1, 2)}, 0},
		{"a server is gone", cmds{off, DownSince(1, 2)}, 8},
		{"it is in maintenance", cmds{maintain("n2"), DownSince(1, 2)}, 0},
		{"too few are left to rebuild from", cmds{DownSince(1, 2, 4, 6)}, 0},
		{"but a place that lacks some has the rest", cmds{off, Checked(s, FirstLink, 0b101, 0, 0), DownSince(1, 2)}, 8},
		{"what was moved by then is kept", cmds{toSeventh, DrainOf("n7"), DownSince(1, 2, 4, 6)}, 1},
		{"who gets shards is gone", cmds{toSeventh, DownSince(1, 7)}, 0},
		{"or off for maintenance", cmds{toSeventh, maintain("n7"), DownSince(1, 7)}, 0},
	} {
		if got := placesBegun(t, With(t, s, x.cmds...), 0); len(got) != x.want {
			t.Errorf("%s: %v move, want %d", x.name, got, x.want)
		}
	}
	worst := layout.LinkID(1, 7) // large links move two at a time, and this one can spare nothing
	other := slices.IndexFunc(s.Shards(worst).Places, func(p layout.ShardPlace) bool { return p.At.Server != 2 })
	got := placesBegun(t, With(t, s, DownSince(1, 2), Checked(s, worst, 1<<other, 0, 0)), intoBytes)
	if len(got) > intoLarge || !slices.ContainsFunc(got, func(m Move) bool { return m.Link == worst }) {
		t.Errorf("the first to move are %v", got)
	}
}

// serveShards completes one move of a place, and reports whether there was one.
func (w *movers) serveShards() bool {
	for id, x := range AllShards(w.s) {
		for i, p := range x.Places {
			if p.To.Server != 0 && !w.down[p.To.Server] { // at most one node is down
				w.apply(Checked(w.s, id, 0, 0, 1<<i))
				return true
			}
		}
	}
	return false
}

// shardsEnded checks that no place is moving, or on a node that should be empty.
func (w *movers) shardsEnded() {
	for id, x := range AllShards(w.s) {
		l := w.s.LinkInfo(id)
		waits := len(w.s.Destinations(time.UnixMilli(w.ms))) < len(x.Places) ||
			!(&Situation{Live: func(id placement.NodeID) bool { return !w.down[id] }}).copied(&l)
		for _, p := range x.Places {
			if p.To.Server != 0 || !waits && (w.down[p.At.Server] || drained(w.s, p.At, w.s.GMap(id.GMap).Classes.Shards)) {
				w.t.Fatalf("%v ends with %+v", id, x)
			}
		}
	}
}
