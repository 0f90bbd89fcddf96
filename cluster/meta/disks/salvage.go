package disks

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// A recovery may have to use a cluster state that is older than the data on the bricks. That happens in three
// cases:
//   - The bricks were written by a version of petal that kept no copy of the state on them.
//   - Their copies of the state are damaged.
//   - The surviving node accepted writes to a new epoch before it learned of the snapshot that began the
//     epoch.
//
// The bricks then hold epochs and families that the state has never assigned, and whose parents are unknown. The
// recovery assumes that these epochs came from snapshots, not from clones or rollbacks, and presents them as new
// read-only disks. It records a loss of data for the new disks, and for every existing disk that may lack the
// writes in these epochs. The administrator then decides which data is correct.

// Holdings maps each epoch that has data on a node's bricks to its highest chunk. The Chunk field of each key
// is zero. The entry for a family's first epoch holds the highest chunk in any epoch of that family.
type Holdings map[placement.Key]placement.Chunk

// Add records that a brick holds the chunk k.
func (h Holdings) Add(k placement.Key) {
	if k.Family.IsShards() { // the chunk and the epoch of a shard are not those of its disk
		k = placement.Key{Family: k.Family.Disks(), Node: 1}
	}
	for _, e := range []placement.Epoch{1, k.Node} {
		epoch := placement.Key{Family: k.Family, Node: e}
		h[epoch] = max(h[epoch], k.Chunk)
	}
}

// Sightings records on which bricks the data of each family lies. Its size does not depend on the amount of data.
type Sightings map[placement.Family]map[layout.Sighting]bool

// Add records that a brick holds the chunk k.
func (x Sightings) Add(at placement.Brick, k placement.Key) {
	f, seen := k.Family, layout.Sighting{At: at, Shard: k.Family.IsShards()}
	if seen.Shard {
		f, seen.Parity = f.Disks(), f == f.Disks().ParityShards()
		seen.Position, seen.Place, _ = k.Shard()
	} else {
		seen.Bucket = placement.BucketOf(f, k.Chunk)
	}
	if x[f] == nil {
		x[f] = map[layout.Sighting]bool{}
	}
	x[f][seen] = true
}

// Unknown returns the epochs in h that s has never assigned, sorted and grouped by family. If there are any,
// s is older than the bricks.
func (s *Catalog) Unknown(h Holdings) map[placement.Family][]placement.Epoch {
	unknown := map[placement.Family][]placement.Epoch{}
	for k := range h {
		if f := s.families.Get(k.Family); f == nil && k.Family >= s.nextFamily || f != nil && !f.Dropped && k.Node >= f.NextEpoch {
			unknown[k.Family] = append(unknown[k.Family], k.Node)
		}
	}
	for _, epochs := range unknown {
		slices.Sort(epochs)
	}
	return unknown
}

// Salvage lists, by name, the disks that a recovery has changed or created.
type Salvage struct {
	Bypassed []string // may lack writes that only the lost nodes have; see Edit.MarkBypassed
	Outdated []string // may lack writes that the state does not describe, and are marked as having lost data
	Found    []string // created from those writes
	Partial  []string // those of Found that lack some of the data, because no placement fits all of it
	Grown    []string // enlarged, because there is data beyond their end
}

// Evidence is what a recovery knows about the data on the survivor's bricks.
type Evidence struct {
	Holdings  Holdings
	Sightings Sightings
	Alone     bool               // the cluster has no other node, so Sightings is complete
	Stale     bool               // the state is known to be older than the bricks
	Doubtful  []placement.LinkID // links whose data does not match the state
	NewID     func() uuid.ID     // generates the IDs of new disks and snapshots
	Now       time.Time
}

