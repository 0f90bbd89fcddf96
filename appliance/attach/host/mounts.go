package host

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"petal/journal/vfs"
)

// mounts returns the mounts of the device's file system that this process can see: the mount at dir (or nil),
// and the mount points of the others. It does not access the file system, which may have failed.
func (d Device) mounts(dir string) (at *mountinfo.Info, others []string, err error) {
	if parent, err := filepath.EvalSymlinks(filepath.Dir(filepath.Clean(dir))); err == nil {
		dir = filepath.Join(parent, filepath.Base(dir))
	}
	all, err := mountinfo.GetMounts(nil)
	number := attribute(d.dir, "dev")
	for _, m := range all {
		switch {
		case fmt.Sprintf("%d:%d", m.Major, m.Minor) != number:
		case m.Mountpoint == dir:
			at = m
		default:
			others = append(others, m.Mountpoint)
		}
	}
	return at, others, err
}

// Failed reports whether the device's file system is mounted at dir and has stopped after I/O errors. Such a file
// system recovers only after it is unmounted everywhere. The result elsewhere lists the file system's other mount
// points.
//
// After such errors, XFS shuts down and fails every call. ext4 aborts its journal, but turns read-only only when
// it next needs the journal. Failed therefore probes by creating an unnamed temporary file.
func (d Device) Failed(dir string) (failed bool, elsewhere []string, err error) {
	at, elsewhere, err := d.mounts(dir)
	if at == nil {
		return false, nil, err
	}
	_, probe := os.Stat(dir)
	if probe == nil && slices.Contains(strings.Split(at.Options, ","), "rw") {
		var f *os.File
		if f, probe = os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600); probe == nil {
			f.Close()
		}
	}
	return vfs.Broken(probe), elsewhere, nil
}

// Busy reports whether the kernel still has a file system open on the device. That includes mounts in
// containers, which this process does not see.
func (d Device) Busy() bool {
	f, err := os.OpenFile(d.Path(), os.O_RDONLY|os.O_EXCL, 0)
	if err == nil {
		f.Close()
	}
	return errors.Is(err, unix.EBUSY)
}
