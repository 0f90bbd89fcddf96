package brick

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"petal/cluster/atomicfile"
	"petal/cluster/brick/defect"
	"petal/cluster/mounts"
	"petal/journal/vfs"
)

// A brick's journal is in its directory "journal", or in a directory on another device. The file journal.json says
// where. Every brick is created with its own journal, and MoveJournal moves it in these steps:
//
//  1. Count the move in journal.json, and record the new directory there as one to delete.
//  2. Copy the segments to the new directory, and sync them.
//  3. Replace journal.json, which then names the new and the former directory. This is the commit point.
//  4. Delete the former directory, and take it out of journal.json.
//
// A crash before step 3 leaves a copy, which the next call deletes. The name of a directory on another device holds the
// brick's ID and the number of the move, and step 1 ensures that no number is used twice. Several bricks can therefore
// share a device, and an outdated copy is never mistaken for the journal at a new mount point.
const (
	placeFile   = "journal.json"
	placeFormat = 1
	placeMax    = 16 << 10 // bytes; a path has at most 4096
)

// journalPlace is a directory that holds a journal.
type journalPlace struct {
	Path string `json:"path"` // of the file system that holds Dir; empty for the brick's own directory
	Dir  string `json:"dir"`
}

var ownJournal = journalPlace{Dir: "journal"}

// external returns the whole path of a directory on another device, or "" for the brick's own directory.
func (p journalPlace) external() string {
	if p.Path == "" {
		return ""
	}
	return filepath.Join(p.Path, p.Dir)
}

// journalPlaces is the contents of journal.json.
type journalPlaces struct {
	Format int           `json:"format"`
	Moves  uint64        `json:"moves"`
	Now    journalPlace  `json:"now"`
	Former *journalPlace `json:"former,omitempty"` // a former journal or an unfinished copy that has not been deleted yet

	// Mount is the mount point of the file system that held the configured directory when the journal was last there.
	Mount *journalMount `json:"mount,omitempty"`
	// Closed is the sequence of the superblock at the last close after which the map had every record. A node changes
	// the superblock before it appends a record, so the journal holds nothing that is needed while the two are equal.
	Closed uint64 `json:"closed,omitempty"`
}

type journalMount struct {
	Path  string `json:"path"`
	Point string `json:"point"`
}

// mountOf returns what Mount must be for a journal in the directory path.
func (o *Options) mountOf(path string) *journalMount {
	if path == "" || o.MountOf == nil {
		return nil
	}
	return &journalMount{path, o.MountOf(path)}
}

// checkSameMount returns an error if the directory path was on a drive that is no longer mounted, or has been covered by one.
func (o *Options) checkSameMount(p journalPlaces, path string) (unmounted, covered error) {
	switch now := o.mountOf(path); {
	case now == nil || p.Mount == nil || p.Mount.Path != path:
	case mounts.Above(now.Point, p.Mount.Point):
		unmounted = fmt.Errorf("it was on a drive at %s, and none is mounted there now; to use the bare directory, "+
			"first start the node once without journal_path", p.Mount.Point)
	case mounts.Above(p.Mount.Point, now.Point):
		covered = fmt.Errorf("it was written while nothing was mounted at %s, and the drive that is mounted there now hides it; "+
			"unmount that drive, and start the node once without journal_path", now.Point)
	}
	return unmounted, covered
}

// noteMount updates Mount for a journal that is in the configured place. It ignores errors, since the next start tries again.
func (o *Options) noteMount(p journalPlaces) {
	now := o.mountOf(p.Now.Path)
	if now == p.Mount || now != nil && p.Mount != nil && *now == *p.Mount {
		return
	}
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return
	}
	defer lock.Close()
	if _, err := o.holdsJournal(p.Now); err == nil {
		p.Mount = now
		writePlaces(o.FS, p)
	}
}

