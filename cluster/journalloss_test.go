package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metatest"
	"petal/cluster/volume/volumetest"
	"petal/journal/record"
	"petal/placement"
	"petal/tools/testenv"
)

// TestJournalLoss checks that lost journal records are tolerated only if the administrator accepts the loss, and that
// it is then recorded for the links without another copy.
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
	}{
		{"another node has the records", brick.Recovery{Lost: lost, Gaps: []brick.Gap{{Link: both}}}, false},
		{"unknown records", brick.Recovery{Lost: lost, LostUnknown: 1}, false},
		{"unknown records, loss accepted", brick.Recovery{Lost: lost, LostUnknown: 1}, true},
	} {
		n.bricks.all()[0].AcceptLoss = x.accept
		if err := n.checkJournalLoss(n.bricks.all()[0], 0, &x.rec); (err == nil) != x.accept {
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

// TestJournalLossDuringUpgrade checks that the loss cannot be accepted beside petal 0.3 if other members have the records. The brick
// could not give up its copies then.
func TestJournalLossDuringUpgrade(t *testing.T) {
	testenv.PastLoss(t)
	at, rec := placement.Brick{Server: 1}, &brick.Recovery{LostUnknown: 1}
	s := metatest.With(t, metatest.ClusterOf(t, 3), metatest.DiskOf("a", 1, "stripe"))
	if _, lost, err := damagedCopies(metatest.AtRelease(s, 4), at, rec); err != nil || len(lost) == 0 {
		t.Errorf("with one copy, %d links have lost writes: %v", len(lost), err)
	}
	s = metatest.With(t, s, metatest.DiskOf("b", 2, "mirror"))
	if _, _, err := damagedCopies(metatest.AtRelease(s, 4), at, rec); !errors.Is(err, change.ErrNotYet) {
		t.Errorf("with a mirror: %v", err)
	}
	if replaceable, _, err := damagedCopies(s, at, rec); err != nil || len(replaceable) == 0 {
		t.Errorf("after the upgrade, %d copies are given up: %v", len(replaceable), err)
	}
}

// TestRefusedStartUndoesNothing checks that a start that is refused for lost records does not change the
// journal, so that nothing is missing if the drive becomes readable again.
func TestRefusedStartUndoesNothing(t *testing.T) {
	testenv.PastLoss(t)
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

	flips := s.middleGroups(t, 8)
	for _, flip := range flips {
		flip()
	}
	for range 2 {
		c.open(0)
		<-s.Ready()
		if err := s.Status().Bricks[0].Failed; err == nil || !strings.Contains(err.Error(), "some acknowledged writes are lost") {
			t.Fatalf("the brick is opened: %v", err)
		}
		c.kill(0)
	}
	for _, flip := range flips {
		flip()
	}
	c.start(0)
	l.check("the drive can be read again")
}

// middleGroups returns functions that flip a bit in the headers of n journal groups from the middle of the machine's last run. At the
// end, the damage would count as a torn write.
func (s *memMachine) middleGroups(t *testing.T, n int) (flips []func()) {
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
	for _, g := range groups[last/2:][:n] {
		flips = append(flips, g.flip)
	}
	return flips
}

// TestDamagedJournalWithoutItsPartner starts a node whose journal has lost a record while the node with the other copy is down. Even if
// the loss is accepted, the node must not continue alone, whether or not the record's link is known.
func TestDamagedJournalWithoutItsPartner(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, known := range []bool{true, false} {
		t.Run(fmt.Sprint("known ", known), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
				damaged := d.nodes[2]
				d.kill(2)
				usual := damaged.opt.brick
				damaged.opt.brick = func(o *brick.Options) { usual(o); o.DestageAge = time.Hour }
				d.start(2)
				d.until("all copies are complete", whole)
				s, run := d.nodes[0].State(), 0
				var link placement.LinkID
				for ; ; run += 1 << 20 {
					link = s.PlacementOf(d.family).LinkOf(placement.BucketOf(d.family, placement.Chunk(run/placement.ChunkSize)))
					if !slices.Contains(s.LinkNodes(link), 1) {
						break
					}
				}
				for i := range 4 * placement.BlocksPerChunk {
					block := i // some buckets lose their last records, which leaves no gap in their stamps
					if known {
						block /= 4
					}
					d.write(run+block*placement.BlockSize, placement.BlockSize)
				}
				for i := range d.nodes {
					d.kill(i)
				}
				for _, flip := range damaged.middleGroups(t, 20) {
					flip()
				}
				damaged.opt.brick = usual
				d.startTogether(0, 2)
				if err := damaged.Status().Bricks[0].Failed; err == nil {
					t.Fatal("the brick opens although nobody has accepted the loss")
				}
				d.kill(2)
				damaged.opt.Bricks[0].AcceptLoss = true
				d.start(2)
				d.until("node 2 is down", func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
				d.must(damaged.Status().Bricks[0].Failed)
				want := d.want[run:][:4*placement.ChunkSize]
				if r := <-volumetest.Read(d.volume(0, "data"), uint64(run), len(want)); r.Err == nil && !bytes.Equal(r.Data, want) {
					t.Error("a read returns old data")
				}
				if blank := slices.DeleteFunc(s.LinksOf(3), func(l placement.LinkID) bool { return d.nodes[0].State().Link(l).Blank == 0 }); known &&
					!slices.Equal(blank, []placement.LinkID{link}) {
					t.Errorf("the copies of %v are given up, but only %v has lost records", blank, link)
				}
				d.start(1)
				d.until("all copies are complete", whole)
				if loss := d.nodes[0].State().Disk("data").Loss; loss != (disks.Loss{}) {
					t.Errorf("a loss is recorded: %+v", loss)
				}
				d.settled()
				d.die(1)
				d.holds("data", d.want)
			})
		})
	}
}

