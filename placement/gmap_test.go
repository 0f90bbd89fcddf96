package placement

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// nodes returns n nodes, numbered from 1. Node i+1 is in sites[i % len(sites)].
func nodes(n int, sites ...string) []Place {
	places := make([]Place, n)
	for i := range places {
		places[i].Server = NodeID(i + 1)
		if len(sites) > 0 {
			places[i].Site = sites[i%len(sites)]
		}
	}
	return places
}

func must(t rapid.TB, g *GMap, err error) *GMap {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestNewIsChainedDeclustering(t *testing.T) {
	g, err := New(7, Mirror, nodes(4))
	must(t, g, err)
	if !slices.Equal(g.Ring, []NodeID{1, 2, 3, 4}) || !slices.Equal(g.Table[:6], []uint16{0, 1, 2, 3, 0, 1}) {
		t.Errorf("ring %v, table %v...", g.Ring, g.Table[:6])
	}
	for p, want := range [][]NodeID{{1, 2}, {2, 3}, {3, 4}, {4, 1}} {
		if got := g.Members(uint32(p)); !slices.Equal(got, want) {
			t.Errorf("members of %d: %v, want %v", p, got, want)
		}
	}
	if g.Members(4) != nil || g.Members(1<<32-1) != nil {
		t.Error("there are members beyond the ring")
	}
	if l := g.LinkOf(6); l != (LinkID{GMap: 7, Position: 2}) {
		t.Errorf("link of bucket 6: %v", l)
	}
	if l := g.Links(nil, 1); !slices.Equal(l, []LinkID{{7, 0}, {7, 3}}) {
		t.Errorf("links of server 1: %v", l)
	}
	if l := g.Links(nil, 9); l != nil {
		t.Errorf("links of a stranger: %v", l)
	}
}

// TestMembersAgree checks that the methods agree with each other for rings of all kinds.
func TestMembersAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := drawGMap(t)
		for p := range uint32(g.NumLinks) {
			members := g.Members(p)
			if len(members) != g.Copies {
				t.Fatalf("%d members, %d copies", len(members), g.Copies)
			}
			for i, s := range members {
				if m, ok := g.MemberOf(p, s); !ok || int(m) != i {
					t.Fatalf("server %d is member %d of %v at %d: %v", s, m, members, p, ok)
				}
				if !slices.Contains(g.Links(nil, s), LinkID{g.ID, p}) {
					t.Fatalf("links of %d lack position %d", s, p)
				}
				if slices.Contains(members[:i], s) {
					t.Fatalf("%v holds two copies on %d", members, s)
				}
			}
			if _, ok := g.MemberOf(p, 9999); ok {
				t.Fatal("a stranger is a member")
			}
		}
		for _, s := range g.Ring {
			for _, l := range g.Links(nil, s) {
				if _, ok := g.MemberOf(l.Position, s); !ok {
					t.Fatalf("%v is not a link of %d", l, s)
				}
			}
		}
		if g.Members(uint32(g.NumLinks)) != nil {
			t.Fatal("there are members of no link")
		}
	})
}

func drawGMap(t *rapid.T) *GMap {
	scheme := Scheme(rapid.IntRange(int(Stripe), int(Mirror3)).Draw(t, "scheme"))
	n := rapid.IntRange(scheme.Copies(), 12).Draw(t, "servers")
	sites := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), n, n).Draw(t, "sites")
	ids := rapid.SliceOfNDistinct(rapid.Uint32Range(1, 500), n, n, rapid.ID[uint32]).Draw(t, "ids")
	places := make([]Place, n)
	for i := range places {
		places[i] = Place{NodeID(ids[i]), sites[i]}
	}
	create := New
	if links := rapid.SampledFrom([]int{0, 16, 128, 256}).Draw(t, "links"); links > 0 {
		create = func(id uint32, scheme Scheme, places []Place) (*GMap, error) {
			return NewUniform(id, scheme, places, links)
		}
	}
	g, err := create(3, scheme, places)
	must(t, g, err)
	slices.Reverse(places)
	again, err := create(3, scheme, places)
	must(t, again, err)
	if !slices.Equal(g.Ring, again.Ring) || g.Table != again.Table {
		t.Fatalf("the order of the arguments matters: %v, %v", g.Ring, again.Ring)
	}
	return g
}

