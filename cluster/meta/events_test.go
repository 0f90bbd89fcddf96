package meta

import (
	"reflect"
	"testing"

	"petal/cluster/meta/metapb"
)

// TestEventsSurviveEncoding checks that codes and subjects are part of the stored state.
func TestEventsSurviveEncoding(t *testing.T) {
	s := clusterOf(t, 1).with(t, createCmd("a", 4, ""), Note(BrickNotOpened, AboutBrick(1, 2, "/b"), "text"))
	back, err := decode(s.encode())
	if err != nil || !reflect.DeepEqual(back.Events(), s.Events()) {
		t.Fatalf("the events differ after decoding: %v", err)
	}
	if e := lastEventOf(back); e.Kind != "brick" || e.Code != BrickNotOpened || e.About != (About{1, "brick", "1/2", "/b"}) {
		t.Errorf("the last event is %+v", e)
	}
}

// TestEventsAreNumberedAsIn02 checks that an event that petal 0.2 has written suppresses its repetition. A node of
// that version suppresses it, and the nodes must agree on the numbers of events.
func TestEventsAreNumberedAsIn02(t *testing.T) {
	for _, c := range []struct {
		kind, text string
		again      *metapb.Command
	}{
		{"scrub", "a scrub has mended damaged blocks: see `petal scrub status`", scrubbed(&metapb.Scrubbed{Gmap: 1, Repaired: 1})},
		{"refused", `node "n9" was not removed: in the words of 0.2`, Command(&metapb.Leave{Name: "n9"})},
	} {
		for release, want := range map[uint32]uint64{3: 0, 4: 1} {
			old := Command(&metapb.Note{Kind: c.kind, Text: c.text})
			old.UnixMs, c.again.UnixMs = 1000, 2000
			s := atRelease(sharded(t, 2, "mirror", 8), release).with(t, old)
			n := s.clone()
			if next, err := apply(s, c.again); err == nil {
				n = next
			} else {
				n.recordRefusal(c.again, err)
			}
			if got := n.nextEvent - s.nextEvent; got != want {
				t.Errorf("release %d, after %q: %d new events, want %d", release, c.text, got, want)
			}
		}
	}
}
