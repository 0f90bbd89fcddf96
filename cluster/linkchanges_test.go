package cluster

import (
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/tools/testenv"
)

// TestManyLinksFewCommands checks that the death and return of a node with many links take few commands and
// three events.
func TestManyLinksFewCommands(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, manyLinksFewCommands)
}

func manyLinksFewCommands(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	l := newLoad(c)
	before := c.nodes[0].State()
	c.kill(3)
	c.without(3)
	l.during(l.some)
	c.start(3)
	c.whole(0)
	l.check("the node is back")
	s := c.nodes[0].State()
	links := len(s.LinksOf(4))
	if took := s.Index() - before.Index(); links < 50 || took > uint64(links)/2 {
		t.Errorf("%d commands for %d links", took, links)
	}
	var told []string
	for _, e := range s.Events() {
		if e.Kind == "link" && e.Number > lastEvent(before) {
			told = append(told, e.Text)
		}
	}
	want := []string{"taken over the data of node n4", "node n4 is copying", "node n4 has copied"}
	if !slices.EqualFunc(told, want, strings.Contains) {
		t.Errorf("%q, want %q", told, want)
	}
}

func lastEvent(s *meta.State) uint64 {
	all := s.Events()
	return all[len(all)-1].Number
}
