package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/placement"
)

func (s *Sim) allStarted() bool {
	for _, m := range s.machines {
		if !m.up() || len(m.proc.state().Nodes()) != len(s.machines) || !m.servesAll() {
			return false
		}
	}
	return true
}

// gmap returns the disk's placement in the newest state of any running machine.
func (s *Sim) gmap() *placement.GMap {
	st := s.state()
	if st == nil || st.Disk(diskName) == nil {
		return nil
	}
	return st.GMap(st.Family(st.Disk(diskName).Family).GMap)
}

// state returns the newest cluster state that a running node has, or nil if all machines are off.
func (s *Sim) state() (st *meta.State) {
	for _, m := range s.machines {
		if m.proc != nil {
			if o := m.proc.state(); st == nil || o.Index() > st.Index() {
				st = o
			}
		}
	}
	return st
}

func (s *Sim) linkOf(block uint64) placement.LinkID {
	st := s.state()
	if st == nil || st.Disk(diskName) == nil {
		return placement.LinkID{}
	}
	return s.gmap().LinkOf(placement.BucketOf(st.Disk(diskName).Family, placement.Chunk(block/placement.BlocksPerChunk)))
}

// allServe reports whether every link is open at every member.
func (s *Sim) allServe() bool {
	st := s.state()
	if s.gmap() == nil {
		return false
	}
	for _, m := range s.members() {
		if !m.up() {
			return false
		}
		links := s.linksAt(m)
		for _, l := range links {
			if !l.Serving || l.Ver != st.Link(l.Link).Ver {
				return false
			}
		}
		if len(links) != len(st.LinksOf(m.id)) {
			return false
		}
	}
	return true
}

// linksAt returns the links that a machine is a member of, except those of deleted placements.
func (s *Sim) linksAt(m *machine) []replica.LinkStatus {
	st := s.state()
	return slices.DeleteFunc(m.proc.links(), func(l replica.LinkStatus) bool { return st.GMap(l.Link.GMap) == nil })
}

// whole reports whether every link has exactly its planned members, and all of them are in sync, complete and
// serving.
func (s *Sim) whole() bool {
	if !s.guests.settled() || !s.allServe() {
		return false
	}
	st := s.state()
	if len(control.Moves(st, s.machines[0].clock.realtime())) > 0 {
		return false
	}
	for _, id := range st.Links() {
		if l := st.LinkInfo(id); l.Slots.Len() != st.GMap(id.GMap).Copies || l.Fenced != 0 || l.Coming != 0 {
			return false
		}
		unsettled := func(p layout.ShardPlace) bool { return p.Lacks || p.To.Server != 0 || !st.Serves(p.At) }
		if x := st.Shards(id); x != nil && slices.ContainsFunc(x.Places, unsettled) {
			return false
		}
	}
	for _, m := range s.members() {
		if m.brick.dead || !m.servesAll() { // the cluster may not have noticed yet
			return false
		}
		for _, l := range s.linksAt(m) {
			if l.InSync != l.Slots || l.Filling != 0 || l.Missing != 0 || l.Marks != 0 || l.InFlight != 0 {
				return false
			}
		}
	}
	return true
}

// status describes all links, for a failure message.
func (s *Sim) status() string {
	var b strings.Builder
	for _, m := range s.machines {
		if !m.up() {
			fmt.Fprintf(&b, "machine %d: alive %v, started false\n", m.id, m.alive())
			continue
		}
		for _, l := range m.proc.links() {
			fmt.Fprintf(&b, "machine %d: link %v of %v self %d ver %d in sync %b head %d filling %b serving %v %s "+
				"in flight %d marks %d missing %d joining %d\n",
				m.id, l.Link, l.Members, l.Self, l.Ver, l.InSync, l.Head, l.Filling, l.Serving, l.State, l.InFlight, l.Marks, l.Missing, l.Joining)
		}
	}
	if st := s.state(); st != nil {
		for _, id := range st.Links() {
			l := st.LinkInfo(id)
			fmt.Fprintf(&b, "state: link %v of %v ver %d in sync %b head %d filling %b fenced %b leaving %b coming %b blank %b\n",
				id, l.Nodes, l.Ver, l.InSync, l.Head, l.Filling, l.Fenced, l.Leaving, l.Coming, l.Blank)
			if x := st.Shards(id); x != nil {
				fmt.Fprintf(&b, "state: link %v has the places %v\n", id, *x)
			}
		}
		for _, m := range control.Moves(st, s.machines[0].clock.realtime()) {
			fmt.Fprintf(&b, "wanted: %+v\n", m)
		}
		for _, v := range st.Nodes() {
			fmt.Fprintf(&b, "node %d: incarnation %d drained %v down %v joined %v bricks %+v\n",
				v.ID, v.Incarnation, v.Draining, v.Down, v.Joined, v.AllBricks())
		}
	}
	return b.String()
}

