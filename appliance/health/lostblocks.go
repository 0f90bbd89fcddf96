package health

import (
	"fmt"
	"sync"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
	"petal/placement"
)

// finalLosses returns a function that computes, on its first call, how many blocks of each disk are permanently lost.
func finalLosses(s *meta.State) func() map[meta.ID]uint64 {
	return sync.OnceValue(func() map[meta.ID]uint64 {
		blocks := map[meta.ID]uint64{}
		for _, x := range s.ListLost() {
			if x.Snapshot == nil && len(x.Awaited) == 0 {
				blocks[x.Disk.ID] = x.Blocks
			}
		}
		return blocks
	})
}

// withLostBlocks adds a finding to the assessment if the disk has lost individual blocks. That happens, for
// example, if the disk is a copy of another disk that had lost these blocks. A disk with gaps gets no such
// finding, because the finding about its gaps already covers the blocks.
func (a assessment) withLostBlocks(d *disks.Disk, blocks uint64) assessment {
	if blocks == 0 || d.Gaps != nil {
		return a
	}
	loss := rangesLost.of(api.Subject{}, lostMessage(d, blocks), overwrite(""))
	if d.Replica {
		loss.Fixes = []api.Fix{fix("overwrite the lost ranges of the original disk; the next replication then repairs the replica", "")}
	}
	a.findings = append(findings{{Condition: loss, buckets: shareOfBlocks(d, blocks)}}, a.findings...)
	return a
}

func lostMessage(d *disks.Disk, blocks uint64) string {
	return fmt.Sprintf("was lost (%s): hosts get an I/O error when they read these blocks", phrase.Size(min(d.Size, blocks*placement.BlockSize)))
}
