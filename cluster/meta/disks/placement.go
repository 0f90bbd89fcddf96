package disks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// DiskNamesOn returns the names of the disks that have data in any of the links. A disk is also included if only
// its snapshots have data there, which can happen after a change of scheme.
func (s *Catalog) DiskNamesOn(links []placement.LinkID) (names []string) {
	gmaps := map[uint32]bool{}
	for _, l := range links {
		gmaps[l.GMap] = true
	}
	on := func(f placement.Family) bool { return gmaps[s.families.Get(f).GMap] }
	for _, d := range s.AllDisks() {
		if on(d.Family) || slices.ContainsFunc(s.Snapshots(d.ID), func(x *Snapshot) bool { return on(x.Family) }) {
			names = append(names, d.Name)
		}
	}
	return names
}

// DisksOn lists the disks that have data in any of the links. The result is meant for messages.
func (s *Catalog) DisksOn(links []placement.LinkID) string {
	if names := s.DiskNamesOn(links); len(names) > 0 {
		return "disks " + change.SomeOf(names)
	}
	return "no disk"
}

// DisksOnlyOn lists the disks that would lose data if all bricks of a node were lost. The result is meant for
// messages, and is "no disk" if the list is empty.
func (s *Catalog) DisksOnlyOn(id placement.NodeID) string {
	sealed := slices.DeleteFunc(s.PlacesOf(id), func(l placement.LinkID) bool {
		return s.SealedSurvives(l, func(b placement.Brick) bool { return b.Server != id })
	})
	return s.DisksOn(layout.UnionOfLinks(s.LinksOnlyOn(id), sealed))
}

// OnlyOnBrick returns the names of the disks that may lose data if a brick is given up. Data is at risk
// unless other bricks in service have a complete and undamaged copy of it, or enough of its shards. A copy on
// a node that is down does not count. That node may never return, whereas the brick in question may be intact
// and merely unmounted.
func (s *Catalog) OnlyOnBrick(at placement.Brick) (disks []string) {
	return s.onlyOn(at.Server, func(b placement.Brick) bool { return b == at }, s.WantedOn(at))
}

// OnlyOnNode is OnlyOnBrick for all bricks of a member together. It also includes the disks with damaged blocks in the node's links,
// until a scrub has looked for them on all members.
func (s *Catalog) OnlyOnNode(id placement.NodeID) (disks []string) {
	wanted := slices.DeleteFunc(s.PartsOf(id), func(l placement.LinkID) bool { return s.Scrubbed(l).Awaited == 0 })
	for _, b := range s.Node(id).AllBricks() {
		wanted = append(wanted, s.WantedOn(placement.Brick{Server: id, Number: b.Number})...)
	}
	return s.onlyOn(id, func(b placement.Brick) bool { return b.Server == id }, wanted)
}

// onlyOn returns the disks that depend on the chosen bricks of a node, or have data in the wanted links.
func (s *Catalog) onlyOn(node placement.NodeID, chosen func(placement.Brick) bool, wanted []placement.LinkID) []string {
	other := func(b placement.Brick) bool { return !chosen(b) && s.Serves(b) }
	depends := func(id placement.LinkID) bool {
		l, bricks, holds, elsewhere := s.LinkInfo(id), s.LinkBricks(id), false, false
		for m := range l.Members() {
			holds = holds || chosen(bricks[m]) && !l.Blank.Has(m)
			elsewhere = elsewhere || other(bricks[m]) && l.Whole().Has(m)
		}
		place := func(p layout.ShardPlace) bool { return chosen(p.At) || chosen(p.To) }
		return holds && !elsewhere || !s.SealedSurvives(id, other) && slices.ContainsFunc(s.Shards(id).Places, place) ||
			slices.ContainsFunc(s.AwaitedForRepair(id), chosen)
	}
	return s.DiskNamesOn(layout.UnionOfLinks(slices.DeleteFunc(s.PartsOf(node), func(id placement.LinkID) bool { return !depends(id) }), wanted))
}

// CheckReplaceable returns an error of kind ErrInUse if OnlyOnBrick names any disk.
func (s *Catalog) CheckReplaceable(at placement.Brick) error {
	disks := s.OnlyOnBrick(at)
	if len(disks) == 0 {
		return nil
	}
	node := s.Node(at.Server)
	b := node.Brick(at.Number)
	advice := "start the nodes that are down, or bring the drive back and restart the node; if that is impossible, give up the data with --accept-loss"
	if b.JournalFailed {
		advice = "only the brick's journal has failed, and `petal status` shows how to keep the other data; --accept-loss gives up all of it"
	} else if b.NoSpace {
		advice = "the drive is only full, and its data is intact: free some space in its file system, wait until it is in service, and repeat the command"
	}
	return change.Refuse(change.ErrInUse, layout.BrickThing(node, &b),
		fmt.Sprintf("it holds data of %s that has no other copy in service", phrase.Named("disk", disks)), advice)
}

// HomeOf returns the home of a disk, or 0 if the disk is spread over all nodes.
func (s *Catalog) HomeOf(d *Disk) placement.NodeID { return s.GMap(s.families.Get(d.Family).GMap).Home }

