package control

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

//testenv:norace The package starts no goroutines.

// TestDeathDuringAMove checks that a leaving member stays if its copy is needed after all, and that a link
// never continues with only a member that was never complete.
func TestDeathDuringAMove(t *testing.T) {
	type ids = []placement.NodeID
	s := MovingCluster(t)
	s = With(t, s, Added(s, 3))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 2))
	Refused(t, s, ReconfigureCmd(s, Moving, 0b100, 2), change.ErrInvalid, "has ever had a complete copy")
	edit := func(s *meta.State, live, over ids) string {
		t.Helper()
		ch := situationOf(t, s, live, over).exclude(Moving)
		if ch == nil {
			return "nothing"
		}
		return words(meta.Command(&metapb.Reconfigure{Links: []*metapb.LinkChange{ch}}))
	}
	if got := edit(s, ids{3}, ids{1, 2}); got != "nothing" {
		t.Errorf("only the newcomer lives: %s", got)
	}
	if got := edit(s, ids{2, 3}, ids{1}); got != "1.0 v3 in 110 head 1" {
		t.Errorf("one of the two that have everything lives: %s", got)
	}
	fence := func(m uint32) *metapb.Command {
		return meta.Command(&metapb.Fence{Gmap: 1, Ver: s.Link(Moving).Ver, Member: m})
	}
	stopped := With(t, s, fence(1), meta.Command(&metapb.FenceConfirm{Gmap: 1, Ver: s.Link(Moving).Ver, Member: 1}))
	if got := edit(stopped, ids{2, 3}, ids{1}); got != "1.0 v3 in 110 head 1" {
		t.Errorf("the last that has everything was to leave: %s", got)
	}
	Refused(t, stopped, fence(0), change.ErrInvalid, "only up-to-date copy")
	s = With(t, s, meta.Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: s.Link(Moving).Ver}))
	s = With(t, s, Dropped(s, 1))
	asked, confirmed := s, With(t, s, meta.Command(&metapb.FenceConfirm{Gmap: 1, Ver: s.Link(Moving).Ver}))
	for _, c := range []struct {
		name       string
		s          *meta.State
		live, over ids
		want       string
		servers    ids
	}{
		{"it has not stopped yet", asked, ids{1, 2, 3}, nil, "nothing", nil},
		{"it has", confirmed, ids{1, 2, 3}, nil, "1.0 v3 in 110 head 1", ids{0, 2, 3}},
		{"it has died", asked, ids{2, 3}, ids{1}, "1.0 v3 in 110 head 1", ids{0, 2, 3}},
		{"another has died", confirmed, ids{1, 3}, ids{2}, "1.0 v3 in 101 head 0", ids{1, 2, 3}},
		{"another may have died", confirmed, ids{1, 3}, nil, "1.0 v3 in 111 head 0", ids{1, 2, 3}},
		{"both have died", asked, ids{3}, ids{1, 2}, "1.0 v3 in 100 head 2", ids{1, 2, 3}},
	} {
		if got := edit(c.s, c.live, c.over); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
		if c.want == "nothing" {
			continue
		}
		r := &metapb.Reconfigure{Links: []*metapb.LinkChange{situationOf(t, c.s, c.live, c.over).exclude(Moving)}}
		l := With(t, c.s, meta.Command(r)).LinkInfo(Moving)
		if !slices.Equal(l.Nodes, c.servers) || l.Fenced|l.Leaving != 0 {
			t.Errorf("%s: then it is %+v", c.name, l)
		}
	}
}

// TestNewcomerGoesFirst checks that, of two incomplete members that cannot reach each other, the new one is
// fenced, whichever complains.
func TestNewcomerGoesFirst(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, Added(s, 3))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 2))
	s = With(t, s, ReconfigureCmd(s, Moving, 0b110, 1))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 1))
	for _, c := range []Complaint{{From: 2, About: 1, By: 3, On: 2}, {From: 1, About: 2, By: 2, On: 3}} {
		c.Link, c.Ver = Moving, s.Link(Moving).Ver
		if f := situationOf(t, s, []placement.NodeID{1, 2, 3, 4}, nil, c).fence(); f.GetMember() != 2 {
			t.Errorf("%d complains of %d: %v", c.By, c.On, f)
		}
	}
}
