package disks

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The head of each link lists the blocks that each disk and snapshot has lost in that link. The list is
// stored in the cluster state, and the head updates it as hosts overwrite the blocks. A gap is not listed
// until part of it has been overwritten, because until then its blocks can be computed from the placement.

const (
	MaxLostParts = 64 // disks and snapshots in the list of one link
	MaxLostRuns  = 16 // runs in the entry of each disk or snapshot

	// ListLost reports runs only for the first maxListed disks and the first maxListed snapshots. It reports at
	// most maxListedRuns runs for each of them.
	maxListed, maxListedRuns = 64, 256
)

// Run is a range of 4 KiB blocks of a disk.
type Run struct{ First, Count uint64 }

// AppendRun adds r, which must follow all other runs, to the list. If r is adjacent to the last run, the two
// are joined. Otherwise r is appended, or dropped if the list has reached the given maximum length.
func AppendRun(runs []Run, r Run, most int) []Run {
	if n := len(runs); n > 0 && runs[n-1].First+runs[n-1].Count == r.First {
		runs[n-1].Count += r.Count
	} else if n < most {
		runs = append(runs, r)
	}
	return runs
}

// BlocksOf returns the number of 4 KiB blocks of a disk of size bytes, including a partial last block.
func BlocksOf(size uint64) uint64 { return (size + placement.BlockSize - 1) / placement.BlockSize }

// BlocksIn returns how many of the blocks in the first size bytes of a disk belong to the selected links.
func BlocksIn(g *placement.GMap, f placement.Family, size uint64, selected func(position uint32) bool) (n uint64) {
	const period = placement.Buckets * placement.BlocksPerChunk // blocks after which the buckets repeat
	periods, rest := BlocksOf(size)/period, BlocksOf(size)%period
	for c := range uint64(placement.Buckets) {
		if selected(g.Position(placement.BucketOf(f, placement.Chunk(c)))) {
			n += periods*placement.BlocksPerChunk + min(rest-min(rest, c*placement.BlocksPerChunk), placement.BlocksPerChunk)
		}
	}
	return n
}

// End returns the offset in bytes at which the gap ends in a disk of size bytes.
func (g *Gap) End(size uint64) uint64 {
	return min(size, (g.Size+placement.ChunkSize-1)/placement.ChunkSize*placement.ChunkSize)
}

// LostBlocks returns the head's last list of a link's lost blocks, or nil. The caller must not modify it.
func (s *Catalog) LostBlocks(id placement.LinkID) []*metapb.LostPart {
	return s.lostBlocks.Get(id).GetParts()
}

// MarkedFamilies returns the numbers of the families that have lost seals in a link, according to the last report
// of the link's head. The caller must not modify the result.
func (s *Catalog) MarkedFamilies(id placement.LinkID) []uint32 {
	return s.lostBlocks.Get(id).GetMarked()
}

// setLostBlocks replaces the list of a link's lost blocks, and ends the gaps that have been overwritten completely.
func (n Edit) setLostBlocks(c *metapb.LostBlocks) error {
	l, err := n.LinkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	if err := checkLostParts(c.Parts); err != nil {
		return err
	}
	var link placement.Positions
	link.Add(c.Position)
	for _, x := range c.Overwritten {
		id, err := uuid.Decode(x.Disk, "disk id")
		if err != nil {
			return err
		}
		// Ignore a report that is not about the disk's current epoch, because a rollback may have restored the gap
		// since the report was made.
		old := n.disks.Get(id)
		if old == nil || old.Gaps.In(c.Position) == nil || uint32(old.Family) != x.Family || uint32(old.Epoch) != x.Epoch {
			continue
		}
		if n.Supports(change.LastingRepairs) && n.salvagesIn(id, l.ID) { // the salvage ends the gap, and then follows the references
			continue
		}
		d := *old
		d.Gaps = d.Gaps.without(link)
		if n.disks.Set(id, &d); d.Gaps == nil {
			n.Log("disk.gaps-overwritten", AboutDisk(&d), "the lost parts of disk %s have been overwritten", d.Name)
		}
	}
	if n.lostBlocks.Remove(l.ID); len(c.Parts)+len(c.Marked) > 0 {
		n.lostBlocks.Set(l.ID, &metapb.LostBlocks{Gmap: c.Gmap, Position: c.Position, Parts: c.Parts, Marked: c.Marked})
	}
	if c.Prune {
		n.pruneGapBounds()
	}
	return nil
}

func checkLostParts(parts []*metapb.LostPart) error {
	bad := func(p *metapb.LostPart) bool {
		return len(p.Disk) != len(uuid.ID{}) || len(p.Cut) != len(uuid.ID{}) || len(p.Runs) > 2*MaxLostRuns || len(p.Runs)%2 != 0
	}
	if len(parts) > MaxLostParts || slices.ContainsFunc(parts, bad) {
		return change.Refuse(change.ErrInvalid, "list of lost blocks", "it is too long or malformed", "")
	}
	return nil
}

