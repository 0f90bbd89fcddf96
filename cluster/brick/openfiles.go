package brick

import (
	"errors"
	"io/fs"
	"sync"
	"syscall"

	"petal/journal/vfs"
)

// openFiles is an LRU cache of open data files. It needs a limit because there is one file for each GiB, and
// a process may open only some tens of thousands.
//
//	      get            put by the last user
//	closed ---> in use ---------------------------> idle ---> closed
//	               ^------------ get -----------------'
//
// Users sync their writes before they call put.
type openFiles struct {
	fs vfs.FS

	mu   sync.Mutex
	max  int
	open map[fileID]*openFile
	idle openFile // sentinel of a ring; next is the least recently used file
}

type fileID struct {
	index int
	how   vfs.Mode // Direct for reads and destage; with DSync for whole extents
}

type openFile struct {
	vfs.File
	id         fileID
	users      int
	next, prev *openFile // while idle
}

// A brick's default limit of open files is the process's limit divided by openFilesPart, but at least openFilesMin and
// at most openFilesMax. The remaining file descriptors are for other bricks, maps and connections.
const (
	openFilesMax  = 1 << 14
	openFilesPart = 8
	openFilesMin  = 64
)

func openFilesDefault() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return openFilesMin
	}
	return int(max(openFilesMin, min(openFilesMax, r.Cur/openFilesPart)))
}

func (x *openFiles) init(fsys vfs.FS, most int) {
	x.fs, x.max, x.open = fsys, most, map[fileID]*openFile{}
	x.idle.next, x.idle.prev = &x.idle, &x.idle
}

// get returns an open data file, which stays open until put. It does not wait. If the process cannot open
// more files and none is idle, the error satisfies vfs.Full.
func (x *openFiles) get(index int, how vfs.Mode) (*openFile, error) {
	id := fileID{index, how}
	x.mu.Lock()
	defer x.mu.Unlock()
	if f := x.open[id]; f != nil {
		return f.take(), nil
	}
	x.mu.Unlock()
	file, err := x.fs.Open(dataName(index), how)
	for vfs.Full(err) && x.shrink() {
		file, err = x.fs.Open(dataName(index), how)
	}
	x.mu.Lock()
	if err != nil {
		return nil, err
	}
	if f := x.open[id]; f != nil { // another call has opened it meanwhile
		file.Close()
		return f.take(), nil
	}
	f := &openFile{File: file, id: id, users: 1}
	x.open[id] = f
	x.trim()
	return f, nil
}

// getOpen is like get, but returns nil instead of opening the file.
func (x *openFiles) getOpen(index int, how vfs.Mode) *openFile {
	x.mu.Lock()
	defer x.mu.Unlock()
	if f := x.open[fileID{index, how}]; f != nil {
		return f.take()
	}
	return nil
}

// take adds a user to the file. The caller holds openFiles.mu.
func (f *openFile) take() *openFile {
	if f.users == 0 {
		f.next.prev, f.prev.next = f.prev, f.next
	}
	f.users++
	return f
}

// put releases a file that get returned.
func (x *openFiles) put(f *openFile) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if f.users--; f.users == 0 {
		f.next, f.prev = &x.idle, x.idle.prev
		f.next.prev, f.prev.next = f, f
		x.trim()
	}
}

// trim closes idle files beyond the limit. The caller holds x.mu.
func (x *openFiles) trim() {
	for len(x.open) > x.max && x.idle.next != &x.idle {
		x.closeOldest()
	}
}

func (x *openFiles) closeOldest() {
	f := x.idle.next.take()
	delete(x.open, f.id)
	f.Close() // everything in it is durable already
}

// shrink closes an idle file and lowers the limit, because the process is short of file descriptors. It
// reports whether there was an idle file.
func (x *openFiles) shrink() bool {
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

// close closes all files. None may be in use.
func (x *openFiles) close() error {
	var err error
	for _, f := range x.open {
		err = errors.Join(err, f.Close())
	}
	clear(x.open)
	return err
}

// awaitFile is like openFiles.get, but waits until the file can be opened. To avoid a deadlock, the caller
// must not hold another data file.
func (b *Brick) awaitFile(index int, how vfs.Mode) (*openFile, error) {
	f, err := b.alloc.open.get(index, how)
	for vfs.Full(err) && b.Failed() == nil && b.pause() {
		f, err = b.alloc.open.get(index, how)
	}
	return f, err
}

// create makes a data file. The file is durable on return.
func (x *openFiles) create(index int) error {
	f, err := x.fs.Create(dataName(index), vfs.Direct)
	if err == nil {
		err = f.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrExist) { // an interrupted call may have left the file
		return err
	}
	return x.fs.SyncDir("data")
}

// syncAll syncs the files concurrently, so that the drive flushes its cache a few times instead of once for
// each file.
func syncAll(files []*openFile) error {
	if len(files) == 1 {
		return files[0].Sync()
	}
	rs := make([]vfs.Request, len(files))
	for i, f := range files {
		rs[i].File = f.File
	}
	return vfs.WriteMany(rs)
}
