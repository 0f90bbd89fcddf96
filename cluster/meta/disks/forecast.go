package disks

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// Forecast lists what would be lost if some bricks were given up, with one sentence for each loss.
type Forecast []string

// Lossless reports whether no loss is known. Damage that no read or scrub has found yet cannot be foreseen.
func (f Forecast) Lossless() bool { return len(f) == 0 }

// String returns the first few losses.
func (f Forecast) String() string {
	const most = 4
	if len(f) > most {
		return fmt.Sprintf("%s; and %d more", strings.Join(f[:most], "; "), len(f)-most)
	}
	return strings.Join(f, "; ")
}

// ForecastLoss returns what would be lost if the bricks were given up or replaced by empty ones.
func (s *Catalog) ForecastLoss(bricks []placement.Brick) (out Forecast) {
	var left [layout.NoCopy + 1][]placement.LinkID
	var sealed, damaged []placement.LinkID
	blocks := uint64(0)
	given := func(b placement.Brick) bool { return slices.Contains(bricks, b) }
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		if on := l.MembersOn(bricks) &^ l.Blank; on != 0 {
			best := l.Remainder(on)
			if best == layout.NoCopy && len(slices.DeleteFunc(s.KeptBricks(s.KeptOf(id)), given)) > 0 {
				best = layout.OutdatedCopy
			}
			left[best] = append(left[best], id)
		}
		if x := s.Shards(id); x != nil && slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return given(p.At) }) &&
			!s.SealedSurvives(id, func(b placement.Brick) bool { return !given(b) }) {
			sealed = append(sealed, id)
		}
		if slices.ContainsFunc(s.AwaitedForRepair(id), given) {
			damaged, blocks = append(damaged, id), blocks+s.Scrubbed(id).Awaited
		}
	}
	out = append(s.forecastGaps(left[layout.NoCopy], "no other copy exists"), s.forecastGaps(left[layout.OutdatedCopy], "only an outdated copy remains")...)
	add := func(links []placement.LinkID, text string) {
		if disks := s.DiskNamesOn(links); len(disks) > 0 {
			out = append(out, fmt.Sprintf(text, phrase.Named("disk", disks)))
		}
	}
	add(left[layout.IncompleteCopy], "the blocks of %s that the remaining nodes have not copied yet")
	add(sealed, "the erasure-coded data of %s that cannot be rebuilt from the remaining shards (up to "+
		phrase.Size(s.bytesIn(sealed))+", not counting snapshots)")
	add(damaged, phrase.Size(blocks*placement.BlockSize)+" of %s whose remaining copies are damaged")
	return out
}

// ForecastRisks returns what ForecastLoss leaves out: the data whose other copies are all out of service once some bricks are
// given up, and the needed kept copies on the bricks in the last argument.
func (s *Catalog) ForecastRisks(bricks, keeping []placement.Brick) (out Forecast) {
	var links []placement.LinkID
	var away []placement.Brick
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		if on := l.MembersOn(bricks) &^ l.Blank; on != 0 && l.Remainder(on) == layout.CompleteCopy && s.ServingMembers(&l, l.Whole()&^on) == 0 {
			links, away = append(links, id), append(away, s.LinkBricks(id)[(l.Whole()&^on).First()])
		}
	}
	if disks := s.DiskNamesOn(links); len(disks) > 0 {
		out = append(out, fmt.Sprintf("parts of %s, unless %s returns: the only other copies are out of service too",
			phrase.Named("disk", disks), phrase.And(s.BrickNames(layout.SortedBricks(away)))))
	}
	kept := s.NeededOn(func(b placement.Brick) bool { return slices.Contains(keeping, b) })
	if disks := s.DiskNamesOn(linksOfCopies(kept)); len(disks) > 0 {
		out = append(out, "the older copy from which `petal disk set --clear-loss` could fill lost blocks of "+phrase.Named("disk", disks))
	}
	return out
}

// forecastGaps describes the gaps that each disk and its snapshots would get if the given links lost their
// data.
func (s *Catalog) forecastGaps(links []placement.LinkID, why string) (out Forecast) {
	if len(links) == 0 {
		return nil
	}
	lost := positionsByGMap(links)
	bytes := func(family placement.Family, size uint64) uint64 {
		g := s.GMap(s.families.Get(family).GMap)
		positions := lost[g.ID]
		return BlocksIn(g, family, size, positions.Has) * placement.BlockSize
	}
	for _, d := range s.AllDisks() {
		var parts []string
		if n := min(bytes(d.Family, d.Size), d.Size); n > 0 {
			parts = append(parts, fmt.Sprintf("%s of disk %s (%s)", phrase.Size(n), d.Name, phrase.Size(d.Size)))
		}
		snapshots := slices.DeleteFunc(s.Snapshots(d.ID), func(x *Snapshot) bool {
			gmap := s.families.Get(x.Family).GMap
			return x.Internal() || linksWithin(s.GMap(gmap), x.Family, x.Size, lost[gmap]) == placement.Positions{}
		})
		if len(snapshots) > 0 {
			parts = append(parts, fmt.Sprintf("parts of %s of %s", phrase.Count(len(snapshots), "snapshot"), d.Name))
		}
		if len(parts) > 0 {
			out = append(out, phrase.And(parts)+": "+why)
		}
	}
	return out
}

// bytesIn returns the total size of the parts of all disks that belong to the given links.
func (s *Catalog) bytesIn(links []placement.LinkID) (bytes uint64) {
	byGMap := positionsByGMap(links)
	for _, d := range s.AllDisks() {
		g := s.GMap(s.families.Get(d.Family).GMap)
		if positions, some := byGMap[g.ID]; some {
			bytes += min(BlocksIn(g, d.Family, d.Size, positions.Has)*placement.BlockSize, d.Size, math.MaxUint64-bytes)
		}
	}
	return bytes
}
