package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// TestMappedOfManyLinks checks that one reply covers all requested links on all bricks, and that only their
// head answers. It also checks the request of petal 0.1, which names a single link.
func TestMappedOfManyLinks(t *testing.T) {
	g, err := placement.NewUniform(1, placement.Mirror, []placement.Place{{Server: 1}, {Server: 2}}, 8)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorldOf(t, 1, 2, g, g.Members)
	for p := range uint32(4) { // half of them reside on the second bricks
		w.bricks[placement.LinkID{GMap: 1, Position: p}] = [placement.MaxSlots]uint32{1, 1}
	}
	w.giveSecond()
	w.opened()
	n := w.nodes[0]
	var led placement.Positions
	var all, one []placement.Chunk // chunks with data in all links that n heads, and in one of them
	for p := range uint32(8) {
		if cs, _ := w.chunks(p, 5); w.head(cs[0]) == n {
			led.Add(p)
			all, one = append(all, cs...), cs
		}
	}
	slices.Sort(all)
	if len(n.s.bricks()) != 2 || len(all) != 20 {
		t.Fatalf("%d bricks, %d chunks", len(n.s.bricks()), len(all))
	}
	key := placement.Key{Family: testFamily, Node: testEpoch}
	since := placement.Epoch(0)
	ask := func(links placement.Positions, most int) (found []placement.Chunk, more bool, status wire.Status) {
		n.s.Mapped(&links, key, since, maxChunk, most, func(list []MappedChunk, m bool, st wire.Status) {
			for _, c := range list {
				if found = append(found, c.Chunk); c.Mask != placement.Full {
					t.Errorf("of chunk %d blocks %#x", c.Chunk, c.Mask)
				}
			}
			more, status = m, st
		})
		return found, more, status
	}
	for most := 1; most < len(all)+2; most++ {
		want := all[:min(most, len(all))]
		if found, more, st := ask(led, most); st != wire.OK || !slices.Equal(found, want) || more != (most < len(all)) {
			t.Errorf("at most %d: %v %t %v, want %v", most, found, more, st, want)
		}
	}
	for p := range uint32(8) {
		with := led
		with.Add(p)
		if _, _, st := ask(with, 100); led.Has(p) != (st == wire.OK) {
			t.Errorf("with link %d: %v", p, st)
		}
	}
	if _, _, st := ask(placement.Positions{}, 100); st == wire.OK {
		t.Error("it answers for no link")
	}
	since = testEpoch
	if found, more, st := ask(led, 100); st != wire.OK || len(found) > 0 || more {
		t.Errorf("since the node itself: %v %t %v", found, more, st)
	}

	m := &wire.Message{Kind: wire.Mapped, Op: placement.OpID{Coordinator: 2, Number: 1 << 40}, Key: key, Index: 1 << 40,
		Link: g.LinkOf(placement.BucketOf(testFamily, one[0]))}
	var found []placement.Chunk
	w.nodes[1].waits[m.Op] = func(m *wire.Message) {
		list, _ := ParseMapped(m.Body)
		for _, c := range list {
			found = append(found, c.Chunk)
		}
	}
	n.receive(2, w.nodes[1].life, m)
	w.run(10 * time.Millisecond)
	if !slices.Equal(found, one) {
		t.Errorf("of one link: %v, want %v", found, one)
	}
	m.Link.Position = 1 << 31
	n.receive(2, w.nodes[1].life, m)
}

// TestMappedReturnsCursor checks that a call stops after examinedMax chunks, and says where, although it has found nothing. The
// chunks belong to another clone.
func TestMappedReturnsCursor(t *testing.T) {
	defer func(was int) { examinedMax = was }(examinedMax)
	examinedMax = 4
	w := newWorld(t, 1, 1, placement.Stripe)
	w.opened()
	cs, _ := w.chunks(0, 10)
	clone := placement.Key{Family: testFamily, Node: 5}
	w.disks = map[diskKey]*diskView{{testFamily, clone.Node}: {vver: 1, lineage: []placement.Epoch{clone.Node}, own: 1, gmap: w.gmap}}
	w.apply()
	w.run(10 * time.Millisecond)
	var got []MappedChunk
	for more := true; more; {
		w.nodes[0].s.Mapped(&placement.Positions{1}, clone, 0, maxChunk, 100, func(list []MappedChunk, m bool, st wire.Status) {
			if got, more = append(got, list...), m; st != wire.OK || more && len(list) == 0 {
				t.Fatalf("%v, more: %t, %v", list, more, st)
			} else if more {
				clone.Chunk = list[len(list)-1].Chunk + 1
			}
		})
	}
	if want := []MappedChunk{{Chunk: cs[3]}, {Chunk: cs[7]}}; !slices.Equal(got, want) {
		t.Errorf("the lists are %v, want %v", got, want)
	}
}