// Salvage makes the state account for all data in r.Holdings.
func (n Edit) Salvage(r *Evidence) (out Salvage, err error) {
	unknown := n.Unknown(r.Holdings)
	newFamilies := slices.ContainsFunc(slices.Collect(maps.Keys(unknown)), func(f placement.Family) bool { return n.families.Get(f) == nil })
	disks := n.AllDisks()
	for _, old := range disks {
		d := *old
		last := r.Holdings[placement.Key{Family: d.Family, Node: d.Epoch}]
		if at := uint64(last) * placement.ChunkSize; r.Stale && at >= d.Size && at >= n.largestIn(d.Family, disks) {
			d.Size, out.Grown = endOfChunk(last), append(out.Grown, d.Name) // the next start would erase data beyond the end of the disk
		}
		doubtful := slices.ContainsFunc(r.Doubtful, func(l placement.LinkID) bool { return l.GMap == n.families.Get(d.Family).GMap })
		// Any disk may have moved to an unknown family, by a flatten or a change of scheme.
		if doubtful || len(unknown[d.Family]) > 0 || newFamilies {
			d.Loss, out.Outdated = n.lossEverywhere(d.Family), append(out.Outdated, d.Name)
			d.Gaps = old.Gaps
		}
		n.disks.Set(d.ID, &d)
		for _, old := range n.Snapshots(d.ID) { // the snapshots may have moved to an unknown family too
			if _, held := r.Holdings[placement.Key{Family: old.Family, Node: old.Epoch}]; newFamilies && !held {
				x := *old
				x.Loss = n.lossEverywhere(x.Family)
				x.Gaps = old.Gaps
				n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &x)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(unknown)) {
		f, whole, certain := n.families.Get(id), true, true
		if f == nil {
			var g *placement.GMap
			if g, whole, err = n.layout().LikelyPlacement(r.Sightings[id]); err != nil {
				return out, err
			}
			f, n.nextFamily, certain = &Family{ID: id, GMap: g.ID}, max(n.nextFamily, id+1), whole && r.Alone
		}
		name := n.adopt(f.clone(), unknown[id], certain, r)
		if out.Found = append(out.Found, name); !whole {
			out.Partial = append(out.Partial, name)
		}
		n.Log("loss.salvaged", change.About{},
			"the bricks hold data that belongs to no disk in the recovered cluster state; this data is kept as the read-only disk %s", name)
	}
	return out, nil
}

func endOfChunk(c placement.Chunk) uint64 {
	return min(uint64(c), MaxDiskSize/placement.ChunkSize-1)*placement.ChunkSize + placement.ChunkSize
}

// largestIn returns the greatest size of any disk or snapshot in a family.
func (s *Catalog) largestIn(family placement.Family, disks []*Disk) (size uint64) {
	for _, d := range disks {
		if d.Family == family {
			size = max(size, d.Size)
		}
	}
	for _, x := range s.snapshots.All() {
		if x.Family == family {
			size = max(size, x.Size)
		}
	}
	return size
}

// lossEverywhere returns a Loss for all links of a family, since it is not known which blocks are affected.
func (n Edit) lossEverywhere(family placement.Family) Loss {
	loss := Loss{LostSince: n.Now()}
	for _, l := range n.LinksIn(n.families.Get(family).GMap) {
		loss.Lost.Add(l.Position)
	}
	return loss
}

// MarkBypassed records that the disks may lack their last writes, and returns their names. That is so if the lost nodes may have
// continued alone, because a node that is off or cut off does not learn that it was excluded.
//
// It spares what hosts cannot take for the latest data: snapshots, replicas, the trash, and the copies of conversions.
func (n Edit) MarkBypassed() (names []string) {
	if !n.Supports(change.LossRecords) { // an older node would not record the loss
		return nil
	}
	for _, old := range n.Disks() {
		if old.Replica || old.Copy != nil && old.Copy.Replaces {
			continue
		}
		d, loss := *old, n.lossEverywhere(old.Family)
		d.Lost, d.LostSince = loss.Lost, cmp.Or(old.LostSince, loss.LostSince)
		d.LastWrites = n.Supports(change.LastWrites) && (old.LastWrites || old.LostSince.IsZero())
		n.disks.Set(d.ID, &d)
		names = append(names, d.Name)
	}
	return names
}

// adopt creates a disk from the unknown epochs of a family, and returns its name. Each epoch becomes the
// child of the previous one. The last epoch is the disk, and the others are its snapshots. It changes f.
// Unless the family's placement is certain, the disk gets a gap that hides nothing.
func (n Edit) adopt(f *Family, epochs []placement.Epoch, certain bool, r *Evidence) string {
	family, parent := f.ID, placement.Epoch(0)
	d := &Disk{ID: r.NewID(), Name: "found", BlockSize: 512, ReadOnly: true, Family: family, FirstEpoch: epochs[0], VVer: 1, Created: r.Now.UTC()}
	f.NextEpoch = epochs[len(epochs)-1] + 1
	origin, from := n.likelyOrigin(family)
	if from != nil {
		name := origin.FormerName()
		parent, d.Name, d.Size, d.BlockSize = from.Epoch, name[:min(len(name), 50)]+"-found", from.Size, origin.BlockSize
	}
	for _, id := range epochs {
		f.set(Epoch{ID: id, Parent: parent, Frozen: id != epochs[len(epochs)-1]})
		parent, d.Epoch, d.Size = id, id, max(d.Size, endOfChunk(r.Holdings[placement.Key{Family: family, Node: id}]))
	}
	// Give the original disk a new epoch, so that later writes to that disk do not appear in the new disk.
	if from != nil && origin.Family == family && origin.Epoch == from.Epoch {
		moved := *origin
		f.change(origin.Epoch, func(x *Epoch) { x.Frozen, x.Unnamed = true, true })
		f.NextEpoch += leapEpoch
		moved.Epoch, moved.VVer = f.add(origin.Epoch), moved.VVer+1
		n.disks.Set(moved.ID, &moved)
	}
	n.setFamily(f)
	for base, i := d.Name, 2; n.Disk(d.Name) != nil; i++ {
		d.Name = fmt.Sprintf("%s-%d", base, i)
	}
	if d.Loss = n.lossEverywhere(family); !certain {
		f = f.clone()
		f.GapBounds, d.Gaps = []placement.Epoch{1}, &Gaps{[]Gap{{linksWithin(n.GMap(f.GMap), family, d.Size, d.Lost), 1, d.Size, nil}}}
		n.setFamily(f)
	}
	n.disks.Set(d.ID, d)
	n.diskNames.Set(d.Name, d.ID)
	for i, id := range epochs[:len(epochs)-1] {
		x := &Snapshot{Disk: d.ID, Name: fmt.Sprint("found-", i+1), Family: family, Epoch: id, Size: d.Size, BlockSize: d.BlockSize,
			Created: n.Now(), Cut: r.NewID(), Loss: d.Loss}
		n.snapshots.Set(snapshotKey{d.ID, x.Name}, x)
	}
	return d.Name
}

// likelyOrigin guesses the disk from which the unknown epochs of a family descend. The second result holds
// the epoch and the size of that disk at the branch point. Both results are nil if the family has no disk or
// snapshot.
//
// It prefers a disk of which a snapshot was being taken, then the oldest disk of the family, and then the
// disk that owns the family's newest snapshot.
func (s *Catalog) likelyOrigin(family placement.Family) (origin *Disk, from *Snapshot) {
	rank := func(d *Disk) placement.Epoch {
		if d.Held {
			return 0
		}
		return d.FirstEpoch
	}
	if disks := slices.DeleteFunc(s.AllDisks(), func(d *Disk) bool { return d.Family != family }); len(disks) > 0 {
		origin = slices.MinFunc(disks, func(a, b *Disk) int { return cmp.Compare(rank(a), rank(b)) })
		return origin, &Snapshot{Epoch: origin.Epoch, Size: origin.Size}
	}
	for _, x := range s.snapshots.All() {
		if x.Family == family && (from == nil || x.Epoch > from.Epoch) {
			origin, from = s.disks.Get(x.Disk), x
		}
	}
	return origin, from
}

// The amounts by which a recovery advances the counters.
const (
	leapFamily = 1 << 16
	leapEpoch  = 1 << 16
)

// LeapFamilies skips the family and epoch numbers that lost entries may have assigned. Any brick may hold
// data under such a number, and a new disk would expose that data.
func (n Edit) LeapFamilies() {
	n.nextFamily += leapFamily
	for _, f := range n.Families() {
		f = f.clone()
		f.NextEpoch += leapEpoch
		n.setFamily(f)
	}
}

// MissedDiskChange describes a change of a disk that the state copied has and s lacks. It returns "" if it finds none.
func (s *Catalog) MissedDiskChange(copied *Catalog) string {
	if s.nextFamily < copied.nextFamily || slices.ContainsFunc(s.Families(), copied.hasLaterChange) {
		return "disks or snapshots were created or deleted after it was saved"
	}
	for id, d := range s.disks.All() {
		if known := copied.disks.Get(id); known != nil && known.VVer > d.VVer {
			return DiskThing(d.Name) + " was changed later"
		}
	}
	return ""
}

// hasLaterChange compares f, which is a family from another state, with the same family in s. It reports whether the
// family in s has a change that f lacks.
func (s *Catalog) hasLaterChange(f *Family) bool {
	known := s.families.Get(f.ID)
	switch {
	case f.Dropped:
		return false
	case known == nil || known.Dropped:
		return s.FamilyGone(f.ID)
	}
	for x := range f.Epochs() {
		if !x.Dropped && x.ID < known.NextEpoch && !known.Keeps(x.ID) {
			return true
		}
	}
	return f.NextEpoch < known.NextEpoch
}