// AutoHome returns the best home for a disk of a class, or 0 if no node accepts its data. It prefers nodes that are in
// service and have space, then the node that is the home of the fewest other disks, and then the one whose disks are
// smallest. If the disk exists, d is that disk, and its present home is kept unless another node has fewer disks.
func (s *Catalog) AutoHome(d *Disk, class placement.Class, now time.Time) placement.NodeID {
	disks, bytes, present := map[placement.NodeID]int{}, map[placement.NodeID]float64{}, placement.NodeID(0)
	for id, other := range s.disks.All() {
		home := s.HomeOf(other)
		if d != nil && id == d.ID {
			present = home
		} else if other.Trash == nil && s.replacement(id) == nil { // the copy of a disk that is being replaced is counted instead
			disks[home], bytes[home] = disks[home]+1, bytes[home]+float64(other.Size)
		}
	}
	bytes[present] = -1
	nodes := layout.NodesWith(s.Destinations(now), class)
	if len(nodes) == 0 {
		return 0
	}
	return slices.MinFunc(nodes, func(a, b *layout.Node) int {
		return cmp.Or(cmp.Compare(s.HomeUnfitness(a, class), s.HomeUnfitness(b, class)), cmp.Compare(disks[a.ID], disks[b.ID]),
			cmp.Compare(bytes[a.ID], bytes[b.ID]))
	}).ID
}

// loads returns the sum of the sizes of the disks in each placement, in MiB.
func (s *Catalog) loads() map[uint32]uint64 {
	loads := map[uint32]uint64{}
	for _, d := range s.disks.All() {
		loads[s.families.Get(d.Family).GMap] += d.Size >> 20
	}
	return loads
}

// DisksToSpread returns the disks that would fill the bricks more evenly if they were converted to their own scheme, largest first. A
// conversion gives a disk the least loaded placement of its pool. The result has the disks that a placement can spare if it has a quarter
// more than its fair load. That is typical of disks from the time when the cluster had fewer drives. It omits disks that cannot be
// converted, those that share data with a clone, and those that may share data by references.
func (s *Catalog) DisksToSpread(now time.Time) (out []*Disk) {
	loads, users := s.loads(), map[placement.Family]int{}
	all := s.AllDisks()
	for _, d := range all {
		if users[d.Family]++; s.replacement(d.ID) != nil {
			loads[s.families.Get(d.Family).GMap] -= d.Size >> 20
		}
	}
	spare := map[uint32]uint64{}
	for _, g := range s.GMaps() {
		if fair, pooled := s.FairLoad(g, loads, now); pooled && loads[g.ID] > fair+fair/4 {
			spare[g.ID] = loads[g.ID] - fair
		}
	}
	slices.SortStableFunc(all, func(a, b *Disk) int { return cmp.Compare(b.Size, a.Size) })
	for _, d := range all {
		g, size := s.families.Get(d.Family).GMap, max(d.Size>>20, 1)
		busy := d.Copy != nil || s.CopyOf(d.ID) != nil || d.Replica || d.Trash != nil || IsPart(d.Name) || !d.LostSince.IsZero()
		if size <= spare[g] && users[d.Family] == 1 && !d.ByMap && !busy {
			out, spare[g] = append(out, d), spare[g]-size
		}
	}
	return out
}

// newFamily allocates a family number. In a uniform placement, each link holds runs of consecutive chunks,
// and the family number determines where those runs begin. newFamily skips numbers until the family's first
// chunk is at the start of a run. An aligned SCSI command then goes to a single head.
func (n Edit) newFamily(g *placement.GMap) placement.Family {
	for g.Uniform && g.NumLinks > 1 {
		first := placement.BucketOf(n.nextFamily, 0)
		if g.Position(first) != g.Position((first+placement.Buckets-1)%placement.Buckets) {
			break
		}
		n.nextFamily++
	}
	n.nextFamily++
	return n.nextFamily - 1
}

// dropUnusedGMap deletes a placement, unless a family still uses it.
func (n Edit) dropUnusedGMap(id uint32) {
	for _, f := range n.families.All() {
		if f.GMap == id {
			return
		}
	}
	for _, l := range n.LinksIn(id) {
		n.lostBlocks.Remove(l)
	}
	n.layout().DropGMap(id)
}

// freeze asks the heads of a family's links to seal all data that the family holds at present.
func (n Edit) freeze(c *metapb.Freeze) error {
	old, thing := n.families.Get(placement.Family(c.Family)), fmt.Sprintf("family %d", c.Family)
	switch {
	case old == nil || old.Dropped:
		return change.Refuse(change.ErrNotFound, thing, "", "see `petal disk list`")
	case !n.GMap(old.GMap).Scheme.Seals():
		return change.Refuse(change.ErrInvalid, thing, "its scheme has no parity", "")
	}
	f := *old
	f.Frozen = conv.Time(max(n.UnixMs, conv.Millis(old.Frozen)+1))
	n.setFamily(&f)
	return nil
}
