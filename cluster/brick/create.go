package brick

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"petal/cluster/atomicfile"
	"petal/cluster/brick/defect"
	"petal/journal"
	"petal/journal/vfs"
)

// CreateMarker is a file that exists while a brick is being created. Create takes these steps:
//
//  1. Create the marker.
//  2. Create the directories, the map and the journal.
//  3. Write the superblock under a temporary name.
//  4. Rename the superblock.
//  5. Remove the marker.
//
// A crash before step 4 leaves no brick, and the marker allows the next Create to remove the leftovers. A
// crash after step 4 leaves a brick, and Open performs step 5.
//
// CreateMarker is the name of the marker. A directory that contains only this file counts as empty.
const CreateMarker = "creating"

// Create makes a new, empty brick, which is durable on return. The directory must be empty or hold the
// leftovers of an interrupted Create. Anything else could be a brick that has lost its superblock, so Create
// returns ErrForeign.
func Create(o Options, id Identity) error {
	o.setDefaults()
	if id.Cluster == [16]byte{} || id.Brick == [16]byte{} || id.Server == 0 {
		return errors.New("brick: the cluster ID, the brick ID and the node number must all be set")
	}
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	if err := o.prepareDirectory(); err != nil {
		return err
	}
	if err := o.makeParts(id); err != nil {
		return err
	}
	f, err := o.FS.Create(superName+".new", vfs.Direct)
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	s := &Super{Identity: id, Sequence: 1, Links: map[LinkID]LinkVersion{}}
	if err := errors.Join(writeSuper(f, s), f.Close()); err != nil {
		return err
	}
	if err := errors.Join(o.FS.Rename(superName+".new", superName), o.FS.SyncDir(".")); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	return o.removeMarker()
}

// prepareDirectory checks that the directory may be used. It creates the marker in an empty directory, or
// removes the leftovers of an interrupted Create.
func (o *Options) prepareDirectory() error {
	if _, _, err := readSuper(o.FS); !errors.Is(err, ErrNoBrick) {
		if err == nil {
			err = &defect.Error{Kind: ErrForeign, Thing: "super", Why: "the directory already contains a brick",
				Advice: "use that brick, or specify an empty directory"}
		}
		return err
	}
	names, err := o.FS.List(".")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	if slices.Contains(names, CreateMarker) {
		if err := o.clearParts(); err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		return nil
	}
	for _, n := range names {
		if n != "lost+found" && n != "lock" {
			return &defect.Error{Kind: ErrForeign, Thing: "directory", Why: fmt.Sprintf("the directory is not empty: it contains %q", n),
				Advice: "specify an empty directory; if this directory was a brick, its superblock is missing: run `petal drive check` for details"}
		}
	}
	return Request(o.FS)
}

// Request durably creates the marker, unless it exists. A node takes it as the administrator's request to use the directory.
// The directory must be empty or hold a closed brick, because a Create deletes what it takes for leftovers.
func Request(fsys vfs.FS) error {
	f, err := fsys.Create(CreateMarker, 0)
	if err == nil {
		err = f.Close()
	} else if errors.Is(err, fs.ErrExist) {
		err = nil
	}
	if err := errors.Join(err, fsys.SyncDir(".")); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	return nil
}

func (o *Options) removeMarker() error {
	if _, err := o.FS.Stat(CreateMarker); err != nil {
		return nil
	}
	if err := errors.Join(o.FS.Remove(CreateMarker), o.FS.SyncDir(".")); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	return nil
}

// makeParts makes the directories, the map and the journal.
func (o *Options) makeParts(id Identity) error {
	for _, dir := range []string{"data", "journal"} {
		if err := o.FS.MkdirAll(dir); err != nil {
			return fmt.Errorf("brick: %w", err)
		}
	}
	m, err := o.openMap(o.MapFS, false)
	if err != nil {
		return err
	}
	if err := m.Close(); err != nil {
		return fmt.Errorf("brick: map: %w", err)
	}
	jo := o.journalOptions(id.Brick)
	jo.Create = true
	j, _, err := journal.Open(jo)
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	if err := errors.Join(j.Close(), o.FS.SyncDir(".")); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	return nil
}

func (o *Options) clearParts() error {
	if err := o.MapFS.RemoveAll(o.mapDir()); err != nil {
		return err
	}
	if err := o.deleteExternalJournal(); err != nil {
		return err
	}
	for _, dir := range []string{"data", "journal"} {
		names, err := o.FS.List(dir)
		if err != nil {
			continue // the directory does not exist
		}
		for _, n := range names {
			if err := o.FS.Remove(dir + "/" + n); err != nil {
				return err
			}
		}
	}
	for _, name := range append(stateNames[:], bookmarkName, superName+".new", placeFile+atomicfile.Suffix) {
		if err := o.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
