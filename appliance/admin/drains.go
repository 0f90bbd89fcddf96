package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// partsToDrain returns the links whose copies or shards a drain has to move off a node. If the node is down,
// partsToDrain leaves out the links that hold only deleted disks and snapshots. A node that is down cannot
// free that data, but the data does not prevent the removal of the node.
func partsToDrain(s *meta.State, node *layout.Node) []placement.LinkID {
	parts := s.PartsOf(node.ID)
	if node.Down.IsZero() {
		return parts
	}
	used := map[uint32]bool{}
	for _, f := range s.Families() {
		used[f.GMap] = used[f.GMap] || !f.Dropped
	}
	return slices.DeleteFunc(parts, func(id placement.LinkID) bool { return !used[id.GMap] })
}

// warnOfSnapshots warns if snapshots keep the drain of a node from finishing.
func warnOfSnapshots(ctx context.Context, s *meta.State, node *layout.Node) {
	if why, fixes := health.SnapshotObstacle(s, node, time.Now()); why != "" {
		api.Warn(ctx, fmt.Sprintf("the drain of %s cannot finish: %s; %s", node.Name, why, fixesText(fixes)))
	}
}

// explainRemoval replaces err by an error that names the snapshots which prevent the removal of a node. If no snapshot
// does, it returns err unchanged.
func explainRemoval(s *meta.State, node *layout.Node, err error) error {
	if !api.IsKind(err, api.InUse) {
		return err
	}
	why, fixes := health.SnapshotObstacle(s, node, time.Now())
	if why == "" {
		return err
	}
	return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("node %q cannot be removed: %s", node.Name, why), Advice: fixesText(fixes)}
}

func fixesText(fixes []api.Fix) string {
	var texts []string
	for _, f := range fixes {
		texts = append(texts, f.String())
	}
	return strings.Join(texts, "; ")
}
