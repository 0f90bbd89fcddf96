package brick

import (
	"errors"
	"fmt"
	"io/fs"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
)

// Clear abandons a brick and all its data. A later Create in the directory removes the remaining files.
// Removing the superblock is the commit point: a crash before it leaves the brick unchanged. Clear does
// nothing if the directory holds no brick.
func Clear(fsys vfs.FS) error {
	lock, err := fsys.Lock("lock")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	if _, err := fsys.Stat(superName); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := Request(fsys); err != nil {
		return err
	}
	if err := errors.Join(fsys.Remove(superName), fsys.SyncDir(".")); err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	return nil
}

// Erase is like Clear, but also frees the brick's space. Use it when no Create will follow.
func Erase(o Options) error {
	if err := Clear(o.FS); err != nil {
		return err
	}
	o.setDefaults()
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	if err := o.FS.Remove(extent.BallastName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("brick: %w", err)
	}
	return o.prepareDirectory()
}