func readPlaces(fsys vfs.FS) (journalPlaces, error) {
	p := journalPlaces{Format: placeFormat, Now: ownJournal}
	f, err := fsys.Open(placeFile, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	} else if err != nil {
		return p, fmt.Errorf("brick: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.NewSectionReader(f, 0, placeMax))
	if err != nil {
		return p, fmt.Errorf("brick: %s: %w", placeFile, err)
	}
	return parsePlaces(text)
}

func parsePlaces(text []byte) (p journalPlaces, err error) {
	valid := func(x *journalPlace) bool { // the directories are deleted after a move, so they must be journals
		external, _ := filepath.Match("journal-*", x.Dir)
		return *x == ownJournal || external && filepath.IsAbs(x.Path)
	}
	switch err := json.Unmarshal(text, &p); {
	case p.Format > placeFormat:
		return p, defect.Newer(placeFile, p.Format, placeFormat)
	case err != nil || !valid(&p.Now) || p.Former != nil && (!valid(p.Former) || p.Former.Dir == p.Now.Dir):
		return p, defect.Corrupt(placeFile, "does not say where the journal is")
	}
	return p, nil
}

// writePlaces replaces journal.json atomically and durably.
func writePlaces(fsys vfs.FS, p journalPlaces) error {
	text, _ := json.Marshal(p) // it cannot fail
	return atomicfile.WriteFS(fsys, placeFile, append(text, '\n'))
}

// fsOf returns the file system that holds a journal.
func (o *Options) fsOf(p journalPlace) (vfs.FS, error) {
	switch {
	case p.Path == "":
		return o.FS, nil
	case o.OpenPath != nil:
		return o.OpenPath(p.Path)
	}
	return vfs.NewOS(p.Path)
}

// holdsJournal returns the file system of a place, or an error if the place has no files.
func (o *Options) holdsJournal(p journalPlace) (vfs.FS, error) {
	fsys, err := o.fsOf(p)
	if err != nil {
		return nil, err
	}
	return fsys, hasFiles(fsys, p.Dir)
}

// hasFiles returns fs.ErrNotExist if a directory is missing or empty.
func hasFiles(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err == nil && len(names) == 0 {
		return fs.ErrNotExist
	}
	return err
}

// findJournal sets the fields of o that say where the brick's journal is.
func (o *Options) findJournal() error {
	p, err := readPlaces(o.FS)
	if err != nil {
		return err
	}
	if o.journalFS, err = o.holdsJournal(p.Now); err != nil && p.Now.Path != "" { // journal.Open reports a missing own journal
		if _, covered := o.checkSameMount(p, p.Now.Path); covered != nil {
			err = covered
		}
		return &JournalError{o.Path, p.Now.external(), err, o.closedCleanly(p)}
	}
	o.journalAt = p.Now
	return nil
}

// JournalDir returns the directory of a brick's journal, or "" if the journal is in the brick's own directory.
func (b *Brick) JournalDir() string { return b.o.journalAt.external() }

// MoveJournal moves the journal of a closed brick into the existing directory path, or back into the brick's own
// directory if path is empty. It does nothing if the journal is there already. If the journal's drive is merely mounted
// at the new path, MoveJournal records that. The result is durable on return. After an error or a crash, the brick
// has its whole journal in either the old or the new place.
func MoveJournal(o Options, path string) error {
	p, err := readPlaces(o.FS)
	if err != nil {
		return err
	} else if p.Now.Path == path && p.Former == nil {
		o.noteMount(p)
		return nil
	}
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	super, _, err := readSuper(o.FS)
	if err == nil {
		p, err = readPlaces(o.FS) // again, under the lock
	}
	if err == nil {
		err = o.deleteFormer(&p)
	}
	if err != nil || p.Now.Path == path {
		return err
	}
	from, err := o.holdsJournal(p.Now)
	if err != nil {
		remounted := journalPlace{path, p.Now.Dir}
		if _, missing := o.holdsJournal(remounted); missing != nil || path == "" || p.Now.Path == "" {
			return err
		}
		p.Now, p.Mount = remounted, o.mountOf(path)
		return writePlaces(o.FS, p)
	}
	if unmounted, _ := o.checkSameMount(p, path); unmounted != nil {
		return unmounted
	}
	next := ownJournal
	if path != "" {
		next = journalPlace{path, fmt.Sprintf("journal-%x-%d", super.Brick, p.Moves+1)}
	}
	to, err := o.fsOf(next)
	if err != nil {
		return err
	}
	p.Moves, p.Former = p.Moves+1, &next
	if err := writePlaces(o.FS, p); err != nil {
		return err
	}
	if err := copyDir(from, p.Now.Dir, to, next.Dir); err != nil {
		o.deleteFormer(&p) // free the space; the next call would do so too
		return err
	}
	p.Now, p.Former, p.Mount = next, new(p.Now), o.mountOf(path)
	if err := writePlaces(o.FS, p); err != nil {
		return err
	}
	return o.deleteFormer(&p)
}

// deleteFormer deletes the directory that a move has left behind, if there is one. A directory on a drive that is gone is forgotten.
func (o *Options) deleteFormer(p *journalPlaces) error {
	if p.Former == nil {
		return nil
	}
	if err := o.FS.SyncDir("."); err != nil { // an earlier process may have ended before journal.json was durable
		return err
	}
	if fsys, err := o.fsOf(*p.Former); err == nil {
		if err := deleteDir(fsys, p.Former.Dir); err != nil && o.Log != nil {
			o.Log.Warn("a former journal could not be deleted; delete it by hand",
				"path", filepath.Join(cmp.Or(p.Former.Path, o.Path), p.Former.Dir), "error", err)
		}
	}
	p.Former = nil
	return writePlaces(o.FS, *p)
}

// deleteExternalJournal deletes journal.json and, if possible, the directories on other devices that it names.
func (o *Options) deleteExternalJournal() error {
	if p, err := readPlaces(o.FS); err == nil {
		for _, place := range []*journalPlace{&p.Now, p.Former} {
			if place == nil || place.Path == "" {
				continue
			}
			if fsys, err := o.fsOf(*place); err == nil {
				deleteDir(fsys, place.Dir)
			}
		}
	}
	if err := o.FS.Remove(placeFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// deleteDir durably deletes a directory that holds only files, if it exists.
func deleteDir(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		err = errors.Join(err, fsys.Remove(dir+"/"+name))
	}
	return errors.Join(err, fsys.SyncDir(dir), fsys.Remove(dir), fsys.SyncDir("."))
}

// copyDir durably replaces a directory by a copy of another one, which holds only files.
func copyDir(from vfs.FS, fromDir string, to vfs.FS, toDir string) error {
	names, err := from.List(fromDir)
	if err == nil {
		err = cmp.Or(deleteDir(to, toDir), to.MkdirAll(toDir))
	}
	if err != nil {
		return err
	}
	buffer := vfs.AlignedBuffer(4 << 20)
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return filepath.Ext(name) != ".seg" }) {
		if err := copyFile(from, fromDir+"/"+name, to, toDir+"/"+name, buffer); err != nil {
			return err
		}
	}
	return errors.Join(to.SyncDir(toDir), to.SyncDir("."))
}

// copyFile copies a segment, and syncs the copy.
func copyFile(from vfs.FS, fromName string, to vfs.FS, toName string, buffer []byte) (err error) {
	source, err := from.Open(fromName, vfs.Direct)
	if err != nil {
		return err
	}
	defer source.Close()
	size, err := source.Size()
	if err != nil {
		return err
	}
	target, err := to.Create(toName, vfs.Direct)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, target.Close()) }()
	for at := int64(0); at < size; at += int64(len(buffer)) {
		part := buffer[:min(int64(len(buffer)), size-at)]
		if _, err := source.ReadAt(part, at); err != nil {
			return err
		}
		if _, err := target.WriteAt(part, at); err != nil {
			return err
		}
	}
	return target.Sync()
}
