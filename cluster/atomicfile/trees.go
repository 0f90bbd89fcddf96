package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"petal/journal/vfs"
)

// tree is what replace needs of a file system.
type tree interface {
	create(name string) (file, error) // fails if the file exists
	Remove(name string) error
	Rename(from, to string) error
	SyncDir(dir string) error
}

type file interface {
	io.WriterAt
	io.Closer
	Sync() error
}

type vfsTree struct{ vfs.FS }

func (t vfsTree) create(name string) (file, error) { return t.Create(name, 0) }

// Root is the part of *os.Root that this package uses.
type Root interface {
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	Remove(name string) error
	Rename(from, to string) error
}

type rootTree struct {
	Root
	o Options
}

func (t rootTree) create(name string) (file, error) {
	f, err := t.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, t.o.Perm)
	if err != nil {
		return nil, err
	}
	if t.o.Prepare != nil {
		if err := t.o.Prepare(f); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, nil
}

func (t rootTree) SyncDir(dir string) error { return SyncDirIn(t.Root, dir) }

// machine is the Root that accepts any path.
type machine struct{}

func (machine) Remove(name string) error     { return os.Remove(name) }
func (machine) Rename(from, to string) error { return os.Rename(from, to) }

func (machine) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}
