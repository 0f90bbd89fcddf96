package offline

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"petal/appliance/config"
	"petal/cluster/brick"
	"petal/cluster/slab"
	"petal/journal/vfs"
)

// BrickReport is the result of CheckBrick.
type BrickReport struct {
	Path     string   `json:"path"`
	Entries  int64    `json:"entries"`
	Extents  int64    `json:"extents"`
	Blocks   int64    `json:"blocks_compared"`
	Records  int64    `json:"journal_records"`
	Seconds  float64  `json:"seconds"`
	Found    int64    `json:"problems_found"`
	Problems []string `json:"problems"` // at most maxProblems of them
}

// maxProblems limits the problems that a report lists. It counts all of them.
const maxProblems = 1000

// CheckBrick verifies the brick in a directory: its superblock, journal, map and the checksum of
// every block. No node may have the brick open. CheckBrick changes nothing. nodeDir is the
// directory of the brick's node, where the names of its disks are stored. Without it, problems
// are reported with numbers instead of names.
func CheckBrick(dir, nodeDir string) (BrickReport, error) {
	r := BrickReport{Path: dir, Problems: []string{}}
	path, err := filepath.Abs(dir)
	if err != nil {
		return r, err
	}
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		if err == nil {
			err = &fs.PathError{Op: "open", Path: dir, Err: fs.ErrInvalid}
		}
		return r, config.WithHint(fmt.Errorf("brick %s: %w", dir, err), "name the directory of a brick: the path of a [[brick]] in petal.toml")
	}
	osfs, err := vfs.NewOS(path)
	if err != nil {
		return r, err
	}
	pool := slab.New(checkMemory)
	names := readNotes(nodeDir)
	s, err := brick.Check(brick.Options{FS: osfs, Path: path, Pool: pool}, func(p brick.Problem) {
		if len(r.Problems) >= maxProblems {
			return
		}
		text := p.String()
		if w := where(p, names); w != "" {
			text = w + " (" + text + ")"
		}
		r.Problems = append(r.Problems, text)
	})
	r.Entries, r.Extents, r.Blocks, r.Records, r.Found, r.Seconds = s.Entries, s.Extents, s.Blocks, s.Records, s.Problems, s.Took.Seconds()
	return r, ExplainOpen(err)
}

const checkMemory = 64 << 20 // bytes of buffers
