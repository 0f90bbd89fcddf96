package admin

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/placement"
)

// scheme returns the scheme of a new disk for the one that was asked for, and tells the caller what
// there is to know about it.
func (a *core) scheme(ctx context.Context, asked string) string {
	name, notes := chooseScheme(a.node.State(), asked, time.Now())
	for _, text := range notes {
		api.Warn(ctx, text)
	}
	return name
}

// parityFor returns the scheme that "parity" means on so many nodes. Surviving a second loss counts
// for more than space, once that takes less than a mirror.
func parityFor(nodes int) placement.Scheme {
	for _, s := range []placement.Scheme{placement.Parity(8, 2), placement.Parity(4, 2), placement.Parity(4, 1)} {
		if s.Width() <= nodes {
			return s
		}
	}
	return placement.Parity(2, 1)
}

// chooseScheme resolves "parity", and notes where a cluster is too small for all that the scheme
// promises. It leaves impossible schemes for the cluster to refuse.
func chooseScheme(s *meta.State, asked string, now time.Time) (name string, notes []string) {
	nodes := len(s.Homes(now))
	kind, _ := placement.ParseScheme(asked)
	if asked == api.AnyParity {
		kind = parityFor(nodes)
	}
	if !kind.Seals() {
		return asked, nil
	}
	k, m := kind.Shards()
	if asked == api.AnyParity {
		notes = append(notes, fmt.Sprintf("%d nodes allow %v: sealed data takes %g times its size, and outlives the loss of %s", nodes, kind, float64(k+m)/float64(k), plural(m, "node")))
	}
	if nodes == k+m {
		notes = append(notes, fmt.Sprintf("%v needs all %d nodes: none can be drained, and the shards of a lost one are not rebuilt, until another node joins", kind, nodes))
	}
	if len(s.Nodes()) <= 2*m {
		notes = append(notes, fmt.Sprintf("the data outlives the loss of %s, but the majority of the voters may not, and then nothing is served: add a witness (`petal witness`) or a node", plural(m, "node")))
	}
	return kind.String(), notes
}
