package disks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Reference maps a range of chunks to a part of a snapshot. References are created by a copy by map, which is
// an offloaded copy that moves no data (see References in docs/internals/protocol.md).
//
// A reference belongs to an epoch. A read looks first at the blocks written to that epoch, then at the
// reference, and only then at the epoch's parent. Later writes therefore hide the reference, and the
// reference hides older data.
type Reference struct {
	At, End placement.Chunk // the range [At, End)
	Source
	Off    uint64 // offset of chunk At in the snapshot, in bytes
	Depth  int    // longest chain of references that a read follows, including this one
	Ending bool   // the snapshot is being deleted, so the data must be written to the epoch
}

// Source names a snapshot that references point to.
type Source struct {
	Disk     uuid.ID
	Snapshot string
}

// These constants limit references. An offloaded copy that would exceed a limit copies the data instead of creating
// a reference.
const (
	// MaxSources limits the number of sources that a disk has. It also limits the number of epochs with
	// references in a family. The limit exists because such epochs cannot be removed by a merge, and each one
	// adds a step to reads.
	MaxSources    = 32
	maxReferences = 8192 // per family, because they are part of the cluster state
	maxDepth      = 4
)

// SourceLabel is the label of a source: a snapshot that petal has created so that references can point to it.
const SourceLabel = sourceKey + "map"

const sourceKey = "petal-offload="

// SourceLife is how long an unreferenced source is kept, because copy tokens may still name it.
const SourceLife = 2 * time.Minute

// IsSource reports whether petal has created the snapshot so that references can point to it.
func (x *Snapshot) IsSource() bool { return slices.Contains(x.Labels, SourceLabel) }

// Internal reports whether petal has created the snapshot for its own use, and deletes it automatically.
func (x *Snapshot) Internal() bool { return x.ForCopy() || x.IsSource() }

// Sources returns the snapshots of a disk that have SourceLabel, oldest first.
func (s *Catalog) Sources(disk uuid.ID) []*Snapshot {
	return slices.DeleteFunc(s.Snapshots(disk), func(x *Snapshot) bool { return !x.IsSource() })
}

// OffsetOf returns the offset of chunk c in the snapshot, in bytes.
func (r *Reference) OffsetOf(c placement.Chunk) uint64 {
	return r.Off + uint64(c-r.At)*placement.ChunkSize
}

// References lists the references of one epoch, ascending and without overlap. It is replaced, never
// modified.
type References []Reference

// From returns the references that contain or follow chunk c.
func (all References) From(c placement.Chunk) References {
	i, _ := slices.BinarySearchFunc(all, c+1, func(r Reference, end placement.Chunk) int { return cmp.Compare(r.End, end) })
	return all[i:]
}

// within returns the references that overlap the range [at, end).
func (all References) within(at, end placement.Chunk) References {
	all = all.From(at)
	i, _ := slices.BinarySearchFunc(all, end, func(r Reference, at placement.Chunk) int { return cmp.Compare(r.At, at) })
	return all[:i]
}

// with returns a new list that includes r, which must overlap no other reference. Contiguous references are
// joined.
func (all References) with(r Reference) References {
	after := all.From(r.At)
	before := all[:len(all)-len(after)]
	if n := len(before); n > 0 && before[n-1].joins(&r) {
		r.At, r.Off, r.Depth, before = before[n-1].At, before[n-1].Off, max(r.Depth, before[n-1].Depth), before[:n-1]
	}
	if len(after) > 0 && r.joins(&after[0]) {
		r.End, r.Depth, after = after[0].End, max(r.Depth, after[0].Depth), after[1:]
	}
	return slices.Concat(before, References{r}, after)
}

func (r *Reference) joins(next *Reference) bool {
	return r.End == next.At && r.Source == next.Source && r.OffsetOf(r.End) == next.Off
}

func isEnding(r Reference) bool { return r.Ending }

// ReferenceIn is a part of a reference, and the epoch to which it belongs.
type ReferenceIn struct {
	Reference
	Epoch placement.Epoch
}

// ReferencesRead returns the parts of references that a read of an epoch can follow, which are those that no younger reference hides.
// They are ascending and do not overlap.
func (f *Family) ReferencesRead(epoch placement.Epoch) (read []ReferenceIn) {
	if f.referring.Len() == 0 {
		return nil
	}
	for _, id := range f.Lineage(epoch) {
		younger := References(conv.Map(read, func(r ReferenceIn) Reference { return r.Reference }))
		for _, r := range f.Epoch(id).References {
			from := r.At
			for _, hiding := range append(slices.Clip(younger.within(r.At, r.End)), Reference{At: r.End}) {
				if part := r; from < hiding.At {
					part.At, part.End, part.Off = from, hiding.At, r.OffsetOf(from)
					read = append(read, ReferenceIn{part, id})
				}
				from = hiding.End
			}
		}
		slices.SortFunc(read, func(a, b ReferenceIn) int { return cmp.Compare(a.At, b.At) })
	}
	return read
}

