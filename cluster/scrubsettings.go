package cluster

import (
	"context"

	"petal/cluster/meta/metapb"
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
	_, err := n.Propose(ctx, command(set))
	return err
}
