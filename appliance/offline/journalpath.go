package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
)

// Journals describes the journals of a node that may share a file system.
type Journals struct {
	Bricks []config.Brick
	Dirs   []string // the directories on other devices that these bricks have created so far, and those that are about to go
}

// CheckJournalPath returns an error if the journal of a new brick cannot be at its JournalPath, beside the others.
func CheckJournalPath(conf *config.Config, b config.Brick, others Journals) error {
	others.Bricks = append(slices.Clone(others.Bricks), b)
	if why, advice := checkJournalPath(conf, b.JournalPath, others); why != "" {
		return &api.Error{Kind: api.Invalid, Message: "the journal cannot be in " + b.JournalPath + ": " + why, Advice: advice}
	}
	return nil
}

// configuredJournals returns the journals of a configuration. Dirs may include those that former bricks have left.
func configuredJournals(conf *config.Config) Journals {
	all := Journals{Bricks: conf.Bricks}
	for _, b := range conf.Bricks {
		entries, _ := os.ReadDir(b.JournalPath)
		for _, e := range entries {
			dir := filepath.Join(b.JournalPath, e.Name())
			if journal, _ := filepath.Match("journal-*", e.Name()); journal && !slices.Contains(all.Dirs, dir) {
				all.Dirs = append(all.Dirs, dir)
			}
		}
	}
	return all
}

// checkJournalPath explains why a directory cannot hold journals. The results are empty if it can.
func checkJournalPath(conf *config.Config, dir string, all Journals) (problem, advice string) {
	if bare, unmounted := errors.AsType[*mounts.Error](mounts.Check(dir)); unmounted {
		return bare.Error(), fmt.Sprintf("run `mount %s`", bare.Point)
	}
	if err := mounts.CheckDurable(dir); err != nil {
		return err.Error(), phrase.HintOf(err)
	}
	if info, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return "there is no such directory", "mount the drive, create the directory, and give it to the user that runs the node"
	}
	owner, known := ownerOf(conf.Node.Dir)
	if problem, advice = checkAccess(dir, owner, known); problem != "" {
		return problem, advice
	}
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return "", "" // this user may be unable to see the path
	}
	return all.checkRoom(dir, s.Bavail*uint64(s.Bsize))
}

// checkRoom explains why the journals on the file system of dir cannot all reach their full sizes, given its free bytes.
// A journal grows on demand, so a part of the free space may be needed by the journals that exist.
func (j Journals) checkRoom(dir string, free uint64) (problem, advice string) {
	count, needed, room := 0, uint64(0), free
	for _, b := range j.Bricks {
		if b.JournalPath != "" && sameFileSystem(b.JournalPath, dir) {
			count, needed = count+1, needed+uint64(cmp.Or(b.Journal, config.DefaultJournal))
		}
	}
	for _, journal := range slices.Compact(slices.Sorted(slices.Values(j.Dirs))) {
		if sameFileSystem(journal, dir) {
			room += bytesIn(journal)
		}
	}
	if needed <= room {
		return "", ""
	}
	need := "the journal needs"
	if count > 1 {
		need = fmt.Sprintf("the %d journals there need", count)
	}
	return fmt.Sprintf("its file system has room for %s, but %s %s", phrase.Size(room), need, phrase.Size(needed)),
		"choose a smaller journal (--journal, or brick.journal) or a larger drive; do not delete the directories journal-* there, " +
			"which may hold the only copy of recent writes"
}

// bytesIn returns the total size of the files in a directory, as far as they can be examined.
func bytesIn(dir string) (sum uint64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			sum += uint64(info.Size())
		}
	}
	return sum
}
