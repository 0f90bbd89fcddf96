package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// newFile is a file that gets its name only when it is complete. If the process ends before that, for any reason,
// nothing remains.
type newFile struct {
	*os.File
	path   string // the final name
	hidden string // the temporary name; empty for an unnamed file
	remove func() // removes the hidden name; nil if it has none
}

// createFile creates a file with mode 0600. The error is fs.ErrExist if path exists, even as a dangling symbolic
// link.
func createFile(path string) (*newFile, error) {
	if _, err := os.Lstat(path); err == nil {
		return nil, &fs.PathError{Op: "create", Path: path, Err: fs.ErrExist}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	fd, err := unix.Open(directoryOf(path), unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err == nil {
		f := &newFile{File: os.NewFile(uintptr(fd), path), path: path}
		if _, err := os.Stat(f.procPath()); err == nil {
			return f, nil
		}
		f.Close()
	}
	return createHidden(path)
}

// directoryOf is filepath.Dir without cleaning, which would be wrong for ".." after a symbolic link.
func directoryOf(path string) string {
	dir, _ := filepath.Split(path)
	return dir + "."
}

// createHidden is createFile for file systems that have no unnamed files, such as NFS and exFAT. A shell removes the
// hidden name when its standard input ends, which also happens if this process is killed.
func createHidden(path string) (*newFile, error) {
	file, err := os.CreateTemp(directoryOf(path), ".petal-incomplete-")
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, &fs.PathError{Op: "create", Path: path, Err: failed.Err}
	} else if err != nil {
		return nil, err
	}
	f := &newFile{File: file, path: path, hidden: file.Name(), remove: func() { os.Remove(file.Name()) }}
	cleaner := exec.Command("/bin/sh", "-c", `read -r line; rm -f -- "$0"`, f.hidden)
	cleaner.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if alive, err := cleaner.StdinPipe(); err == nil && cleaner.Start() == nil {
		f.remove = func() { os.Remove(f.hidden); alive.Close(); cleaner.Wait() }
	}
	return f, nil
}

func (f *newFile) procPath() string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// publish makes the file durable under its final name. It does not replace a file that has appeared there in the
// meantime.
func (f *newFile) publish() error {
	if err := f.Sync(); err != nil {
		return err
	}
	if err := f.link(); err != nil {
		return &fs.PathError{Op: "create", Path: f.path, Err: err}
	}
	dir, err := os.Open(directoryOf(f.path))
	if err != nil {
		return nil // a directory that cannot be read cannot be synchronized
	}
	defer dir.Close()
	if err := dir.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) {
		os.Remove(f.path)
		return err
	}
	return nil
}

func (f *newFile) link() error {
	if f.hidden == "" {
		return unix.Linkat(unix.AT_FDCWD, f.procPath(), unix.AT_FDCWD, f.path, unix.AT_SYMLINK_FOLLOW)
	}
	if err := unix.Link(f.hidden, f.path); err == nil {
		return nil
	}
	if _, err := os.Lstat(f.path); err == nil {
		return fs.ErrExist
	}
	return unix.Rename(f.hidden, f.path) // the file system has no hard links
}

// Close closes the file, and deletes it unless it was published.
func (f *newFile) Close() error {
	err := f.File.Close()
	if f.remove != nil {
		f.remove()
	}
	return err
}
