package pmap

import (
	"errors"
	"os"
	"strings"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/journal/vfs"
)

// RealFS returns the file system for a map on a real drive.
func RealFS() pebblefs.FS { return realMapFS{pebblefs.Default} }

// realMapFS is the operating system's file system. It reads and syncs the map's tables through package vfs,
// as is done for data files, so that the rest of the node keeps running while the map waits for the drive.
type realMapFS struct{ pebblefs.FS }

type realMapFile struct {
	pebblefs.File
	own vfs.File
}

func (r realMapFS) Unwrap() pebblefs.FS { return r.FS }

func (r realMapFS) Open(name string, how ...pebblefs.OpenOption) (pebblefs.File, error) {
	f, err := r.FS.Open(name, how...)
	return borrowed(f, name, err)
}

func (r realMapFS) Create(name string, c pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	f, err := r.FS.Create(name, c)
	return borrowed(f, name, err)
}

func borrowed(f pebblefs.File, name string, err error) (pebblefs.File, error) {
	if err != nil {
		return nil, err
	}
	return realMapFile{f, vfs.Borrow(f.Fd(), name)}, nil
}

func (f realMapFile) ReadAt(p []byte, off int64) (int, error) { return f.own.ReadAt(p, off) }
func (f realMapFile) SyncData() error                         { return f.own.Sync() }

// orderedFS syncs the map's directory before Pebble creates a marker, the file whose name says which manifest is current.
// Pebble syncs the directory only afterwards, so a crash could keep the marker and lose the name of the new manifest.
type orderedFS struct{ pebblefs.FS }

func (o orderedFS) Unwrap() pebblefs.FS { return o.FS }

func (o orderedFS) Create(name string, c pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	if strings.HasPrefix(o.PathBase(name), "marker.manifest.") {
		dir, err := o.OpenDir(o.PathDir(name))
		if err != nil {
			return nil, err
		}
		if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
			return nil, err
		}
	}
	return o.FS.Create(name, c)
}

// fatalDirFS makes a failed sync of a directory a fatal error of the map. Pebble would panic if that happened after it has moved a
// marker, and so end the whole node.
type fatalDirFS struct {
	pebblefs.FS
	errors *pebbleErrors
}

func (f fatalDirFS) Unwrap() pebblefs.FS { return f.FS }

func (f fatalDirFS) OpenDir(name string) (pebblefs.File, error) {
	dir, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return fatalDir{dir, f.errors}, nil
}

type fatalDir struct {
	pebblefs.File
	errors *pebbleErrors
}

func (d fatalDir) Sync() error {
	if err := d.File.Sync(); err != nil {
		d.errors.Fatalf("cannot sync its directory: %v", err)
	}
	return nil
}

// retryFS is the map's file system while a brick is open. It retries any operation that fails for lack of
// space or file descriptors, because Pebble cannot recover from a failed write of its manifest and the brick
// cannot work without the map.
type retryFS struct {
	pebblefs.FS
	await func() bool // waits before a retry; returns false to give up
}

// Retrying returns a file system that repeats operations which fail for lack of space or file descriptors. It calls await
// before each repetition, and gives up if that returns false.
func Retrying(fsys pebblefs.FS, await func() bool) pebblefs.FS { return retryFS{fsys, await} }

func (r retryFS) Unwrap() pebblefs.FS { return r.FS }

func (r retryFS) try(f func() error) error {
	for {
		if err := f(); !vfs.Full(err) || !r.await() {
			return err
		}
	}
}

func (r retryFS) file(open func() (pebblefs.File, error)) (f pebblefs.File, err error) {
	err = r.try(func() error { f, err = open(); return err })
	if err != nil {
		return nil, err
	}
	return retryFile{f, r}, nil
}

func (r retryFS) Create(name string, c pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	return r.file(func() (pebblefs.File, error) { return r.FS.Create(name, c) })
}

func (r retryFS) Open(name string, how ...pebblefs.OpenOption) (pebblefs.File, error) {
	return r.file(func() (pebblefs.File, error) { return r.FS.Open(name, how...) })
}

func (r retryFS) OpenReadWrite(name string, c pebblefs.DiskWriteCategory, how ...pebblefs.OpenOption) (pebblefs.File, error) {
	return r.file(func() (pebblefs.File, error) { return r.FS.OpenReadWrite(name, c, how...) })
}

func (r retryFS) OpenDir(name string) (pebblefs.File, error) {
	return r.file(func() (pebblefs.File, error) { return r.FS.OpenDir(name) })
}

func (r retryFS) ReuseForWrite(from, to string, c pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	return r.file(func() (pebblefs.File, error) { return r.FS.ReuseForWrite(from, to, c) })
}

func (r retryFS) Link(from, to string) error {
	return r.try(func() error { return r.FS.Link(from, to) })
}

func (r retryFS) Rename(from, to string) error {
	return r.try(func() error { return r.FS.Rename(from, to) })
}

func (r retryFS) MkdirAll(dir string, perm os.FileMode) error {
	return r.try(func() error { return r.FS.MkdirAll(dir, perm) })
}

type retryFile struct {
	pebblefs.File
	fs retryFS
}

func (f retryFile) Write(p []byte) (done int, err error) {
	err = f.fs.try(func() error {
		n, err := f.File.Write(p[done:])
		done += n
		return err
	})
	return done, err
}

func (f retryFile) WriteAt(p []byte, off int64) (done int, err error) {
	err = f.fs.try(func() error {
		n, err := f.File.WriteAt(p[done:], off+int64(done))
		done += n
		return err
	})
	return done, err
}
