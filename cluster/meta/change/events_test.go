package change_test

import (
	"reflect"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	. "petal/cluster/meta/metatest"
)

//testenv:norace The package starts no goroutines.

// TestEventsSurviveEncoding checks that codes and subjects are part of the stored state.
func TestEventsSurviveEncoding(t *testing.T) {
	s := With(t, ClusterOf(t, 1), CreateCmd("a", 4, ""), change.Note(change.BrickNotOpened, change.AboutBrick(1, 2, "/b"), "text"))
	back, err := Decode(Encode(s))
	if err != nil || !reflect.DeepEqual(back.Events(), s.Events()) {
		t.Fatalf("the events differ after decoding: %v", err)
	}
	if e := lastEventOf(back); e.Kind != "brick" || e.Code != change.BrickNotOpened ||
		e.About != (change.About{Node: 1, Type: "brick", ID: "1/2", Name: "/b"}) {
		t.Errorf("the last event is %+v", e)
	}
}

func TestLongEventIsMarked(t *testing.T) {
	s := Clone(ClusterOf(t, 2))
	Begin(s).Log("disk.test", change.About{}, "%s", strings.Repeat("é", change.MaxEventText))
	if text := lastEventOf(s).Text; len(text) > change.MaxEventText || !strings.HasSuffix(text, "é [cut]") {
		t.Error(text)
	}
}

func lastEventOf(s *meta.State) *change.Event { return s.Events()[len(s.Events())-1] }
