package health

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestHealthOfShards has 4+1 on five nodes. Copies lie on neighbours, so they outlive the loss of n2
// and n4; shards do not.
func TestHealthOfShards(t *testing.T) { synctest.Test(t, healthOfShards) }

func healthOfShards(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), join("n4"), start(4), join("n5"), start(5), create("d", 1, "parity:4+1"))
	is := func(s *meta.State, state string, served int, risks string, words ...string) {
		t.Helper()
		links := viewLinks(s, 1)
		h, waits := healthOf(links, true), SealingWaits(s, 1)
		if h.State != state || h.Served != served || riskWords(h.Risks) != risks || (waits == "") != (words == nil) {
			t.Errorf("%+v, %q; want %s, %d, %q", h, waits, state, served, risks)
		}
		wantWords(t, slices.Concat(h.Why, h.Fix, []string{waits}), words...)
	}
	id := s.Links()[0]
	checked := func(lacks uint32) *metapb.Command {
		return meta.Command(&metapb.ShardsChecked{Gmap: 1, LinkVer: s.Link(id).Ver, Ver: s.Shards(id).Ver, Lacks: lacks, Whole: 31 &^ lacks})
	}
	down := func(who uint32) *metapb.Command {
		return meta.Command(&metapb.Reconfigure{Down: []uint32{who}})
	}
	is(s, "healthy", 100, "")
	why, _ := DrainObstacle(s, s.Node(5), time.Now())
	wantWords(t, []string{why}, "disk d needs 5 nodes for the shards of parity:4+1")
	is(agree(checked(4)), "degraded", 100, "n1 20 lost; n2 20 lost; n4 20 lost; n5 20 lost",
		"n3 lacks some", "being rebuilt", "20% of the disk is not sealed because shards are missing")
	is(agree(checked(12)), "unavailable", 80, "", "too few shards left", "rebuilds only the data that has enough shards")
	s = agree(checked(0), down(2))
	is(s, "degraded", 100, "n1 100; n3 100; n4 100; n5 100", "n2 is down", "--replace n2", "because n2 is out of service")
	if l := describeLink(s, viewLinks(s, 1)[0], nil); l.Shards[1] != (api.ShardPlace{Node: "n2", Away: true}) ||
		!slices.Equal(OfMaintenance(s, s.Node(4)).Stops, []string{"d"}) {
		t.Errorf("the link is %+v, and without n4 stop %v", l, OfMaintenance(s, s.Node(4)).Stops)
	}
	is(agree(down(4)), "unavailable", 0, "", `100% of disk "data" is partly unavailable`, "n2 is down", "n4 is down")
}

// wantWords checks that some sentences have all the words.
func wantWords(t *testing.T, got []string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(strings.Join(got, "\n"), w) {
			t.Errorf("%q does not say %q", got, w)
		}
	}
}
