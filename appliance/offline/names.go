package offline

import (
	"encoding/json"
	"fmt"
	"log/slog"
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

// DiskNames keeps the list of disk names in a node's directory up to date, for CheckBrick.
// Only one goroutine at a time may use it.
type DiskNames struct {
	Dir string // the node's directory
	Log *slog.Logger

	written   *meta.State // the state whose disks are in the file; nil if none
	attempted time.Time   // time of the last attempt to write the file
}

// Update is like Flush, but does nothing within notePause of the last write. The caller must call it periodically.
func (n *DiskNames) Update(s *meta.State) {
	if time.Since(n.attempted) >= notePause {
		n.Flush(s)
	}
}

// Flush writes the list if the disks have changed. It logs a failure, and the next call tries again.
func (n *DiskNames) Flush(s *meta.State) {
	changed := n.written == nil
	if !changed {
		s.DisksSince(n.written, func(_, _ *meta.Disk) { changed = true })
	}
	if !changed {
		return
	}
	notes := []diskNote{}
	for _, d := range s.Disks() {
		notes = append(notes, diskNote{d.Name, d.Family, d.BlockSize})
	}
	err := ReplaceJSON(filepath.Join(n.Dir, disksFile), notes)
	if n.attempted = time.Now(); err != nil {
		n.Log.Warn("cannot save the names of the disks for `petal brick check`", "err", err)
		return
	}
	n.written = s
}

// notePause is the shortest time between two writes of disksFile.
const notePause = 500 * time.Millisecond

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

// ReplaceJSON replaces a file as a whole. It is not durable on return.
func ReplaceJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		err = os.WriteFile(path+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	return err
}