// TestLoadIsEven checks that the nodes' loads differ by at most one bucket, or by one link in a uniform gmap.
func TestLoadIsEven(t *testing.T) {
	for n := 1; n <= MaxRing; n++ {
		g, err := New(1, Stripe, nodes(n))
		must(t, g, err)
		count := make([]int, n)
		for _, p := range g.Table {
			count[p]++
		}
		if slices.Max(count)-slices.Min(count) > 1 {
			t.Errorf("buckets of %d servers: %v", n, count)
		}
	}
	for scheme := Stripe; scheme <= Mirror3; scheme++ {
		for n := scheme.Copies(); n <= MaxLinks; n++ {
			g, err := NewUniform(1, scheme, nodes(n), MaxLinks)
			must(t, g, err)
			heads, copies := make([]int, n), make([]int, n)
			for l := range uint32(MaxLinks) {
				heads[g.Members(l)[0]-1]++
				for _, s := range g.Members(l) {
					copies[s-1]++
				}
			}
			if slices.Max(heads)-slices.Min(heads) > 1 || slices.Max(copies)-slices.Min(copies) > 1 {
				t.Errorf("%v on %d servers: heads %v, copies %v", scheme, n, heads, copies)
			}
		}
	}
}

// TestUniformLinks checks that each megabyte of a disk maps to one link, and that the links are used in
// rotation.
func TestUniformLinks(t *testing.T) {
	for _, links := range []int{128, 256} {
		g, err := NewUniform(7, Mirror, nodes(5), links)
		must(t, g, err)
		for b := range Bucket(Buckets) {
			if l := g.LinkOf(b); l != (LinkID{GMap: 7, Position: uint32(int(b) / 16 % links)}) {
				t.Fatalf("bucket %d of %d links is on %v", b, links, l)
			}
		}
		for l, want := range [][]NodeID{{1, 2}, {2, 3}, {3, 4}, {4, 5}, {5, 1}, {1, 2}} {
			if got := g.Members(uint32(l)); !slices.Equal(got, want) {
				t.Errorf("members of link %d: %v, want %v", l, got, want)
			}
		}
	}
	if LinksFor(1) != 128 || LinksFor(23) != 128 || LinksFor(24) != 256 {
		t.Error("LinksFor")
	}
}

func TestRestore(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := drawGMap(t)
		ring, table := slices.Clone(g.Ring), slices.Clone(g.Table[:])
		restore := func() (*GMap, error) { return Restore(g.ID, g.Scheme, ring, table) }
		if g.Uniform {
			restore = func() (*GMap, error) { return RestoreUniform(g.ID, g.Scheme, ring, g.NumLinks) }
		}
		r, err := restore()
		must(t, r, err)
		if ring[0], table[0] = 999, 999; !reflect.DeepEqual(r, g) {
			t.Fatalf("%+v came back as %+v", g, r)
		}
	})
}

