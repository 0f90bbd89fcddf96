package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"petal/appliance/api"
	"petal/cluster/atomicfile"
	"petal/cluster/mounts"
)

// directory is a backend in a file system. It has no versions and no locks. All access goes through an os.Root, so
// that a symbolic link in the store cannot lead out of it.
type directory string

// markFile marks a directory as a store. Without it, backups would fill the file system below a share that is not mounted.
const markFile = "petal-backups"

func (d directory) close() {}

// in calls do with the opened directory, and explains its error.
func (d directory) in(do func(*os.Root) error) error {
	root, err := os.OpenRoot(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return refuse(api.NotFound, "create the directory, or mount its file system", "the backup store %s does not exist", d)
	} else if err == nil {
		defer root.Close()
		err = do(root)
	}
	_, explained := errors.AsType[*api.Error](err)
	switch {
	case err == nil || err == errGone || explained:
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return refuse(api.NoSpace, "free some space there, or keep backups for a shorter time", "the backup store %s is full: %v", d, err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return refuse(api.Forbidden, "check the owner and mode of the directory; petal.service also needs it in ReadWritePaths=", "backup store %s: %v", d, err)
	}
	return refuse(api.Unavailable, "check the file system of the store, and try again", "backup store %s: %s", d, api.OneLine(err.Error()))
}

func (d directory) mark() error {
	if _, err := os.Stat(path.Join(string(d), markFile)); err != nil {
		if bare, unmounted := errors.AsType[*mounts.Error](mounts.Check(string(d))); unmounted {
			return refuse(api.NotFound, bare.Hint(), "backup store %s: %v", d, bare)
		}
	}
	return d.in(func(root *os.Root) error {
		return writeFile(root, markFile, strings.NewReader("This directory holds backups of petal. `petal backup list DIRECTORY` lists them.\n"))
	})
}

func (d directory) lock(context.Context, version, time.Time) error { return d.cannotLock() }

func (d directory) cannotLock() error {
	return refuse(api.Invalid, hintLocks, "the backup store %s is a directory, which cannot lock backups", d)
}

func (d directory) put(_ context.Context, f file, body io.Reader) error {
	if !f.lockedUntil.IsZero() {
		return d.cannotLock()
	}
	return d.in(func(root *os.Root) error {
		if _, err := root.Stat(markFile); errors.Is(err, fs.ErrNotExist) {
			return refuse(api.NotFound, "mount the same file system there on every node", "%s is not a backup store: the file %s is missing", d, markFile)
		} else if err != nil {
			return err
		}
		if err := makeDirectory(root, path.Dir(f.key)); err != nil {
			return err
		}
		return writeFile(root, f.key, body)
	})
}

// makeDirectory creates a directory and its parents durably.
func makeDirectory(root *os.Root, name string) error {
	if _, err := root.Stat(name); err == nil || name == "." {
		return err
	}
	if err := makeDirectory(root, path.Dir(name)); err != nil {
		return err
	}
	if err := root.Mkdir(name, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.SyncDirIn(root, path.Dir(name))
}

// writeFile writes a file atomically and durably. If the process is killed, a temporary file remains. Its name begins
// like the final one, so it is deleted like any other abandoned file.
func writeFile(root *os.Root, name string, body io.Reader) error {
	return atomicfile.WriteIn(root, name, body, atomicfile.Options{Perm: 0o666, Temp: name + ".tmp-" + rand.Text()})
}

func (d directory) get(_ context.Context, v version) (body io.ReadCloser, err error) {
	err = d.in(func(root *os.Root) error {
		if body, err = root.Open(v.key); errors.Is(err, fs.ErrNotExist) {
			return errGone
		}
		return err
	})
	return body, err
}

func (d directory) list(ctx context.Context, prefix string) iter.Seq2[version, error] {
	return func(yield func(version, error) bool) {
		visit := func(name string, e fs.DirEntry, err error) error {
			var info fs.FileInfo
			if err == nil && e.Type().IsRegular() && strings.HasPrefix(name, prefix) {
				info, err = e.Info()
			}
			switch {
			case errors.Is(err, fs.ErrNotExist):
				return nil
			case err != nil:
				return err
			case e.IsDir() && !strings.HasPrefix(name+"/", prefix) && !strings.HasPrefix(prefix, name+"/"):
				return fs.SkipDir
			case ctx.Err() != nil || info != nil && !yield(version{key: name, size: info.Size(), stored: info.ModTime()}, nil):
				return fs.SkipAll
			}
			return nil
		}
		if err := d.in(func(root *os.Root) error { return fs.WalkDir(root.FS(), path.Dir(prefix), visit) }); err != nil {
			yield(version{}, err)
		}
	}
}

func (d directory) remove(_ context.Context, v version) error {
	return d.in(func(root *os.Root) error {
		if err := root.Remove(v.key); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		dir := path.Dir(v.key)
		if strings.HasPrefix(v.key, manifestsTree) { // a crash must not bring back a manifest whose data is deleted next
			return atomicfile.SyncDirIn(root, dir)
		}
		for dir != "." && root.Remove(dir) == nil { // this fails for a directory that is not empty
			dir = path.Dir(dir)
		}
		return nil
	})
}
