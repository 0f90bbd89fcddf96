package cluster

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/journal/record"
	"petal/placement"
	"petal/tools/testenv"
)

// TestJournalLoss checks that lost journal records are tolerated only if another member has them, or if the
// administrator accepts the loss.
func TestJournalLoss(t *testing.T) { virtual(t, journalLoss) }

func journalLoss(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	newLoad(c)
	c.kill(2)
	c.without(2)
	n := c.nodes[0].Node
	var both placement.LinkID
	var alone []brick.GivenUp
	for _, id := range n.State().LinksOf(1) {
		m, _ := n.State().MemberOf(id, 1)
		if l := n.State().Link(id); l.InSync.Len() == 2 {
			both = id
		} else {
			alone = append(alone, brick.GivenUp{Link: id, Ver: l.Ver, Lacking: placement.MembersOf(2).Without(m)})
		}
	}
	lost := []brick.LostRange{{From: 7, To: 8}}
	for _, x := range []struct {
		name   string
		rec    brick.Recovery
		accept bool
		ok     bool
	}{
		{"another node has the records", brick.Recovery{Lost: lost, Gaps: []brick.Gap{{Link: both}}}, false, true},
		{"only this node had the records", brick.Recovery{Lost: lost, Gaps: []brick.Gap{{Link: both}, {Link: alone[0].Link}}}, false, false},
		{"a link that no longer exists", brick.Recovery{Lost: lost, Gaps: []brick.Gap{{Link: placement.LinkID{GMap: 99}}}}, false, false},
		{"unknown records", brick.Recovery{Lost: lost, LostUnknown: 1}, false, false},
		{"unknown records, loss accepted", brick.Recovery{Lost: lost, LostUnknown: 1}, true, true},
	} {
		n.bricks.all()[0].AcceptLoss = x.accept
		if err := n.checkJournalLoss(n.bricks.all()[0], 0, &x.rec); (err == nil) != x.ok {
			t.Errorf("%s: %v", x.name, err)
		}
		var given []brick.GivenUp // other nodes have the lost records of the remaining links
		if x.accept {
			given = alone
		}
		if !slices.Equal(x.rec.GivenUp, given) {
			t.Errorf("%s: gives up %v, want %v", x.name, x.rec.GivenUp, given)
		}
		for _, d := range n.State().Disks() {
			for _, id := range n.State().LinksIn(n.State().Family(d.Family).GMap) {
				had := slices.ContainsFunc(x.rec.GivenUp, func(g brick.GivenUp) bool { return g.Link == id })
				if d.Lost.Has(id.Position) != had {
					t.Errorf("%s: disk %s has lost %v: %v", x.name, d.Name, id, !had)
				}
			}
		}
	}
}

// TestRefusedStartUndoesNothing checks that a start that is refused for lost records does not change the
// journal, so that nothing is missing if the drive becomes readable again.
func TestRefusedStartUndoesNothing(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, refusedStartUndoesNothing)
}

func refusedStartUndoesNothing(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	l := newLoad(c)
	s := c.nodes[0]
	c.kill(0)
	s.opt.brick = func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, time.Hour } // all records stay in the journal
	c.start(0)
	c.whole(0)
	c.kill(2)
	c.without(2) // node 1 continues alone with one link
	l.during(l.some)
	l.check("before")
	c.kill(0)

	// Damage groups of this run, but none at the end, where damage would count as a torn write.
	type group struct {
		opening, first uint64
		flip           func()
	}
	var groups []group
	for _, name := range s.disk.Files() {
		if !strings.HasPrefix(name, "journal/") {
			continue
		}
		for at := int64(0); at < 1<<20; at += placement.BlockSize {
			if err := s.disk.Damage(name, at, func(p []byte) {
				if v := record.View(p); string(p[:8]) == "petalgrp" {
					groups = append(groups, group{v.Opening(), v.First(), func() { s.disk.Damage(name, at+17, func(p []byte) { p[0] ^= 1 }, 1) }})
				}
			}, record.HeaderSize); err != nil {
				t.Fatal(err)
			}
		}
	}
	slices.SortFunc(groups, func(a, b group) int { return cmp.Or(cmp.Compare(b.opening, a.opening), cmp.Compare(a.first, b.first)) })
	last := slices.IndexFunc(append(groups, group{}), func(g group) bool { return g.opening != groups[0].opening })
	rotten := groups[last/2 : last/2+8]
	for _, g := range rotten {
		g.flip()
	}
	for range 2 {
		c.open(0)
		<-s.Ready()
		if err := s.Status().Bricks[0].Failed; err == nil || !strings.Contains(err.Error(), "some acknowledged writes are lost") {
			t.Fatalf("the brick is opened: %v", err)
		}
		c.kill(0)
	}
	for _, g := range rotten {
		g.flip()
	}
	c.start(0)
	l.check("the drive can be read again")
}