// SourcesOf returns the sources to which a disk, or a snapshot as a disk, refers directly or through other sources.
func (s *Catalog) SourcesOf(d *Disk) (sources []*Snapshot) {
	for next := 0; ; next++ {
		for _, r := range s.Family(d.Family).ReferencesRead(d.Epoch) {
			if x := s.Snapshot(r.Disk, r.Snapshot); x != nil && !slices.Contains(sources, x) {
				sources = append(sources, x)
			}
		}
		if next == len(sources) {
			return sources
		}
		d = sources[next].AsDisk()
	}
}

// Referenced returns, for each source, the total size in bytes of the references that point to it. It omits
// sources without references.
func (s *Catalog) Referenced() map[Source]uint64 {
	out := map[Source]uint64{}
	for _, f := range s.families.All() {
		for x := range f.Referring() {
			for _, r := range x.References {
				out[r.Source] += uint64(r.End-r.At) * placement.ChunkSize
			}
		}
	}
	return out
}

// NeedlessSources returns the unreferenced sources that are being deleted or are older than SourceLife.
func (s *Catalog) NeedlessSources(now time.Time) (out []*Snapshot) {
	for _, x := range s.snapshots.internal.All() {
		if x.IsSource() && (x.Ending || now.Sub(x.Created).Abs() >= SourceLife) {
			out = append(out, x)
		}
	}
	if len(out) == 0 {
		return nil
	}
	used := s.Referenced()
	return slices.DeleteFunc(out, func(x *Snapshot) bool { return used[Source{x.Disk, x.Name}] > 0 })
}

// AwaitsCut reports whether the disk's current epoch refers to a snapshot that is being deleted. The
// referenced data can be written to the epoch only after a cut has directed hosts' writes to a new epoch.
func (s *Catalog) AwaitsCut(d *Disk) bool {
	return slices.ContainsFunc(s.Family(d.Family).Epoch(d.Epoch).References, isEnding)
}

// CopiesByMap reports whether offloaded copies from or to the disk may currently use references. That is not
// allowed for a disk that has lost data, because a reference would hide the loss.
func (s *Catalog) CopiesByMap(d *Disk) bool {
	return d != nil && d.ByMap && !d.Replica && d.Copy == nil && d.Loss == (Loss{}) && s.CopyOf(d.ID) == nil
}

// MayRefer reports whether disk d may add a reference to a snapshot of the given family. That family must
// have the same placement as d, so that the referenced data is as safe as the disk's own.
func (s *Catalog) MayRefer(d *Disk, to placement.Family) bool {
	if !s.CopiesByMap(d) || s.Family(to).GMap != s.Family(d.Family).GMap {
		return false
	}
	references, others := 0, 0
	for x := range s.Family(d.Family).Referring() {
		if references += len(x.References); x.ID != d.Epoch {
			others++
		}
	}
	return references < maxReferences && others < MaxSources
}

// depthAt returns the longest chain of references that a read of n bytes of a snapshot follows.
func (s *Catalog) depthAt(x *Snapshot, off, n uint64) (depth int) {
	f := s.Family(x.Family)
	for _, id := range f.Lineage(x.Epoch) {
		for _, r := range f.Epoch(id).References.within(placement.Chunk(off/placement.ChunkSize), placement.Chunk((off+n-1)/placement.ChunkSize+1)) {
			depth = max(depth, r.Depth)
		}
	}
	return depth
}

// addReference maps chunks of a disk to a source. It acts as a write, and is refused whenever a write would
// be.
func (n Edit) addReference(c *metapb.AddReference) error {
	id, err := uuid.Decode(c.Disk, "disk id")
	if err != nil {
		return err
	}
	r, err := referenceOf(c.Reference)
	if err != nil {
		return err
	}
	old, source := n.disks.Get(id), n.Snapshot(r.Disk, r.Snapshot)
	if old == nil || source == nil || !source.IsSource() || source.Ending || source.Loss != (Loss{}) || old.Gaps != nil {
		return change.Refuse(change.ErrNotFound, "offloaded copy", "its source or its destination is no longer available", "")
	}
	d, f, bytes := *old, n.families.Get(old.Family).clone(), uint64(r.End-r.At)*placement.ChunkSize
	if uint64(r.End) > d.Size/placement.ChunkSize || r.Off > source.Size || bytes > source.Size-r.Off || r.Off%uint64(source.BlockSize) != 0 {
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "the offloaded copy extends beyond the end of this disk or of the source", "")
	}
	x := f.Epoch(d.Epoch)
	r.Depth, r.Ending = n.depthAt(source, r.Off, bytes)+1, false
	switch {
	case d.Held || d.ReadOnly || d.Revoked > c.Vver || uint32(d.Family) != c.Family || uint32(d.Epoch) != c.Epoch || len(x.References.within(r.At, r.End)) > 0:
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "it has changed since the offloaded copy began", "")
	// A family's first epoch cannot have references. It does not record zeroed blocks, so a block that a host
	// zeroes later would still be read from the reference.
	case x.Parent == 0 || r.Depth > maxDepth || !n.MayRefer(&d, source.Family):
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it cannot share data with the source of this offloaded copy", "")
	}
	x.References = x.References.with(r)
	f.set(x)
	d.VVer++
	n.disks.Set(id, &d)
	n.setFamily(f)
	return nil
}

