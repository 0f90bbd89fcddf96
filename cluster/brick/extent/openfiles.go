package extent

import (
	"errors"
	"io/fs"
	"slices"
	"sync"

	"petal/journal/vfs"
)

// Files is an LRU cache of open data files. It needs a limit because there is one file for each GiB, and
// the bricks of a node must leave file descriptors for the sessions of hosts.
//
//	      Get            Put by the last user
//	closed ---> in use ---------------------------> idle ---> closed
//	               ^------------ Get -----------------'
//
// Users sync their writes before they call Put. The methods are safe for concurrent use.
type Files struct {
	fs     vfs.FS
	budget *FileBudget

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

// FileBudget divides a number of open files equally among the Files that use it. It is safe for concurrent use.
type FileBudget struct {
	total int

	mu    sync.Mutex // locked before Files.mu
	users []*Files
}

// NewFileBudget returns a budget of n files. Files that are in use may exceed it.
func NewFileBudget(n int) *FileBudget { return &FileBudget{total: n} }

// openFilesMax limits the share of one brick.
const openFilesMax = 1 << 14

// set adds or removes a user. The others get their new share at once, and close the idle files beyond it.
func (b *FileBudget) set(x *Files, uses bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users = slices.DeleteFunc(b.users, func(o *Files) bool { return o == x }); uses {
		b.users = append(b.users, x)
	}
	for _, o := range b.users {
		o.mu.Lock()
		o.max = min(openFilesMax, max(1, b.total/len(b.users)))
		o.trim()
		o.mu.Unlock()
	}
}

func (x *Files) init(fsys vfs.FS, budget *FileBudget) {
	x.fs, x.budget, x.open = fsys, budget, map[fileID]*File{}
	x.idle.next, x.idle.prev = &x.idle, &x.idle
	budget.set(x, true)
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

// Close closes all files, and returns their share of the budget. None may be in use.
func (x *Files) Close() error {
	if x.budget != nil {
		x.budget.set(x, false)
	}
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
