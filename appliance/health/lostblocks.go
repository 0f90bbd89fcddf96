package health

import (
	"fmt"
	"slices"
	"sync"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// contents identifies a snapshot by its disk and its name. Without a name, it identifies the disk itself.
type contents struct {
	disk     meta.ID
	snapshot string
}

// finalLosses returns a function that computes, on its first call, how many blocks of each disk and snapshot are permanently lost.
func finalLosses(s *meta.State) func() map[contents]uint64 {
	return sync.OnceValue(func() map[contents]uint64 {
		blocks := map[contents]uint64{}
		for _, x := range slices.Concat(s.ListLost(), s.ListLostInTrash()) {
			of := contents{disk: x.Disk.ID}
			if x.Snapshot != nil {
				of.snapshot = x.Snapshot.Name
			}
			if len(x.Awaited) == 0 {
				blocks[of] = x.Blocks
			}
		}
		return blocks
	})
}

// withLostBlocks adds a finding to the assessment if the disk has lost individual blocks. That happens, for
// example, if the disk is a copy of another disk that had lost these blocks. A disk with gaps gets no such
// finding, because the finding about its gaps already covers the blocks.
func (a assessment) withLostBlocks(s *meta.State, d *disks.Disk, blocks uint64) assessment {
	if blocks == 0 || d.Gaps != nil {
		return a
	}
	loss := rangesLost.of(api.Subject{}, lostMessage(d, blocks), overwrite(""))
	loss.Fixes = append(loss.Fixes, awaitOrGiveUp(s, d)...)
	if d.Replica {
		loss.Fixes = []api.Fix{fix("overwrite the lost ranges of the original disk; the next replication then repairs the replica", "")}
	}
	a.findings = append(findings{{Condition: loss, buckets: shareOfBlocks(d, blocks)}}, a.findings...)
	return a
}

func lostMessage(d *disks.Disk, blocks uint64) string {
	return fmt.Sprintf("was lost (%s): hosts get an I/O error when they read these blocks", phrase.Size(min(d.Size, blocks*placement.BlockSize)))
}