func TestInvalidGMaps(t *testing.T) {
	table := make([]uint16, Buckets)
	beyond := slices.Clone(table)
	beyond[Buckets-1] = 2
	twice := append(nodes(3), Place{Server: 2})
	for _, c := range []struct {
		name string
		make func() (*GMap, error)
		want error
		text string
	}{
		{"mirror on one", func() (*GMap, error) { return New(1, Mirror, nodes(1)) }, ErrTooFewServers,
			"mirror keeps 2 copies, each on a different node; nodes with drives: 1"},
		{"mirror3 on two", func() (*GMap, error) { return New(1, Mirror3, nodes(2)) }, ErrTooFewServers, "mirror3 keeps 3"},
		{"stripe on none", func() (*GMap, error) { return New(1, Stripe, nil) }, ErrTooFewServers, "stripe"},
		{"a large ring", func() (*GMap, error) { return New(1, Stripe, nodes(MaxRing+1)) }, ErrTooManyServers, "at most 64"},
		{"number 0", func() (*GMap, error) { return New(0, Stripe, nodes(3)) }, ErrInvalidGMap, "number 0"},
		{"no scheme", func() (*GMap, error) { return New(1, 10, nodes(9)) }, ErrInvalidGMap, "scheme 10"},
		{"node 0", func() (*GMap, error) { return New(1, Stripe, []Place{{0, ""}}) }, ErrInvalidGMap, "node 0"},
		{"twice", func() (*GMap, error) { return New(1, Stripe, twice) }, ErrInvalidGMap, "node 2 twice"},
		{"short table", func() (*GMap, error) { return Restore(1, Mirror, []NodeID{1, 2}, table[1:]) }, ErrInvalidGMap, "4095"},
		{"beyond", func() (*GMap, error) { return Restore(1, Mirror, []NodeID{1, 2}, beyond) }, ErrInvalidGMap, "bucket 4095 at position 2 of a ring of 2"},
		{"restore twice", func() (*GMap, error) { return Restore(1, Mirror, []NodeID{2, 2}, table) }, ErrInvalidGMap, "twice"},
		{"restore a large ring", func() (*GMap, error) { return Restore(1, Mirror, make([]NodeID, 1<<20), table) }, ErrTooManyServers, "64"},
		{"uniform of 100 links", func() (*GMap, error) { return NewUniform(1, Mirror, nodes(3), 100) }, ErrInvalidGMap, "100 links, which does not divide 256"},
		{"uniform of no link", func() (*GMap, error) { return RestoreUniform(1, Mirror, []NodeID{1, 2}, 0) }, ErrInvalidGMap, "0 links"},
		{"uniform of too many links", func() (*GMap, error) { return RestoreUniform(1, Mirror, []NodeID{1, 2}, 512) }, ErrInvalidGMap, "512 links"},
		{"uniform on more nodes than links", func() (*GMap, error) { return NewUniform(1, Mirror, nodes(17), 16) }, ErrTooManyServers, "at most 16"},
		{"uniform restore twice", func() (*GMap, error) { return RestoreUniform(1, Mirror, []NodeID{2, 2}, 128) }, ErrInvalidGMap, "twice"},
		{"uniform restore of a large ring", func() (*GMap, error) { return RestoreUniform(1, Mirror, make([]NodeID, 1<<20), 256) }, ErrTooManyServers, "256"},
	} {
		g, err := c.make()
		if g != nil || !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, %v; want %v with %q", c.name, g, err, c.want, c.text)
		}
	}
}

func TestSchemeNames(t *testing.T) {
	for s := Stripe; s <= Mirror3; s++ {
		if got, err := ParseScheme(s.String()); got != s || err != nil {
			t.Errorf("%v parses as %v, %v", s, got, err)
		}
	}
	for _, name := range []string{"", "raid5", "Mirror", "scheme 0"} {
		if s, err := ParseScheme(name); err == nil || s != 0 {
			t.Errorf("%q parses as %v", name, s)
		}
	}
	if Scheme(0).Copies() != 0 || Scheme(200).Copies() != 0 || Scheme(200).String() != "scheme 200" {
		t.Error("a scheme that is none has copies or a name")
	}
}

func TestLookupDoesNotAllocate(t *testing.T) {
	g, err := NewUniform(1, Mirror3, nodes(9), 128)
	must(t, g, err)
	sum := 0
	if n := testing.AllocsPerRun(1000, func() {
		for b := range Bucket(64) {
			l := g.LinkOf(b)
			m, _ := g.MemberOf(l.Position, 5)
			sum += int(m) + len(g.Members(g.Position(b)))
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