// audit kills all processes, opens their bricks, and compares the checksums of all copies of every chunk.
func (s *Sim) audit() {
	st, g := s.state(), s.gmap()
	disk := st.Disk(diskName)
	for _, e := range st.Events() {
		if e.Code == meta.LossDiverged {
			s.failf("no drive has lost durable writes unnoticed, but an event says: %s", e.Text)
		}
	}
	var bricks []opened
	pool, life := slab.New(poolBytes), &life{}
	defer pool.Discard()
	for _, m := range s.machines {
		m.kill("for the audit")
		if m.gone {
			continue
		}
		if s.checkBricks(m); s.failed() {
			return
		}
		for _, at := range m.bricks() {
			number, known := at.number(m, st)
			if !known {
				s.failf("nobody knows brick %s of machine %d", at.path, m.id)
				return
			}
			b, _, err := brick.Open(s.brickOptions(m, at, life, pool))
			if err != nil {
				s.failf("brick %s of machine %d can't be opened: %v", at.path, m.id, err)
				return
			}
			defer b.Kill()
			o := opened{b, m.id, number}
			bricks = append(bricks, o)
			for _, l := range b.Links() {
				if !o.has(st, l) && st.GMap(l.GMap) != nil {
					s.failf("%v still has something of link %v of %v, which lies there on brick %d", o, l, st.LinkNodes(l), st.BrickOf(l, m.id))
				}
			}
		}
	}
	s.classes.audit(st, bricks)
	s.compareEpochs(bricks, st.Family(disk.Family))
	s.compareCovered(bricks, disk)
	if s.scheme.Seals() || s.upkeep.endsWithScrub() {
		s.auditShards(st, bricks)
	}
	for node := range st.Family(disk.Family).Epochs() {
		for c := range placement.Chunk(diskChunks) {
			if s.compare(st, g, bricks, placement.Key{Family: disk.Family, Node: node.ID, Chunk: c}); s.failed() {
				return
			}
		}
	}
}

// compareEpochs checks that no brick has data of deleted epochs.
func (s *Sim) compareEpochs(bricks []opened, f *disks.Family) {
	for _, b := range bricks {
		found, err := b.Epochs(f.ID, nil)
		for _, n := range found {
			if !f.Has(n) {
				s.failf("%v has data of epoch %d, which is dropped", b, n)
			}
		}
		if err != nil {
			s.failf("the epochs at %v: %v", b, err)
		}
	}
}

// compareCovered checks that no block is stored in two epochs, once all snapshots have been deleted.
func (s *Sim) compareCovered(bricks []opened, d *disks.Disk) {
	if d.Epoch == 1 || s.cfg.Faults&Snapshots == 0 {
		return
	}
	for _, b := range bricks {
		for c := range placement.Chunk(diskChunks) {
			older, err := copyOf(b.Brick, placement.Key{Family: d.Family, Node: 1, Chunk: c})
			now, err2 := copyOf(b.Brick, placement.Key{Family: d.Family, Node: d.Epoch, Chunk: c})
			if m := (older.Valid | older.Seals.Mask) & (now.Valid | now.Seals.Mask | now.Zero); m != 0 || errors.Join(err, err2) != nil {
				s.failf("%v has blocks %#x of chunk %d twice: %v", b, m, c, errors.Join(err, err2))
				return
			}
		}
	}
}

