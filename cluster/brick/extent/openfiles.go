package extent

import (
	"errors"
	"io/fs"
	"sync"
	"syscall"

	"petal/journal/vfs"
)

// Files is an LRU cache of open data files. It needs a limit because there is one file for each GiB, and
// a process may open only some tens of thousands.
//
//	      Get            Put by the last user
//	closed ---> in use ---------------------------> idle ---> closed
//	               ^------------ Get -----------------'
//
// Users sync their writes before they call Put. The methods are safe for concurrent use.
type Files struct {
	fs vfs.FS

	mu   sync.Mutex
	max  int
	open map[fileID]*File
	idle File // sentinel of a ring; next is the least recently used file
}

type fileID struct {
	index int
	how   vfs.Mode // Direct for reads and destage; with DSync for whole extents
}

// File is an open data file. Return it with Put, and do not close it.
type File struct {
	vfs.File
	id         fileID
	users      int
	next, prev *File // while idle
}

// Index returns the number of the file.
func (f *File) Index() int { return f.id.index }

// Mode returns how the file was opened.
func (f *File) Mode() vfs.Mode { return f.id.how }

// A brick's default limit of open files is the process's limit divided by openFilesPart, but at least openFilesMin and
// at most openFilesMax. The remaining file descriptors are for other bricks, maps and connections.
const (
	openFilesMax  = 1 << 14
	openFilesPart = 8
	openFilesMin  = 64
)

// DefaultOpenFiles returns the default for Options.OpenFiles.
func DefaultOpenFiles() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return openFilesMin
	}
	return int(max(openFilesMin, min(openFilesMax, r.Cur/openFilesPart)))
}

func (x *Files) init(fsys vfs.FS, most int) {
	x.fs, x.max, x.open = fsys, most, map[fileID]*File{}
	x.idle.next, x.idle.prev = &x.idle, &x.idle
}

// Get returns an open data file, which stays open until Put. It does not wait. If the process cannot open
// more files and none is idle, the error satisfies vfs.Full.
func (x *Files) Get(index int, how vfs.Mode) (*File, error) {
	id := fileID{index, how}
	x.mu.Lock()
	defer x.mu.Unlock()
	if f := x.open[id]; f != nil {
		return f.take(), nil
	}
	x.mu.Unlock()
	file, err := x.fs.Open(FileName(index), how)
	for vfs.Full(err) && x.shrink() {
		file, err = x.fs.Open(FileName(index), how)
	}
	x.mu.Lock()
	if err != nil {
		return nil, err
	}
	if f := x.open[id]; f != nil { // another call has opened it meanwhile
		file.Close()
		return f.take(), nil
	}
	f := &File{File: file, id: id, users: 1}
	x.open[id] = f
	x.trim()
	return f, nil
}

// GetOpen is like Get, but returns nil instead of opening the file.
func (x *Files) GetOpen(index int, how vfs.Mode) *File {
	x.mu.Lock()
	defer x.mu.Unlock()
	if f := x.open[fileID{index, how}]; f != nil {
		return f.take()
	}
	return nil
}

// take adds a user to the file. The caller holds Files.mu.
func (f *File) take() *File {
	if f.users == 0 {
		f.next.prev, f.prev.next = f.prev, f.next
	}
	f.users++
	return f
}

// Put releases a file that Get returned.
func (x *Files) Put(f *File) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if f.users--; f.users == 0 {
		f.next, f.prev = &x.idle, x.idle.prev
		f.next.prev, f.prev.next = f, f
		x.trim()
	}
}

// trim closes idle files beyond the limit. The caller holds x.mu.
func (x *Files) trim() {
	for len(x.open) > x.max && x.idle.next != &x.idle {
		x.closeOldest()
	}
}

func (x *Files) closeOldest() {
	f := x.idle.next.take()
	delete(x.open, f.id)
	f.Close() // everything in it is durable already
}

// shrink closes an idle file and lowers the limit, because the process is short of file descriptors. It
// reports whether there was an idle file.
func (x *Files) shrink() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.idle.next == &x.idle {
		return false
	}
	x.closeOldest()
	x.max = max(1, len(x.open)-len(x.open)/8)
	x.trim()
	return true
}

// Close closes all files. None may be in use.
func (x *Files) Close() error {
	var err error
	for _, f := range x.open {
		err = errors.Join(err, f.Close())
	}
	clear(x.open)
	return err
}

// create makes a data file. The file is durable on return.
func (x *Files) create(index int) error {
	f, err := x.fs.Create(FileName(index), vfs.Direct)
	if err == nil {
		err = f.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrExist) { // an interrupted call may have left the file
		return err
	}
	return x.fs.SyncDir("data")
}

// SyncAll syncs the files concurrently, so that the drive flushes its cache a few times instead of once for
// each file.
func SyncAll(files []*File) error {
	if len(files) == 1 {
		return files[0].Sync()
	}
	rs := make([]vfs.Request, len(files))
	for i, f := range files {
		rs[i].File = f.File
	}
	return vfs.WriteMany(rs)
}
