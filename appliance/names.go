package appliance

import (
	"encoding/json"
	"fmt"
	"math/bits"
	"os"
	"path/filepath"
	"strings"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/placement"
)

// disksFile is a file in the node's directory that lists the disks with their numbers. `petal
// brick check` uses it to print names while no node runs. Nothing else depends on the file, so it
// need not be durable.
const disksFile = "disks.json"

// diskNote describes a disk in disksFile.
type diskNote struct {
	Disk      string           `json:"disk"`
	Family    placement.Family `json:"family"`
	BlockSize int              `json:"block_size"` // logical, in bytes
}

// noteDisks writes disksFile if the disks have changed. It writes at most once per notePause and
// must be called again if it was too early. With last set it always writes.
func (a *appliance) noteDisks(s *meta.State, last bool) {
	changed := a.noted == nil
	if !changed {
		s.DisksSince(a.noted, func(_, _ *meta.Disk) { changed = true })
	}
	if !changed || !last && time.Since(a.notedAt) < notePause {
		return
	}
	notes := []diskNote{}
	for _, d := range s.Disks() {
		notes = append(notes, diskNote{d.Name, d.Family, d.BlockSize})
	}
	err := replaceJSON(filepath.Join(a.conf.Node.Dir, disksFile), notes)
	if a.notedAt = time.Now(); err != nil {
		a.log.Warn("the names of the disks could not be written down for `petal brick check`", "err", err)
		return
	}
	a.noted = s
}

// notePause is the shortest time between two writes of disksFile.
const notePause = retryPortals / 2

const maxDisksFile = 64 << 20 // bytes

// readNotes reads the disksFile in dir. If it can't be read, the result is empty.
func readNotes(dir string) map[placement.Family][]diskNote {
	path := filepath.Join(dir, disksFile)
	if info, err := os.Stat(path); err != nil || info.Size() > maxDisksFile {
		return nil
	}
	text, err := os.ReadFile(path)
	var notes []diskNote
	if err != nil || json.Unmarshal(text, &notes) != nil {
		return nil
	}
	out := map[placement.Family][]diskNote{}
	for _, n := range notes {
		if n.BlockSize == 512 || n.BlockSize == placement.BlockSize {
			out[n.Family] = append(out[n.Family], n)
		}
	}
	return out
}

// where says which blocks of which disk a problem affects, in the numbering of initiators. It is
// empty if that is unknown. A shard has no LBA here: only the members of its link know what it holds.
func where(p brick.Problem, names map[placement.Family][]diskNote) string {
	family := p.Key.Family.Disks()
	disks := names[family]
	switch {
	case len(disks) == 0 || p.Blocks == 0:
		return ""
	case p.Key.Family == family.DataShards():
		return oneOf(disks) + ", a data shard"
	case p.Key.Family == family.ParityShards():
		return oneOf(disks) + ", a parity shard"
	}
	sector := uint64(disks[0].BlockSize)
	var ranges []string
	for m := uint32(p.Blocks); m != 0; {
		first := bits.TrailingZeros32(m)
		length := bits.TrailingZeros32(^(m >> first))
		m &^= (1<<length - 1) << first
		at := uint64(p.Key.Chunk)*placement.ChunkSize + uint64(first)*placement.BlockSize
		end := at + uint64(length)*placement.BlockSize
		ranges = append(ranges, fmt.Sprintf("%d to %d", at/sector, end/sector-1))
	}
	return fmt.Sprintf("%s, LBA %s", oneOf(disks), strings.Join(ranges, ", "))
}

// oneOf names the disks of a family. Any of them may read a block of it.
func oneOf(disks []diskNote) string {
	const most = 4
	var names []string
	for _, d := range disks[:min(len(disks), most)] {
		names = append(names, d.Disk)
	}
	if len(disks) > most {
		names = append(names, fmt.Sprintf("%d more", len(disks)-most))
	}
	return "disk " + strings.Join(names, " or ")
}
