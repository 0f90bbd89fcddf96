package cluster

import (
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// scrubbedSince reports whether every damaged chunk (see brick.Damage) has been deleted, or its link has been
// scrubbed since the damage was last seen. A scrub that finds the damage updates that time.
func scrubbedSince(s *meta.State, damage map[placement.Key]time.Time) bool {
	for k, seen := range damage {
		var links []placement.LinkID
		if k.Family == 0 {
			links = s.Links()
		} else {
			f := s.Family(k.Family.Disks())
			if f == nil || f.Dropped {
				continue
			}
			link := s.GMap(f.GMap).LinkOf(placement.BucketOf(k.Family, k.Chunk))
			if k.Family.IsShards() {
				link.Position, _, _ = k.Shard()
			}
			links = []placement.LinkID{link}
		}
		for _, id := range links {
			if last := s.Scrubbed(id); last.Partial || !last.Began.After(seen) {
				return false
			}
		}
	}
	return true
}