// TestLostEndWithoutSyncPoints accepts the loss of a journal's end while a partner is out of sync. The start is interrupted before it has
// stored the sync points of Recovery.GivenUp, so the partner rejoins by the marks that are left. The copies must become equal all the same.
func TestLostEndWithoutSyncPoints(t *testing.T) {
	testenv.CI(t)
	for _, flushed := range []bool{false, true} { // the map has some of the writes that the partner has missed
		t.Run(fmt.Sprint("flushed ", flushed), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				c := newWithSSD(t, 3, 0)
				d := c.flushedDisk("mirror")
				write := func(block int) {
					for run := 0; run < len(d.want); run += 1 << 20 {
						d.write(run+block*placement.BlockSize, placement.BlockSize)
					}
				}
				older := c.ssd.Crash(1)
				write(0)
				<-time.After(time.Minute)
				write(1)
				d.die(2)
				if write(2); flushed {
					<-time.After(time.Minute)
				}
				write(3)
				d.kill(0)
				m := d.nodes[0]
				usual, givenUp := m.opt.brick, 0
				m.opt.brick = func(o *brick.Options) {
					usual(o)
					onLost := o.OnLost
					o.OnLost = func(rec *brick.Recovery) error {
						defer func() { givenUp, rec.GivenUp = len(rec.GivenUp), nil }()
						return onLost(rec)
					}
				}
				c.ssd, m.opt.Bricks[0].AcceptLoss = older, true
				d.start(0)
				if loss := m.State().Disk("data").Loss; givenUp == 0 || loss.LostSince.IsZero() {
					t.Fatalf("%d links have lost records, and the disk's loss is %+v", givenUp, loss)
				}
				d.start(2)
				d.until("all copies are complete", whole)
				// A lost write that was already destaged leaves a block with a wrong checksum, which the scrub may repair.
				if _, _, found := d.scrubResult(); len(found) > 0 {
					t.Errorf("the scrub finds %q", found)
				}
			})
		})
	}
}
