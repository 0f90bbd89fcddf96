package cluster

import (
	"context"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// ScrubChange changes the settings of meta.Scrub that are not nil.
type ScrubChange struct {
	EverySeconds *uint32
	Rate         *int64
	Window       *[2]uint32 // from and until, in seconds after midnight UTC
	Now          bool       // all links are to be scrubbed now
}

// SetScrub changes the settings of scrubs, or asks for one.
func (n *Node) SetScrub(ctx context.Context, c ScrubChange) error {
	set := &metapb.SetScrub{EveryS: c.EverySeconds, Rate: c.Rate, Now: c.Now}
	if c.Window != nil {
		set.Window = &metapb.ScrubWindow{FromS: c.Window[0], UntilS: c.Window[1]}
	}
	_, err := n.Propose(ctx, meta.Command(set))
	return err
}

// scrubbedSince reports whether each damaged chunk (brick.Damage) is deleted, or its link was scrubbed after the
// damage was last seen. A scrub that meets damage counts as seeing it.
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