// compare checks that all members of a chunk's link have equal copies, and that no other brick has one.
func (s *Sim) compare(st *meta.State, g *placement.GMap, bricks []opened, k placement.Key) {
	l := st.LinkInfo(g.LinkOf(placement.BucketOf(k.Family, k.Chunk)))
	var first *brick.Sums
	for _, b := range bricks {
		sums, err := copyOf(b.Brick, k)
		switch member := b.has(st, l.ID); {
		case err != nil:
			s.failf("%+v at %v: %v", k, b, err)
		case !member && sums != brick.Sums{}:
			s.failf("%+v of link %v of %v is %+v at %v, which should have none of it", k, l.ID, l.Nodes, sums, b)
		case member && first == nil:
			first = &sums
		case member && sums != *first:
			s.failf("%+v of link %v of %v is %+v at %v and %+v at one before", k, l.ID, l.Nodes, sums, b, *first)
		}
		if s.failed() {
			return
		}
	}
}

// opened is a brick that the audit has opened.
type opened struct {
	*brick.Brick
	node   placement.NodeID
	number uint32
}

func (o opened) String() string { return fmt.Sprintf("brick %d of machine %d", o.number, o.node) }

// has reports whether the brick is a member of a link.
func (o opened) has(st *meta.State, l placement.LinkID) bool {
	_, member := st.MemberOn(l, placement.Brick{Server: o.node, Number: o.number})
	return member
}

// checkBlank checks that a replacement drive is recognized as empty when its node begins to serve (R14). This
// needs a direct check, because clients would not notice a violation. An empty drive lacks the last stamp of each
// bucket, so its node would copy all data even if the drive were not recognized as empty.
func (s *Sim) checkBlank(m *machine, b *store, st *meta.State) {
	number, _ := b.number(m, st)
	for _, id := range st.LinksOn(m.id, number) {
		l := st.LinkInfo(id)
		self, _ := st.MemberOn(id, placement.Brick{Server: m.id, Number: number})
		if id.GMap != s.firstGMap { // the link's disk may have been created after the drive was replaced
			continue
		}
		if l.InSync.Has(self) && l.InSync.Len() > 1 || !l.InSync.Has(self) && !l.Blank.Has(self) {
			s.failf("brick %s of machine %d is empty, and link %v does not know it: in sync %b, blank %b", b.path, m.id, id, l.InSync, l.Blank)
		}
	}
}

// checkBricks runs the equivalent of `petal drive check` on a stopped machine. Unless corruption was
// injected, its bricks must hold what was written. Clients would not notice damage to a single brick, because
// they read the other copies.
func (s *Sim) checkBricks(m *machine) {
	for _, b := range m.bricks() {
		s.checkBrick(m, b)
	}
}

func (s *Sim) checkBrick(m *machine, b *store) {
	if b == m.brick && s.faults.rots(m) {
		return
	}
	pool := slab.New(poolBytes)
	defer pool.Discard()
	s.report.Counts.Checks++
	_, err := brick.Check(s.brickOptions(m, b, &life{}, pool), func(p brick.Problem) {
		if p.Thing != "super" { // a write of the superblock may tear, which is why it has four copies
			s.failf("brick %s of machine %d is not as it was written: %v", b.path, m.id, p)
		}
	})
	if err != nil && !errors.Is(err, brick.ErrNoBrick) {
		s.failf("brick %s of machine %d can't be checked: %v", b.path, m.id, err)
	}
}

// copyOf returns the checksums of a brick's copy of a chunk. It does not verify the data against them,
// because the data may still have injected corruption that the next read would repair.
func copyOf(b *brick.Brick, k placement.Key) (sums brick.Sums, err error) {
	err = b.Sums(k, &sums)
	if k.Node == 1 { // the first epoch has no parent, so a zeroed block reads like an unwritten one
		dropZeroBlocks(&sums)
	}
	return sums, err
}

func (s *Sim) brickOptions(m *machine, b *store, l *life, pool *slab.Pool) brick.Options {
	return brick.Options{
		FS: b.attach(l), MapFS: b.maps, Path: "brick", Pool: pool, JournalBytes: s.cfg.JournalBytes, SegmentBytes: s.cfg.JournalBytes / 8,
		CapacityBytes: s.cfg.BrickBytes / 2, Manual: true, Log: s.logger(m), OpenPath: s.outages.openPath(m, b, l),
	}
}

// dropZeroBlocks makes zero blocks equal to unwritten ones, because readers cannot tell them apart.
func dropZeroBlocks(s *brick.Sums) {
	s.Zero = 0
	for i := range s.Sum {
		if s.Valid>>i&1 == 0 {
			s.Sum[i] = 0
		}
	}
}
