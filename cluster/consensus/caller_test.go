package consensus

import (
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

func threeNodes(t *testing.T) *world {
	w := newWorld(t, 1)
	w.bootstrap()
	w.join(2, metapb.NodeKind_DATA)
	w.join(3, metapb.NodeKind_DATA)
	w.voters(3)
	return w
}

func lastEventOf(s *meta.State) *change.Event { return s.Events()[len(s.Events())-1] }

// TestEventsNameTheCaller checks that all nodes store the caller with the events of its command, and with no
// others.
func TestEventsNameTheCaller(t *testing.T) {
	const caller = "token ci from 192.0.2.7"
	w := threeNodes(t)
	cmd := disk("a", 1)
	cmd.Caller = caller
	s := w.must(2, cmd)
	stored, err := meta.Unmarshal([]byte(encoded(s)))
	if err != nil {
		t.Fatal(err)
	}
	if e := lastEventOf(stored); e.Caller != caller || !strings.Contains(e.Text, "disk a ") {
		t.Errorf("%+v", e)
	}
	if e := lastEventOf(w.must(2, disk("b", 2))); e.Caller != "" {
		t.Errorf("%+v", e)
	}
	w.sameState()
}

// TestCallerNeedsRelease4 checks that a cluster with an older node drops the caller of a command, so that all
// nodes have the same events.
func TestCallerNeedsRelease4(t *testing.T) {
	w := threeNodes(t)
	g := w.host(2).group
	g.view = edited(t, g.view, func(s *metapb.State) { s.Nodes[2].Release = 3 })
	cmd := disk("a", 1)
	cmd.Caller = "uid 0 on n2"
	if e := lastEventOf(w.must(2, cmd)); e.Caller != "" {
		t.Errorf("%+v", e)
	}
}
