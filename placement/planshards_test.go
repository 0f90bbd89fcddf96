package placement

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestParitySchemes(t *testing.T) {
	for k := range 10 {
		for m := range 4 {
			s := Parity(k, m)
			parsed, err := ParseScheme(fmt.Sprintf("parity:%d+%d", k, m))
			if valid := (k == 2 || k == 4 || k == 8) && (m == 1 || m == 2); parsed != s || valid != (err == nil) || valid != s.Seals() {
				t.Errorf("%d+%d is %v, and is parsed as %v: %v", k, m, s, parsed, err)
			}
			if data, parity := s.Shards(); s != 0 && (data != k || parity != m || s.Copies() != m+1 || s.Width() != k+m || k+m > MaxShards) {
				t.Errorf("%v has %d+%d shards and %d copies", s, data, parity, s.Copies())
			}
		}
	}
	if _, err := NewUniform(1, Parity(4, 2), nodes(5), 128); err == nil {
		t.Error("six shards lie on five servers")
	}
}

func TestCapacity(t *testing.T) {
	for scheme, want := range map[Scheme]uint64{Stripe: 130, Mirror: 30, Mirror3: 15, Parity(2, 1): 30, Parity(2, 2): 20, Parity(4, 1): 0} {
		if got := scheme.Capacity([]uint64{10, 100, 10, 10}); got != want {
			t.Errorf("%v holds %d, want %d", scheme, got, want)
		}
	}
}

// newShardings returns the links of a new gmap with parity.
func newShardings(scheme Scheme, n, links int) (out []Sharding) {
	g := newUniform(1, scheme, orderRing(nodes(n), scheme.Copies()), links)
	for p := range uint32(links) {
		l := Sharding{Link: LinkID{1, p}}
		l.Data, _ = scheme.Shards()
		for _, s := range g.ShardServers(p) {
			l.Places = append(l.Places, ShardHolder{At: Brick{Server: s}})
		}
		out = append(out, l)
	}
	return out
}

// moveShards carries a plan out, and returns how many places have moved.
func moveShards(links []Sharding, plan [][]Brick) (moved int) {
	for i, bricks := range plan {
		for j, b := range bricks {
			if links[i].Places[j].At != b {
				moved++
			}
			links[i].Places[j] = ShardHolder{At: b}
		}
	}
	return moved
}

// TestShardsFollowNodes checks that only the shares of added or removed nodes move, and that each node has
// its share of all places and roughly its share of the data places.
func TestShardsFollowNodes(t *testing.T) {
	for _, scheme := range Schemes()[3:] {
		before := scheme.Width()
		links, total := newShardings(scheme, before, 128), 128*before
		for _, more := range []int{0, 1, 2, 5, 6, 12, 13, 4, 0} {
			n := scheme.Width() + more
			moved := moveShards(links, PlanShards(equalRooms(n), links, false))
			if most := (total/max(n, before) + 1) * max(n-before, before-n); moved > most {
				t.Errorf("%v, %d -> %d servers: %d places move, want at most %d", scheme, before, n, moved, most)
			}
			held, read := make([]int, n), make([]float64, n)
			for _, l := range links {
				for i, p := range l.Places {
					if held[p.At.Server-1]++; i < l.Data {
						read[p.At.Server-1]++
					}
				}
			}
			if due := float64(128*links[0].Data) / float64(n); slices.Max(held)-slices.Min(held) > 1 || slices.Max(read) > math.Ceil(due*1.25) {
				t.Errorf("%v, %d -> %d servers: they have %v places, %v with data", scheme, before, n, held, read)
			}
			before = n
		}
	}
}

// TestShardsSurviveASite checks that 4+2 in three sites has two shards in each.
func TestShardsSurviveASite(t *testing.T) {
	rooms, links := equalRooms(12), newShardings(Parity(4, 2), 12, 128)
	for i := range rooms {
		rooms[i].Site = fmt.Sprint(i / 4)
	}
	for _, bricks := range PlanShards(rooms, links, false) {
		var in [3]int
		for _, b := range bricks {
			in[(b.Server-1)/4]++
		}
		if in != [3]int{2, 2, 2} {
			t.Fatalf("the sites have %v shards of %v", in, bricks)
		}
	}
}

// TestLostPlaceComesFirst checks that a lost place has priority over a drained one when only one node is
// available.
func TestLostPlaceComesFirst(t *testing.T) {
	link := Sharding{Data: 2, Places: []ShardHolder{{At: Brick{8, 0}}, {At: Brick{1, 0}}, {At: Brick{9, 0}, Lost: true}}}
	if got := PlanShards(equalRooms(2), []Sharding{link}, false)[0]; !slices.Equal(got, []Brick{{8, 0}, {1, 0}, {2, 0}}) {
		t.Errorf("the places are to be at %v", got)
	}
}

// TestShardPlanIsKept carries out the steps of plans in random order. It checks that no plan uses a node
// twice in a link or changes a node's place, that no move is wasted, and that all shards end up where there
// is space.
func TestShardPlanIsKept(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		scheme := rapid.SampledFrom(Schemes()[3:7]).Draw(t, "scheme")
		links, with := newShardings(scheme, 6, 8), map[NodeID]bool{}
		var rooms []Room
		for s := range NodeID(9) {
			site := rapid.SampledFrom([]string{"a", "a", "b", "c"}).Draw(t, "site")
			for b := range rapid.SampledFrom([]uint32{1, 1, 0, 2}).Draw(t, "bricks") {
				rooms, with[s+1] = append(rooms, Room{Brick{s + 1, b}, site, rapid.Uint64Range(0, 3).Draw(t, "weight"), false, ""}), true
			}
		}
		budget := moveShards(newShardings(scheme, 6, 8), PlanShards(rooms, links, false))
		for budget >= 0 {
			var steps []func()
			for i, bricks := range PlanShards(rooms, links, false) {
				for j, b := range bricks {
					p := &links[i].Places[j]
					waits := false
					for o, other := range links[i].Places {
						waits = waits || o != j && other.At.Server == b.Server
						if o != j && (bricks[o].Server == b.Server || cmp.Or(other.To, other.At).Server == b.Server) {
							t.Fatalf("%v are to be at %v", links[i].Places, bricks)
						}
					}
					switch {
					case !with[b.Server] && len(with) >= len(bricks), p.To.Server != 0 && b != p.To:
						t.Fatalf("%v is to be at %v", *p, b)
					case b == p.To:
						steps = append(steps, func() { *p = ShardHolder{At: b} })
					case b != p.At && !waits:
						steps = append(steps, func() { p.To, budget = b, budget-1 })
					}
				}
			}
			if len(steps) == 0 {
				return
			}
			steps[rapid.IntRange(0, len(steps)-1).Draw(t, "step")]()
		}
		t.Fatal("more places move than were planned")
	})
}

// BenchmarkPlanShards plans the widest scheme for clusters that gain a node.
func BenchmarkPlanShards(b *testing.B) {
	for _, n := range []int{10, 50, 200} {
		links := newShardings(Parity(8, 2), n, 256)
		b.Run(fmt.Sprintf("%d-servers", n), func(b *testing.B) {
			for b.Loop() {
				PlanShards(equalRooms(n+1), links, false)
			}
		})
	}
}
