// Package atomicfile replaces a file so that readers, and a start after a crash, find either the old or the complete new
// contents. It takes four steps:
//
//  1. Write a temporary file.
//  2. Sync it.
//  3. Rename it.
//  4. Sync the directory.
//
// The new contents are durable when a function returns nil. After an error the file has its old contents, unless step 4
// has failed. A crash before step 3 leaves the temporary file, which the next replacement with the same temporary name
// removes. Concurrent replacements of one file need different temporary names.
//
// The directory must exist, and its own name is not made durable.
package atomicfile

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"

	"petal/journal/vfs"
)

// Suffix turns the name of a file into the default name of its temporary file.
const Suffix = ".new"

// Options describes the new file.
type Options struct {
	Perm    fs.FileMode          // the permissions, before the umask
	Prepare func(*os.File) error // if not nil, it is called with the empty file, to set its owner or exact mode
	Temp    string               // the temporary file, on the same file system; by default the name with Suffix

	// NoSync omits steps 2 and 4, for callers that must not wait for the drive. A power failure may then damage the file.
	NoSync bool
}

// Exactly returns the options for a file that has the given permissions whatever the umask is.
func Exactly(perm fs.FileMode) Options {
	return Options{Perm: perm, Prepare: func(f *os.File) error { return f.Chmod(perm) }}
}

// Write replaces a file of the machine. If it fails, it removes the temporary file.
func Write(name string, data []byte, o Options) error {
	return WriteIn(machine{}, name, bytes.NewReader(data), o)
}

// WriteIn is like Write for a file below a root, and reads the contents from a stream.
func WriteIn(root Root, name string, body io.Reader, o Options) error {
	temp := cmp.Or(o.Temp, name+Suffix)
	err := replace(rootTree{root, o}, name, temp, body, !o.NoSync)
	if err != nil {
		root.Remove(temp)
	}
	return err
}

// WriteFS replaces a file of a node or a brick. If it fails, it does not touch the drive again, so the temporary file may remain.
func WriteFS(fsys vfs.FS, name string, data []byte) error {
	return replace(vfsTree{fsys}, name, name+Suffix, bytes.NewReader(data), true)
}

// SyncDir makes the creations, renames and removals in a directory of the machine durable.
func SyncDir(dir string) error { return SyncDirIn(machine{}, dir) }

// SyncDirIn is like SyncDir for a directory below a root. A root may be a network share that cannot sync directories,
// which is not an error.
func SyncDirIn(root Root, dir string) error {
	f, err := root.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, local := root.(machine)
	if err := f.Sync(); local || !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil
}

// writeBytes is the size of the writes that copy a stream.
const writeBytes = 256 << 10

func replace(t tree, name, temp string, body io.Reader, sync bool) error {
	// A leftover is not reused, because it may have wider permissions, or be a link to another file.
	if err := t.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := t.create(temp)
	if err != nil {
		return err
	}
	var buffer []byte
	if _, direct := body.(io.WriterTo); !direct {
		buffer = make([]byte, writeBytes)
	}
	if _, err = io.CopyBuffer(io.NewOffsetWriter(f, 0), body, buffer); err == nil && sync {
		err = f.Sync()
	}
	if err := cmp.Or(err, f.Close()); err != nil {
		return err
	}
	if err := t.Rename(temp, name); err != nil || !sync {
		return err
	}
	return t.SyncDir(path.Dir(name))
}
