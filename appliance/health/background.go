package health

import (
	"fmt"
	"slices"

	"petal/cluster/meta"
)

// backgroundProblems lists the merges of deleted snapshots and the copies of disks that do not make progress.
func backgroundProblems(s *meta.State) (out []string) {
	for _, t := range s.Troubles(meta.MergeTrouble) {
		out = append(out, t.Text)
	}
	waits := func(f *meta.Family) bool { return slices.ContainsFunc(s.Merges(f), s.MergeAwaitsSpace) }
	if !s.Supports(meta.MovingMerges) && slices.ContainsFunc(s.Families(), waits) { // older nodes do not know troubles
		out = append(out, "deleted snapshots keep their space: a brick is too full to merge them before all nodes are upgraded; finish the upgrade")
	}
	for _, d := range s.Copies() {
		if d.Copy.Waits != "" {
			out = append(out, fmt.Sprintf("the copy of disk %s waits: %s; it continues when that is fixed, and `petal disk delete %s` gives it up",
				s.DiskByID(d.Copy.Of).Name, d.Copy.Waits, d.Name))
		}
	}
	return out
}
