package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
)

// destination is where a command writes an image or a stream.
type destination struct {
	io.Writer
	name string   // for messages
	file *os.File // set if the destination is an empty file or a block device, which allows writes at any offset
	room uint64   // the size of a block device in bytes; otherwise 0
}

// writeTo uses the callback to produce the contents of path, or of standard output if path is "-". If writeTo
// returns nil, the contents are durable. If the callback fails or ctx ends, writeTo leaves no new file
// behind. If the output goes to standard output and that is a regular file, such a failure truncates the file
// to its old length.
func (c *call) writeTo(ctx context.Context, path string, write func(*destination) error) error {
	if path == "-" {
		if isTerminal(c.out) {
			return c.misuse("binary output cannot be written to a terminal", "name a file, or send the output to another program")
		}
		if f, ok := c.out.(*os.File); ok {
			return c.writeOpened(ctx, f, "standard output", write)
		}
		return c.interruptible(ctx, func() error { return write(&destination{Writer: c.out, name: "standard output"}) })
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return c.writeSpecial(ctx, path, info.Mode(), write)
	}
	f, err := createFile(path)
	if errors.Is(err, fs.ErrExist) {
		return c.misuse(fmt.Sprintf("%s already exists", path), "choose another name, or remove it first")
	} else if err != nil {
		return config.WithHint(err, "name a file in a directory that you may write to")
	}
	defer f.Close()
	if err = c.interruptible(ctx, func() error { return write(&destination{Writer: f, name: path, file: f.File}) }); err == nil {
		err = f.publish()
	}
	return writeHint(err)
}

// writeSpecial is writeTo for a named pipe or a device.
func (c *call) writeSpecial(ctx context.Context, path string, mode fs.FileMode, write func(*destination) error) error {
	flags := os.O_WRONLY
	if mode.Type() == fs.ModeDevice {
		flags |= os.O_EXCL // the open fails if the device is mounted or is part of another device
	}
	var f *os.File
	err := c.interruptible(ctx, func() (err error) { // opening a pipe blocks until it has a reader
		f, err = os.OpenFile(path, flags, 0)
		return err
	})
	if errors.Is(err, syscall.EBUSY) {
		return config.WithHint(fmt.Errorf("%s is in use", path), "unmount it first; `lsblk` shows what uses it")
	} else if err != nil {
		return config.WithHint(err, "name a new file, a pipe or a device that you may write to")
	}
	defer f.Close()
	return c.writeOpened(ctx, f, path, write)
}

// writeOpened is writeTo for a file, device or pipe that is already open.
func (c *call) writeOpened(ctx context.Context, f *os.File, name string, write func(*destination) error) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	regular, device := info.Mode().IsRegular(), info.Mode().Type() == fs.ModeDevice
	out := &destination{Writer: f, name: name}
	if !regular && !device {
		return writeHint(c.interruptible(ctx, func() error { return write(out) }))
	}
	at, _ := f.Seek(0, io.SeekCurrent)
	flags, _ := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if at == 0 && flags&unix.O_APPEND == 0 && info.Size() == 0 {
		out.file = f
	}
	if device && out.file != nil {
		end, err := f.Seek(0, io.SeekEnd)
		if _, back := f.Seek(0, io.SeekStart); err != nil || back != nil {
			return errors.Join(err, back)
		}
		out.room = uint64(end)
	}
	// Do not use c.interruptible here, because the callback must have returned before the file is truncated.
	// Unlike a pipe, a file or device does not block writes indefinitely, so the callback returns soon after
	// ctx ends.
	if err = write(out); err == nil {
		err = f.Sync()
	} else if ctx.Err() != nil {
		err = c.interrupted()
	}
	if err != nil && regular {
		f.Truncate(info.Size())
	}
	if regular && out.file != nil {
		f.Seek(0, io.SeekEnd) // move to the end, so that the next program that writes to the same output appends to it
	}
	return writeHint(err)
}

func writeHint(err error) error {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT), errors.Is(err, syscall.EFBIG):
		return config.WithHint(err, "free some space, or write to another file system")
	case errors.Is(err, syscall.EPIPE):
		return config.WithHint(err, "the program that read the output ended early and received only a part of it")
	}
	return err
}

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

// directoryOf is like filepath.Dir, but does not clean the path. Cleaning would give the wrong directory if
// ".." follows a symbolic link.
func directoryOf(path string) string {
	dir, _ := filepath.Split(path)
	return dir + "."
}

// createHidden is like createFile, for file systems that have no unnamed files, such as NFS and exFAT. It
// gives the file a temporary name. It also starts a shell that waits until its standard input is closed and
// then removes that name. The name therefore disappears even if this process is killed.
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