// LostData describes the blocks of a disk or snapshot that cannot be read.
type LostData struct {
	Disk     *Disk
	Snapshot *Snapshot // nil for the disk itself
	Blocks   uint64
	Runs     []Run             // sorted; the list may be truncated, and then covers fewer blocks than Blocks
	Awaited  []placement.Brick // bricks out of service that may have a good copy of some of the blocks
}

// lostKey identifies a snapshot by its disk and its cut. With a zero cut, it identifies the disk itself.
type lostKey struct{ disk, cut uuid.ID }

// lostPart is the entry of a disk or snapshot in the list of a link.
type lostPart struct {
	link placement.LinkID
	*metapb.LostPart
}

// ListLost returns the disks and snapshots that have unreadable blocks: first the disks by name, then the snapshots. It omits
// the snapshots that petal has taken for its own use.
func (s *Catalog) ListLost() []LostData { return s.lostOf(s.Disks()) }

// ListLostInTrash is ListLost for the entries of the trash.
func (s *Catalog) ListLostInTrash() []LostData { return s.lostOf(s.Trash()) }

func (s *Catalog) lostOf(all []*Disk) (disks []LostData) {
	parts := map[lostKey][]lostPart{}
	for id, x := range s.lostBlocks.All() {
		for _, p := range x.Parts {
			key := lostKey{uuid.ID(p.Disk), uuid.ID(p.Cut)}
			parts[key] = append(parts[key], lostPart{id, p})
		}
	}
	if len(parts) == 0 && !slices.ContainsFunc(s.Families(), func(f *Family) bool { return len(f.GapBounds) > 0 }) {
		return nil
	}
	var snapshots []LostData
	add := func(list *[]LostData, x LostData, as *Disk, listed []lostPart) {
		if as.Gaps == nil && len(listed) == 0 {
			return
		}
		most := maxListedRuns
		if len(*list) >= maxListed {
			most = 0
		}
		if s.countLost(&x, as, listed, most); x.Blocks > 0 {
			*list = append(*list, x)
		}
	}
	for _, d := range all {
		add(&disks, LostData{Disk: d}, d, parts[lostKey{disk: d.ID}])
		for _, x := range s.Snapshots(d.ID) {
			if !x.Internal() {
				add(&snapshots, LostData{Disk: d, Snapshot: x}, x.AsDisk(), parts[lostKey{d.ID, x.Cut}])
			}
		}
	}
	return append(disks, snapshots...)
}

// countLost fills in the lost blocks of x. It takes them from the lists that the heads have reported, and
// computes them from the gaps for the links without such a list. The last argument limits the length of
// x.Runs.
func (s *Catalog) countLost(x *LostData, d *Disk, listed []lostPart, most int) {
	g := s.GMap(s.families.Get(d.Family).GMap)
	var known placement.Positions
	var runs []Run
	for _, p := range listed {
		if p.link.GMap != g.ID { // the disk has switched to its copy
			continue
		}
		if d.Gaps.In(p.link.Position) == nil && !s.Lacks(d, p.link) { // the entry is from before the end of a gap
			continue
		}
		known.Add(p.link.Position)
		x.Blocks += p.Blocks
		for pair := range slices.Chunk(p.Runs, 2) {
			runs = append(runs, Run{pair[0], pair[1]})
		}
		x.Awaited = append(x.Awaited, s.AwaitedForRepair(p.link)...)
	}
	for _, gap := range d.Gaps.all() {
		selected := func(position uint32) bool { return gap.Links.Has(position) && !known.Has(position) }
		end := gap.End(d.Size)
		blocks := BlocksIn(g, d.Family, end, selected)
		x.Blocks += blocks
		var some []Run
		for first := uint64(0); blocks > 0 && len(some) < most; first += placement.BlocksPerChunk {
			if first >= 16*maxListedRuns*placement.Buckets { // bound the loop: a gap in all links is one long run, which never fills the list
				break
			}
			if selected(g.Position(placement.BucketOf(d.Family, placement.Chunk(first/placement.BlocksPerChunk)))) {
				count := min(blocks, placement.BlocksPerChunk)
				some, blocks = AppendRun(some, Run{first, count}, most), blocks-count
			}
		}
		runs = append(runs, some...)
	}
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Compare(a.First, b.First) })
	for _, r := range runs {
		x.Runs = AppendRun(x.Runs, r, most)
	}
	x.Awaited = layout.SortedBricks(x.Awaited)
}

func (n Edit) decodeLostBlocks(p *metapb.State) error {
	for _, x := range p.LostBlocks {
		id := layout.LinkID(x.Gmap, x.Position)
		if n.InitialMembers(id) == nil || checkLostParts(x.Parts) != nil {
			return fmt.Errorf("meta: the list of lost blocks of %s is invalid", layout.LinkThing(id))
		}
		n.lostBlocks.Set(id, x)
	}
	return nil
}