// endReferences reports whether any references point to the source x. If so, it marks both x and those
// references as Ending.
func (n Edit) endReferences(x *Snapshot) (referenced bool) {
	source := Source{x.Disk, x.Name}
	if !x.IsSource() || n.Referenced()[source] == 0 {
		return false
	}
	if x.Ending {
		return true
	}
	for _, old := range n.Families() {
		f := old
		for node := range old.Referring() {
			if !slices.ContainsFunc(node.References, func(r Reference) bool { return r.Source == source }) {
				continue
			}
			node.References = slices.Clone(node.References)
			for k := range node.References {
				r := &node.References[k]
				r.Ending = r.Ending || r.Source == source
			}
			node.Round++
			f = f.clone()
			f.set(node)
		}
		if f != old {
			n.setFamily(f)
		}
	}
	ending := *x
	ending.Ending = true
	n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &ending)
	d := n.disks.Get(x.Disk)
	n.Log("snapshot.deleting", AboutDisk(d),
		"snapshot %s of disk %s will be deleted after the data that offloaded copies still share with it has been copied", x.Name, d.Name)
	return true
}

// CheckUnreferenced refuses to delete a disk while anything refers to one of its snapshots. The caller has
// already dropped the snapshots, and with them the disk's own references.
func (s *Catalog) CheckUnreferenced(d *Disk, snaps []*Snapshot) error {
	if !slices.ContainsFunc(snaps, (*Snapshot).IsSource) {
		return nil
	}
	var needed []string
	used := s.Referenced()
	for _, x := range snaps {
		if used[Source{x.Disk, x.Name}] > 0 {
			needed = append(needed, d.Name+"@"+x.Name)
		}
	}
	if len(needed) == 0 {
		return nil
	}
	return change.Refuse(change.ErrInUse, DiskThing(d.Name),
		"other disks still share its data, because hosts have made offloaded copies from it (--offload map)",
		fmt.Sprintf("run `petal snapshot delete %s` to give those disks their own data, and wait until the deletion is complete (`petal snapshot list`)",
			strings.Join(needed, " ")))
}

func (n Edit) setByMap(d *Disk, byMap bool) {
	if byMap != d.ByMap {
		n.Log("disk.copy-mode", AboutDisk(d), "the offload mode of disk %s is %s", d.Name, map[bool]string{true: "map", false: "data"}[byMap])
	}
	d.ByMap = byMap
}

// Encode returns the reference as commands and the stored state carry it.
func (r Reference) Encode() *metapb.Reference {
	return &metapb.Reference{At: uint64(r.At), End: uint64(r.End), Disk: r.Disk[:], Snapshot: r.Snapshot, Off: r.Off, Depth: uint32(r.Depth), Ending: r.Ending}
}

func referenceOf(p *metapb.Reference) (r Reference, err error) {
	r = Reference{At: placement.Chunk(p.GetAt()), End: placement.Chunk(p.GetEnd()), Source: Source{Snapshot: p.GetSnapshot()},
		Off: p.GetOff(), Depth: int(p.GetDepth()), Ending: p.GetEnding()}
	if r.At >= r.End {
		return r, change.Refuse(change.ErrInvalid, "offloaded copy", "its range is empty", "")
	}
	r.Disk, err = uuid.Decode(p.GetDisk(), "disk id")
	return r, err
}

func (x Epoch) encode() *metapb.Epoch {
	return &metapb.Epoch{Id: uint32(x.ID), Parent: uint32(x.Parent), Frozen: x.Frozen, Unnamed: x.Unnamed, Dropped: x.Dropped,
		Freed: conv.EncodeNodes(x.Freed), Round: x.Round, References: conv.Map(x.References, Reference.Encode)}
}

func epochOf(p *metapb.Epoch) (Epoch, error) {
	x := Epoch{ID: placement.Epoch(p.Id), Parent: placement.Epoch(p.Parent), Frozen: p.Frozen, Unnamed: p.Unnamed,
		Dropped: p.Dropped, Freed: conv.DecodeNodes(p.Freed), Round: p.Round}
	for _, m := range p.References {
		r, err := referenceOf(m)
		if err != nil {
			return x, err
		}
		if len(x.References.From(r.At)) > 0 {
			return x, fmt.Errorf("meta: the references of epoch %d are out of order", p.Id)
		}
		x.References = append(x.References, r)
	}
	return x, nil
}
